//! The replicas of a partition and their leader, as they are stored. The crate `replication` decides how they change.

use std::collections::BTreeMap;

use replication::partition::{PartitionState as Rules, Reassignment};
use serde::{Deserialize, Serialize};

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The id of the leader; -1 if there is none.
    pub leader: i32,
    /// The leader epoch.
    pub leader_epoch: i32,
    /// The ids of the brokers that have a replica.
    pub replicas: Vec<i32>,
    /// The ids of the brokers whose replicas are in sync.
    pub isr: Vec<i32>,
    /// Rises with each change of this partition.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub partition_epoch: i32,
    /// The replicas whose log cannot continue.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offline: Vec<i32>,
    /// The nodes that lack message ids of removed records, each with the wall time by which these records were appended. A node stays here when its
    /// replica is moved away: it may miss that, and get the replica back.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub lacking_ids: BTreeMap<i32, i64>,
    /// The replicas before and after the reassignment under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reassignment: Option<(Vec<i32>, Vec<i32>)>,
    /// The epoch of the last unclean election. Logs of earlier epochs may have lost committed records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unclean_epoch: Option<i32>,
    /// The node from which the cluster was recovered, until another replica is in sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survivor: Option<i32>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
fn is_zero(number: &i32) -> bool {
    *number == 0
}

impl PartitionState {
    /// Returns a new partition. All replicas are in sync, and the first one leads.
    pub fn new(replicas: Vec<i32>) -> Self {
        Self {
            leader: replicas.first().copied().unwrap_or(-1),
            isr: replicas.clone(),
            replicas,
            ..Self::default()
        }
    }

    /// Returns the replicas; during a move, those before the move.
    pub fn replicas_before_move(&self) -> &[i32] {
        let moved = self.reassignment.as_ref();
        moved.map_or(&self.replicas, |(before, _)| before)
    }

    /// Returns the number of replicas; during a move, that before the move.
    pub fn replica_count(&self) -> usize {
        self.replicas_before_move().len()
    }

    /// Returns the replicas that lack message ids.
    pub fn replicas_lacking_ids(&self) -> impl Iterator<Item = i32> {
        let marked = self.lacking_ids.keys().copied();
        marked.filter(|node| self.replicas.contains(node))
    }

    /// Returns whether the replica of a node lacks message ids that the leader has.
    pub fn lacks_ids_of_leader(&self, node: i32) -> bool {
        self.lacking_ids.get(&node) > self.lacking_ids.get(&self.leader)
    }

    /// Returns the partition for the rules of replication.
    pub fn rules(&self, min_insync_replicas: usize) -> Rules {
        let reassignment = self.reassignment.clone();
        Rules {
            replicas: self.replicas.clone(),
            isr: self.isr.clone(),
            offline: self.offline.clone(),
            lacking_ids: self.lacking_ids.clone(),
            leader: (self.leader >= 0).then_some(self.leader),
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            min_insync_replicas,
            reassignment: reassignment.map(|(from, to)| Reassignment { from, to }),
            unclean_epoch: self.unclean_epoch,
            survivor: self.survivor,
        }
    }
}

impl From<Rules> for PartitionState {
    fn from(rules: Rules) -> Self {
        Self {
            leader: rules.leader.unwrap_or(-1),
            leader_epoch: rules.leader_epoch,
            replicas: rules.replicas,
            isr: rules.isr,
            partition_epoch: rules.partition_epoch,
            offline: rules.offline,
            lacking_ids: rules.lacking_ids,
            reassignment: rules.reassignment.map(|moved| (moved.from, moved.to)),
            unclean_epoch: rules.unclean_epoch,
            survivor: rules.survivor,
        }
    }
}

/// The number of replicas that a topic gets.
pub const REPLICAS: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_return_the_same_partition() {
        let state = PartitionState {
            leader: 2,
            leader_epoch: 7,
            replicas: vec![1, 2, 3],
            isr: vec![2, 3],
            partition_epoch: 9,
            offline: vec![1],
            lacking_ids: BTreeMap::from([(3, 5_000)]),
            reassignment: Some((vec![1, 2], vec![2, 3])),
            unclean_epoch: Some(4),
            survivor: Some(2),
        };
        assert_eq!(PartitionState::from(state.rules(2)), state);
        let without_leader = PartitionState {
            leader: -1,
            ..PartitionState::default()
        };
        assert_eq!(
            PartitionState::from(without_leader.rules(1)),
            without_leader
        );
    }

    #[test]
    fn a_partition_of_a_single_node_is_stored_as_before_clusters() {
        let json = r#"{"leader":1,"leader_epoch":0,"replicas":[1],"isr":[1]}"#;
        let state = PartitionState::new(vec![1]);
        assert_eq!(serde_json::to_string(&state).unwrap(), json);
        assert_eq!(serde_json::from_str::<PartitionState>(json).unwrap(), state);
    }
}
