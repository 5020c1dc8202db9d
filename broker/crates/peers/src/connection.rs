//! An open connection to another node, on which calls wait for their responses.

use std::{
    collections::HashMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use common::{MemoryBudget, Reservation};
use futures::{StreamExt, channel::mpsc as unbounded};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::mpsc,
};

use super::message::{
    BUFFER_BYTES, DONE, Outgoing, PARTIAL, Payload, Reader, WITHOUT_RESPONSE, flush, write,
};

/// Messages that wait to be written. A caller waits if there are more.
const QUEUE_LEN: usize = 1024;

/// The bytes of partial responses that may wait behind earlier ones of their calls. A call whose response exceeds them fails, so that the
/// connection is still read. A caller that keeps up needs none of them.
pub const RECEIVED_BYTES_MAX: usize = 64 << 20;

const TOO_SLOW: &str = "responses arrive faster than this node takes them in";

/// The response to a call: its payload, or the error message of the other node.
pub(super) type Response = Result<Bytes, String>;

/// A message in a queue, with its part of the queue's budget.
#[derive(Debug)]
pub(super) struct Queued<M> {
    pub(super) message: M,
    pub(super) _reserved: Reservation,
}

impl<M> From<M> for Queued<M> {
    fn from(message: M) -> Self {
        Self {
            message,
            _reserved: Reservation::default(),
        }
    }
}

/// Calls that wait for their responses. `None` if the connection has ended. Unlike tokio's channel, this one allocates only for the
/// responses that it has: each idle replica has a call.
type Waiting = Arc<Mutex<Option<HashMap<u64, unbounded::UnboundedSender<Queued<Response>>>>>>;

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    outgoing: mpsc::Sender<Queued<Outgoing>>,
    waiting: Waiting,
    next_call: AtomicU64,
    /// The number of bytes in all responses so far.
    received: Arc<AtomicUsize>,
}

impl Connection {
    /// Starts to use a connection. `on_end` is called when it ends.
    pub(super) fn start(
        mut reader: Reader<impl AsyncRead + Send + Unpin + 'static>,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        on_end: impl FnOnce() + Send + 'static,
    ) -> Arc<Self> {
        let (outgoing, queue) = mpsc::channel(QUEUE_LEN);
        let waiting: Waiting = Arc::new(Mutex::new(Some(HashMap::new())));
        let responses = Arc::clone(&waiting);
        let received = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&received);
        tokio::spawn(async move {
            tokio::select! {
                () = read_responses(&mut reader, &responses, &counter) => {}
                _ended = write_messages(writer, queue) => {}
            }
            // Without this, calls would wait for responses that never come.
            responses.lock().take();
            on_end();
        });
        Arc::new(Self {
            outgoing,
            waiting,
            next_call: AtomicU64::new(1),
            received,
        })
    }

    /// Returns the number of bytes in all responses so far.
    pub(super) fn received_bytes(&self) -> usize {
        self.received.load(Ordering::Relaxed)
    }

    /// Returns whether the connection has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.waiting.lock().is_none()
    }

    /// Sends a message that has no response. Returns `None` if the connection has ended.
    pub(super) async fn notify(&self, kind: u8, payload: Payload) -> Option<()> {
        let message = Outgoing {
            call: WITHOUT_RESPONSE,
            kind,
            payload,
        };
        self.outgoing.send(message.into()).await.ok()
    }

    /// Sends a call. Returns `None` if the connection has ended.
    pub(super) async fn call(self: Arc<Self>, kind: u8, payload: Payload) -> Option<OpenCall> {
        let call = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, responses) = unbounded::unbounded();
        self.waiting.lock().as_mut()?.insert(call, sender);
        let open = OpenCall {
            connection: self,
            call,
            responses,
        };
        let message = Outgoing {
            call,
            kind,
            payload,
        };
        open.connection.outgoing.send(message.into()).await.ok()?;
        Some(open)
    }
}

/// A call that was sent. When this is dropped, its further responses are ignored.
#[derive(Debug)]
pub(super) struct OpenCall {
    pub(super) connection: Arc<Connection>,
    call: u64,
    responses: unbounded::UnboundedReceiver<Queued<Response>>,
}

impl OpenCall {
    /// Waits for the next response. Returns `None` after the last one, or if the connection has ended.
    pub(super) async fn next(&mut self) -> Option<Response> {
        Some(self.responses.next().await?.message)
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        if let Some(waiting) = self.connection.waiting.lock().as_mut() {
            waiting.remove(&self.call);
        }
    }
}

async fn read_responses(
    reader: &mut Reader<impl AsyncRead + Unpin>,
    waiting: &Waiting,
    received: &AtomicUsize,
) {
    let budget = MemoryBudget::new(RECEIVED_BYTES_MAX);
    while let Ok(Some(message)) = reader.next().await {
        received.fetch_add(message.payload.len(), Ordering::Relaxed);
        let mut waiting = waiting.lock();
        let Some(waiting) = waiting.as_mut() else {
            return;
        };
        // The caller may have stopped waiting.
        let Some(caller) = waiting.get(&message.call) else {
            continue;
        };
        let (response, is_last) = match message.kind {
            PARTIAL if caller.is_empty() => (Ok(message.payload).into(), false),
            PARTIAL => match queue_partial(message.payload, &budget) {
                Some(response) => (response, false),
                None => (Err(TOO_SLOW.to_owned()).into(), true),
            },
            DONE => (Ok(message.payload).into(), true),
            _ => {
                let error = String::from_utf8_lossy(&message.payload).into_owned();
                (Err(error).into(), true)
            }
        };
        if caller.unbounded_send(response).is_err() || is_last {
            waiting.remove(&message.call);
        }
    }
}

/// Returns `None` if the budget has no space for a partial response.
fn queue_partial(payload: Bytes, budget: &MemoryBudget) -> Option<Queued<Response>> {
    // A small response keeps the whole buffer into which it was read.
    let bytes = payload.len().max(BUFFER_BYTES);
    Some(Queued {
        _reserved: budget.try_reserve_up_to_all(bytes)?,
        message: Ok(payload),
    })
}

/// Writes messages until the queue is closed. Messages that wait together are written together.
pub(super) async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Queued<Outgoing>>,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    while let Some(first) = queue.recv().await {
        let mut next = Some(first);
        while let Some(queued) = next {
            write(&mut writer, &mut buffer, &queued.message).await?;
            next = queue.try_recv().ok();
        }
        flush(&mut writer, &mut buffer).await?;
    }
    Ok(())
}
