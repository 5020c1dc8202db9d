//! Serves calls of other nodes.

use std::{future::Future, sync::Arc};

use bytes::Bytes;
use common::{MemoryBudget, units::NodeId};
use kafka_compat::{error_log, server::next_connection};
use security::tls::{self, Stream, WriteHalf};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    connection::{Queued, write_messages},
    handshake::{self, HandshakeError, Hello, Identity},
    message::{DONE, FAILED, Incoming, Kind, Outgoing, PARTIAL, Payload, Reader, WITHOUT_RESPONSE},
    peer::Purpose,
};

/// The name of this listener in the log.
const LISTENER: &str = "cluster.listen";
/// Connections whose handshake is not complete. More are closed at once, so that strangers cannot take all open files.
const HANDSHAKES_MAX: usize = 64;

/// Responses that wait to be written.
const QUEUE_LEN: usize = 1024;
/// A response of up to this size counts as small.
pub const SMALL_BYTES_MAX: usize = 16 << 10;
/// The bytes of small responses that wait to be written. On a slow link, all later responses wait behind them.
pub const QUEUED_SMALL_BYTES_MAX: usize = 256 << 10;
/// The bytes of large responses that wait to be written.
pub const QUEUED_LARGE_BYTES_MAX: usize = 1 << 20;

/// The node that calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The node's id.
    pub node_id: NodeId,
    /// Whether the node belongs to the same cluster. If not, it may only ask to join.
    pub is_member: bool,
}

/// Sends the responses to a call that come before its last one.
#[derive(Debug)]
pub struct Responder {
    call: u64,
    queue: ResponseQueue,
}

impl Responder {
    /// Sends a response that another one follows.
    pub async fn send(&self, payload: Payload) -> Result<(), String> {
        let response = Outgoing {
            call: self.call,
            kind: PARTIAL,
            payload,
        };
        let queued = self.queue.push(response).await;
        queued.ok_or_else(|| "the connection has ended".to_owned())
    }
}

/// The responses of a connection that wait to be written.
///
/// Calls take turns while the connection is behind. Small responses have their own budget, and so their own turns: a quiet partition would
/// otherwise wait for a large response of each busy one.
#[derive(Clone, Debug)]
struct ResponseQueue {
    sender: mpsc::Sender<Queued<Outgoing>>,
    small: MemoryBudget,
    large: MemoryBudget,
}

impl ResponseQueue {
    fn new(sender: mpsc::Sender<Queued<Outgoing>>) -> Self {
        Self {
            sender,
            small: MemoryBudget::new(QUEUED_SMALL_BYTES_MAX),
            large: MemoryBudget::new(QUEUED_LARGE_BYTES_MAX),
        }
    }

    /// Waits for space, and adds a response. Returns `None` if the connection has ended.
    async fn push(&self, message: Outgoing) -> Option<()> {
        let bytes = message.payload.len();
        let budget = if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        };
        // A message that was queued while the connection ended can keep its part of the budget.
        let reserved = tokio::select! {
            biased;
            reserved = budget.reserve(bytes) => reserved,
            () = self.sender.closed() => return None,
        };
        let queued = Queued {
            message,
            _reserved: reserved,
        };
        self.sender.send(queued).await.ok()
    }
}

/// Handles the calls of other nodes.
pub trait Handler: Send + Sync + 'static {
    /// Handles a call, and returns its last response. An error is a message for the other node's log.
    fn handle(
        &self,
        caller: Caller,
        kind: Kind,
        payload: Bytes,
        responder: &Responder,
    ) -> impl Future<Output = Result<Payload, String>> + Send;

    /// Handles a message without a response in the task that reads the connection, if that needs no wait. Returns false if the message needs
    /// [`Self::handle`], and a task of its own.
    fn try_handle(&self, _caller: Caller, _kind: Kind, _payload: &[u8]) -> bool {
        false
    }

    /// Takes a connection on which another node of the cluster calls the gRPC API. Without a server, the connection is closed.
    fn serve_grpc(&self, _connection: Stream) {}
}

