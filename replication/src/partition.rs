//! The metadata of a partition and of the nodes.

use std::collections::BTreeMap;

use crate::{BrokerEpoch, LeaderEpoch, Millis, NodeId, PartitionEpoch};

/// A node as the metadata knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The node's last start that has registered.
    pub start: u64,
    /// Identifies this start of the node.
    pub broker_epoch: BrokerEpoch,
    /// A fenced node leads nothing and joins no ISR.
    pub fenced: bool,
}

/// All registered nodes.
pub type Nodes = BTreeMap<NodeId, NodeState>;

/// Returns whether `node` is registered and not fenced.
pub fn is_live(nodes: &Nodes, node: NodeId) -> bool {
    nodes.get(&node).is_some_and(|state| !state.fenced)
}

/// A move of a partition to other replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after the move.
    pub to: Vec<NodeId>,
}

/// A partition in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// Nodes that have a copy. The first one is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// Replicas that have every committed record, dead ones included.
    pub isr: Vec<NodeId>,
    /// Replicas whose log cannot continue: a sync has failed, the disk is full, or the log does not open.
    pub offline: Vec<NodeId>,
    /// Replicas that lack message ids of removed records, each with the wall time by which these records were appended.
    pub lacking_ids: BTreeMap<NodeId, Millis>,
    /// The leader, if there is one.
    pub leader: Option<NodeId>,
    /// Rises with each change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Rises with each change of this partition.
    pub partition_epoch: PartitionEpoch,
    /// The setting `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// The reassignment under way.
    pub reassignment: Option<Reassignment>,
    /// The epoch of the last unclean election. Logs of earlier epochs may have lost committed records.
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The node from which the cluster was recovered, until another replica is in sync. The others have begun empty.
    pub survivor: Option<NodeId>,
}

impl PartitionState {
    /// Returns a partition whose replicas are all in sync. The first one leads.
    pub fn new(replicas: &[NodeId], min_insync_replicas: usize) -> Self {
        Self {
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            offline: vec![],
            lacking_ids: BTreeMap::new(),
            leader: replicas.first().copied(),
            leader_epoch: 0,
            partition_epoch: 0,
            min_insync_replicas,
            reassignment: None,
            unclean_epoch: None,
            survivor: None,
        }
    }

    /// Returns how many members the ISR keeps: `min.insync.replicas`, but not more than there are replicas.
    ///
    /// Replicas that a reassignment adds do not count before it is complete: a partition that grows from one replica to three takes writes meanwhile.
    pub fn min_isr(&self) -> usize {
        let replicas = match &self.reassignment {
            Some(reassignment) => reassignment.from.len(),
            None => self.replicas.len(),
        };
        self.min_insync_replicas.min(replicas).max(1)
    }

    /// Returns whether the replica of `node` can take records.
    pub fn is_available(&self, nodes: &Nodes, node: NodeId) -> bool {
        is_live(nodes, node) && !self.offline.contains(&node)
    }

    /// Returns the members of the ISR that are alive. Metadata responses list these.
    pub fn live_isr(&self, nodes: &Nodes) -> Vec<NodeId> {
        let live = self.isr.iter().filter(|n| self.is_available(nodes, **n));
        live.copied().collect()
    }

    /// Returns whether what is appended can be committed soon. If not, acks=all is refused at once, and nothing is fired: it could not become visible.
    pub fn can_commit(&self, nodes: &Nodes) -> bool {
        self.live_isr(nodes).len() >= self.min_isr()
    }

    /// Asserts the rules that each decision of the controller keeps. `before` is the state from which it was made.
    pub fn assert_follows(&self, before: &Self, nodes: &Nodes) {
        let is_new_epoch = self.leader_epoch > before.leader_epoch;
        assert!(
            self.partition_epoch > before.partition_epoch
                && (is_new_epoch
                    || (self.leader, self.leader_epoch) == (before.leader, before.leader_epoch)),
            "a change lacks its epoch: from {before:?} to {self:?}"
        );
        assert!(
            self.leader
                .is_none_or(|node| self.live_isr(nodes).contains(&node)),
            "the leader is no live member of the ISR: {self:?}"
        );
        let mut joined = self.isr.iter().filter(|node| !before.isr.contains(node));
        assert!(
            joined.all(|node| self.replicas.contains(node) && self.is_available(nodes, *node)),
            "a replica that is not available joins the ISR: from {before:?} to {self:?}"
        );
    }

    /// Replaces the ISR.
    pub fn set_isr(&mut self, isr: Vec<NodeId>) {
        self.survivor.take_if(|survivor| isr != [*survivor]);
        self.isr = isr;
    }

    /// Removes `node` from the ISR, if the ISR stays large enough. Returns whether it did.
    pub fn shrink_isr(&mut self, node: NodeId) -> bool {
        let removed = self.isr.contains(&node) && self.isr.len() > self.min_isr();
        if removed {
            self.isr.retain(|n| *n != node);
        }
        removed
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns nodes 1 to `count`, with broker epochs 101, 102 and so on. Those in `fenced` are fenced.
    pub(crate) fn nodes(count: NodeId, fenced: &[NodeId]) -> Nodes {
        let state = |id: NodeId| NodeState {
            start: 1,
            broker_epoch: 100 + i64::from(id),
            fenced: fenced.contains(&id),
        };
        (1..=count).map(|id| (id, state(id))).collect()
    }

    #[test]
    fn isr_keeps_the_minimum_with_dead_members() {
        let mut partition = PartitionState::new(&[1, 2, 3], 2);
        assert!(partition.shrink_isr(3));
        assert!(!partition.shrink_isr(2));
        assert_eq!(partition.isr, [1, 2]);
        assert_eq!(partition.live_isr(&nodes(3, &[2])), [1]);
    }

    #[test]
    fn below_the_minimum_nothing_is_accepted_or_fired() {
        let partition = PartitionState::new(&[1, 2, 3], 2);
        assert!(partition.can_commit(&nodes(3, &[2])));
        assert!(!partition.can_commit(&nodes(3, &[2, 3])));
        assert!(PartitionState::new(&[1], 2).can_commit(&nodes(3, &[2, 3])));
    }
}
