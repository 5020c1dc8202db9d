//! The data of responses: bytes in memory, and parts of segment files, which the kernel sends without a copy (ADR 17).
//!
//! The HTTP/2 library only takes bytes in memory. For a part of a file, [`Data`] gives it slices of a [`PLACEHOLDER`] with the same length, and notes
//! the part in the [`SocketState`] of the connection. When the library writes the placeholder to the [`Socket`], the socket sends the part of the
//! file instead. If the library reads single bytes, as it does with the first ones of each frame, it gets those of the file.
//!
//! A removed file takes space on the disk while a client receives a part of it. If the client does not receive it, the connection is closed
//! ([`SocketState::client_is_stuck`]).

use std::{
    cell::OnceCell,
    collections::VecDeque,
    io::{self, IoSlice},
    os::fd::OwnedFd,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::{Buf, Bytes};
use common::Reservation;
use http_body_util::combinators::UnsyncBoxBody;
use kafka_compat::send_file::{self, PIPE_FROM};
use parking_lot::Mutex;
use rustix::{
    fs::{fstat, sendfile},
    net::{SendAncillaryBuffer, SendFlags},
    pipe::{SpliceFlags, splice},
};
use security::tls::Stream;
use storage::{
    disk::DiskFile,
    log::{Chunk, FileSlice},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::TcpStream,
    time::Instant,
};
use tracing::warn;

/// The body of a response.
pub(super) type Body = UnsyncBoxBody<Data, tonic::Status>;

/// Stands for bytes of a file. A write takes up to sixteen slices.
static PLACEHOLDER: [u8; 64 << 10] = [0; 64 << 10];
/// Number of bytes that are read from a file if the HTTP/2 library needs them in memory. It needs the first 247 of a frame.
const FIRST_BYTES: usize = 256;
/// The most bytes of a file that are encrypted at once. They fit the buffer of the TLS library.
const ENCRYPTED_BYTES_MAX: usize = 48 << 10;
/// How often to check whether a client receives its data.
const CHECK_EVERY: Duration = Duration::from_mins(1);

/// Bytes of a response. Some of them can be in files from which the kernel can send.
#[derive(Debug, Default)]
pub(super) struct Data {
    /// The parts, of which none is empty.
    parts: VecDeque<Chunk>,
    state: Arc<SocketState>,
    /// The first bytes of the first part, if it is in a file and they were read.
    first_bytes: OnceCell<Vec<u8>>,
    /// Shows the socket's state that this data is not sent yet.
    _in_flight: Option<Arc<InFlight>>,
    /// The memory of the client that this data takes until it is sent.
    pub(super) reservation: Option<Reservation>,
}

/// Data that is not completely sent yet.
#[derive(Debug)]
struct InFlight {
    /// A file that the data has a part of. Its other files are about as old.
    file: Arc<dyn DiskFile>,
    since: Instant,
}

/// State that a [`Socket`] shares with the [`Data`] that is written to it.
#[derive(Debug, Default)]
pub(super) struct SocketState {
    /// The part of a file for which the next write has placeholders.
    next: Mutex<Option<FileSlice>>,
    /// A file could not be read, so wrong bytes were written.
    failed: AtomicBool,
    /// Data that is not sent yet, and some that is.
    in_flight: Mutex<Vec<Weak<InFlight>>>,
}

impl SocketState {
    /// Waits until the client has received nothing of a removed file for a while. Only this connection keeps the file's bytes on the disk then.
    pub(super) async fn client_is_stuck(&self) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let sent = std::mem::take(&mut *self.in_flight.lock());
            let under_way = sent.into_iter().filter(|sent| sent.strong_count() > 0);
            let under_way: Vec<_> = under_way.collect();
            let is_stuck =
                |sent: Arc<InFlight>| sent.since.elapsed() >= CHECK_EVERY && sent.is_removed();
            if under_way.iter().filter_map(Weak::upgrade).any(is_stuck) {
                return;
            }
            self.in_flight.lock().extend(under_way);
        }
    }
}

impl InFlight {
    fn is_removed(&self) -> bool {
        let file = self.file.as_std();
        file.is_some_and(|file| fstat(file).is_ok_and(|file| file.st_nlink == 0))
    }
}

impl From<Bytes> for Data {
    fn from(bytes: Bytes) -> Self {
        Self::new([Chunk::Bytes(bytes)], Arc::default())
    }
}

impl Data {
    /// Makes data for the socket with this state.
    pub(super) fn new(parts: impl IntoIterator<Item = Chunk>, state: Arc<SocketState>) -> Self {
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        let parts: VecDeque<_> = parts.collect();
        let file = parts.iter().find_map(|part| match part {
            Chunk::File(slice) => Some(Arc::clone(&slice.file)),
            Chunk::Bytes(_) => None,
        });
        let in_flight = file.map(|file| {
            let since = Instant::now();
            let in_flight = Arc::new(InFlight { file, since });
            let mut all = state.in_flight.lock();
            if all.len() == all.capacity() {
                all.retain(|sent| sent.strong_count() > 0);
            }
            all.push(Arc::downgrade(&in_flight));
            in_flight
        });
        Self {
            parts,
            state,
            first_bytes: OnceCell::new(),
            _in_flight: in_flight,
            reservation: None,
        }
    }

