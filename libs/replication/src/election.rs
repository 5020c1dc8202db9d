//! The controller chooses leaders.

use common::units::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    LeaderEpoch, Offset,
    mutant::Mutant,
    partition::{ConfiguredPartition, Nodes, is_live},
    repair,
};

/// Elects a leader if the partition needs one, or if another replica has fewer [`defects`]. Then takes damaged replicas out of the ISR that it can spare. Nodes in
/// `last_choice` lead only if no other node can: for example, their clock is wrong.
pub fn elect(partition: &mut ConfiguredPartition, nodes: &Nodes, last_choice: &[NodeId]) {
    let leader = choose(partition, nodes, last_choice);
    if leader != partition.leader {
        partition.lead(leader);
    }
    repair::release_damaged(partition, nodes);
}

fn can_lead(partition: &ConfiguredPartition, nodes: &Nodes, node: NodeId) -> bool {
    partition.isr.contains(&node)
        && partition.is_available(nodes, node)
        && !partition.is_catching_up(node)
}

fn choose(
    partition: &ConfiguredPartition,
    nodes: &Nodes,
    last_choice: &[NodeId],
) -> Option<NodeId> {
    let leader = partition.leader.filter(|n| can_lead(partition, nodes, *n));
    let candidates = leader
        .into_iter()
        .chain(best(partition, nodes, last_choice));
    let elected = candidates.min_by_key(|node| defects(partition, *node));
    if Mutant::ElectDeadLeader.is_on() {
        return elected.or(partition.leader);
    }
    elected
}

/// Returns the live member of the ISR that should lead next: one with the fewest [`defects`], then one that is not in `last_choice`, then one that lacks the
/// fewest message ids, then the first replica.
pub fn best(
    partition: &ConfiguredPartition,
    nodes: &Nodes,
    last_choice: &[NodeId],
) -> Option<NodeId> {
    let replicas = partition.replicas.iter().copied();
    let candidates = replicas.filter(|n| can_lead(partition, nodes, *n));
    candidates.min_by_key(|n| rank(partition, *n, last_choice))
}

/// Orders the replicas as leaders. The lowest is the best.
pub(crate) fn rank(
    partition: &ConfiguredPartition,
    node: NodeId,
    last_choice: &[NodeId],
) -> impl Ord + use<> {
    let lacks_ids_to = partition.lacking_ids.get(&node).copied();
    (
        defects(partition, node),
        last_choice.contains(&node),
        lacks_ids_to,
    )
}

/// Returns what would make a leader fail requests. Message ids come first: they are copied only from a leader, and a repair drops them.
fn defects(partition: &ConfiguredPartition, node: NodeId) -> (bool, bool) {
    (
        partition.awaits_ids(node),
        partition.damaged.contains(&node),
    )
}

/// Lets the [`best`] replica lead, if it is the first replica or a better choice than the leader, and is not in `last_choice`.
pub fn improve_leader(partition: &mut ConfiguredPartition, nodes: &Nodes, last_choice: &[NodeId]) {
    let best = best(partition, nodes, last_choice).filter(|n| !last_choice.contains(n));
    let (Some(best), Some(leader)) = (best, partition.leader) else {
        return;
    };
    let is_better = rank(partition, best, last_choice) < rank(partition, leader, last_choice);
    if is_better || partition.replicas.first() == Some(&best) {
        hand_over(partition, nodes, best);
    }
}

/// Takes a fenced node out of the leadership, and out of the ISR if that stays large enough. Does nothing if `nodes` has the node as live.
pub fn fence(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    node: NodeId,
    last_choice: &[NodeId],
) {
    if is_live(nodes, node) {
        return;
    }
    if partition.shrink_isr(node) {
        partition.partition_epoch += 1;
    }
    elect(partition, nodes, last_choice);
}

/// Notes that the log of a live node cannot continue, or can again. A leader gives the partition up at once.
pub fn set_offline(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    node: NodeId,
    offline: bool,
    last_choice: &[NodeId],
) {
    if partition.offline.contains(&node) == offline {
        return;
    }
    partition.partition_epoch += 1;
    if offline {
        partition.offline.push(node);
        partition.shrink_isr(node);
    } else {
        partition.offline.retain(|n| *n != node);
    }
    elect(partition, nodes, last_choice);
}

/// Removes a replica that lost records from the ISR, whatever remains of it. If what is left of its log is damaged, it reports that again.
pub fn remove_lost(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    node: NodeId,
    last_choice: &[NodeId],
) {
    if partition.isr.contains(&node) || partition.damaged.contains(&node) {
        partition.remove_from_isr(node);
        partition.damaged.retain(|n| *n != node);
        partition.partition_epoch += 1;
    }
    elect(partition, nodes, last_choice);
}

