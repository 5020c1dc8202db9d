//! Marks the replicas that lack the message ids of removed records, until they have copied those of their leader (ADR 26).
//!
//! A marked replica decides about no id. While another one has more ids, it leads only if that one cannot, and lets no move end.

use common::units::NodeId;

use crate::{
    Millis, PartitionEpoch,
    partition::{ConfiguredPartition, PartitionState},
};

/// Why a replica cannot recognize all duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// Another replica has more message ids.
    Awaited,
    /// No replica has the ids that it lacks.
    Lost,
}

impl ConfiguredPartition {
    /// Returns why `node` must not decide about duplicates; `None` if it may.
    pub fn lack_of(&self, node: NodeId) -> Option<Lack> {
        if self.awaits_ids(node) {
            return Some(Lack::Awaited);
        }
        self.lacking_ids.contains_key(&node).then_some(Lack::Lost)
    }

    /// Returns the replicas that have message ids which `node` lacks. One that a move adds counts when it is in sync: it may not be marked yet.
    pub fn id_sources(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        let lacking = self.lacking_ids.get(&node);
        self.replicas.iter().copied().filter(move |other| {
            self.lacking_ids.get(other) < lacking
                && (self.isr.contains(other) || self.replicas_before_move().contains(other))
        })
    }

    /// Returns whether `node` must copy message ids before it decides about duplicates.
    pub fn awaits_ids(&self, node: NodeId) -> bool {
        self.id_sources(node).next().is_some()
    }

    /// Returns whether `node` copies the ids of the leader now. Its log must have all records that these ids can name.
    pub fn must_copy_ids(&self, node: NodeId) -> bool {
        let has_source = self
            .id_sources(node)
            .any(|source| self.leader == Some(source));
        has_source && self.is_intact(node)
    }
}

/// Returns when the message ids of records expire that were appended at `appended_by` or before.
pub const fn expiry(appended_by: Millis, dedup_window_ms: Millis) -> Millis {
    appended_by.saturating_add(dedup_window_ms)
}

/// Notes that a replica lacks the message ids of records that were appended at a wall time or before. An earlier time does not replace a later one.
pub fn lack_ids(partition: &mut ConfiguredPartition, node: NodeId, appended_by: Millis) {
    if partition.replicas.contains(&node) && partition.lacking_ids.get(&node) < Some(&appended_by) {
        partition.lacking_ids.insert(node, appended_by);
        partition.partition_epoch += 1;
    }
}

/// Notes that the message ids of records that were appended at a wall time or before have expired on a replica.
/// Equal marks of other replicas go with it: the replica has no more ids than they have.
pub fn expire_ids(partition: &mut ConfiguredPartition, node: NodeId, appended_by: Millis) {
    let lacking = partition.lacking_ids.get(&node).copied();
    if let Some(expired) = lacking.filter(|at| *at <= appended_by) {
        partition.lacking_ids.retain(|_, at| *at != expired);
        partition.partition_epoch += 1;
    }
}

/// Frees the message ids that no replica has.
pub fn free_lost_ids(partition: &mut PartitionState) {
    let replicas = partition
        .replicas_before_move()
        .iter()
        .chain(&partition.isr);
    let marks = replicas.map(|node| partition.lacking_ids.get(node).copied());
    if let Some(lost) = marks.min().flatten() {
        partition.lacking_ids.retain(|_, at| *at != lost);
        partition.partition_epoch += 1;
    }
}

/// Removes the mark of a node that leaves the cluster.
pub fn remove_node(partition: &mut ConfiguredPartition, node: NodeId) {
    if partition.lacking_ids.remove(&node).is_some() {
        partition.partition_epoch += 1;
    }
}