    fn read_first_bytes(&self, slice: &FileSlice) -> Vec<u8> {
        let len = FIRST_BYTES.min(slice.len);
        let read = slice.file.read_vec(len, slice.position);
        read.unwrap_or_else(|error| {
            warn!(%error, "cannot read records from the disk; the gRPC connection is closed");
            self.state.failed.store(true, Relaxed);
            vec![0; len]
        })
    }
}

impl Buf for Data {
    fn remaining(&self) -> usize {
        self.parts.iter().map(Chunk::len).sum()
    }

    fn chunk(&self) -> &[u8] {
        match self.parts.front() {
            Some(Chunk::Bytes(bytes)) => bytes,
            Some(Chunk::File(slice)) => self
                .first_bytes
                .get_or_init(|| self.read_first_bytes(slice)),
            None => &[],
        }
    }

    /// Returns slices up to the end of the first part that is in a file.
    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut free = slices.iter_mut();
        let mut count = 0;
        for part in &self.parts {
            let slice = match part {
                Chunk::Bytes(bytes) => {
                    let Some(slice) = free.next() else { break };
                    *slice = IoSlice::new(bytes);
                    count += 1;
                    continue;
                }
                Chunk::File(slice) => slice,
            };
            *self.state.next.lock() = Some(slice.clone());
            let whole = std::iter::repeat_n(&PLACEHOLDER[..], slice.len / PLACEHOLDER.len());
            let (rest, _) = PLACEHOLDER.split_at(slice.len % PLACEHOLDER.len());
            for (slice, some) in free.zip(whole.chain([rest])) {
                *slice = IoSlice::new(some);
                count += 1;
            }
            break;
        }
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.first_bytes.take();
        while count > 0 {
            let Some(first) = self.parts.front_mut() else {
                break;
            };
            let len = first.len();
            if count < len {
                *first = first.slice(count..len);
                break;
            }
            self.parts.pop_front();
            count -= len;
        }
    }
}

/// A client's connection.
#[derive(Debug)]
pub(super) struct Socket {
    stream: Stream,
    state: Arc<SocketState>,
    /// With TLS, parts of files are read into this buffer.
    buffer: Vec<u8>,
    /// A pipe for large parts, which costs less than `sendfile`: see [`send_file`].
    pipe: Option<(OwnedFd, OwnedFd)>,
    /// Number of bytes in the pipe that are not sent yet.
    piped: usize,
}

impl Socket {
    pub(super) fn new(stream: Stream) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
            state: Arc::default(),
            pipe: None,
            piped: 0,
        }
    }

    /// Returns the state that the data for this socket needs.
    pub(super) fn state(&self) -> Arc<SocketState> {
        Arc::clone(&self.state)
    }

    /// Writes the first bytes of a part of a file to a connection with TLS.
    fn poll_encrypt(
        &mut self,
        context: &mut Context<'_>,
        slice: &FileSlice,
        len: usize,
    ) -> Poll<io::Result<usize>> {
        // Nothing is read from the file while the client does not take the bytes before.
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.buffer.clear();
        slice.file.read_more(
            &mut self.buffer,
            len.min(ENCRYPTED_BYTES_MAX),
            slice.position,
        )?;
        Pin::new(&mut self.stream).poll_write(context, &self.buffer)
    }

    fn check(&self) -> io::Result<()> {
        if self.state.failed.load(Relaxed) {
            return Err(io::Error::other("cannot read a segment file"));
        }
        Ok(())
    }
}

fn poll_send(
    socket: &TcpStream,
    context: &mut Context<'_>,
    mut send: impl FnMut() -> io::Result<usize>,
) -> Poll<io::Result<usize>> {
    loop {
        ready!(socket.poll_write_ready(context))?;
        match socket.try_io(Interest::WRITABLE, &mut send) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            sent => return Poll::Ready(sent),
        }
    }
}