/// Takes a fenced replica out of the ISR that may have lost unsynced records. The last member stays, because an empty ISR would wait for
/// all replicas, and could elect a part of a copy. Its next epoch counts as an unclean one.
pub fn distrust(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    node: NodeId,
    last_choice: &[NodeId],
) {
    if partition.isr != [node] {
        remove_lost(partition, nodes, node, last_choice);
    } else if partition.leader.is_none() {
        partition.unclean_epoch = Some(partition.leader_epoch + 1);
        partition.partition_epoch += 1;
    }
}

/// Makes `target` the leader, if it is a live member of the ISR. Returns whether it did.
pub fn hand_over(partition: &mut ConfiguredPartition, nodes: &Nodes, target: NodeId) -> bool {
    let can_lead = can_lead(partition, nodes, target);
    if can_lead && partition.leader != Some(target) {
        partition.lead(Some(target));
    }
    can_lead
}

/// The end of a replica's log, as the replica reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CandidateLog {
    /// The replica.
    pub node: NodeId,
    /// The epoch of its last record.
    pub last_epoch: LeaderEpoch,
    /// Its log end offset.
    pub log_end: Offset,
    /// The high watermark that it knows.
    pub high_watermark: Offset,
    /// Whether a start has removed something from its end.
    pub is_cut: bool,
    /// Whether a power loss may have taken records that it had acked without a sync.
    pub lost_unsynced: bool,
    /// The offset behind its known damage. A replica that ends below cannot catch up with it.
    pub damage_end: Offset,
}

