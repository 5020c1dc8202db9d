//! The first messages of a connection. Both nodes say who they are, and prove that they know `cluster.secret`.
//!
//! ```text
//! caller ── Hello ──▶ listener
//!        ◀── Hello and proof, or a refusal ──
//!        ── proof ──▶
//!        ◀── accepted, or a refusal ──
//! ```
//! A proof is a HMAC over both greetings, which have a random number each. So it can't be used for another connection. With TLS, it also covers a
//! secret of the TLS connection, so that nobody between the nodes can read or change their messages.

use std::sync::Arc;

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use common::units::NodeId;
use parking_lot::RwLock;
use security::secret::Secret;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Notify,
};

use super::{
    levels::Levels,
    message::{DONE, FAILED, Incoming, Outgoing, Reader, flush, write},
    peer::Purpose,
    transport::Transport,
};
use crate::level::Level;

/// The version of the handshake. A node speaks with nodes of the version before and after its own. New calls get a [`Level`] instead.
const VERSION: u32 = 1;
/// A longer handshake is refused.
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// The name of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterName {
    /// The id of the cluster.
    pub id: String,
    /// Tells clusters apart that were formed from copies of the same single node: the time when the cluster was formed, in seconds. It is 0 for a node that has run
    /// alone, and for a cluster that an earlier release has formed.
    pub generation: u32,
    /// How often the cluster was recovered from one node. Each recovery also draws a random generation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recoveries: Option<u32>,
    /// The last restore from a backup. Recoveries are counted from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Restore>,
}

/// The kind of restore that a cluster comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restore {
    /// The cluster replaces the original. The random number keeps their backups apart.
    Life(u32),
    /// The cluster runs beside the original, and uploads nothing.
    Drill,
}

impl ClusterName {
    /// Returns the name of a cluster that was never recovered.
    pub fn new(id: &str, generation: u32) -> Self {
        Self {
            id: id.to_owned(),
            generation,
            recoveries: None,
            restore: None,
        }
    }

    /// Returns whether this cluster is a later recovery of the other one.
    pub fn replaces(&self, other: &Self) -> bool {
        self.id == other.id
            && self.restore == other.restore
            && self.generation != other.generation
            && self.recoveries > other.recoveries
    }
}

/// The identity of this node for other nodes.
#[derive(Debug)]
pub struct Identity {
    /// The setting `node.id`.
    pub node_id: NodeId,
    /// The TLS of this node.
    pub transport: Transport,
    /// The levels of the cluster and of the other nodes.
    pub levels: Levels,
    /// Notified when a node of a later recovery of the cluster has proved the secret.
    pub found_outdated: Notify,
    /// The level of this node's release.
    pub(super) release: Level,
    secret: Secret,
    /// A second secret that other nodes may prove.
    accepted_secret: Option<Secret>,
    cluster: RwLock<Option<ClusterName>>,
}

impl Identity {
    /// Returns the identity of a node that belongs to no cluster yet.
    pub fn new(node_id: NodeId, secret: &str, transport: Transport) -> Arc<Self> {
        Self::with_secrets(node_id, (Secret::new(secret), None), transport)
    }

    /// Returns such an identity that proves the first secret, and accepts proofs of both.
    pub fn with_secrets(
        node_id: NodeId,
        (secret, accepted_secret): (Secret, Option<Secret>),
        transport: Transport,
    ) -> Arc<Self> {
        Arc::new(Self {
            node_id,
            transport,
            levels: Levels::default(),
            found_outdated: Notify::new(),
            release: Level::LATEST,
            secret,
            accepted_secret,
            cluster: RwLock::default(),
        })
    }

    /// Returns the cluster that the node belongs to.
    pub fn cluster(&self) -> Option<ClusterName> {
        self.cluster.read().clone()
    }

    /// Returns whether this is the cluster that the node belongs to; with `None`, whether it belongs to none.
    pub(super) fn has_cluster(&self, cluster: Option<&ClusterName>) -> bool {
        self.cluster.read().as_ref() == cluster
    }

    /// Returns whether the sender of a hello belongs to the cluster of this node.
    pub(super) fn is_member(&self, hello: &Hello) -> bool {
        hello.cluster.is_some() && self.has_cluster(hello.cluster.as_ref())
    }

    /// Sets the cluster that the node belongs to.
    pub fn set_cluster(&self, cluster: ClusterName) {
        *self.cluster.write() = Some(cluster);
    }

    fn hello(&self, purpose: Purpose) -> Hello {
        Hello {
            version: VERSION,
            node_id: self.node_id,
            cluster: self.cluster(),
            purpose,
            number: rand::random::<u128>().to_string(),
            has_tls: self.transport.has_tls(),
            level: self.release,
        }
    }

