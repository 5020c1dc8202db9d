//! The controller compares logs before a restarted replica leads (ADR 25).
//!
//! A replica cannot know what it has lost while it was down: a zeroed sector looks like a write that a power loss has interrupted. So a member of the
//! ISR is *unproven* after each start, until it has caught up with a leader, or has won a comparison.
//!
//! Each member had all committed records, and a start only removes the end of a log. So if one disk has failed, the longer of two members' logs
//! still has them. Leader epochs decide nothing here, because they have no checksum.

use std::cmp::Reverse;

use common::units::NodeId;

use crate::{
    Millis,
    election::{self, CandidateLog},
    mutant::Mutant,
    partition::{ConfiguredPartition, Nodes},
};

/// How long a member waits for another one to compare its log with.
pub const WAIT_MS: Millis = 30_000;

/// Notes that a node has started again. The only member of an ISR has nobody to be compared with.
pub fn mark_unproven(partition: &mut ConfiguredPartition, node: NodeId) {
    let is_one_of_several = partition.isr.contains(&node) && partition.isr.len() > 1;
    if is_one_of_several
        && !partition.unproven.contains(&node)
        && !Mutant::LeadWithoutComparison.is_on()
    {
        partition.unproven.push(node);
        partition.partition_epoch += 1;
    }
}

/// The inputs of an election for a partition without a leader.
#[derive(Clone, Copy, Debug)]
pub struct Reports<'a> {
    /// The logs of its replicas in this leader epoch.
    pub logs: &'a [CandidateLog],
    /// Whether a live member of the ISR has waited for [`WAIT_MS`].
    pub has_waited: bool,
    /// Whether the settings allow an unclean election.
    pub allows_unclean: bool,
}

/// Why a log has won.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is the longest of enough members.
    Compared,
    /// No second member has returned, and nothing shows a loss. The leader stays unproven until another replica agrees with it.
    NotCompared,
    /// It may lack committed records.
    Unclean,
}

/// Elects a leader from the logs that the replicas have reported. Returns the log that has won.
pub fn elect_by_logs(
    partition: &mut ConfiguredPartition,
    nodes: &Nodes,
    reports: Reports<'_>,
    last_choice: &[NodeId],
) -> Option<(CandidateLog, Outcome)> {
    if partition.leader.is_some() {
        return None;
    }
    let live = partition.live_isr(nodes);
    let log_of = |node: &NodeId| reports.logs.iter().find(|log| log.node == *node).copied();
    let in_order = partition.replicas.iter().filter(|node| live.contains(node));
    let members: Vec<_> = in_order.filter_map(log_of).collect();
    let best = longest(partition, &members, last_choice);
    if let Some(log) = best.map(|log| prefer_undamaged(partition, log, &members, last_choice))
        && let Some(outcome) = validate(partition, &log, &members, reports)
    {
        if outcome != Outcome::NotCompared {
            partition.unproven.retain(|node| *node != log.node);
        }
        partition.lead(Some(log.node));
        if outcome == Outcome::Unclean {
            partition.unclean_epoch = Some(partition.leader_epoch);
        }
        return Some((log, outcome));
    }
    if !live.is_empty() && !reports.has_waited {
        return None;
    }
    let log = election::elect_unclean(partition, nodes, reports.logs, reports.allows_unclean)?;
    Some((log, Outcome::Unclean))
}

/// Returns the longest log. Equally long ones can end in different epochs, of which one may be damaged: then one counts whose end is known to be
/// committed, since no follower truncates below its high watermark. Otherwise the lowest epoch counts: a start notices one that is too low.
fn longest(
    partition: &ConfiguredPartition,
    logs: &[CandidateLog],
    last_choice: &[NodeId],
) -> Option<CandidateLog> {
    let order = |log: &&CandidateLog| {
        (
            log.log_end,
            log.high_watermark >= log.log_end,
            Reverse(log.last_epoch),
        )
    };
    let end_of = |log: &CandidateLog| (log.log_end, log.last_epoch);
    let end = end_of(logs.iter().max_by_key(order)?);
    let equal = logs.iter().copied().filter(|log| end_of(log) == end);
    equal.min_by_key(|log| election::rank(partition, log.node, last_choice))
}