/// Notes that a replica has the ids of its leader. The partition had this epoch, so that a late copy of the report removes no later mark.
pub fn note_copy(partition: &mut ConfiguredPartition, node: NodeId, epoch: PartitionEpoch) {
    if partition.partition_epoch != epoch || !partition.must_copy_ids(node) {
        return;
    }
    match partition.lacking_ids.get(&partition.leader_id()).copied() {
        Some(of_leader) => partition.lacking_ids.insert(node, of_leader),
        None => partition.lacking_ids.remove(&node),
    };
    partition.partition_epoch += 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::{elect, fence, improve_leader};
    use crate::isr_change::{complete_reassignment, reassign};
    use crate::partition::tests::nodes;

    fn copy(partition: &mut ConfiguredPartition, node: NodeId) {
        let epoch = partition.partition_epoch;
        note_copy(partition, node, epoch);
    }

    #[test]
    fn all_replicas_get_the_most_ids_whoever_leads_or_is_drained() {
        let all = nodes(3, &[]);
        for marks in 0..27 {
            for drained in [
                &[][..],
                &[NodeId(1)],
                &[NodeId(2)],
                &[NodeId(3)],
                &[NodeId(1), NodeId(2)],
                &[NodeId(1), NodeId(3)],
                &[NodeId(2), NodeId(3)],
            ] {
                let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
                let times = [marks % 3, marks / 3 % 3, marks / 9];
                for (node, time) in (1..).zip(times).filter(|(_, time)| *time > 0) {
                    lack_ids(&mut partition, NodeId(node), time);
                }
                elect(&mut partition, &all, drained);
                for node in 1..=3 {
                    improve_leader(&mut partition, &all, drained);
                    assert!(!partition.awaits_ids(partition.leader_id()));
                    copy(&mut partition, NodeId(node));
                    let fewest = times.iter().min().filter(|time| **time > 0);
                    assert_eq!(partition.lacking_ids.get(&NodeId(node)), fewest);
                }
            }
        }
    }

    #[test]
    fn only_ids_that_all_replicas_lack_are_lost_and_can_be_freed() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 1);
        let lacks =
            |partition: &ConfiguredPartition| [1, 2].map(|node| partition.lack_of(NodeId(node)));
        lack_ids(&mut partition, NodeId(2), 5_000);
        free_lost_ids(&mut partition);
        assert_eq!(lacks(&partition), [None, Some(Lack::Awaited)]);
        lack_ids(&mut partition, NodeId(1), 6_000);
        assert_eq!(lacks(&partition), [Some(Lack::Awaited), Some(Lack::Lost)]);
        free_lost_ids(&mut partition);
        assert_eq!(lacks(&partition), [Some(Lack::Awaited), None]);
    }

    #[test]
    fn a_damaged_leader_stays_until_another_replica_has_its_ids() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 1);
        lack_ids(&mut partition, NodeId(2), 5_000);
        partition.damaged.push(NodeId(1));
        for leader in [NodeId(1), NodeId(2)] {
            elect(&mut partition, &nodes(2, &[]), &[]);
            assert_eq!(partition.leader, Some(leader));
            copy(&mut partition, NodeId(2));
        }
    }

    #[test]
    fn a_move_keeps_the_last_replica_with_the_ids_also_while_it_is_away() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1)], 1);
        reassign(&mut partition, &[NodeId(2)]);
        lack_ids(&mut partition, NodeId(2), 5_000);
        partition.set_isr(vec![NodeId(1), NodeId(2)]);
        assert!(!complete_reassignment(&mut partition, &nodes(2, &[])));
        fence(&mut partition, &nodes(2, &[NodeId(1)]), NodeId(1), &[]);
        assert!(!complete_reassignment(
            &mut partition,
            &nodes(2, &[NodeId(1)])
        ));
        assert!(partition.leader == Some(NodeId(2)) && partition.awaits_ids(NodeId(2)));
        partition.set_isr(vec![NodeId(1), NodeId(2)]);
        elect(&mut partition, &nodes(2, &[]), &[]);
        copy(&mut partition, NodeId(2));
        assert!(complete_reassignment(&mut partition, &nodes(2, &[])));
    }

    #[test]
    fn a_late_report_removes_no_later_mark() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 1);
        lack_ids(&mut partition, NodeId(2), 5_000);
        let epoch = partition.partition_epoch;
        note_copy(&mut partition, NodeId(2), epoch);
        lack_ids(&mut partition, NodeId(2), 5_000);
        note_copy(&mut partition, NodeId(2), epoch);
        assert!(partition.awaits_ids(NodeId(2)));
    }

    #[test]
    fn the_first_replica_leads_again_when_the_ids_that_it_lacks_have_expired() {
        let (mut partition, nodes) = (
            ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2),
            nodes(2, &[]),
        );
        lack_ids(&mut partition, NodeId(1), 5_000);
        lack_ids(&mut partition, NodeId(1), 4_000);
        for (expired, leader) in [(4_999, NodeId(2)), (5_000, NodeId(1))] {
            expire_ids(&mut partition, NodeId(1), expired);
            improve_leader(&mut partition, &nodes, &[]);
            assert_eq!(partition.leader, Some(leader));
        }
    }
}
