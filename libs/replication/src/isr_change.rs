//! The controller validates an ISR that a leader proposes (Kafka's `AlterPartition`).

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    BrokerEpoch, LeaderEpoch, PartitionEpoch,
    partition::{ConfiguredPartition, Nodes, Reassignment},
    repair::must_replace,
};

/// An ISR that a leader proposes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrProposal {
    /// The leader that proposes it.
    pub leader: NodeId,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal changes. A copy of the request that arrives later finds another one.
    pub partition_epoch: PartitionEpoch,
    /// The members, each with the broker epoch of its last fetch.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    /// The unproven members that have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub proven: Vec<NodeId>,
}

/// Why a proposal is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IsrRefusal {
    /// The metadata here is older than the proposal: ask the current controller.
    NotController,
    /// The sender no longer leads in this epoch.
    FencedLeader,
    /// The partition has changed: the sender must apply newer metadata first.
    StalePartitionEpoch,
    /// A member is no replica, the leader is missing, or the ISR would become too small.
    InvalidIsr,
    /// A new or proven member is fenced, or has restarted since its last fetch; or a new one must replace its log.
    IneligibleReplica,
}

/// Applies `proposal` to the partition. The partition epoch rises even if the ISR stays the same.
pub fn change_isr(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    proposal: &IsrProposal,
) -> Result<(), IsrRefusal> {
    check(partition, nodes, proposal)?;
    let isr: Vec<_> = proposal.isr.iter().map(|(node, _)| *node).collect();
    if !proposal.proven.is_empty() || isr.iter().any(|node| !partition.isr.contains(node)) {
        // Another log agrees with the leader's now.
        let is_proven = |node: &NodeId| *node == proposal.leader || proposal.proven.contains(node);
        partition.unproven.retain(|node| !is_proven(node));
    }
    partition.set_isr(isr);
    partition.partition_epoch += 1;
    Ok(())
}

fn check(
    partition: &ConfiguredPartition,
    nodes: &Nodes,
    proposal: &IsrProposal,
) -> Result<(), IsrRefusal> {
    let members = || proposal.isr.iter().map(|(node, _)| *node);
    if proposal.leader_epoch > partition.leader_epoch
        || proposal.partition_epoch > partition.partition_epoch
    {
        return Err(IsrRefusal::NotController);
    }
    if proposal.leader_epoch < partition.leader_epoch || partition.leader != Some(proposal.leader) {
        return Err(IsrRefusal::FencedLeader);
    }
    if proposal.partition_epoch < partition.partition_epoch {
        return Err(IsrRefusal::StalePartitionEpoch);
    }
    let keeps_all = partition.isr.iter().all(|n| members().any(|m| m == *n));
    let is_large_enough = keeps_all || proposal.isr.len() >= partition.min_isr();
    let are_replicas = members().all(|n| partition.replicas.contains(&n));
    if !is_large_enough || !are_replicas || !members().any(|n| n == proposal.leader) {
        return Err(IsrRefusal::InvalidIsr);
    }
    let is_eligible = |(node, broker_epoch): &(NodeId, BrokerEpoch)| {
        let known = nodes.get(node).map(|n| n.broker_epoch);
        let is_this_start = partition.is_available(nodes, *node) && known == Some(*broker_epoch);
        if partition.isr.contains(node) {
            is_this_start || !proposal.proven.contains(node)
        } else {
            is_this_start && !must_replace(partition, *node)
        }
    };
    if !proposal.isr.iter().all(is_eligible) {
        return Err(IsrRefusal::IneligibleReplica);
    }
    Ok(())
}

/// Starts to move the partition to `to`. Until all of them are in sync, the old replicas stay.
pub fn reassign(partition: &mut ConfiguredPartition, to: &[NodeId]) {
    let from = match partition.reassignment.take() {
        Some(earlier) => earlier.from,
        None => partition.replicas.clone(),
    };
    for node in to {
        if !partition.replicas.contains(node) {
            partition.replicas.push(*node);
        }
    }
    let to = to.to_vec();
    partition.reassignment = Some(Reassignment { from, to });
    partition.partition_epoch += 1;
}