/// Returns the log that leads in place of a damaged one whose end nobody can copy. Unless a second disk has failed, that end was not committed.
fn prefer_undamaged(
    partition: &ConfiguredPartition,
    log: CandidateLog,
    members: &[CandidateLog],
    last_choice: &[NodeId],
) -> CandidateLog {
    if !partition.damaged.contains(&log.node) {
        return log;
    }
    let mut others = members.to_vec();
    others.retain(|other| !partition.damaged.contains(&other.node) && !other.lost_unsynced);
    longest(partition, &others, last_choice)
        .filter(|other| (log.high_watermark..log.damage_end).contains(&other.log_end))
        .unwrap_or(log)
}

/// Returns whether the `longest` log of these `members` may lead, and why.
fn validate(
    partition: &ConfiguredPartition,
    longest: &CandidateLog,
    members: &[CandidateLog],
    reports: Reports<'_>,
) -> Option<Outcome> {
    let has_all = members.len() == partition.isr.len();
    if members.iter().all(|log| log.lost_unsynced) {
        // A member that is away may have kept its power.
        return has_all.then_some(Outcome::Unclean);
    }
    if has_all || members.len() >= 2 {
        return Some(Outcome::Compared);
    }
    (reports.has_waited && !shows_loss(longest, reports.logs)).then_some(Outcome::NotCompared)
}

