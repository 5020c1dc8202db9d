//! Sends the responses of a connection in the order of its requests.

use std::{future::Future, io, pin::Pin, sync::Arc, time::Duration};

use common::Reservation;
use futures::FutureExt;
use kafka_protocol::messages::ApiKey;
use rustix::net::SendFlags;
use security::tls::WriteHalf;
use storage::log::{Chunk, FileSlice};
use tokio::{
    net::tcp::OwnedWriteHalf,
    sync::mpsc,
    time::{Instant, timeout},
};
use tracing::{debug, warn};

use crate::{
    cold_read,
    encrypted::EncryptedWriter,
    idle::{Client, Idle},
    response::Response,
    response_queue::Progress,
    send_file::{Pipe, send_file},
    service::{Reply, Service},
    slots::Slot,
};

/// The most responses that are sent with one write.
const RESPONSES_PER_WRITE_MAX: usize = 64;
/// While this many bytes wait to be sent, no more responses are created: a client that reads slowly must not fill the
/// memory.
const UNSENT_BYTES_MAX: usize = 64 * 1024;
/// Larger responses take memory of the port until they are sent.
pub const LARGE_RESPONSE_BYTES: usize = 256 * 1024;
/// How long an idle connection keeps its pipe or its buffer for the next response.
const RESOURCES_IDLE_MAX: Duration = Duration::from_secs(1);
/// Smaller buffers are copied, so that one write sends them with their neighbors.
const SMALL_BYTES: usize = 1024;
/// Smaller parts of files are copied instead of sent with `sendfile`. `sendfile` saves the copy, but sends a packet for
/// each part, and each packet wakes the client. For sixteen parts of 1.5 KB, `sendfile` took 275 µs of CPU time on both
/// sides, copying 77 µs. For one part of 16 KB, both take equally long.
const SMALL_SLICE_BYTES: usize = 16 * 1024;
/// Copied bytes are sent when there are about this many: a response has as many parts of files as partitions were
/// requested.
const COPIED_BYTES_MAX: usize = 64 * 1024;

/// A response that is queued or still being computed.
pub(crate) struct QueuedResponse {
    pub(crate) api: ApiKey,
    pub(crate) version: i16,
    pub(crate) correlation_id: i32,
    pub(crate) received: Instant,
    /// The memory that the request takes until its response is encoded, as the connection counts it.
    pub(crate) request_bytes: usize,
    /// The memory of the port that a large request has, or later its large response.
    pub(crate) memory: Vec<Reservation>,
    pub(crate) state: ResponseState,
    /// The bytes that this response takes of the connection's limit.
    pub(crate) of_connection: Option<Reservation>,
}

pub(crate) enum ResponseState {
    /// An encoded response, and its first error code.
    Encoded(Vec<Chunk>, Option<i16>),
    /// The service is still computing the response.
    Later(Pin<Box<dyn Future<Output = Response> + Send>>),
    /// The service gets the request after all earlier ones are handled.
    Deferred(Pin<Box<dyn Future<Output = Reply> + Send>>),
}

impl ResponseState {
    /// Encodes a response. After an error, the connection must be closed.
    pub(crate) fn encode(
        response: Response,
        api: ApiKey,
        version: i16,
        correlation_id: i32,
    ) -> Result<Self, String> {
        let error = response.first_error();
        match response.into_frame(api, version, correlation_id) {
            Ok(chunks) => Ok(Self::Encoded(chunks, error)),
            Err(why) => Err(format!("{api:?} version {version}: {why}")),
        }
    }
}

/// An encoded response, with the values that are reported to the metrics after it is sent.
struct EncodedResponse {
    api: ApiKey,
    correlation_id: i32,
    received: Instant,
    error: Option<i16>,
    chunks: Vec<Chunk>,
    /// Releases the bytes of the connection's limit when the response is sent.
    _of_connection: Option<Reservation>,
    _memory: Vec<Reservation>,
}

impl QueuedResponse {
    /// If the response is encoded, frees the memory of the request and takes that of the response. After an error, the
    /// connection must be closed: the response exists already, so waiting would free nothing.
    pub(crate) fn count_response(&mut self, slot: &Slot) -> Result<(), String> {
        let ResponseState::Encoded(chunks, _) = &self.state else {
            return Ok(());
        };
        self.memory.clear();
        let bytes = bytes_in_memory(chunks);
        if let Some(budgets) = slot.budgets().filter(|_| bytes > LARGE_RESPONSE_BYTES) {
            let memory = &budgets.responses;
            self.memory.push(memory.try_reserve_up_to_all(bytes).ok_or_else(|| {
                format!(
                    "a user may have {} bytes of large responses that it has not read, and all users twice as much; close the clients that do not read",
                    memory.max()
                )
            })?);
        }
        Ok(())
    }