/// Returns to the replicas before the reassignment: at once, or as soon as enough of them are in sync again.
pub fn cancel_reassignment(partition: &mut ConfiguredPartition, nodes: &Nodes) {
    let Some(Reassignment { from, .. }) = partition.reassignment.clone() else {
        return;
    };
    if in_sync_of(partition, nodes, &from) >= partition.min_isr() {
        partition.reassignment = None;
        move_to(partition, from);
    } else {
        reassign(partition, &from);
    }
}

/// Drops the old replicas once all new ones are in sync; after a cancellation, once enough of the earlier ones are. Returns whether it did; the caller then
/// elects a leader.
pub fn complete_reassignment(partition: &mut ConfiguredPartition, nodes: &Nodes) -> bool {
    let is_done = partition.reassignment.as_ref().is_some_and(|r| {
        let in_sync = in_sync_of(partition, nodes, &r.to);
        // A cancellation or a new order keeps the replicas that the partition had, of which one may be dead for good.
        let keeps_all = r.to.len() == r.from.len() && r.to.iter().all(|n| r.from.contains(n));
        in_sync == r.to.len() || keeps_all && in_sync >= partition.min_isr()
    });
    match partition.reassignment.take_if(|_| is_done) {
        Some(reassignment) => move_to(partition, reassignment.to),
        None => return false,
    }
    true
}

/// Returns how many of the `kept` replicas are in sync. The ISR can have dead members, whose disks may be gone: they replace no other
/// member, and count only beside a live one. Unproven and damaged ones replace no member either. One that awaits message ids
/// counts only if it is not new, and their sources stay.
fn in_sync_of(partition: &ConfiguredPartition, nodes: &Nodes, kept: &[NodeId]) -> usize {
    let live = partition.live_isr(nodes);
    let drops_member = partition.isr.iter().any(|n| !kept.contains(n));
    let members = if drops_member || live.is_empty() {
        &live
    } else {
        &partition.isr
    };
    let counts = |n: &&NodeId| members.contains(n) && (!drops_member || partition.is_intact(**n));
    let needs_ids = |node: NodeId| {
        let is_new = !partition.replicas_before_move().contains(&node);
        partition
            .id_sources(node)
            .any(|source| is_new || !kept.contains(&source))
    };
    kept.iter().filter(|n| counts(n) && !needs_ids(**n)).count()
}

