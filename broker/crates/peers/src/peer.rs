//! Another node, and the connections to it.

use std::{
    collections::HashMap,
    io::{self, Cursor},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use common::units::NodeId;
use parking_lot::Mutex;
use security::tls::{ReadHalf, WriteHalf};
use serde::{Deserialize, Serialize};
use settings::ClusterTimeouts;
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, join},
    sync::{Notify, watch},
    time::{Instant, timeout, timeout_at},
};

use super::{
    connection::{Connection, OpenCall},
    handshake::{self, ClusterName, HandshakeError, Identity},
    message::{Kind, Payload, Reader},
    moved::MovedNodes,
};
use crate::level::Level;

/// The time that each byte adds to the timeout of a call. That is the rate of a link of 8 Mbit/s.
const TIME_PER_BYTE: Duration = Duration::from_micros(1);

/// The purpose of a connection. Each purpose has a connection of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// Heartbeats and votes of the metadata log.
    Raft,
    /// Membership, heartbeats and changes of the metadata.
    Control,
    /// Records for replicas.
    Replication,
    /// Records of replay jobs and subscriptions, and dead letters.
    ReplayJobs,
    /// The state of share groups.
    ShareGroups,
    /// Calls of the gRPC API. After the handshake, the connection carries HTTP/2.
    Grpc,
    /// Entries and snapshots of the metadata log, which must not delay its heartbeats. For the other node, it is a second connection of Raft.
    #[serde(rename(serialize = "raft"), skip_deserializing)]
    RaftEntries,
    /// Records for replicas that catch up, which must not delay those in sync. For the other node, it is a second connection of replication.
    #[serde(rename(serialize = "replication"), skip_deserializing)]
    CatchUp,
    /// Records for replicas that catch up while producers wait for them, which other copies must not delay.
    #[serde(rename(serialize = "replication"), skip_deserializing)]
    UrgentCatchUp,
    /// Calls that find out whether large packets arrive. For the other node, it is a second connection of control.
    #[serde(rename(serialize = "control"), skip_deserializing)]
    LargeCalls,
}

/// Why a call has no result.
#[derive(Clone, Debug, Error)]
pub enum CallError {
    /// Nothing listens at the address, or the connection was reset: the process of the node has ended.
    #[error("{address}: {why}")]
    ConnectionRefused {
        /// The address of the node.
        address: String,
        /// The error message of the system.
        why: String,
    },
    /// The node cannot be reached, or the connection broke. The call may have taken effect.
    #[error("{address}: {why}")]
    Unreachable {
        /// The address of the node.
        address: String,
        /// The error message of the system.
        why: String,
    },
    /// One of the two nodes refuses the other.
    #[error("{address}: {why}")]
    Refused {
        /// The address of the node.
        address: String,
        /// The reason.
        why: String,
    },
    /// The node did not respond in time. The call may have taken effect.
    #[error("{address} does not respond")]
    TimedOut {
        /// The address of the node.
        address: String,
    },
    /// The node could not do what the call asks for.
    #[error("{0}")]
    Failed(String),
}

/// The id that a caller expects, an address, and a purpose.
type PeerKey = (Option<NodeId>, String, Purpose);

/// All other nodes, by id, address and purpose.
#[derive(Debug)]
pub struct Peers {
    identity: Arc<Identity>,
    by_address: Mutex<HashMap<PeerKey, Arc<Peer>>>,
    /// The nodes that were found through the seeds.
    pub moved: MovedNodes,
}

impl Peers {
    /// Returns an empty list, to which nodes are added when they are first called.
    pub fn new(identity: Arc<Identity>) -> Self {
        Self {
            identity,
            by_address: Mutex::default(),
            moved: MovedNodes::default(),
        }
    }

    /// Returns who this node is.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Returns the times after which other nodes are given up.
    pub fn timeouts(&self) -> ClusterTimeouts {
        self.identity.transport.timeouts
    }

    /// Returns the node with this id at this address (HOST:PORT). Calls fail while another node has the address.
    pub fn get(&self, (node, address): (NodeId, &str), purpose: Purpose) -> Arc<Peer> {
        self.find(Some(node), address, purpose)
    }

    /// Returns whichever node has `address` (HOST:PORT), such as a seed.
    pub fn any_at(&self, address: &str, purpose: Purpose) -> Arc<Peer> {
        self.find(None, address, purpose)
    }

