//! The state of the Raft quorum that agrees on metadata.

use std::time::Duration;

use common::units::NodeId;
use openraft::{Instant, async_runtime::watch::WatchReceiver};
use serde::{Deserialize, Serialize};

use crate::{handle::Metadata, raft::types::RaftId};

/// The state of the Raft quorum, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quorum {
    /// The id of the leader; -1 if there is none.
    pub leader: NodeId,
    /// Raft's term: each new leader raises it.
    pub term: i32,
    /// One past the last entry of the metadata log.
    pub log_end: i64,
    /// How many entries of the metadata log this node has applied.
    pub applied: i64,
    /// The ids of the nodes that vote.
    pub voters: Vec<NodeId>,
}

/// A node that has a copy of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumReplica {
    /// The id of the node.
    pub node: NodeId,
    /// Whether the node votes.
    pub is_voter: bool,
    /// One past the last entry that the node is known to have; -1 if this is not known.
    pub log_end: i64,
    /// How long ago the node has responded; `None` if this is not known.
    pub responded_ms_ago: Option<i64>,
}

impl Metadata {
    /// Returns how long ago most voters have answered this node's heartbeats; `None` unless it leads. It refuses changes if that is too long.
    pub fn time_since_majority(&self) -> Option<Duration> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.membership_config.voter_ids().eq([metrics.id]) {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|at| at.elapsed())
    }

    /// Returns how long the current write to the metadata log has taken so far.
    pub fn time_in_write(&self) -> Duration {
        self.save_times.current()
    }

    /// Returns how long this node needs at least to save a vote, by its last writes; zero if that is not known.
    pub fn time_to_vote(&self) -> Duration {
        self.save_times.shortest()
    }

    /// Returns the nodes that have a copy of the metadata log. Only the leader knows how far the others are.
    pub fn quorum_replicas(&self) -> Vec<QuorumReplica> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let end = |index: u64| i64::try_from(index + 1).unwrap_or(i64::MAX);
        let log_end = |id: RaftId| {
            if id == metrics.id {
                return metrics.last_log_index.map_or(0, end);
            }
            let matched = metrics.replication.as_ref().and_then(|r| r.get(&id));
            matched.map_or(-1, |log_id| log_id.map_or(0, |log_id| end(log_id.index)))
        };
        let responded_ms_ago = |id: RaftId| {
            if id == metrics.id {
                return Some(0);
            }
            let responded = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
            i64::try_from(responded.elapsed().as_millis()).ok()
        };
        let members = self.members();
        let voters = members
            .voters
            .into_iter()
            .map(|(id, node)| (id, node, true));
        let learners = members.learners.into_iter();
        let learners = learners.map(|(id, node)| (id, node, false));
        let replica = |(id, node, is_voter)| QuorumReplica {
            node,
            is_voter,
            log_end: log_end(id),
            responded_ms_ago: responded_ms_ago(id),
        };
        voters.chain(learners).map(replica).collect()
    }
}
