//! Defines the types that openraft uses for the metadata log. Only this crate uses openraft.

use std::io;

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{command::Command, outcome::Outcome};

openraft::declare_raft_types!(
    /// The types of the metadata log: its entries are commands, their results are outcomes, and a node is identified by
    /// the id of its log.
    pub(crate) Types: D = Command, R = Outcome, Node = RaftNode,
);

/// A node that has a copy of the metadata log.
///
/// A single node has neither field, and its log has the broker id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftNode {
    /// The id of the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<NodeId>,
    /// The address for other nodes: HOST:PORT.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub address: String,
}

impl RaftNode {
    /// Returns the id of the broker whose log has the id `id`.
    pub(crate) fn broker_id(&self, id: RaftId) -> NodeId {
        self.broker
            .unwrap_or_else(|| i32::try_from(id).map_or(NodeId::NONE, NodeId))
    }
}

pub(crate) type RaftId = u64;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<Types>;
pub(super) type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub(super) type Vote = openraft::type_config::alias::VoteOf<Types>;
pub(super) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Vec<u8>>;

/// Runs work that blocks on the disk on a thread of tokio's blocking pool.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