    fn find(&self, node: Option<NodeId>, address: &str, purpose: Purpose) -> Arc<Peer> {
        let new = || Peer {
            node,
            ..Peer::new(&self.identity, address, purpose)
        };
        let mut peers = self.by_address.lock();
        let peer = peers.entry((node, address.to_owned(), purpose));
        Arc::clone(peer.or_insert_with(|| Arc::new(new())))
    }

    /// Opens a connection to the gRPC API of the node with this id at this address (HOST:PORT).
    pub async fn connect_grpc(
        &self,
        node: NodeId,
        address: &str,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, CallError> {
        let peer = Peer {
            node: Some(node),
            ..Peer::new(&self.identity, address, Purpose::Grpc)
        };
        let (reader, writer, _) = peer.open().await?;
        let (reader, received) = reader.into_parts();
        Ok(join(Cursor::new(received).chain(reader), writer))
    }
}

/// The state of the connection to a node.
#[derive(Debug, Default)]
enum Link {
    #[default]
    Closed,
    /// One task opens the connection, and all callers wait for it. It sends its error, or closes the channel.
    Opening(watch::Receiver<Option<CallError>>),
    Open {
        connection: Arc<Connection>,
        /// The cluster that this node belonged to when the connection was opened. The other node treats it accordingly.
        cluster: Option<ClusterName>,
        /// The level of the other node's release.
        release: Level,
    },
}

/// Another node. Its connection is opened by the first call, and again after it broke.
#[derive(Debug)]
pub struct Peer {
    /// The id that the node must have.
    node: Option<NodeId>,
    address: String,
    purpose: Purpose,
    identity: Arc<Identity>,
    link: Mutex<Link>,
    broken: Arc<Notify>,
}

impl Peer {
    /// Returns whichever node has `address` (HOST:PORT).
    pub fn new(identity: &Arc<Identity>, address: &str, purpose: Purpose) -> Self {
        Self {
            node: None,
            address: address.to_owned(),
            purpose,
            identity: Arc::clone(identity),
            link: Mutex::default(),
            broken: Arc::default(),
        }
    }

    /// Returns the address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Waits until the connection breaks.
    pub async fn broken(&self) {
        self.broken.notified().await;
    }

    /// Calls the node, and waits up to `timeout` for its response. The time that a slow link needs for the payload is added.
    pub async fn call(
        self: &Arc<Self>,
        kind: Kind,
        payload: impl Into<Payload>,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        self.start_call(kind, payload, timeout).await?.next().await
    }

    /// Sends a call that can have several responses. Each of them may take up to `timeout`, as in [`Self::call`].
    pub async fn start_call(
        self: &Arc<Self>,
        kind: Kind,
        payload: impl Into<Payload>,
        timeout: Duration,
    ) -> Result<Responses, CallError> {
        self.identity
            .levels
            .check_call(kind)
            .map_err(CallError::Failed)?;
        let payload = payload.into();
        let deadline = Instant::now() + timeout + time_for(payload.len());
        let send = async {
            let call = self.connection().await?.call(kind as u8, payload).await;
            call.ok_or_else(|| self.broke())
        };
        let call = timeout_at(deadline, send).await;
        Ok(Responses {
            peer: Arc::clone(self),
            call: call.map_err(|_late| self.timed_out())??,
            timeout,
            first_deadline: Some(deadline),
        })
    }

    fn timed_out(&self) -> CallError {
        let address = self.address.clone();
        CallError::TimedOut { address }
    }

    fn broke(&self) -> CallError {
        CallError::Unreachable {
            address: self.address.clone(),
            why: "the connection broke".into(),
        }
    }

    /// Sends a message that has no response. It may get lost with the connection.
    pub async fn notify(
        self: &Arc<Self>,
        kind: Kind,
        payload: impl Into<Payload>,
    ) -> Result<(), CallError> {
        self.identity
            .levels
            .check_call(kind)
            .map_err(CallError::Failed)?;
        let connection = self.connection().await?;
        let sent = connection.notify(kind as u8, payload.into()).await;
        sent.ok_or_else(|| self.broke())
    }