    /// Waits until the response is encoded. After an error, the connection must be closed.
    async fn ready(&mut self, progress: &Progress, slot: &Slot) -> Result<EncodedResponse, String> {
        loop {
            self.state = match &mut self.state {
                ResponseState::Encoded(chunks, error) => {
                    let (chunks, error) = (std::mem::take(chunks), *error);
                    return Ok(self.with(chunks, error));
                }
                ResponseState::Later(response) => {
                    let response = response.await;
                    self.encode(response, progress)?
                }
                ResponseState::Deferred(reply) => match reply.await {
                    Reply::Now(response) => self.encode(response, progress)?,
                    Reply::Later(response) => ResponseState::Later(response),
                    Reply::None | Reply::Close => {
                        return Err(format!("{:?} is not answered", self.api));
                    }
                },
            };
            self.count_response(slot)?;
        }
    }

    fn encode(&self, response: Response, progress: &Progress) -> Result<ResponseState, String> {
        progress.handled(self.api);
        ResponseState::encode(response, self.api, self.version, self.correlation_id)
    }

    fn with(&mut self, chunks: Vec<Chunk>, error: Option<i16>) -> EncodedResponse {
        EncodedResponse {
            correlation_id: self.correlation_id,
            api: self.api,
            received: self.received,
            error,
            chunks,
            _of_connection: self.of_connection.take(),
            _memory: std::mem::take(&mut self.memory),
        }
    }
}

/// The half of a connection that writes, with the resources that it keeps between responses.
enum Writer {
    Plain(OwnedWriteHalf, Pipe),
    Encrypted(EncryptedWriter),
}

impl Writer {
    /// Sends responses. Returns the number of bytes sent.
    async fn send(&mut self, responses: &mut [EncodedResponse], idle: &Idle) -> io::Result<usize> {
        match self {
            Self::Plain(socket, pipe) => {
                let socket = (*socket).as_ref();
                let sent = send(Client { socket, idle }, pipe, responses).await;
                pipe.close_unless_used();
                sent
            }
            Self::Encrypted(writer) => {
                let chunks: Vec<Chunk> = responses
                    .iter_mut()
                    .flat_map(|response| response.chunks.drain(..))
                    .collect();
                Box::pin(writer.send(chunks.into_iter(), idle)).await
            }
        }
    }

    /// Waits for a response. Frees the pipe or the buffer if none comes for a second.
    async fn receive(
        &mut self,
        queue: &mut mpsc::Receiver<QueuedResponse>,
    ) -> Option<QueuedResponse> {
        let has_resources = match self {
            Self::Plain(_, pipe) => pipe.is_open(),
            Self::Encrypted(writer) => writer.has_large_buffer(),
        };
        if has_resources {
            match (timeout(RESOURCES_IDLE_MAX, queue.recv()).await, self) {
                (Ok(next), _) => return next,
                (Err(_elapsed), Self::Plain(_, pipe)) => pipe.close(),
                (Err(_elapsed), Self::Encrypted(writer)) => writer.free_buffer(),
            }
        }
        queue.recv().await
    }
}

/// Sends responses in the order of their requests. Responses that are ready at the same time share one write.
pub(crate) async fn write_responses<S: Service>(
    writer: WriteHalf,
    mut queue: mpsc::Receiver<QueuedResponse>,
    progress: Arc<Progress>,
    service: Arc<S>,
    idle: Arc<Idle>,
    slot: Arc<Slot>,
) {
    let mut writer = match writer {
        WriteHalf::Plain(socket) => Writer::Plain(socket, Pipe::default()),
        WriteHalf::Tls(stream) => Writer::Encrypted(EncryptedWriter::new(stream)),
    };
    let mut head = None;
    loop {
        let next = match head.take() {
            Some(next) => Some(next),
            None => writer.receive(&mut queue).await,
        };
        let Some(mut next) = next else { break };
        let mut responses = Vec::new();
        let mut bytes = 0;
        let mut outcome = next.ready(&progress, &slot).await;
        let mut failed = None;
        loop {
            match outcome {
                Ok(ready) => {
                    bytes += bytes_in_memory(&ready.chunks);
                    responses.push(ready);
                }
                Err(why) => {
                    failed = Some(why);
                    break;
                }
            }
            if responses.len() == RESPONSES_PER_WRITE_MAX || bytes >= UNSENT_BYTES_MAX {
                break;
            }
            let Ok(mut next) = queue.try_recv() else {
                break;
            };
            // `now_or_never` polls without a waker. A response that is not ready is awaited at the start of the next
            // iteration.
            if let Some(ready) = next.ready(&progress, &slot).now_or_never() {
                outcome = ready;
            } else {
                head = Some(next);
                break;
            }
        }
        match writer.send(&mut responses, &idle).await {
            Ok(sent) => service.on_bytes(0, sent),
            Err(error) => {
                debug!(%error, "connection closed while it was written to");
                return;
            }
        }
        progress.sent(responses.len());
        let now = Instant::now();
        idle.note_read(now);
        for response in responses {
            let took = now.duration_since(response.received);
            debug!(api = ?response.api, correlation_id = response.correlation_id, error = response.error, ?took, "response sent");
            service.on_request_done(response.api, took, response.error);
        }
        if let Some(why) = failed {
            warn!(why, "connection closed");
            break;
        }
    }
    if let Writer::Encrypted(writer) = &mut writer {
        Box::pin(writer.close(&idle)).await;
    }
}

