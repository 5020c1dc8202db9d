//! Replaces a damaged log by a copy of an intact one (ADR 25).
//!
//! 1. The node reports the damage, whoever has found it. The controller marks the replica, which then leads only if no intact one can.
//! 2. The controller takes the replica out of the ISR as soon as the partition can spare it. It cannot join again while the leader is undamaged.
//! 3. The node moves the log aside, begins an empty one, and reports that.
//! 4. The controller removes the mark in a new leader epoch, so that no fetch of the old log counts. The replica copies like a new one.
//!
//! If a passing fault has marked all replicas, none is a source. Then the leader's mark goes when a scrub has read its whole log without finding damage.

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    PartitionEpoch,
    partition::{ConfiguredPartition, Nodes, PartitionState},
};

/// A node's message to the controller about damage in its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The log is damaged.
    Damaged,
    /// The log was replaced. The partition had this epoch, so that a late copy of the report removes no later mark.
    Replaced(PartitionEpoch),
    /// The log of the leader has no damage any more. The partition had this epoch.
    Intact(PartitionEpoch),
}

/// The state of a replica's log on its own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No damage is known.
    Unknown,
    /// Damage was found.
    Damaged,
    /// The log is new since the replica was marked.
    Replaced,
    /// A scrub has read the whole log, and no damage is known.
    Scrubbed,
}

/// Returns the report that `node` must send about its replica. The only replica of a partition has nothing to copy from.
pub fn next_report(
    partition: &PartitionState,
    node: NodeId,
    condition: Condition,
) -> Option<Report> {
    let is_marked = partition.damaged.contains(&node);
    match condition {
        Condition::Damaged if !is_marked && partition.replicas.len() > 1 => Some(Report::Damaged),
        Condition::Replaced if is_marked && !partition.isr.contains(&node) => {
            Some(Report::Replaced(partition.partition_epoch))
        }
        Condition::Scrubbed if is_marked && partition.leader == Some(node) => {
            Some(Report::Intact(partition.partition_epoch))
        }
        _ => None,
    }
}

/// Applies the report of a node. The caller then elects a leader.
pub fn apply_report(partition: &mut PartitionState, node: NodeId, report: Report) {
    let is_marked = partition.damaged.contains(&node);
    match report {
        Report::Damaged if !is_marked && partition.replicas.contains(&node) => {
            partition.damaged.push(node);
            partition.partition_epoch += 1;
            if partition.leader == Some(node) && needs_comparison(partition) {
                partition.unproven.retain(|n| *n != node);
                partition.unproven.push(node);
                partition.lead(None);
            } else if partition.leader == Some(node) {
                // Other damaged replicas may join now. One of them may have just replaced its log, so that its earlier fetches must not count.
                partition.lead(partition.leader);
            }
        }
        Report::Replaced(epoch) | Report::Intact(epoch)
            if is_marked && epoch == partition.partition_epoch =>
        {
            partition.damaged.retain(|n| *n != node);
            partition.lead(partition.leader);
        }
        Report::Damaged | Report::Replaced(_) | Report::Intact(_) => {}
    }
}

/// Returns whether only unproven members could take over from a damaged leader. They may never catch up with it.
fn needs_comparison(partition: &PartitionState) -> bool {
    let members = partition.isr.iter();
    let mut undamaged = members
        .filter(|n| !partition.damaged.contains(n))
        .peekable();
    undamaged.peek().is_some() && undamaged.all(|n| partition.unproven.contains(n))
}

/// Returns whether the node must replace its log now, and copy nothing into the old one.
pub fn must_replace(partition: &PartitionState, node: NodeId) -> bool {
    partition.damaged.contains(&node) && !partition.isr.contains(&node) && has_source(partition)
}

/// Returns whether the leader and another intact replica agree, so that a log of `node` which differs from theirs counts as damaged.
pub fn outvotes(partition: &PartitionState, node: NodeId) -> bool {
    let intact = partition
        .isr
        .iter()
        .filter(|n| **n != node && partition.is_intact(**n));
    partition.is_intact(partition.leader_id()) && intact.count() >= 2
}

fn has_source(partition: &PartitionState) -> bool {
    let leader = partition.leader;
    leader.is_some_and(|leader| !partition.damaged.contains(&leader))
}

