//! Requests of nodes to the controller.

use std::collections::BTreeSet;

use common::units::NodeId;
use metadata::{Quorum, QuorumReplica};
use peers::level::Level;
use replication::{
    election::CandidateLog,
    isr_change::{IsrProposal, IsrRefusal},
    registration::{Registration, RegistrationRefusal},
    repair,
};
use serde::{Deserialize, Serialize};

use crate::{
    controller::decisions::PartitionId,
    upgrade::migration::{MigratingNode, Obstacle},
};

/// A request to the controller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum ControlRequest {
    /// Registers a start of a node.
    Register(Box<RegisterNode>),
    /// The node has opened its logs, and can serve clients.
    Ready {
        /// The node.
        node: NodeId,
        /// The broker epoch of the node (KIP-380).
        broker_epoch: i64,
        /// Partitions whose folder is lost.
        #[serde(rename = "damaged")]
        lost: BTreeSet<PartitionId>,
        /// Partitions of which a power loss may have taken the newest records. The last replica in sync stays: no other has more.
        maybe_shorter: BTreeSet<PartitionId>,
    },
    /// A node refuses connections: its process has ended.
    Refuses {
        /// The node that refuses.
        node: NodeId,
        /// The broker epoch of the node (KIP-380).
        broker_epoch: i64,
        /// The node that has noticed it.
        noticed_by: NodeId,
    },
    /// Changes which replicas are in sync.
    ChangeIsr(Vec<(PartitionId, IsrProposal)>),
    /// Makes other replicas the leaders: each partition with its leader epoch and the new leader.
    HandOver(Vec<(PartitionId, i32, NodeId)>),
    /// Moves partitions to other brokers; `None` returns to those before.
    Reassign(Vec<(PartitionId, Option<Vec<NodeId>>)>),
    /// Lets other nodes lead the partitions of a node until it starts again, or lets it lead again.
    SetDrained {
        /// The node.
        node: NodeId,
        /// Whether other nodes lead.
        drained: bool,
    },
    /// Removes a node that is stopped and has no replicas.
    Remove(NodeId),
    /// The logs of these partitions cannot continue on a node, or can again.
    SetOffline {
        /// The node.
        node: NodeId,
        /// The partitions.
        partitions: Vec<(PartitionId, bool)>,
    },
    /// Replicas of a node lack message ids, or those that they lack have expired.
    SetLackingIds {
        /// The node.
        node: NodeId,
        /// The partitions that lack ids, each with the wall time by which their records were appended.
        lacking: Vec<(PartitionId, i64)>,
        /// The partitions whose ids have expired, each with the same time.
        expired: Vec<(PartitionId, i64)>,
    },
    /// Replicas of a node have copied the message ids of their leaders.
    ReportCopiedIds {
        /// The node.
        node: NodeId,
        /// The partitions, each with its partition epoch.
        partitions: Vec<(PartitionId, i32)>,
    },
    /// Replicas of a node are damaged, or have replaced their logs.
    ReportDamage {
        /// The node.
        node: NodeId,
        /// The partitions.
        reports: Vec<(PartitionId, repair::Report)>,
    },
    /// The logs that a node has of partitions without a leader.
    ReportLogs {
        /// The start of the node.
        broker_epoch: i64,
        /// The logs.
        logs: Vec<ReportedLog>,
    },
    /// Returns how far the nodes have copied the metadata log.
    DescribeQuorum,
}

impl ControlRequest {
    /// Returns the level from which on any controller knows the request.
    pub(super) fn level(&self) -> Level {
        match self {
            Self::Register(_)
            | Self::Ready { .. }
            | Self::Refuses { .. }
            | Self::ChangeIsr(_)
            | Self::HandOver(_)
            | Self::Reassign(_)
            | Self::SetDrained { .. }
            | Self::Remove(_)
            | Self::SetOffline { .. }
            | Self::ReportLogs { .. }
            | Self::DescribeQuorum
            | Self::SetLackingIds { .. }
            | Self::ReportCopiedIds { .. }
            | Self::ReportDamage { .. } => Level::FLOOR,
        }
    }
}

/// The log of a partition without a leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ReportedLog {
    /// The partition.
    pub(super) partition: PartitionId,
    /// The leader epoch in which there is no leader.
    pub(super) leader_epoch: i32,
    /// The node and the end of its log.
    pub(super) log: CandidateLog,
}

/// A node that has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RegisterNode {
    /// The start of the node.
    pub(super) registration: Registration,
    /// The host that clients connect to.
    pub(super) host: String,
    /// The port that clients connect to.
    pub(super) port: u16,
    /// The rack of the node.
    pub(super) rack: Option<String>,
    /// The addresses of the listeners.
    #[serde(default)]
    pub(super) listeners: metadata::Endpoints,
    /// The address for other nodes.
    pub(super) address: String,
    /// The id of the node's metadata log.
    pub(super) raft_id: u64,
    /// The node's part in a migration; `None` if it knows that the cluster needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) migration: Option<MigratingNode>,
}

/// The controller's response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum ControlResponse {
    /// It is done, in this version of the metadata.
    Done {
        /// The version.
        version: u64,
    },
    /// The node may not take part.
    RegistrationRefused(RegistrationRefusal),
    /// The cluster needs a migration, which is not possible now. Only a [`MigratingNode`] gets this response.
    NotMigrated(Obstacle),
    /// The result for each proposed ISR, and the version of the metadata that has those that were accepted.
    IsrChanged {
        /// The version.
        version: u64,
        /// The results.
        results: Vec<Result<(), IsrRefusal>>,
    },
    /// The quorum that agrees on metadata.
    Quorum(Quorum, Vec<QuorumReplica>),
    /// This node is not the controller.
    NotController,
    /// The change may or may not take effect.
    NotAgreed(String),
}

/// A heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// The node.
    pub(super) node: NodeId,
    /// The broker epoch of the node (KIP-380).
    pub(super) broker_epoch: i64,
    /// The time of its clock, in milliseconds.
    pub(super) wall_ms: i64,
    /// Whether it leads only if no other node can: its clock is too far from those of the others, its disk is full, or it is stuck or impaired.
    #[serde(rename = "clock_is_off")]
    pub(super) leads_last: bool,
}
