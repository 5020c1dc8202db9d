//! Connects the reader and the writer of a connection by a queue that is limited in requests and in bytes.

use std::{
    io,
    sync::{
        Arc,
        atomic::{
            AtomicUsize,
            Ordering::{Acquire, Relaxed, Release},
        },
    },
};

use bytes::Buf;
use common::MemoryBudget;
use kafka_protocol::messages::ApiKey;
use rustix::net::SendFlags;
use storage::log::Chunk;
use tokio::{
    io::Interest,
    net::TcpStream,
    sync::{Notify, mpsc},
};

use crate::{
    response_writer::{QueuedResponse, ResponseState, bytes_in_memory},
    service::Service,
};

/// The most requests of a connection whose responses are not sent yet.
const IN_FLIGHT_MAX: usize = 64;
/// The most bytes in the queue of a connection: encoded responses, and requests that are not handled yet. A larger item
/// waits until the queue is empty.
const WAITING_BYTES_MAX: usize = 1 << 20;
/// Smaller requests are not counted in bytes, because [`IN_FLIGHT_MAX`] limits their number.
const SMALL_REQUEST: usize = 4 * 1024;

/// The reader's end of the queue.
#[derive(Debug)]
pub(crate) struct ResponseQueue<'a, S> {
    service: &'a S,
    queue: mpsc::Sender<QueuedResponse>,
    progress: Arc<Progress>,
    waiting: MemoryBudget,
}

/// The writer of the connection has ended.
#[derive(Debug)]
pub(crate) struct WriterEnded;

impl<'a, S: Service> ResponseQueue<'a, S> {
    /// Returns the reader's end, the writer's end, and the progress that both share.
    pub(crate) fn new(service: &'a S) -> (Self, mpsc::Receiver<QueuedResponse>, Arc<Progress>) {
        let (queue, pending) = mpsc::channel(IN_FLIGHT_MAX);
        let progress = Arc::new(Progress::default());
        let responses = Self {
            service,
            queue,
            progress: Arc::clone(&progress),
            waiting: MemoryBudget::new(WAITING_BYTES_MAX),
        };
        (responses, pending, progress)
    }

    /// Returns whether earlier requests are still being handled.
    pub(crate) fn is_handling(&self) -> bool {
        self.progress.handling.load(Acquire) > 0
    }

    /// Returns whether a Produce request has to wait for [`Self::wait_to_produce`].
    pub(crate) fn must_produce_wait(&self) -> bool {
        self.progress.before_produce.load(Acquire) > 0
    }

    /// Waits until a Produce request may be handled. It may overtake only earlier Produce and Fetch requests.
    pub(crate) async fn wait_to_produce(&self) -> Result<(), WriterEnded> {
        while self.must_produce_wait() {
            tokio::select! {
                () = self.progress.handled.notified() => {}
                () = self.queue.closed() => return Err(WriterEnded),
            }
        }
        Ok(())
    }

    /// Sends a response from the reader's task, if all earlier responses are sent. Waking the writer would cost about
    /// as much as sending. Returns the part that could not be sent; it must be queued.
    pub(crate) fn send_at_once(
        &self,
        socket: &TcpStream,
        mut pending: QueuedResponse,
    ) -> Result<Option<QueuedResponse>, WriterEnded> {
        let ResponseState::Encoded(chunks, error) = &mut pending.state else {
            return Ok(Some(pending));
        };
        let ([Chunk::Bytes(bytes)], true) = (&mut chunks[..], self.progress.all_sent()) else {
            return Ok(Some(pending));
        };
        let send = || Ok(rustix::net::send(socket, bytes, SendFlags::NOSIGNAL)?);
        let sent = match socket.try_io(Interest::WRITABLE, send) {
            Ok(sent) => sent,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => 0,
            Err(_) => return Err(WriterEnded),
        };
        self.service.on_bytes(0, sent);
        bytes.advance(sent);
        if !bytes.is_empty() {
            return Ok(Some(pending));
        }
        let took = pending.received.elapsed();
        let (api, correlation_id) = (pending.api, pending.correlation_id);
        tracing::debug!(?api, correlation_id, error, ?took, "response sent");
        self.service.on_request_done(api, took, *error);
        Ok(None)
    }

    /// Waits until the queue has space, and passes a response to the writer.
    pub(crate) async fn push(&self, mut pending: QueuedResponse) -> Result<(), WriterEnded> {
        let bytes = match &pending.state {
            ResponseState::Encoded(chunks, _) => bytes_in_memory(chunks),
            ResponseState::Later(_) | ResponseState::Deferred(_) => pending.request_bytes,
        };
        let is_handled = matches!(pending.state, ResponseState::Encoded(..));
        if is_handled || bytes >= SMALL_REQUEST {
            pending.of_connection = Some(self.waiting.reserve(bytes).await);
        }
        self.progress.add((!is_handled).then_some(pending.api));
        self.queue.send(pending).await.map_err(|_ended| WriterEnded)
    }
}

/// Counts the requests that the writer must still handle and the responses that it must still send. Only the reader
/// increases the counters: if it sees zero, they stay zero until it adds something.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Responses that are not sent yet.
    unsent: AtomicUsize,
    /// Requests that are not handled yet.
    handling: AtomicUsize,
    /// Requests that are not handled yet, and that a Produce request must not overtake.
    before_produce: AtomicUsize,
    /// Notified when `before_produce` becomes zero.
    handled: Notify,
}

impl Progress {
    /// Counts responses that were sent.
    pub(crate) fn sent(&self, responses: usize) {
        self.unsent.fetch_sub(responses, Release);
    }

    /// Counts a request that the writer has handled.
    pub(crate) fn handled(&self, api: ApiKey) {
        self.handling.fetch_sub(1, Release);
        if !may_be_overtaken(api) && self.before_produce.fetch_sub(1, Release) == 1 {
            self.handled.notify_one();
        }
    }

    /// Counts a response that the writer must send. `to_handle` is the API of its request if that is not handled yet.
    fn add(&self, to_handle: Option<ApiKey>) {
        self.unsent.fetch_add(1, Relaxed);
        if let Some(api) = to_handle {
            self.handling.fetch_add(1, Relaxed);
            if !may_be_overtaken(api) {
                self.before_produce.fetch_add(1, Relaxed);
            }
        }
    }

    fn all_sent(&self) -> bool {
        self.unsent.load(Acquire) == 0
    }
}

/// Returns whether a later Produce request may take effect before a request of this API is handled. An earlier Produce request has already
/// appended its records, and Fetch changes nothing.
fn may_be_overtaken(api: ApiKey) -> bool {
    matches!(api, ApiKey::Produce | ApiKey::Fetch)
}