fn is_placeholder(slice: &IoSlice<'_>) -> bool {
    std::ptr::eq(slice.as_ptr(), PLACEHOLDER.as_ptr())
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        let Some(first) = slices.iter().position(is_placeholder) else {
            return Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        };
        let (before, placeholders) = slices.split_at(first);
        if before.iter().any(|slice| !slice.is_empty()) {
            let Stream::Plain(socket) = &self.stream else {
                return Pin::new(&mut self.stream).poll_write_vectored(context, before);
            };
            // `MORE` puts these bytes into one packet with those of the file.
            let flags = SendFlags::MORE | SendFlags::NOSIGNAL;
            return poll_send(socket, context, || {
                let mut no_control = SendAncillaryBuffer::default();
                let sent = rustix::net::sendmsg(socket, before, &mut no_control, flags);
                Ok(sent?)
            });
        }
        let len = placeholders.iter().map(|slice| slice.len()).sum();
        let next = self.state.next.lock().clone();
        let next = next.ok_or_else(|| io::Error::other("no file for a placeholder"))?;
        let this = &mut *self;
        let Stream::Plain(socket) = &this.stream else {
            return this.poll_encrypt(context, &next, len);
        };
        let file = next.file.as_std().ok_or(io::ErrorKind::Unsupported)?;
        let mut at = next.position;
        if len as u64 >= PIPE_FROM && this.pipe.is_none() {
            this.pipe = send_file::open().ok();
        }
        let is_large = len as u64 >= PIPE_FROM || this.piped > 0;
        let Some((from, to)) = this.pipe.as_ref().filter(|_| is_large) else {
            return poll_send(socket, context, || {
                let mut at = at;
                Ok(sendfile(socket, file, Some(&mut at), len)?)
            });
        };
        // Frames are sent completely and in order, so the bytes in the pipe are the next ones.
        let mut piped = this.piped;
        if piped == 0 {
            piped = splice(file, Some(&mut at), to, None, len, SpliceFlags::MOVE)?;
        }
        let flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
        let sent = poll_send(socket, context, || {
            Ok(splice(from, None, socket, None, piped, flags)?)
        });
        this.piped = piped;
        if let Poll::Ready(Ok(sent)) = sent {
            this.piped -= sent;
        }
        sent
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use storage::disk::{Disk, OpenMode, RealDisk};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    /// Returns bytes of which no two pages are equal, and a removed file that has them.
    fn removed_file(len: usize) -> (Vec<u8>, Arc<dyn DiskFile>) {
        let bytes: Vec<_> = (0_u32..).flat_map(u32::to_le_bytes).take(len).collect();
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk
            .open(&dir.path().join("f"), OpenMode::Create)
            .unwrap();
        file.write_all_at(&mut [IoSlice::new(&bytes)], 0).unwrap();
        (bytes, file)
    }

    fn part(file: &Arc<dyn DiskFile>, position: usize, len: usize) -> Chunk {
        Chunk::File(FileSlice {
            file: Arc::clone(file),
            position: position as u64,
            len,
        })
    }

    async fn connected() -> (TcpStream, Socket) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = TcpStream::connect(listener.local_addr().unwrap());
        let (client, accepted) = tokio::join!(connect, listener.accept());
        (
            client.unwrap(),
            Socket::new(Stream::Plain(accepted.unwrap().0)),
        )
    }

    #[tokio::test]
    async fn a_client_gets_the_bytes_of_all_parts_in_frames_of_any_size() {
        let (all, file) = removed_file(3 << 20);
        for frame in [1 << 30, 70_001, 16_384, 1_000, 300] {
            let (mut client, mut socket) = connected().await;
            let parts = [
                Chunk::Bytes(Bytes::from_static(b"head")),
                part(&file, 7, 100_000),
                Chunk::Bytes(Bytes::new()),
                part(&file, 200_000, 1),
                Chunk::Bytes(Bytes::from_static(b"between")),
                part(&file, 500_003, if frame < 10_000 { 9_999 } else { 2 << 20 }),
            ];
            let mut expected = Vec::new();
            for part in &parts {
                match part {
                    Chunk::Bytes(bytes) => expected.extend_from_slice(bytes),
                    Chunk::File(slice) => expected.extend_from_slice(&slice.read().unwrap()),
                }
            }
            assert_eq!(&expected[4..8], &all[7..11]);
            let mut data = Data::new(parts, socket.state());
            let sends = async {
                while data.has_remaining() {
                    // Like the HTTP/2 library: copies the first bytes of a frame, and writes the others as slices.
                    let mut left = frame.min(data.remaining());
                    let mut first = vec![0; left.min(247)];
                    data.copy_to_slice(&mut first);
                    left -= first.len();
                    let mut sent = Buf::chain(&first[..], (&mut data).take(left));
                    while sent.has_remaining() {
                        socket.write_buf(&mut sent).await.unwrap();
                    }
                }
                drop(socket);
            };
            let mut got = Vec::new();
            let ((), read) = tokio::join!(sends, client.read_to_end(&mut got));
            read.unwrap();
            assert!(got == expected, "frames of {frame} bytes");
        }
    }

    #[tokio::test]
    async fn a_failed_read_closes_the_connection() {
        let (_, file) = removed_file(1_000);
        let (_client, mut socket) = connected().await;
        let mut data = Data::new([part(&file, 900, 200)], socket.state());
        let mut first = [0; 150];
        data.copy_to_slice(&mut first);
        socket.write_all(&first).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_removed_file_is_not_kept_for_a_client_that_does_not_receive_it() {
        let (_, file) = removed_file(10);
        let (dir, state) = (
            tempfile::tempdir().unwrap(),
            Arc::new(SocketState::default()),
        );
        let there = RealDisk.open(&dir.path().join("f"), OpenMode::Create);
        let waits = Data::new([part(&there.unwrap(), 0, 1)], Arc::clone(&state));
        drop(Data::new([part(&file, 0, 1)], Arc::clone(&state)));
        let long = CHECK_EVERY * 10;
        let still = tokio::time::timeout(long, state.client_is_stuck());
        still.await.unwrap_err();
        let data = Data::new([part(&file, 0, 1)], Arc::clone(&state));
        state.client_is_stuck().await;
        drop((waits, data));
    }
}
