//! The metadata of a partition and of the nodes.

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
};

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{BrokerEpoch, LeaderEpoch, Millis, PartitionEpoch};

/// A node, as far as the rules depend on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeState {
    /// The node's last start that has registered.
    pub start: u64,
    /// Identifies this start of the node.
    pub broker_epoch: BrokerEpoch,
    /// A fenced node leads nothing and joins no ISR.
    pub fenced: bool,
    /// Whether its disk is far slower than the others, or no large packet reaches it. The metadata does not have this; a leader knows it from heartbeats.
    pub delays_commits: bool,
}

/// All registered nodes.
pub type Nodes = BTreeMap<NodeId, NodeState>;

/// Returns whether `node` is registered and not fenced.
pub fn is_live(nodes: &Nodes, node: NodeId) -> bool {
    nodes.get(&node).is_some_and(|state| !state.fenced)
}

/// A move of a partition to other replicas. It is stored as a pair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[Vec<NodeId>; 2]", into = "[Vec<NodeId>; 2]")]
pub struct Reassignment {
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after the move.
    pub to: Vec<NodeId>,
}

impl From<[Vec<NodeId>; 2]> for Reassignment {
    fn from([from, to]: [Vec<NodeId>; 2]) -> Self {
        Self { from, to }
    }
}

impl From<Reassignment> for [Vec<NodeId>; 2] {
    fn from(Reassignment { from, to }: Reassignment) -> Self {
        [from, to]
    }
}

/// The id that Kafka's protocol and the stored metadata have in the place of a leader.
const NO_LEADER: NodeId = NodeId::NONE;

/// A partition, as the metadata stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The leader, if there is one.
    #[serde(with = "stored_leader")]
    pub leader: Option<NodeId>,
    /// Rises with each change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Nodes that have a copy. The first one is the preferred leader.
    pub replicas: Vec<NodeId>,
    /// Replicas that have every committed record, dead ones included.
    pub isr: Vec<NodeId>,
    /// Rises with each change of this partition.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub partition_epoch: PartitionEpoch,
    /// Replicas whose log cannot continue: a sync has failed, the disk is full, or the log does not open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline: Vec<NodeId>,
    /// The nodes that lack message ids of removed records, each with the wall time by which these records were appended. A node stays here when its
    /// replica is moved away: it may miss that, and get the replica back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking_ids: BTreeMap<NodeId, Millis>,
    /// The reassignment under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reassignment: Option<Reassignment>,
    /// The epoch of the last unclean election. Logs of earlier epochs may have lost committed records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_epoch: Option<LeaderEpoch>,
    /// The node from which the cluster was recovered, until another replica is in sync. The others have begun empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survivor: Option<NodeId>,
    /// Members of the ISR that have restarted, and may have lost records without knowing it; see [`crate::comparison`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unproven: Vec<NodeId>,
    /// Replicas whose log is damaged, until they have replaced it; see [`crate::repair`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<NodeId>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

mod stored_leader {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{NO_LEADER, NodeId};

    #[expect(
        clippy::ref_option,
        clippy::trivially_copy_pass_by_ref,
        reason = "serde calls it so"
    )]
    pub(super) fn serialize<S: Serializer>(id: &Option<NodeId>, to: S) -> Result<S::Ok, S::Error> {
        id.unwrap_or(NO_LEADER).serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<NodeId>, D::Error> {
        NodeId::deserialize(from).map(|id| (id >= NodeId(0)).then_some(id))
    }
}

/// A partition together with the settings that the rules of replication need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfiguredPartition {
    /// The partition.
    pub state: PartitionState,
    /// The setting `min.insync.replicas`.
    pub min_insync_replicas: usize,
}

impl Deref for ConfiguredPartition {
    type Target = PartitionState;

    fn deref(&self) -> &PartitionState {
        &self.state
    }
}

impl DerefMut for ConfiguredPartition {
    fn deref_mut(&mut self) -> &mut PartitionState {
        &mut self.state
    }
}

impl ConfiguredPartition {
    /// Returns a partition whose replicas are all in sync. The first one leads.
    pub fn new(replicas: &[NodeId], min_insync_replicas: usize) -> Self {
        Self {
            state: PartitionState::new(replicas.to_vec()),
            min_insync_replicas,
        }
    }

    /// Returns how many members the ISR keeps: `min.insync.replicas`, but not more than there are replicas.
    ///
    /// Replicas that a reassignment adds do not count before it is complete: a partition that grows from one replica to three takes writes meanwhile.
    pub fn min_isr(&self) -> usize {
        self.min_insync_replicas.min(self.replica_count()).max(1)
    }

    /// Returns whether what is appended can be committed soon. If not, acks=all is refused at once, and nothing is fired: it could not become visible.
    pub fn can_commit(&self, nodes: &Nodes) -> bool {
        self.live_isr(nodes).len() >= self.min_isr()
    }

    /// Removes `node` from the ISR, if the ISR stays large enough and keeps an intact member. Returns whether it did.
    pub fn shrink_isr(&mut self, node: NodeId) -> bool {
        let keeps_intact = self.isr.iter().any(|n| *n != node && self.is_intact(*n));
        let removed = self.isr.contains(&node) && self.isr.len() > self.min_isr() && keeps_intact;
        if removed {
            self.remove_from_isr(node);
        }
        removed
    }
}