    /// Returns the secret with which a proof was made, if it is one of this node. The time does not depend on where proofs differ.
    fn secret_of(
        &self,
        given: &[u8],
        role: &str,
        greetings: [&[u8]; 2],
        binding: Binding,
    ) -> Option<&Secret> {
        let mut secrets = [&self.secret].into_iter().chain(&self.accepted_secret);
        secrets.find(|secret| {
            verify_slices_are_equal(given, &proof(secret, role, greetings, binding)).is_ok()
        })
    }

    /// Returns why this node does not speak with the other one.
    fn refuse(&self, other: &Hello, binding: Binding) -> Option<String> {
        if binding.is_none() && self.transport.has_tls() && other.has_tls {
            return Some(format!(
                "nodes {} and {} have TLS, but their handshake has failed",
                other.node_id, self.node_id
            ));
        }
        if binding.is_none() && self.transport.requires_tls() {
            return Some(format!(
                "node {} has no TLS, and cluster.tls of node {} is required; set ssl.keystore.location, and not cluster.tls=off",
                other.node_id, self.node_id
            ));
        }
        if other.version.abs_diff(VERSION) > 1 {
            return Some(format!(
                "node {} speaks version {} of the protocol between nodes, and node {} version {VERSION}; upgrade one release at a time",
                other.node_id, other.version, self.node_id
            ));
        }
        let too_early = || self.levels.refuse_release(other.node_id, other.level);
        self.refuse_cluster(other).or_else(too_early)
    }

    /// Returns the refusal if a recovery has left one of the nodes behind. The other node has proved the secret.
    fn refuse_outdated(&self, other: &Hello) -> Option<String> {
        let (own, theirs) = (self.cluster()?, other.cluster.as_ref()?);
        let node = if theirs.replaces(&own) {
            self.found_outdated.notify_one();
            self.node_id
        } else {
            own.replaces(theirs).then_some(other.node_id)?
        };
        Some(format!("node {node} {OUTDATED_MESSAGE}"))
    }

    /// Returns why the other node belongs to another cluster.
    fn refuse_cluster(&self, other: &Hello) -> Option<String> {
        let (own, theirs) = (self.cluster()?, other.cluster.as_ref()?);
        if own.id != theirs.id {
            return Some(format!(
                "node {} belongs to cluster {}, and node {} to cluster {}",
                other.node_id, theirs.id, self.node_id, own.id
            ));
        }
        // A recovery is checked after the proofs, because it ends the outdated node.
        let is_recovery = own.replaces(theirs) || theirs.replaces(&own);
        let [own_name, other_name] = [self.node_id, other.node_id].map(|id| format!("node {id}"));
        (own.generation != theirs.generation && !is_recovery)
            .then(|| different_data((&own_name, &own), (&other_name, theirs)))
    }
}

/// Returns the proof of a secret. The greeting of the caller is the first.
fn proof(secret: &Secret, role: &str, greetings: [&[u8]; 2], binding: Binding) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.expose().as_bytes());
    let mut mac = hmac::Context::with_key(&key);
    let binding = binding.as_ref().map(<[u8; 32]>::as_slice);
    for part in [role.as_bytes()]
        .into_iter()
        .chain(greetings)
        .chain(binding)
    {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac.sign().as_ref().to_vec()
}

/// Returns the node that a refusal names as having data from before a recovery.
pub fn outdated_node(refusal: &str) -> Option<NodeId> {
    let node = refusal
        .strip_suffix(OUTDATED_MESSAGE)?
        .strip_prefix("node ")?;
    node.trim().parse().ok()
}

/// A secret that only the two ends of a TLS connection have; `None` without TLS.
pub(super) type Binding = Option<[u8; 32]>;

/// Returns the message about two nodes, each with its name, whose clusters have the same id and different data.
pub fn different_data(first: (&str, &ClusterName), second: (&str, &ClusterName)) -> String {
    let advice = match (first.1.restore, second.1.restore) {
        (None, Some(_)) => format!("{} is from before the restore, so start it", first.0),
        (Some(_), None) => format!("{} is from before the restore, so start it", second.0),
        (one, other) if one != other => "they come from two restores, so start the node of the earlier one".into(),
        _ => "start the node that has a backup from before the cluster, or that was recovered second,".into(),
    };
    format!(
        "{} and {} have different copies of the same data; {advice} with an empty data folder",
        first.0, second.0
    )
}

/// The end of the message about a node that a recovery has left behind. Nodes compare it, so it does not change.
pub const OUTDATED_MESSAGE: &str =
    "has data from before the cluster was recovered; start it with an empty data folder";

const WRONG_SECRET: &str = "the nodes have different values of cluster.secret";

/// The greeting of a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Hello {
    version: u32,
    pub(super) node_id: NodeId,
    pub(super) cluster: Option<ClusterName>,
    pub(super) purpose: Purpose,
    /// A random number.
    number: String,
    /// Whether the node has a certificate.
    #[serde(default)]
    has_tls: bool,
    /// The level of the node's release.
    #[serde(default)]
    pub(super) level: Level,
}