/// Counts the bytes of a response that take memory. Parts of files take none.
pub(crate) fn bytes_in_memory(chunks: &[Chunk]) -> usize {
    let bytes = chunks.iter().map(|chunk| match chunk {
        Chunk::Bytes(bytes) => bytes.len(),
        Chunk::File(_) => 0,
    });
    bytes.sum()
}

/// Sends responses without TLS. Returns the number of bytes sent.
async fn send(
    client: Client<'_>,
    pipe: &mut Pipe,
    responses: &mut [EncodedResponse],
) -> io::Result<usize> {
    let chunks = responses.iter().flat_map(|a| &a.chunks);
    let copied: usize = chunks.filter(|c| is_small(c)).map(Chunk::len).sum();
    let mut small = Vec::with_capacity(copied.min(COPIED_BYTES_MAX + SMALL_SLICE_BYTES));
    let mut sent = 0;
    for chunk in responses.iter_mut().flat_map(|a| a.chunks.drain(..)) {
        sent += chunk.len();
        let is_small = is_small(&chunk);
        match chunk {
            Chunk::Bytes(bytes) if is_small => small.extend_from_slice(&bytes),
            Chunk::Bytes(bytes) => {
                flush(client, &mut small, SendFlags::empty()).await?;
                write_all(client, &bytes, SendFlags::empty()).await?;
            }
            Chunk::File(FileSlice {
                file,
                position,
                len,
            }) if is_small => {
                cold_read::read(&*file, position, len, || {
                    file.read_more(&mut small, len, position)
                })?;
            }
            Chunk::File(slice) => {
                // Sent in the same packets as the slice: a packet of its own would wake the client for a few bytes.
                flush(client, &mut small, SendFlags::MORE).await?;
                send_slice(client, &slice, pipe, &mut small).await?;
            }
        }
        if small.len() >= COPIED_BYTES_MAX {
            flush(client, &mut small, SendFlags::empty()).await?;
        }
    }
    flush(client, &mut small, SendFlags::empty()).await?;
    Ok(sent)
}

fn is_small(chunk: &Chunk) -> bool {
    let most = match chunk {
        Chunk::Bytes(_) => SMALL_BYTES,
        Chunk::File(_) => SMALL_SLICE_BYTES,
    };
    chunk.len() <= most
}

async fn flush(client: Client<'_>, small: &mut Vec<u8>, flags: SendFlags) -> io::Result<()> {
    write_all(client, small, flags).await?;
    small.clear();
    Ok(())
}

async fn write_all(client: Client<'_>, mut left: &[u8], flags: SendFlags) -> io::Result<()> {
    let socket = client.socket;
    let flags = flags | SendFlags::NOSIGNAL;
    while !left.is_empty() {
        let send = || Ok(rustix::net::send(socket, left, flags)?);
        let sent = client.write(send).await?;
        left = left.get(sent..).unwrap_or_default();
    }
    Ok(())
}

/// Sends a part of a file. On a real disk, the kernel copies it from the file to the socket; a small rest of it is left
/// in `small`.
async fn send_slice(
    client: Client<'_>,
    slice: &FileSlice,
    pipe: &mut Pipe,
    small: &mut Vec<u8>,
) -> io::Result<()> {
    let Some(file) = slice.file.as_std() else {
        let bytes = cold_read::read(&*slice.file, slice.position, slice.len, || slice.read())?;
        return write_all(client, &bytes, SendFlags::empty()).await;
    };
    let left = send_file(client, slice, file, pipe).await?;
    if left == 0 {
        return Ok(());
    }
    let at = slice.position + (slice.len - left) as u64;
    cold_read::read(&*slice.file, at, left, || {
        slice.file.read_more(small, left, at)
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    /// Sends a part of a file as a response. Returns the bytes that the client receives.
    pub(crate) async fn sent(slice: FileSlice) -> io::Result<Vec<u8>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut peer = TcpStream::connect(listener.local_addr()?).await?;
        let (socket, _) = listener.accept().await?;
        let idle = Idle::new(Duration::from_secs(30));
        let client = Client {
            socket: &socket,
            idle: &idle,
        };
        let mut got = vec![0; slice.len];
        let mut responses = [EncodedResponse {
            correlation_id: 0,
            api: ApiKey::Fetch,
            received: Instant::now(),
            error: None,
            chunks: vec![Chunk::File(slice)],
            _of_connection: None,
            _memory: Vec::new(),
        }];
        let mut pipe = Pipe::default();
        let (sent, received) = tokio::join!(
            send(client, &mut pipe, &mut responses),
            peer.read_exact(&mut got)
        );
        sent?;
        received?;
        Ok(got)
    }
}