/// Elects a replica that may lack committed records: the one with the highest last epoch, among those the longest log. It becomes the only member of the ISR.
///
/// Does nothing while a member of the ISR can lead, nor while one may come back, unless unclean elections are `allowed`. Once the ISR is empty and every replica is
/// alive, no better log can appear, so that a partition never waits for an operator after a power loss of all its nodes. After a recovery, it always waits for the log of the survivor.
/// Returns the log that was chosen; what is above its end may be lost.
pub fn elect_unclean(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    logs: &[CandidateLog],
    allowed: bool,
) -> Option<CandidateLog> {
    let has_log =
        |n: &NodeId| partition.is_available(nodes, *n) && logs.iter().any(|log| log.node == *n);
    // A recovery has given up all logs of a partition in this epoch.
    let is_given_up = partition.unclean_epoch == Some(partition.leader_epoch);
    let may_improve =
        !partition.isr.is_empty() || !(is_given_up || partition.replicas.iter().all(has_log));
    let lacks_survivor = partition
        .survivor
        .is_some_and(|survivor| !has_log(&survivor));
    if best(partition, nodes, &[]).is_some() || may_improve && !allowed || lacks_survivor {
        return None;
    }
    let can_lead = |log: &&CandidateLog| {
        partition.replicas.contains(&log.node) && partition.is_available(nodes, log.node)
    };
    let best = *logs
        .iter()
        .filter(can_lead)
        .max_by_key(|log| (log.last_epoch, log.log_end))?;
    partition.set_isr(vec![best.node]);
    partition.unproven.clear();
    partition.lead(Some(best.node));
    partition.unclean_epoch = Some(partition.leader_epoch);
    Some(best)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::tests::nodes;

    #[test]
    fn a_live_member_of_the_isr_takes_over() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        fence(&mut partition, &nodes(3, &[NodeId(1)]), NodeId(1), &[]);
        assert_eq!(
            (partition.leader, partition.leader_epoch),
            (Some(NodeId(2)), 1)
        );
        assert_eq!(partition.isr, [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn last_replica_standing_is_never_alone_in_the_isr() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        fence(&mut partition, &nodes(3, &[NodeId(3)]), NodeId(3), &[]);
        fence(
            &mut partition,
            &nodes(3, &[NodeId(2), NodeId(3)]),
            NodeId(2),
            &[],
        );
        assert_eq!(
            partition.isr,
            [NodeId(1), NodeId(2)],
            "2 has every committed record"
        );
        remove_lost(
            &mut partition,
            &nodes(3, &[NodeId(1), NodeId(2), NodeId(3)]),
            NodeId(1),
            &[],
        );
        assert_eq!(
            (partition.leader, partition.isr.as_slice()),
            (None, [NodeId(2)].as_slice())
        );
        elect(&mut partition, &nodes(3, &[NodeId(1)]), &[]);
        assert_eq!(partition.leader, Some(NodeId(2)));
    }

    #[test]
    fn a_leader_whose_log_cannot_continue_gives_the_partition_up() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        let nodes = nodes(2, &[]);
        set_offline(&mut partition, &nodes, NodeId(1), true, &[]);
        assert_eq!(
            (partition.leader, partition.leader_epoch),
            (Some(NodeId(2)), 1)
        );
        assert!(!partition.can_commit(&nodes));
        set_offline(&mut partition, &nodes, NodeId(1), false, &[]);
        assert_eq!(
            (partition.leader, partition.leader_epoch),
            (Some(NodeId(2)), 1)
        );
        assert!(partition.can_commit(&nodes));
    }

    #[test]
    fn a_dead_node_is_not_elected() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        fence(
            &mut partition,
            &nodes(2, &[NodeId(1), NodeId(2)]),
            NodeId(1),
            &[],
        );
        assert_eq!(partition.leader, None);
    }

    #[test]
    fn a_node_with_a_wrong_clock_leads_only_if_no_other_can() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        fence(
            &mut partition,
            &nodes(3, &[NodeId(1)]),
            NodeId(1),
            &[NodeId(2)],
        );
        assert_eq!(partition.leader, Some(NodeId(3)));
        fence(
            &mut partition,
            &nodes(3, &[NodeId(1), NodeId(3)]),
            NodeId(3),
            &[NodeId(2)],
        );
        assert_eq!(partition.leader, Some(NodeId(2)));
    }

    #[test]
    fn the_last_member_never_leads_cleanly_after_a_power_loss() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        for node in [2, 1] {
            fence(
                &mut partition,
                &nodes(2, &[NodeId(1), NodeId(2)]),
                NodeId(node),
                &[],
            );
            distrust(
                &mut partition,
                &nodes(2, &[NodeId(1), NodeId(2)]),
                NodeId(node),
                &[],
            );
        }
        elect(&mut partition, &nodes(2, &[]), &[]);
        assert_eq!(
            (partition.leader, &partition.isr),
            (Some(NodeId(1)), &vec![NodeId(1)])
        );
        assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
    }

    #[test]
    fn an_unclean_election_prefers_the_epoch_to_the_length() {
        let log = |node, last_epoch, log_end| CandidateLog {
            node,
            last_epoch,
            log_end,
            ..CandidateLog::default()
        };
        let logs = [
            log(NodeId(2), 3, 90),
            log(NodeId(3), 4, 50),
            log(NodeId(4), 4, 60),
        ];
        let mut partition =
            ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3), NodeId(4)], 2);
        partition.isr = vec![NodeId(1)];
        let mut elect =
            |fenced, allowed| elect_unclean(&mut partition, &nodes(4, fenced), &logs, allowed);
        assert_eq!(elect(&[], true), None, "1 is alive");
        assert_eq!(elect(&[NodeId(1)], false), None, "1 may come back");
        let chosen = elect(&[NodeId(1)], true).unwrap();
        assert_eq!(
            (chosen.node, partition.leader),
            (NodeId(4), Some(NodeId(4)))
        );
        assert_eq!(partition.unclean_epoch, Some(partition.leader_epoch));
    }

    #[test]
    fn an_empty_node_does_not_win_while_the_survivor_of_a_recovery_is_away() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        partition.isr = vec![];
        partition.leader = None;
        partition.survivor = Some(NodeId(1));
        let logs = [(1, 0, 15), (2, -1, 0)].map(|(node, last_epoch, log_end)| CandidateLog {
            node: NodeId(node),
            last_epoch,
            log_end,
            ..CandidateLog::default()
        });
        assert_eq!(
            elect_unclean(&mut partition, &nodes(3, &[NodeId(1)]), &logs, true),
            None
        );
        assert_eq!(
            elect_unclean(&mut partition, &nodes(3, &[]), &logs[1..], true),
            None
        );
        assert_eq!(
            elect_unclean(&mut partition, &nodes(3, &[]), &logs, true),
            Some(logs[0])
        );
        assert_eq!(partition.survivor, Some(NodeId(1)));
        partition.set_isr(vec![NodeId(1), NodeId(2)]);
        assert_eq!(partition.survivor, None);
    }

    #[test]
    fn a_partition_that_a_recovery_has_given_up_waits_for_no_replica() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        (partition.isr, partition.leader) = (vec![], None);
        partition.unclean_epoch = Some(partition.leader_epoch);
        let empty = CandidateLog {
            node: NodeId(2),
            last_epoch: -1,
            log_end: 0,
            ..CandidateLog::default()
        };
        let chosen = elect_unclean(&mut partition, &nodes(2, &[NodeId(1)]), &[empty], false);
        assert_eq!(chosen, Some(empty));
        // A later loss waits for all replicas again.
        remove_lost(&mut partition, &nodes(2, &[NodeId(1)]), NodeId(2), &[]);
        assert_eq!(
            elect_unclean(&mut partition, &nodes(2, &[NodeId(1)]), &[empty], false),
            None
        );
    }

    #[test]
    fn after_a_power_loss_of_all_replicas_the_longest_log_leads() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2)], 2);
        for node in [1, 2] {
            remove_lost(
                &mut partition,
                &nodes(2, &[NodeId(1), NodeId(2)]),
                NodeId(node),
                &[],
            );
        }
        let log = |node, log_end| CandidateLog {
            node,
            last_epoch: 0,
            log_end,
            ..CandidateLog::default()
        };
        let logs = [log(NodeId(1), 90), log(NodeId(2), 95)];
        assert_eq!(
            elect_unclean(&mut partition, &nodes(2, &[NodeId(1)]), &logs, false),
            None
        );
        let chosen = elect_unclean(&mut partition, &nodes(2, &[]), &logs, false);
        assert_eq!(chosen, Some(logs[1]));
    }
}