/// Why a connection is not used.
#[derive(Debug)]
pub(super) enum HandshakeError {
    /// The connection broke.
    Io(std::io::Error),
    /// One of the nodes refuses the other.
    Refused(String),
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error)
    }
}

fn no_node() -> HandshakeError {
    HandshakeError::Refused("the other side is not a node of ChronosDB".into())
}

async fn send(
    to: &mut (impl AsyncWrite + Unpin),
    kind: u8,
    payload: Vec<u8>,
) -> std::io::Result<()> {
    let (call, payload) = (0, payload.into());
    let mut buffer = Vec::new();
    write(
        to,
        &mut buffer,
        &Outgoing {
            call,
            kind,
            payload,
        },
    )
    .await?;
    flush(to, &mut buffer).await
}

async fn receive(
    from: &mut Reader<impl AsyncRead + Unpin>,
) -> Result<bytes::Bytes, HandshakeError> {
    let message = from
        .next_up_to(HANDSHAKE_BYTES_MAX)
        .await
        .map_err(|error| {
            if error.kind() == std::io::ErrorKind::InvalidData {
                no_node()
            } else {
                error.into()
            }
        })?;
    match message {
        Some(Incoming {
            kind: DONE,
            payload,
            ..
        }) => Ok(payload),
        Some(Incoming { payload, .. }) => {
            let why = String::from_utf8_lossy(&payload).into_owned();
            Err(HandshakeError::Refused(why))
        }
        None => Err(HandshakeError::Io(std::io::ErrorKind::UnexpectedEof.into())),
    }
}

/// Greets the node at the other end of a new connection. Returns its id, and the level of its release.
pub(super) async fn call(
    identity: &Identity,
    purpose: Purpose,
    binding: Binding,
    reader: &mut Reader<impl AsyncRead + Unpin>,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<(NodeId, Level), HandshakeError> {
    let own = serde_json::to_vec(&identity.hello(purpose)).map_err(std::io::Error::other)?;
    send(writer, DONE, own.clone()).await?;
    let theirs = receive(reader).await?;
    let given = receive(reader).await?;
    let hello: Hello = serde_json::from_slice(&theirs).map_err(|_| no_node())?;
    if let Some(why) = identity.refuse(&hello, binding) {
        return Err(HandshakeError::Refused(why));
    }
    let Some(proved) = identity.secret_of(&given, "listener", [&own, &theirs], binding) else {
        return Err(HandshakeError::Refused(WRONG_SECRET.into()));
    };
    // A node that a recovery has left behind must learn that, even if it does not know the new secret.
    let clusters = identity.cluster().zip(hello.cluster.as_ref());
    let is_outdated = clusters.is_some_and(|(own, theirs)| own.replaces(theirs));
    let secret = if is_outdated {
        proved
    } else {
        &identity.secret
    };
    let own_proof = proof(secret, "caller", [&own, &theirs], binding);
    send(writer, DONE, own_proof).await?;
    let accepted = receive(reader).await;
    if let Some(why) = identity.refuse_outdated(&hello) {
        return Err(HandshakeError::Refused(why));
    }
    accepted?;
    identity.levels.note_release(hello.node_id, hello.level);
    Ok((hello.node_id, hello.level))
}

/// Answers the greeting of a node that has connected. Returns its greeting.
pub(super) async fn answer(
    identity: &Identity,
    binding: Binding,
    reader: &mut Reader<impl AsyncRead + Unpin>,
    writer: &mut (impl AsyncWrite + Unpin),
) -> Result<Hello, HandshakeError> {
    let theirs = receive(reader).await?;
    let hello: Hello = serde_json::from_slice(&theirs).map_err(|_| no_node())?;
    if let Some(why) = identity.refuse(&hello, binding) {
        send(writer, FAILED, why.clone().into_bytes()).await?;
        return Err(HandshakeError::Refused(why));
    }
    let own = serde_json::to_vec(&identity.hello(hello.purpose)).map_err(std::io::Error::other)?;
    send(writer, DONE, own.clone()).await?;
    send(
        writer,
        DONE,
        proof(&identity.secret, "listener", [&theirs, &own], binding),
    )
    .await?;
    let given = receive(reader).await?;
    if identity
        .secret_of(&given, "caller", [&theirs, &own], binding)
        .is_none()
    {
        send(writer, FAILED, WRONG_SECRET.into()).await?;
        return Err(HandshakeError::Refused(WRONG_SECRET.into()));
    }
    if let Some(why) = identity.refuse_outdated(&hello) {
        send(writer, FAILED, why.clone().into_bytes()).await?;
        return Err(HandshakeError::Refused(why));
    }
    identity.levels.note_release(hello.node_id, hello.level);
    send(writer, DONE, Vec::new()).await?;
    Ok(hello)
}
