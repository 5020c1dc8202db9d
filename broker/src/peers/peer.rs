//! Another node, and the connections to it.

use std::{
    collections::HashMap,
    io::{self, Cursor},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use security::tls::{ReadHalf, WriteHalf};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, join},
    sync::{Mutex, Notify},
    time::timeout,
};

use super::{
    connection::Connection,
    handshake::{self, ClusterName, HandshakeError, Identity},
    message::{Kind, Payload, Reader},
};

/// How long a new connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The purpose of a connection. Each purpose has a connection of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// The metadata log.
    Raft,
    /// Membership, heartbeats and changes of the metadata.
    Control,
    /// Records for replicas.
    Replication,
    /// Records of replay jobs.
    ReplayJobs,
    /// Calls of the gRPC API. After the handshake, the connection carries HTTP/2.
    Grpc,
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

/// All other nodes, by address and purpose.
#[derive(Debug)]
pub struct Peers {
    identity: Arc<Identity>,
    peers: parking_lot::Mutex<HashMap<(String, Purpose), Arc<Peer>>>,
}

impl Peers {
    /// Returns an empty list, to which nodes are added when they are first called.
    pub fn new(identity: Arc<Identity>) -> Self {
        let peers = parking_lot::Mutex::default();
        Self { identity, peers }
    }

    /// Returns who this node is.
    pub fn identity(&self) -> &Arc<Identity> {
        &self.identity
    }

    /// Returns the node at `address` (HOST:PORT).
    pub fn get(&self, address: &str, purpose: Purpose) -> Arc<Peer> {
        let mut peers = self.peers.lock();
        let peer = peers
            .entry((address.to_owned(), purpose))
            .or_insert_with(|| Arc::new(Peer::new(&self.identity, address, purpose)));
        Arc::clone(peer)
    }

    /// Opens a connection to the gRPC API of the node at `address` (HOST:PORT).
    pub async fn connect_grpc(
        &self,
        address: &str,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, CallError> {
        let peer = Peer::new(&self.identity, address, Purpose::Grpc);
        let (reader, writer) = peer.open().await?;
        let (reader, received) = reader.into_parts();
        Ok(join(Cursor::new(received).chain(reader), writer))
    }
}

/// An open connection, and the cluster that this node belonged to when it was opened. The other node treats it accordingly.
#[derive(Debug)]
struct Opened {
    connection: Arc<Connection>,
    cluster: Option<ClusterName>,
}

/// Another node. Its connection is opened by the first call, and again after it broke.
#[derive(Debug)]
pub struct Peer {
    address: String,
    purpose: Purpose,
    identity: Arc<Identity>,
    connection: Mutex<Option<Opened>>,
    broken: Arc<Notify>,
}

impl Peer {
    /// Returns the node at `address` (HOST:PORT).
    pub fn new(identity: &Arc<Identity>, address: &str, purpose: Purpose) -> Self {
        Self {
            address: address.to_owned(),
            purpose,
            identity: Arc::clone(identity),
            connection: Mutex::default(),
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

    /// Calls the node, and waits up to `patience` for its response.
    pub async fn call(
        self: &Arc<Self>,
        kind: Kind,
        payload: impl Into<Payload>,
        patience: Duration,
    ) -> Result<Bytes, CallError> {
        let address = || self.address.clone();
        let call = async {
            let connection = self.connection().await?;
            let response = connection.call(kind as u8, payload.into()).await;
            let response = response.ok_or_else(|| CallError::Unreachable {
                address: address(),
                why: "the connection broke".into(),
            })?;
            response.map_err(CallError::Failed)
        };
        let response = timeout(patience, call).await;
        response.unwrap_or_else(|_late| Err(CallError::TimedOut { address: address() }))
    }

    /// Sends a message that has no response. It may get lost with the connection.
    pub async fn notify(
        self: &Arc<Self>,
        kind: Kind,
        payload: impl Into<Payload>,
    ) -> Result<(), CallError> {
        let connection = self.connection().await?;
        let sent = connection.notify(kind as u8, payload.into()).await;
        sent.ok_or_else(|| CallError::Unreachable {
            address: self.address.clone(),
            why: "the connection broke".into(),
        })
    }

    /// Returns the open connection, or opens one.
    async fn connection(self: &Arc<Self>) -> Result<Arc<Connection>, CallError> {
        if let Ok(current) = self.connection.try_lock()
            && let Some(open) = self.usable(current.as_ref())
        {
            return Ok(open);
        }
        // A task of its own waits for the lock and the other node. A caller can wait for something else before it polls this again, and would stop all others.
        let peer = Arc::clone(self);
        let opened = tokio::spawn(async move { peer.reconnect().await }).await;
        opened.unwrap_or_else(|error| {
            Err(CallError::Unreachable {
                address: self.address.clone(),
                why: error.to_string(),
            })
        })
    }

    fn usable(&self, current: Option<&Opened>) -> Option<Arc<Connection>> {
        let open = current?;
        let is_usable = !open.connection.has_ended() && open.cluster == self.identity.cluster();
        is_usable.then(|| Arc::clone(&open.connection))
    }

    async fn reconnect(&self) -> Result<Arc<Connection>, CallError> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = self.usable(connection.as_ref()) {
            return Ok(open);
        }
        let cluster = self.identity.cluster();
        let (reader, writer) = self.open().await?;
        let broken = Arc::clone(&self.broken);
        let opened = connection.insert(Opened {
            connection: Connection::start(reader, writer, move || broken.notify_waiters()),
            cluster,
        });
        Ok(Arc::clone(&opened.connection))
    }

    async fn open(&self) -> Result<(Reader<ReadHalf>, WriteHalf), CallError> {
        let opened = timeout(CONNECT_TIMEOUT, self.connect()).await;
        opened.unwrap_or_else(|_late| {
            Err(CallError::TimedOut {
                address: self.address.clone(),
            })
        })
    }

    async fn connect(&self) -> Result<(Reader<ReadHalf>, WriteHalf), CallError> {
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
            Ok(_node) => Ok((reader, writer)),
            Err(HandshakeError::Io(error)) => Err(unreachable(error)),
            Err(HandshakeError::Refused(why)) => {
                let address = self.address.clone();
                Err(CallError::Refused { address, why })
            }
        }
    }
}
