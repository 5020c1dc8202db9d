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
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::{mpsc, oneshot},
};

use super::message::{DONE, Outgoing, Payload, Reader, WITHOUT_RESPONSE, flush, write};

/// Messages that wait to be written. A caller waits if there are more.
const QUEUE_LEN: usize = 1024;

/// The response to a call: its payload, or the error message of the other node.
pub(super) type Response = Result<Bytes, String>;

/// Calls that wait for their responses. `None` if the connection has ended.
type Waiting = Arc<Mutex<Option<HashMap<u64, oneshot::Sender<Response>>>>>;

/// An open connection.
#[derive(Debug)]
pub(super) struct Connection {
    outgoing: mpsc::Sender<Outgoing>,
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
        self.outgoing.send(message).await.ok()
    }

    /// Sends a call and waits for its response. Returns `None` if the connection ends before.
    pub(super) async fn call(&self, kind: u8, payload: Payload) -> Option<Response> {
        let call = self.next_call.fetch_add(1, Ordering::Relaxed);
        let (sender, response) = oneshot::channel();
        self.waiting.lock().as_mut()?.insert(call, sender);
        // A caller that does not wait any longer drops this.
        let _entry = Entry(&self.waiting, call);
        let message = Outgoing {
            call,
            kind,
            payload,
        };
        self.outgoing.send(message).await.ok()?;
        response.await.ok()
    }
}

/// Removes a call when its caller stops waiting.
struct Entry<'a>(&'a Waiting, u64);

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        if let Some(waiting) = self.0.lock().as_mut() {
            waiting.remove(&self.1);
        }
    }
}

async fn read_responses(
    reader: &mut Reader<impl AsyncRead + Unpin>,
    waiting: &Waiting,
    received: &AtomicUsize,
) {
    while let Ok(Some(message)) = reader.next().await {
        received.fetch_add(message.payload.len(), Ordering::Relaxed);
        let caller = waiting
            .lock()
            .as_mut()
            .and_then(|waiting| waiting.remove(&message.call));
        if let Some(caller) = caller {
            let response = if message.kind == DONE {
                Ok(message.payload)
            } else {
                Err(String::from_utf8_lossy(&message.payload).into_owned())
            };
            // The caller may have stopped waiting.
            let _ = caller.send(response);
        }
    }
}

/// Writes messages until the queue is closed. Messages that wait together are written together.
pub(super) async fn write_messages(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::Receiver<Outgoing>,
) -> io::Result<()> {
    let mut buffer = Vec::new();
    while let Some(message) = queue.recv().await {
        write(&mut writer, &mut buffer, &message).await?;
        while let Ok(message) = queue.try_recv() {
            write(&mut writer, &mut buffer, &message).await?;
        }
        flush(&mut writer, &mut buffer).await?;
    }
    Ok(())
}