/// Takes damaged replicas out of the ISR. One that still confirms writes stays while they need it, unless no other replica could ever take its place.
pub(crate) fn release_damaged(partition: &mut ConfiguredPartition, nodes: &Nodes) {
    for node in partition.damaged.clone() {
        let live = partition.live_isr(nodes);
        let can_leave = if partition.offline.contains(&node) {
            partition.isr.iter().any(|n| !partition.damaged.contains(n))
        } else {
            let others = live.iter().filter(|n| **n != node).count();
            has_source(partition)
                && (others >= partition.min_isr() || live.len() == partition.replicas.len())
        };
        if can_leave && partition.isr.contains(&node) {
            partition.remove_from_isr(node);
            partition.partition_epoch += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::{elect, set_offline};
    use crate::partition::tests::nodes;

    fn damage(partition: &mut ConfiguredPartition, nodes: &Nodes, node: NodeId) {
        let report = next_report(partition, node, Condition::Damaged).unwrap();
        apply_report(partition, node, report);
        elect(partition, nodes, &[]);
    }

    #[test]
    fn a_damaged_leader_resigns_and_replaces_its_log_in_a_new_epoch() {
        let (mut partition, nodes) = (
            ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2),
            nodes(3, &[]),
        );
        damage(&mut partition, &nodes, NodeId(1));
        assert_eq!(
            (partition.leader, &partition.isr),
            (Some(NodeId(2)), &vec![NodeId(2), NodeId(3)])
        );
        assert!(must_replace(&partition, NodeId(1)));
        let replaced = next_report(&partition, NodeId(1), Condition::Replaced).unwrap();
        apply_report(&mut partition, NodeId(1), replaced);
        assert_eq!(
            (partition.leader, partition.leader_epoch),
            (Some(NodeId(2)), 3)
        );
        assert!(!must_replace(&partition, NodeId(1)));
        damage(&mut partition, &nodes, NodeId(1));
        apply_report(&mut partition, NodeId(1), replaced);
        assert!(
            must_replace(&partition, NodeId(1)),
            "a late copy of the report"
        );
    }

    #[test]
    fn a_damaged_replica_confirms_writes_until_another_one_can() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        partition.set_isr(vec![NodeId(1), NodeId(2)]);
        damage(&mut partition, &nodes(3, &[NodeId(3)]), NodeId(1));
        assert_eq!(
            (partition.leader, &partition.isr),
            (Some(NodeId(2)), &vec![NodeId(1), NodeId(2)])
        );
        assert!(!must_replace(&partition, NodeId(1)));
        partition.set_isr(vec![NodeId(1), NodeId(2), NodeId(3)]);
        elect(&mut partition, &nodes(3, &[]), &[]);
        assert!(must_replace(&partition, NodeId(1)));
    }

    #[test]
    fn one_of_two_replicas_is_repaired_though_writes_wait() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        damage(&mut partition, &nodes(2, &[]), NodeId(2));
        assert!(must_replace(&partition, NodeId(2)));
    }

    #[test]
    fn a_leader_that_was_not_compared_is_a_source() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        (partition.unproven, partition.offline) = (vec![NodeId(1)], vec![NodeId(2)]);
        damage(&mut partition, &nodes(2, &[]), NodeId(2));
        assert!(must_replace(&partition, NodeId(2)));
    }

    #[test]
    fn a_scrubbed_leader_becomes_the_source_if_all_replicas_are_marked() {
        let (mut partition, nodes) = (
            ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2),
            nodes(2, &[]),
        );
        partition.damaged = vec![NodeId(1), NodeId(2)];
        assert_eq!(
            next_report(&partition, NodeId(2), Condition::Scrubbed),
            None
        );
        let intact = next_report(&partition, NodeId(1), Condition::Scrubbed).unwrap();
        apply_report(&mut partition, NodeId(1), intact);
        elect(&mut partition, &nodes, &[]);
        assert!(partition.is_intact(NodeId(1)) && must_replace(&partition, NodeId(2)));
    }

    #[test]
    fn nothing_is_replaced_without_an_intact_leader() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        let without_2 = nodes(2, &[NodeId(2)]);
        damage(&mut partition, &without_2, NodeId(1));
        assert_eq!(partition.leader, Some(NodeId(1)), "it serves what it can");
        let mut closed = partition.clone();
        set_offline(&mut closed, &without_2, NodeId(1), true, &[]);
        assert_eq!((closed.leader, &closed.isr), (None, &vec![NodeId(2)]));
        assert!(!must_replace(&closed, NodeId(1)));
        apply_report(&mut partition, NodeId(2), Report::Damaged);
        elect(&mut partition, &nodes(2, &[]), &[]);
        assert_eq!(
            (partition.leader, &partition.isr),
            (Some(NodeId(1)), &vec![NodeId(1), NodeId(2)])
        );
    }
}