/// Returns whether the only log of a member has lost records, as it shows itself, or as the `logs` of other replicas show. It never leads alone.
pub fn shows_loss(longest: &CandidateLog, logs: &[CandidateLog]) -> bool {
    // A longer log of an earlier epoch ends with records that a former leader has not committed.
    let has_more =
        |log: &CandidateLog| log.log_end > longest.log_end && log.last_epoch >= longest.last_epoch;
    let contradicts = |log: &CandidateLog| {
        log.high_watermark >= longest.log_end && log.last_epoch < longest.last_epoch
    };
    longest.is_cut
        || longest.lost_unsynced
        || logs.iter().any(|log| has_more(log) || contradicts(log))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Offset;
    use crate::partition::tests::nodes;
    use crate::repair::{Report, apply_report};

    /// Returns a partition with this ISR whose nodes have all started again.
    fn restarted(isr: &[NodeId]) -> ConfiguredPartition {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        partition.set_isr(isr.to_vec());
        for node in 1..=3 {
            mark_unproven(&mut partition, NodeId(node));
            election::elect(
                &mut partition,
                &nodes(3, &[NodeId(1), NodeId(2), NodeId(3)]),
                &[],
            );
        }
        partition
    }

    fn log(node: NodeId, log_end: Offset) -> CandidateLog {
        CandidateLog {
            node,
            log_end,
            ..CandidateLog::default()
        }
    }

    /// Returns the result if the nodes of these logs are alive.
    fn elect(isr: &[NodeId], logs: &[CandidateLog], has_waited: bool) -> Option<(NodeId, Outcome)> {
        let is_away = |node: &NodeId| logs.iter().all(|log| log.node != *node);
        let nodes = nodes(3, &(1..=3).map(NodeId).filter(is_away).collect::<Vec<_>>());
        let mut partition = restarted(isr);
        for node in 1..=3 {
            election::fence(&mut partition, &nodes, NodeId(node), &[]);
        }
        let reports = Reports {
            logs,
            has_waited,
            allows_unclean: false,
        };
        let elected = elect_by_logs(&mut partition, &nodes, reports, &[]);
        assert_eq!(partition.isr, isr);
        assert_eq!(partition.leader, elected.map(|(log, _)| log.node));
        elected.map(|(log, outcome)| (log.node, outcome))
    }

    #[test]
    fn a_shortened_log_never_wins_against_a_second_member() {
        for victim in 1..=3 {
            for returned in [
                &[NodeId(1), NodeId(2)][..],
                &[NodeId(1), NodeId(3)],
                &[NodeId(2), NodeId(3)],
                &[NodeId(1), NodeId(2), NodeId(3)],
            ] {
                let end =
                    |node: &NodeId| log(*node, if *node == NodeId(victim) { 10 } else { 200 });
                let logs: Vec<_> = returned.iter().map(end).collect();
                let intact = returned.iter().find(|node| **node != NodeId(victim));
                let expected = intact.map(|node| (*node, Outcome::Compared));
                assert_eq!(
                    elect(&[NodeId(1), NodeId(2), NodeId(3)], &logs, false),
                    expected
                );
            }
        }
    }

    #[test]
    fn a_last_epoch_that_is_too_high_never_wins() {
        let ending = |node, last_epoch, high_watermark| CandidateLog {
            last_epoch,
            high_watermark,
            ..log(node, 28)
        };
        for of_victim in [0, 14, 27] {
            let victim = ending(NodeId(1), 3, of_victim);
            for of_other in [0, 14, 27, 28] {
                assert_eq!(
                    elect(
                        &[NodeId(1), NodeId(3)],
                        &[victim, ending(NodeId(3), 2, of_other)],
                        false
                    ),
                    Some((NodeId(3), Outcome::Compared))
                );
            }
            assert_eq!(
                elect(
                    &[NodeId(1), NodeId(3)],
                    &[victim, ending(NodeId(2), 2, 28)],
                    true
                ),
                None
            );
        }
    }

    #[test]
    fn a_member_that_stays_alone_leads_only_if_nothing_shows_a_loss() {
        let whole = log(NodeId(1), 200);
        let behind = log(NodeId(3), 50);
        let cut = CandidateLog {
            is_cut: true,
            ..whole
        };
        let alone = Some((NodeId(1), Outcome::NotCompared));
        assert_eq!(
            elect(&[NodeId(1), NodeId(2)], &[whole, behind], false),
            None
        );
        assert_eq!(
            elect(&[NodeId(1), NodeId(2)], &[whole, behind], true),
            alone
        );
        assert_eq!(elect(&[NodeId(1), NodeId(2)], &[cut, behind], true), None);
        assert_eq!(
            elect(&[NodeId(1), NodeId(2)], &[whole, log(NodeId(3), 201)], true),
            None
        );
        let later = CandidateLog {
            last_epoch: 1,
            ..whole
        };
        assert_eq!(
            elect(&[NodeId(1), NodeId(2)], &[later, log(NodeId(3), 201)], true),
            alone
        );
    }

    #[test]
    fn a_damaged_leader_gives_way_to_a_member_that_cannot_copy_its_end() {
        let first = CandidateLog {
            high_watermark: 100,
            damage_end: 160,
            ..log(NodeId(1), 200)
        };
        let unsynced = CandidateLog {
            lost_unsynced: true,
            ..log(NodeId(2), 150)
        };
        for (second, leader) in [
            (log(NodeId(2), 159), 2),
            (log(NodeId(2), 160), 1),
            (log(NodeId(2), 99), 1),
            (unsynced, 1),
        ] {
            let logs = &[first, second];
            let (mut partition, nodes) =
                (restarted(&[NodeId(1), NodeId(2), NodeId(3)]), nodes(3, &[]));
            let reports = Reports {
                logs,
                has_waited: false,
                allows_unclean: false,
            };
            elect_by_logs(&mut partition, &nodes, reports, &[]);
            assert_eq!(partition.leader, Some(NodeId(1)));
            apply_report(&mut partition, NodeId(1), Report::Damaged);
            election::elect(&mut partition, &nodes, &[]);
            elect_by_logs(&mut partition, &nodes, reports, &[]);
            election::elect(&mut partition, &nodes, &[]);
            assert_eq!(partition.leader, Some(NodeId(leader)), "{logs:?}");
        }
    }

    #[test]
    fn a_damaged_epoch_wins_nothing() {
        let flipped = CandidateLog {
            last_epoch: 4,
            ..log(NodeId(1), 200)
        };
        let compared = Some((NodeId(2), Outcome::Compared));
        assert_eq!(
            elect(
                &[NodeId(1), NodeId(2)],
                &[flipped, log(NodeId(2), 200)],
                false
            ),
            compared
        );
    }

    #[test]
    fn logs_that_were_not_synced_wait_for_all_members_and_lead_uncleanly() {
        let [first, second, third] = [(1, 90), (2, 95), (3, 80)].map(|(node, end)| CandidateLog {
            lost_unsynced: true,
            ..log(NodeId(node), end)
        });
        let all = [NodeId(1), NodeId(2), NodeId(3)];
        assert_eq!(elect(&all, &[first, second], true), None);
        let unclean = Some((NodeId(2), Outcome::Unclean));
        assert_eq!(elect(&all, &[first, second, third], false), unclean);
        let compared = Some((NodeId(3), Outcome::Compared));
        assert_eq!(elect(&all, &[first, log(NodeId(3), 100)], false), compared);
    }

    #[test]
    fn a_member_that_has_kept_running_leads_at_once() {
        let mut partition = ConfiguredPartition::new(&[NodeId(1), NodeId(2), NodeId(3)], 2);
        mark_unproven(&mut partition, NodeId(2));
        election::fence(&mut partition, &nodes(3, &[NodeId(1)]), NodeId(1), &[]);
        assert_eq!(partition.leader, Some(NodeId(3)));
    }
}