/// Serves connections until `stopped` is cancelled.
pub async fn serve<H: Handler>(
    listener: TcpListener,
    identity: Arc<Identity>,
    handler: Arc<H>,
    stopped: CancellationToken,
) {
    let handshakes = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let _watched = common::tasks::watch("listening for other nodes");
    loop {
        let (stream, address) = tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            accepted = next_connection(&listener, LISTENER) => accepted,
        };
        let Ok(permit) = Arc::clone(&handshakes).try_acquire_owned() else {
            debug!(%address, "too many connections without a handshake; this one is closed");
            continue;
        };
        let (identity, handler) = (Arc::clone(&identity), Arc::clone(&handler));
        let stopped = stopped.clone();
        tokio::spawn(async move {
            let serve = async {
                let Some((hello, reader, writer)) = greet(stream, &identity).await else {
                    return;
                };
                drop(permit);
                if hello.purpose == Purpose::Grpc {
                    let is_member = identity.is_member(&hello);
                    // The other node sends nothing before the end of the handshake.
                    let (reader, _nothing) = reader.into_parts();
                    if let (true, Some(connection)) = (is_member, Stream::reunite(reader, writer)) {
                        handler.serve_grpc(connection);
                    }
                    return;
                }
                serve_connection(&hello, reader, writer, &identity, &handler).await;
            };
            tokio::select! {
                biased;
                () = stopped.cancelled() => {}
                () = serve => {}
            }
        });
    }
}

type ReadHalf = Reader<tls::ReadHalf>;

async fn greet(socket: TcpStream, identity: &Identity) -> Option<(Hello, ReadHalf, WriteHalf)> {
    let address = socket.peer_addr().ok()?;
    let greeted = async {
        let stream = identity.transport.accept(socket).await?;
        let binding = stream.channel_binding();
        let (reader, mut writer) = stream.into_split();
        let mut reader = Reader::new(reader);
        let hello = handshake::answer(identity, binding, &mut reader, &mut writer).await?;
        identity.transport.count_accepted(binding.is_some());
        Ok((hello, reader, writer))
    };
    match timeout(identity.transport.timeouts.request(), greeted).await {
        Ok(Ok(greeted)) => Some(greeted),
        Ok(Err(HandshakeError::Refused(why))) => {
            error_log::closed(LISTENER, address, &why);
            None
        }
        Ok(Err(HandshakeError::Io(_))) | Err(_) => None,
    }
}

/// Handles the calls of a connection at the same time. Their responses are sent as they are ready.
async fn serve_connection<H: Handler>(
    hello: &Hello,
    mut reader: ReadHalf,
    writer: WriteHalf,
    identity: &Arc<Identity>,
    handler: &Arc<H>,
) {
    let (sender, receiver) = mpsc::channel(QUEUE_LEN);
    let queue = ResponseQueue::new(sender);
    let read = async {
        while let Ok(Some(message)) = reader.next().await {
            // The cluster may have raised its level since the handshake. The next handshake names the reason.
            if !identity.levels.allows_release(hello.level) {
                return;
            }
            let caller = Caller {
                node_id: hello.node_id,
                // This node may have joined the cluster since the handshake.
                is_member: identity.is_member(hello),
            };
            let has_response = message.call != WITHOUT_RESPONSE;
            let is_handled = |kind| handler.try_handle(caller, kind, &message.payload);
            if !has_response && Kind::of(message.kind).is_some_and(is_handled) {
                continue;
            }
            let handler = Arc::clone(handler);
            let responder = Responder {
                call: message.call,
                queue: queue.clone(),
            };
            tokio::spawn(async move {
                let response = respond(&*handler, caller, message, &responder).await;
                if has_response {
                    // The connection may have ended.
                    responder.queue.push(response).await;
                }
            });
        }
    };
    tokio::select! {
        () = read => {}
        _ended = write_messages(writer, receiver) => {}
    }
}

async fn respond(
    handler: &impl Handler,
    caller: Caller,
    message: Incoming,
    responder: &Responder,
) -> Outgoing {
    let result = match Kind::of(message.kind) {
        Some(kind) => {
            handler
                .handle(caller, kind, message.payload, responder)
                .await
        }
        None => Err(format!("calls of kind {} are not known", message.kind)),
    };
    let (kind, payload) = match result {
        Ok(payload) => (DONE, payload),
        Err(why) => (FAILED, why.into_bytes().into()),
    };
    Outgoing {
        call: message.call,
        kind,
        payload,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::poll;

    use super::*;

    fn response(bytes: usize) -> Outgoing {
        Outgoing {
            call: 1,
            kind: DONE,
            payload: vec![0; bytes].into(),
        }
    }

    #[tokio::test]
    async fn a_small_response_passes_large_ones_that_wait_for_space() {
        let (sender, mut receiver) = mpsc::channel(QUEUE_LEN);
        let queue = ResponseQueue::new(sender);
        queue.push(response(QUEUED_LARGE_BYTES_MAX)).await.unwrap();
        let mut large = pin!(queue.push(response(SMALL_BYTES_MAX + 1)));
        assert!(poll!(&mut large).is_pending());

        let small = pin!(queue.push(response(SMALL_BYTES_MAX)));
        assert!(poll!(small).is_ready());

        drop(receiver.recv().await);
        assert!(poll!(large).is_ready());
    }
}