    /// Returns the open connection, or opens one.
    async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, CallError> {
        let mut has_waited = false;
        loop {
            let mut attempt = {
                let mut link = self.link.lock();
                match &*link {
                    // A connection that ends at once is not opened again by the same call.
                    Link::Open {
                        connection,
                        cluster,
                        release,
                    } if self.identity.has_cluster(cluster.as_ref())
                        && self.identity.levels.allows_release(*release)
                        && (has_waited || !connection.has_ended()) =>
                    {
                        return Ok(Arc::clone(connection));
                    }
                    Link::Opening(attempt) => attempt.clone(),
                    Link::Open { .. } | Link::Closed => {
                        let (error, attempt) = watch::channel(None);
                        *link = Link::Opening(attempt.clone());
                        // A caller can wait for something else before it polls this again, and would stop all others.
                        tokio::spawn(Arc::clone(self).reconnect(error));
                        attempt
                    }
                }
            };
            // An error means that the task has ended.
            let _ = attempt.changed().await;
            if let Some(error) = attempt.borrow().clone() {
                return Err(error);
            }
            if has_waited && matches!(*self.link.lock(), Link::Opening(_)) {
                return Err(self.broke());
            }
            has_waited = true;
        }
    }

    async fn reconnect(self: Arc<Self>, error: watch::Sender<Option<CallError>>) {
        let cluster = self.identity.cluster();
        match self.open().await {
            Ok((reader, writer, release)) => {
                let broken = Arc::clone(&self.broken);
                let connection = Connection::start(reader, writer, move || broken.notify_waiters());
                *self.link.lock() = Link::Open {
                    connection,
                    cluster,
                    release,
                };
            }
            Err(why) => {
                *self.link.lock() = Link::Closed;
                error.send_replace(Some(why));
            }
        }
    }

    async fn open(&self) -> Result<(Reader<ReadHalf>, WriteHalf, Level), CallError> {
        // With TLS, this takes four round trips.
        let limit = self.identity.transport.timeouts.session;
        let opened = timeout(limit, self.connect()).await;
        opened.unwrap_or_else(|_late| Err(self.timed_out()))
    }

    async fn connect(&self) -> Result<(Reader<ReadHalf>, WriteHalf, Level), CallError> {
        let unreachable = |error: io::Error| {
            let (address, why) = (self.address.clone(), error.to_string());
            match error.kind() {
                io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => {
                    CallError::ConnectionRefused { address, why }
                }
                _ => CallError::Unreachable { address, why },
            }
        };
        let stream = self
            .identity
            .transport
            .connect(&self.address)
            .await
            .map_err(unreachable)?;
        let binding = stream.channel_binding();
        let (reader, mut writer) = stream.into_split();
        let mut reader = Reader::new(reader);
        let greeted = handshake::call(
            &self.identity,
            self.purpose,
            binding,
            &mut reader,
            &mut writer,
        );
        match greeted.await {
            // The connection is closed, so that the next one resolves the name again.
            Ok((found, _)) if let Some(node) = self.node.filter(|node| *node != found) => {
                Err(CallError::Unreachable {
                    address: self.address.clone(),
                    why: format!("node {found} answers there, not node {node}"),
                })
            }
            Ok((_, release)) => Ok((reader, writer, release)),
            Err(HandshakeError::Io(error)) => Err(unreachable(error)),
            Err(HandshakeError::Refused(why)) => {
                let address = self.address.clone();
                Err(CallError::Refused { address, why })
            }
        }
    }
}

/// The responses to one call, in their order.
#[derive(Debug)]
pub struct Responses {
    peer: Arc<Peer>,
    call: OpenCall,
    timeout: Duration,
    /// The time for the first response counts from the start of the call.
    first_deadline: Option<Instant>,
}

impl Responses {
    /// Returns the bytes of all responses on the connection so far, also of those to other calls.
    pub(super) fn received_bytes(&self) -> usize {
        self.call.connection.received_bytes()
    }

    /// Waits for the next response. Its payload must say whether another one follows.
    pub async fn next(&mut self) -> Result<Bytes, CallError> {
        let first_deadline = self.first_deadline.take();
        let mut deadline = first_deadline.unwrap_or_else(|| Instant::now() + self.timeout);
        let mut received = self.received_bytes();
        loop {
            if let Ok(response) = timeout_at(deadline, self.call.next()).await {
                return response
                    .ok_or_else(|| self.peer.broke())?
                    .map_err(CallError::Failed);
            }
            // The records of all partitions share a connection. If a response behind them were given up, it would only be sent again.
            let before = std::mem::replace(&mut received, self.received_bytes());
            let has_records = matches!(
                self.peer.purpose,
                Purpose::Replication | Purpose::CatchUp | Purpose::UrgentCatchUp
            );
            if !has_records || received == before {
                return Err(self.peer.timed_out());
            }
            deadline += self.timeout.max(time_for(received.wrapping_sub(before)));
        }
    }
}

/// Returns the time that a slow link needs for so many bytes.
fn time_for(bytes: usize) -> Duration {
    TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}