impl PartitionState {
    /// Returns whether another replica would take over if that of `node` turned out to be damaged.
    pub fn has_other_copy(&self, node: NodeId) -> bool {
        let is_undamaged = |other: &NodeId| *other != node && !self.damaged.contains(other);
        self.isr.iter().any(is_undamaged)
    }

    /// Returns a partition whose replicas are all in sync. The first one leads.
    pub fn new(replicas: Vec<NodeId>) -> Self {
        Self {
            leader: replicas.first().copied(),
            isr: replicas.clone(),
            replicas,
            ..Self::default()
        }
    }

    /// Returns the leader as clients see it: -1 if there is none.
    pub fn leader_id(&self) -> NodeId {
        self.leader.unwrap_or(NO_LEADER)
    }

    /// Returns the replicas; during a move, those before the move.
    pub fn replicas_before_move(&self) -> &[NodeId] {
        let moved = self.reassignment.as_ref();
        moved.map_or(&self.replicas, |moved| &moved.from)
    }

    /// Returns the number of replicas; during a move, that before the move.
    pub fn replica_count(&self) -> usize {
        self.replicas_before_move().len()
    }

    /// Returns the replicas that lack message ids.
    pub fn replicas_lacking_ids(&self) -> impl Iterator<Item = NodeId> {
        let marked = self.lacking_ids.keys().copied();
        marked.filter(|node| self.replicas.contains(node))
    }

    /// Returns whether the replica of a node lacks message ids that the leader has.
    pub fn lacks_ids_of_leader(&self, node: NodeId) -> bool {
        self.lacking_ids.get(&node) > self.lacking_ids.get(&self.leader_id())
    }

    /// Returns whether the replica of `node` can take records.
    pub fn is_available(&self, nodes: &Nodes, node: NodeId) -> bool {
        is_live(nodes, node) && !self.offline.contains(&node)
    }

    /// Returns whether the replica of `node` is known to have every committed record, and can read them.
    pub fn is_intact(&self, node: NodeId) -> bool {
        self.isr.contains(&node) && !self.unproven.contains(&node) && !self.damaged.contains(&node)
    }

    /// Returns whether a member of the ISR must still catch up after its restart.
    pub fn is_catching_up(&self, node: NodeId) -> bool {
        self.unproven.contains(&node) && self.leader != Some(node)
    }

    /// Returns the replicas that clients and operators see as in sync: the live members of the ISR that have caught up.
    pub fn in_sync(&self, nodes: &Nodes) -> Vec<NodeId> {
        let mut live = self.live_isr(nodes);
        live.retain(|node| !self.is_catching_up(*node));
        live
    }

    /// Returns the members of the ISR that are alive.
    pub fn live_isr(&self, nodes: &Nodes) -> Vec<NodeId> {
        let live = self.isr.iter().filter(|n| self.is_available(nodes, **n));
        live.copied().collect()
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
        assert!(
            self.unproven.iter().all(|node| self.isr.contains(node)),
            "a replica outside the ISR is marked as unproven: {self:?}"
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
        self.unproven.retain(|node| isr.contains(node));
        self.isr = isr;
    }

    /// Removes `node` from the ISR, whatever remains of it.
    pub fn remove_from_isr(&mut self, node: NodeId) {
        self.isr.retain(|n| *n != node);
        self.unproven.retain(|n| *n != node);
    }

    /// Begins a leader epoch.
    pub(crate) fn lead(&mut self, leader: Option<NodeId>) {
        self.leader = leader;
        self.leader_epoch += 1;
        self.partition_epoch += 1;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns nodes 1 to `count`, with broker epochs 101, 102 and so on. Those in `fenced` are fenced.
    pub(crate) fn nodes(count: i32, fenced: &[NodeId]) -> Nodes {
        let state = |id: NodeId| NodeState {
            start: 1,
            broker_epoch: 100 + i64::from(id.0),
            fenced: fenced.contains(&id),
            delays_commits: false,
        };
        (1..=count).map(NodeId).map(|id| (id, state(id))).collect()
    }

    #[test]
    fn isr_keeps_the_minimum_with_dead_members() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        assert!(partition.shrink_isr(NodeId(3)));
        assert!(!partition.shrink_isr(NodeId(2)));
        assert_eq!(partition.isr, [NodeId(1), NodeId(2)]);
        assert_eq!(partition.live_isr(&nodes(3, &[NodeId(2)])), [NodeId(1)]);
    }

    #[test]
    fn below_the_minimum_nothing_is_accepted_or_fired() {
        let partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        assert!(partition.can_commit(&nodes(3, &[NodeId(2)])));
        assert!(!partition.can_commit(&nodes(3, &[NodeId(2), NodeId(3)])));
        assert!(
            ConfiguredPartition::new(&[NodeId(1)], 2)
                .can_commit(&nodes(3, &[NodeId(2), NodeId(3)]))
        );
    }
}