/// Changes the replicas. If one leaves, the leader epoch rises: were the replica added again with an empty log, its earlier fetches must not count.
/// Its mark of lacking ids stays, because the node may miss both moves and keep its log.
fn move_to(partition: &mut ConfiguredPartition, replicas: Vec<NodeId>) {
    let leaves = |n: &NodeId| !replicas.contains(n);
    partition.leader_epoch += LeaderEpoch::from(partition.replicas.iter().any(leaves));
    partition.isr.retain(|n| replicas.contains(n));
    partition.offline.retain(|n| replicas.contains(n));
    partition.unproven.retain(|n| replicas.contains(n));
    partition.damaged.retain(|n| replicas.contains(n));
    // No second replica will ever join the survivor of a recovery in the ISR.
    partition.survivor.take_if(|_| replicas.len() == 1);
    partition.replicas = replicas;
    partition.partition_epoch += 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::nodes;

    fn proposal(isr: &[NodeId]) -> IsrProposal {
        IsrProposal {
            leader: NodeId(1),
            leader_epoch: 0,
            partition_epoch: 0,
            isr: isr.iter().map(|n| (*n, 100 + i64::from(n.0))).collect(),
            proven: vec![],
        }
    }

    fn validate(
        partition: &ConfiguredPartition,
        proposal: &IsrProposal,
    ) -> Result<ConfiguredPartition, IsrRefusal> {
        let mut changed = partition.clone();
        change_isr(&mut changed, &nodes(4, &[NodeId(4)]), proposal)?;
        Ok(changed)
    }

    #[test]
    fn a_partition_with_one_replica_does_not_wait_for_the_survivor_of_a_recovery() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        partition.isr = vec![NodeId(1)];
        partition.survivor = Some(NodeId(1));
        move_to(&mut partition, vec![NodeId(1), NodeId(2)]);
        assert_eq!(partition.survivor, Some(NodeId(1)));
        move_to(&mut partition, vec![NodeId(1)]);
        assert_eq!(partition.survivor, None);
    }

    #[test]
    fn a_replica_that_is_moved_away_and_back_still_lacks_its_ids() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        crate::lacking_ids::lack_ids(&mut partition, NodeId(3), 5_000);
        reassign(&mut partition, &[NodeId(1), NodeId(2)]);
        assert!(complete_reassignment(&mut partition, &nodes(3, &[])));
        reassign(&mut partition, &[NodeId(3), NodeId(1), NodeId(2)]);
        assert_eq!(partition.lacking_ids.get(&NodeId(3)), Some(&5_000));
    }

    #[test]
    fn a_repeated_proposal_is_refused() {
        let partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        let changed = validate(&partition, &proposal(&[NodeId(1), NodeId(2)])).unwrap();
        assert_eq!(changed.isr, [NodeId(1), NodeId(2)]);
        let repeated = validate(&changed, &proposal(&[NodeId(1), NodeId(2)]));
        assert_eq!(repeated, Err(IsrRefusal::StalePartitionEpoch));
    }

    #[test]
    fn a_leader_that_knows_more_than_the_controller_is_told_so() {
        let partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        let ahead = IsrProposal {
            partition_epoch: 7,
            ..proposal(&[NodeId(1), NodeId(2)])
        };
        assert_eq!(validate(&partition, &ahead), Err(IsrRefusal::NotController));
    }

    #[test]
    fn isr_never_shrinks_below_the_minimum() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        let small = validate(&partition, &proposal(&[NodeId(1)]));
        assert_eq!(small, Err(IsrRefusal::InvalidIsr));
        partition.isr = vec![NodeId(1)];
        partition.min_insync_replicas = 3;
        let grown = validate(&partition, &proposal(&[NodeId(1), NodeId(2)])).unwrap();
        assert_eq!(
            grown.isr,
            [NodeId(1), NodeId(2)],
            "growing is always allowed"
        );
    }

    #[test]
    fn a_fenced_or_restarted_replica_does_not_join() {
        let mut partition =
            ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3), NodeId(4)], 2);
        partition.isr = vec![NodeId(1), NodeId(2)];
        let fenced = validate(&partition, &proposal(&[NodeId(1), NodeId(2), NodeId(4)]));
        assert_eq!(fenced, Err(IsrRefusal::IneligibleReplica));
        let mut restarted = proposal(&[NodeId(1), NodeId(2), NodeId(3)]);
        restarted.isr[2].1 = 7;
        let restarted = validate(&partition, &restarted);
        assert_eq!(restarted, Err(IsrRefusal::IneligibleReplica));
    }

    #[test]
    fn only_the_current_start_of_a_member_is_proven() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        partition.unproven = vec![NodeId(2)];
        let mut proof = IsrProposal {
            proven: vec![NodeId(2)],
            ..proposal(&[NodeId(1), NodeId(2)])
        };
        assert!(validate(&partition, &proof).unwrap().is_intact(NodeId(2)));
        proof.isr[1].1 = 7;
        let restarted = validate(&partition, &proof);
        assert_eq!(restarted, Err(IsrRefusal::IneligibleReplica));
    }

    #[test]
    fn a_move_keeps_the_only_intact_replica() {
        let mut unproven = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        let nodes = nodes(2, &[]);
        reassign(&mut unproven, &[NodeId(2)]);
        let mut damaged = unproven.clone();
        unproven.unproven = vec![NodeId(2)];
        damaged.damaged = vec![NodeId(2)];
        assert!(!complete_reassignment(&mut unproven, &nodes));
        assert!(!complete_reassignment(&mut damaged, &nodes));
    }

    #[test]
    fn old_replicas_stay_until_the_new_ones_are_in_sync() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        reassign(&mut partition, &[NodeId(2), NodeId(3)]);
        assert_eq!(partition.replicas, [NodeId(1), NodeId(2), NodeId(3)]);
        assert!(!complete_reassignment(&mut partition, &nodes(4, &[])));
        partition.isr.push(NodeId(3));
        assert!(complete_reassignment(&mut partition, &nodes(4, &[])));
        assert_eq!(partition.leader_epoch, 1, "1 may return with an empty log");
        assert_eq!(
            (partition.state.replicas, partition.state.isr),
            (vec![NodeId(2), NodeId(3)], vec![NodeId(2), NodeId(3)])
        );
    }

    #[test]
    fn a_dead_member_of_the_isr_does_not_replace_a_live_one() {
        let (mut partition, without_2) = (
            ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2),
            nodes(3, &[NodeId(2)]),
        );
        reassign(&mut partition, &[NodeId(2)]);
        assert!(!complete_reassignment(&mut partition, &without_2));
        assert!(
            !complete_reassignment(&mut partition, &nodes(3, &[NodeId(1), NodeId(2)])),
            "1 only restarts"
        );
        assert!(complete_reassignment(&mut partition, &nodes(3, &[])));

        reassign(&mut partition, &[NodeId(2), NodeId(3)]);
        cancel_reassignment(&mut partition, &without_2);
        assert_eq!(
            partition.replicas,
            [NodeId(2), NodeId(3)],
            "3 may have the last records"
        );
        assert!(complete_reassignment(&mut partition, &nodes(3, &[])));
        reassign(&mut partition, &[NodeId(1), NodeId(3)]);
        partition.isr.push(NodeId(3));
        cancel_reassignment(&mut partition, &without_2);
        assert!(!complete_reassignment(&mut partition, &without_2));
    }

    #[test]
    fn a_new_order_does_not_wait_for_a_dead_replica() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        partition.isr = vec![NodeId(1), NodeId(2)];
        reassign(&mut partition, &[NodeId(2), NodeId(1), NodeId(3)]);
        assert!(complete_reassignment(
            &mut partition,
            &nodes(3, &[NodeId(3)])
        ));
    }

    #[test]
    fn a_partition_that_gets_more_replicas_takes_writes_meanwhile() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1)], 2);
        reassign(&mut partition, &[NodeId(1), NodeId(2), NodeId(3)]);
        assert!(partition.can_commit(&nodes(3, &[])));
        partition.isr = vec![NodeId(1), NodeId(2), NodeId(3)];
        complete_reassignment(&mut partition, &nodes(4, &[]));
        assert!(!partition.can_commit(&nodes(3, &[NodeId(2), NodeId(3)])));
    }

    #[test]
    fn a_cancelled_reassignment_keeps_enough_replicas() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        reassign(&mut partition, &[NodeId(3), NodeId(4)]);
        partition.isr = vec![NodeId(1), NodeId(3)];
        cancel_reassignment(&mut partition, &nodes(4, &[]));
        assert_eq!(
            partition.isr,
            [NodeId(1), NodeId(3)],
            "2 is not in sync, so 3 stays"
        );
        partition.isr = vec![NodeId(1), NodeId(2), NodeId(3)];
        assert!(complete_reassignment(&mut partition, &nodes(4, &[])));
        assert_eq!(
            (partition.state.replicas, partition.state.isr),
            (vec![NodeId(1), NodeId(2)], vec![NodeId(1), NodeId(2)])
        );
    }

    /// The log of 1 failed, so the partition moved to 3. If 1 gets a replica again, it has a new log.
    #[test]
    fn a_replica_that_left_is_not_offline_when_it_returns() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 1);
        partition.offline = vec![NodeId(1)];
        partition.isr = vec![NodeId(2), NodeId(3)];
        reassign(&mut partition, &[NodeId(2), NodeId(3)]);
        assert!(complete_reassignment(&mut partition, &nodes(4, &[])));
        reassign(&mut partition, &[NodeId(1), NodeId(2), NodeId(3)]);
        assert!(partition.is_available(&nodes(3, &[]), NodeId(1)));
    }

    #[test]
    fn a_cancelled_reassignment_does_not_wait_for_a_dead_replica() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        reassign(&mut partition, &[NodeId(4)]);
        partition.isr = vec![NodeId(1), NodeId(4)];
        cancel_reassignment(&mut partition, &nodes(4, &[]));
        assert!(!complete_reassignment(&mut partition, &nodes(4, &[])));
        partition.isr = vec![NodeId(1), NodeId(4), NodeId(2)];
        assert!(complete_reassignment(&mut partition, &nodes(4, &[])));
        assert_eq!(
            (partition.state.replicas, partition.state.isr),
            (
                vec![NodeId(1), NodeId(2), NodeId(3)],
                vec![NodeId(1), NodeId(2)]
            )
        );
    }
}
