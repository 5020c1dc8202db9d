//! Sends parts of files to a socket inside the kernel.
//!
//! `sendfile` moves 64 KiB at a time through a pipe that the kernel has for each thread. For larger parts, this module
//! uses a pipe of its own with one megabyte. This saves an eighth of the kernel's work, which is nearly the whole cost
//! of a fetch.

use std::{fs::File, io, os::fd::OwnedFd, sync::LazyLock};

use common::process_limits;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use storage::log::FileSlice;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{cold_read, idle::Client};

/// The capacity of a pipe.
const PIPE_BYTES: usize = 1 << 20;
/// Smaller parts are sent with `sendfile`: a pipe is not worth its cost.
pub const PIPE_FROM: u64 = 256 << 10;

/// A smaller rest of a slice is copied and sent with the next bytes. A pipe holds pages: if a megabyte does not begin
/// at the start of a page, a part of its last page does not fit. This part would need a packet and a system call of its
/// own.
const REST_MAX: u64 = 4096;

/// The pipe of a connection. It stays open while the connection sends large parts of files, because opening one for
/// each response would cost more than it saves.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    /// The two ends of the pipe, which is empty between two responses. `None` also if it cannot be opened: too many
    /// files or large pipes are open.
    ends: Option<((OwnedFd, OwnedFd), SemaphorePermit<'static>)>,
    /// Whether a response used the pipe after the last call of `close_unless_used`.
    used: bool,
}

impl Pipe {
    pub(crate) fn is_open(&self) -> bool {
        self.ends.is_some()
    }

    pub(crate) fn close(&mut self) {
        self.ends = None;
    }

    /// Closes the pipe if the last responses did not use it. A client that waits for new records must not keep two
    /// files open.
    pub(crate) fn close_unless_used(&mut self) {
        if !std::mem::take(&mut self.used) {
            self.close();
        }
    }

    fn ends(&mut self) -> Option<&(OwnedFd, OwnedFd)> {
        self.used = true;
        if self.ends.is_none() {
            let permit = PIPES.try_acquire().ok()?;
            self.ends = Some((open().ok()?, permit));
        }
        self.ends.as_ref().map(|(ends, _)| ends)
    }
}

/// Limits the pipes of all connections to a sixteenth of the open files. A response without a pipe is sent by `sendfile`.
static PIPES: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(process_limits::open_files() / 32));

/// Opens a pipe with a capacity of one megabyte. Returns its read end and its write end.
pub fn open() -> io::Result<(OwnedFd, OwnedFd)> {
    let (from, to) = pipe_with(PipeFlags::CLOEXEC)?;
    fcntl_setpipe_size(&to, PIPE_BYTES)?;
    Ok((from, to))
}

/// Sends `slice`, which is a part of `file`. Returns the size of a small rest that was not sent: it should be sent
/// together with the next bytes. After an error, it is unknown how much was sent.
pub(crate) async fn send_file(
    client: Client<'_>,
    slice: &FileSlice,
    file: &File,
    pipe: &mut Pipe,
) -> io::Result<usize> {
    let socket = client.socket;
    let mut at = slice.position;
    let end = at + slice.len as u64;
    while at < end {
        let left = usize::try_from(end - at).unwrap_or(usize::MAX);
        let large = end - at >= PIPE_FROM;
        let taken = if let Some((from, to)) = large.then(|| pipe.ends()).flatten() {
            let taken = left.min(PIPE_BYTES);
            // The pipe is empty, so `splice` waits only for the disk.
            let taken = cold_read::read(&*slice.file, at, taken, || {
                splice(file, Some(&mut at), to, None, taken, SpliceFlags::MOVE)
            })?;
            drain(client, from, taken, at < end).await?;
            if taken > 0 && end - at < REST_MAX {
                return Ok(left - taken);
            }
            taken
        } else {
            let send = || {
                let sent = cold_read::read(&*slice.file, at, left, || {
                    rustix::fs::sendfile(socket, file, Some(&mut at), left)
                });
                Ok(sent?)
            };
            client.write(send).await?
        };
        if taken == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(0)
}

/// Sends the content of the pipe. With `more`, the last bytes wait for the next ones, which follow at once, and share a
/// packet with them.
async fn drain(client: Client<'_>, from: &OwnedFd, mut left: usize, more: bool) -> io::Result<()> {
    let socket = client.socket;
    let mut flags = SpliceFlags::MOVE | SpliceFlags::NONBLOCK;
    flags.set(SpliceFlags::MORE, more);
    while left > 0 {
        let send = || Ok(splice(from, None, socket, None, left, flags)?);
        left -= client.write(send).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{io::Write, os::fd::AsRawFd, sync::Arc, time::Duration};

    use rustix::fs::{MemfdFlags, memfd_create};
    use storage::disk::{Disk, OpenMode, RealDisk};
    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::idle::Idle;

    /// Returns bytes in which all pages differ.
    fn bytes(len: usize) -> Vec<u8> {
        (0_u32..).flat_map(u32::to_le_bytes).take(len).collect()
    }

    #[tokio::test]
    async fn a_slice_is_sent_except_for_a_small_rest() {
        let all = bytes(5 << 20);
        let mut memory = File::from(memfd_create("file", MemfdFlags::CLOEXEC).unwrap());
        memory.write_all(&all).unwrap();
        let path = format!("/proc/self/fd/{}", memory.as_raw_fd());
        let file = RealDisk.open(path.as_ref(), OpenMode::Read).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = TcpStream::connect(listener.local_addr().unwrap());
        let (client, accepted) = tokio::join!(connect, listener.accept());
        let (mut client, (socket, _)) = (client.unwrap(), accepted.unwrap());
        let idle = Idle::new(Duration::from_secs(30));
        let to = Client {
            socket: &socket,
            idle: &idle,
        };
        let mut pipe = Pipe::default();
        let page = 4096;
        for (at, len) in [
            (0, 10),
            (1, PIPE_BYTES),
            (page - 1, PIPE_BYTES),
            (0, PIPE_BYTES),
            (0, PIPE_BYTES + 1),
            (17, PIPE_BYTES + page + 5),
            (3 * page + 61, 3 * PIPE_BYTES + 300 * 1024),
        ] {
            let sends = async {
                let slice = FileSlice {
                    file: Arc::clone(&file),
                    position: at as u64,
                    len,
                };
                let sending = send_file(to, &slice, file.as_std().unwrap(), &mut pipe);
                sending.await.unwrap()
            };
            let mut got = vec![0; len];
            let (whole, last) = got.split_at_mut(len.saturating_sub(page));
            let reads = async {
                client.read_exact(whole).await.unwrap();
            };
            let (left, ()) = tokio::join!(sends, reads);
            assert!(left < page, "{at} {len}");
            let more = last.len() - left;
            client.read_exact(&mut last[..more]).await.unwrap();
            assert!(got[..len - left] == all[at..at + len - left], "{at} {len}");
        }
    }

    #[test]
    fn an_unused_pipe_is_closed() {
        let mut pipe = Pipe::default();
        assert!(pipe.ends().is_some());
        pipe.close_unless_used();
        assert!(pipe.is_open());
        pipe.close_unless_used();
        assert!(!pipe.is_open());
    }
}
