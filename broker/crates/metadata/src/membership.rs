//! The nodes that have a copy of the metadata log, and those of them that vote.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use common::units::NodeId;
use openraft::{ChangeMembers, Instant, async_runtime::watch::WatchReceiver};

use crate::{
    error::MetadataError,
    handle::{Metadata, not_agreed},
    raft::types::{RaftId, RaftNode},
};

/// Ids of logs that join a cluster begin here. Those of single nodes are their broker ids, which are smaller.
const FIRST_JOINED: u64 = 1 << 32;

/// The nodes with a copy of the metadata log, by the ids of their logs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The nodes that vote, with their broker ids.
    pub voters: BTreeMap<u64, NodeId>,
    /// The other nodes, with their broker ids.
    pub learners: BTreeMap<u64, NodeId>,
    /// Whether a change of the voters was begun and not ended. Until it is, majorities of both the old and the new voters are needed.
    pub is_changing: bool,
}

impl Members {
    /// Returns whether the log with this id is a copy of the metadata log.
    pub fn has(&self, log: u64) -> bool {
        self.voters.contains_key(&log) || self.learners.contains_key(&log)
    }
}

impl Metadata {
    /// Returns the current members.
    pub fn members(&self) -> Members {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let config = &metrics.membership_config;
        let voters: BTreeSet<RaftId> = config.voter_ids().collect();
        let all = config.nodes().map(|(id, node)| (*id, node.broker_id(*id)));
        let (voters, learners) = all.partition(|(id, _)| voters.contains(id));
        Members {
            voters,
            learners,
            is_changing: config.get_joint_config().len() > 1,
        }
    }

    /// Returns the `node.id` of each node that votes.
    pub fn voting_nodes(&self) -> BTreeSet<NodeId> {
        self.members().voters.into_values().collect()
    }

    /// Returns whether this node leads the metadata log. It may not have applied all agreed changes yet.
    pub fn is_leader(&self) -> bool {
        self.raft.is_leader()
    }

    /// Waits until this node, which leads, has applied everything that earlier leaders have agreed. Fails if it does not lead any more.
    pub async fn catch_up(&self) -> Result<(), MetadataError> {
        let read = openraft::raft::ReadPolicy::ReadIndex;
        let checked = self.raft.ensure_linearizable(read).await;
        checked.map_err(not_agreed)?;
        Ok(())
    }

    /// Returns an id for the log of a node that joins. No log ever had it: two logs with the same id could elect two leaders.
    pub async fn new_raft_id(&self) -> Result<u64, MetadataError> {
        let blank = self.raft.write_blank().await.map_err(not_agreed)?;
        Ok(FIRST_JOINED + blank.log_id.index)
    }

    /// Begins to copy the metadata log to a node. The node does not vote.
    pub async fn add_learner(&self, id: u64, node: RaftNode) -> Result<(), MetadataError> {
        let added = self.raft.add_learner(id, node, false).await;
        added.map_err(not_agreed)?;
        Ok(())
    }

    /// Changes which nodes vote. Those that no longer vote and are not in `learners` lose their copy.
    pub async fn change_members(
        &self,
        voters: BTreeSet<u64>,
        removed: BTreeSet<u64>,
    ) -> Result<(), MetadataError> {
        let change = ChangeMembers::ReplaceAllVoters(voters);
        let changed = self.raft.change_membership(change, true).await;
        changed.map_err(not_agreed)?;
        if !removed.is_empty() {
            // Only a node that does not vote any more can be removed.
            let change = ChangeMembers::RemoveNodes(removed);
            let changed = self.raft.change_membership(change, true).await;
            changed.map_err(not_agreed)?;
        }
        Ok(())
    }

    /// Returns the id of the log, the `node.id` and the stored address of each other node that has a copy of the metadata log.
    pub fn stored_addresses(&self) -> Vec<(u64, NodeId, String)> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let nodes = metrics.membership_config.nodes();
        nodes
            .filter(|(id, _)| **id != self.network.own)
            .map(|(id, node)| {
                let address = self.network.stored_address(*id, node);
                (*id, node.broker_id(*id), address)
            })
            .collect()
    }

    /// Writes the addresses with which nodes have registered to the membership, where they differ. After a restart, a node has the membership at once, but
    /// the registrations only when there is a leader again. A node that has run alone has no address in the membership.
    pub async fn update_addresses(&self) -> Result<(), MetadataError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = &metrics.membership_config;
        let changed = membership.nodes().filter_map(|(id, node)| {
            let address = self.network.stored_address(*id, node);
            let broker = Some(node.broker_id(*id));
            (address != node.address).then_some((*id, RaftNode { broker, address }))
        });
        let changed: BTreeMap<_, _> = changed.collect();
        if !changed.is_empty() && membership.get_joint_config().len() == 1 {
            let change = ChangeMembers::SetNodes(changed);
            self.raft
                .change_membership(change, true)
                .await
                .map_err(not_agreed)?;
        }
        Ok(())
    }

    /// Waits until the metadata log ends, because of an error or because the node stops.
    pub async fn ended(&self) {
        let mut metrics = self.raft.metrics();
        while metrics.borrow_watched().running_state.is_ok() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes another voter the leader, if this node leads and one responds. Waits for that up to `timeout`. Returns whether it was tried.
    /// The nodes of `last_choice` are asked only if no other one responds.
    pub async fn transfer_leadership(
        &self,
        timeout: Duration,
        last_choice: &BTreeSet<NodeId>,
    ) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters = self.members().voters;
        let responded = metrics.heartbeat.unwrap_or_default();
        // A transfer cannot be taken back, so that one to a lost node would end in an election.
        let responds = |id: &RaftId| {
            let at = responded.get(id).and_then(Option::as_ref);
            at.is_some_and(|at| at.elapsed() < timeout / 2)
        };
        let others = metrics.replication.unwrap_or_default().into_iter();
        let others =
            others.filter(|(id, _)| *id != metrics.id && voters.contains_key(id) && responds(id));
        // The one with the longest log is elected at once.
        let is_preferred = |id: &RaftId| {
            voters
                .get(id)
                .is_some_and(|node| !last_choice.contains(node))
        };
        let Some((target, _)) = others.max_by_key(|(id, matching)| (is_preferred(id), *matching))
        else {
            return false;
        };
        self.note_hand_over();
        if self.raft.trigger().transfer_leader(target).await.is_ok() {
            // If it takes longer, the others elect a leader by themselves.
            let _ = tokio::time::timeout(timeout, self.leader_is_replaced(metrics.id)).await;
        }
        true
    }

    /// Sends a heartbeat of Raft at each interval in which this node leads. openraft sends its own only before and afterwards. Never returns.
    pub async fn send_heartbeats(&self, interval: Duration) {
        self.raft.runtime_config().heartbeat(false);
        let _afterwards = scopeguard::guard((), |()| self.raft.runtime_config().heartbeat(true));
        let mut states = self.raft.server_metrics();
        loop {
            // An error means that this node stops.
            if !states.borrow_and_update().state.is_leader() && states.changed().await.is_ok() {
                continue;
            }
            tokio::time::sleep(interval).await;
            let _ = self.raft.trigger().heartbeat().await;
        }
    }

    /// Asks for an election, if the leader is gone. Other nodes grant it only if they do not hear the leader either.
    pub async fn ask_for_election(&self) {
        // An error means that this node stops.
        let _ = self.raft.trigger().elect(true).await;
    }
}
