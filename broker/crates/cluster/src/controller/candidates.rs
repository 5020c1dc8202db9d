//! The logs of partitions without a leader, as their nodes have reported them to the controller.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use common::units::NodeId;
use metadata::Image;
use replication::{
    comparison::{WAIT_MS, shows_loss},
    election::CandidateLog,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::decisions::PartitionId;
use crate::control::ReportedLog;

/// How long two members of the ISR wait for the reports of the other live replicas.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a member waits for a second one that does not run.
pub(super) const WAIT: Duration = Duration::from_millis(WAIT_MS.unsigned_abs());

/// Why the only live member of an ISR does not lead after [`WAIT`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ComparisonNeeded {
    /// This other member runs, and has not opened its logs yet.
    Starting(NodeId),
    /// The log of the live member may have lost committed records.
    ShowsLoss,
}

/// Returns a member of the ISR that runs, but is not ready to report its log.
fn starting_member(image: &Image, isr: &[NodeId], running: &BTreeSet<NodeId>) -> Option<NodeId> {
    let is_starting = |node: &NodeId| running.contains(node) && !image.is_live(*node);
    isr.iter().copied().find(is_starting)
}

#[derive(Debug)]
struct Report {
    /// The start of the node.
    broker_epoch: i64,
    log: CandidateLog,
    /// When this start first reported the log.
    since: Instant,
}

/// The logs of a partition without a leader.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Leaderless {
    pub(super) partition: PartitionId,
    pub(super) logs: Vec<CandidateLog>,
    /// Whether a live member of the ISR has waited long enough for a second one.
    pub(super) has_waited: bool,
}

/// The reports by partition and node.
#[derive(Debug, Default)]
pub(super) struct Candidates(HashMap<PartitionId, (i32, BTreeMap<NodeId, Report>)>);

impl Candidates {
    /// Notes the logs that a node has in this start.
    pub(super) fn report(&mut self, broker_epoch: i64, logs: &[ReportedLog], now: Instant) {
        for reported in logs {
            let (epoch, of_partition) = self.0.entry(reported.partition).or_default();
            if *epoch != reported.leader_epoch {
                *epoch = reported.leader_epoch;
                of_partition.clear();
            }
            let earlier = of_partition.get(&reported.log.node);
            let earlier = earlier.filter(|earlier| earlier.broker_epoch == broker_epoch);
            let report = Report {
                broker_epoch,
                log: reported.log,
                since: earlier.map_or(now, |earlier| earlier.since),
            };
            of_partition.insert(reported.log.node, report);
        }
    }

    /// Returns the logs of each partition that has no leader, once all live replicas have reported theirs, or a member has waited for them in vain. Forgets all others, and those of earlier starts: a log
    /// can be shorter after a start. `running` are the nodes that have answered within [`WAIT`].
    pub(super) fn leaderless(
        &mut self,
        image: &Image,
        running: &BTreeSet<NodeId>,
        now: Instant,
    ) -> Vec<Leaderless> {
        let nodes = image.nodes();
        self.0.retain(|partition, (epoch, reports)| {
            let state = image.partition(*partition);
            reports.retain(|node, report| {
                nodes.get(node).map(|n| n.broker_epoch) == Some(report.broker_epoch)
            });
            state.is_some_and(|state| state.leader.is_none() && state.leader_epoch == *epoch)
        });
        let mut complete = Vec::new();
        for (partition, (_, reports)) in &self.0 {
            let Some(state) = image.partition(*partition) else {
                continue;
            };
            let live = state
                .replicas
                .iter()
                .filter(|n| state.is_available(&nodes, **n));
            let members = state.live_isr(&nodes);
            let since = members
                .iter()
                .filter_map(|node| Some(reports.get(node)?.since));
            let waited = since
                .clone()
                .min()
                .map_or(Duration::ZERO, |since| now - since);
            // A node whose disk hangs is alive, and reports nothing.
            let gives_up = waited >= REPORTS_TIMEOUT && since.count() >= 2;
            if gives_up || live.into_iter().all(|node| reports.contains_key(node)) {
                complete.push(Leaderless {
                    partition: *partition,
                    logs: reports.values().map(|report| report.log).collect(),
                    has_waited: waited >= WAIT
                        && starting_member(image, &state.isr, running).is_none(),
                });
            }
        }
        complete
    }

    /// Returns the partitions whose only live member will not lead by itself. `running` are the nodes that answer.
    pub(super) fn needed_comparisons(
        &self,
        image: &Image,
        running: &BTreeSet<NodeId>,
    ) -> Vec<(PartitionId, ComparisonNeeded)> {
        let nodes = image.nodes();
        let needed = self.0.iter().filter_map(|(partition, (epoch, reports))| {
            let state = image.partition(*partition)?;
            let ([member], None) = (&state.live_isr(&nodes)[..], state.leader) else {
                return None;
            };
            if let Some(node) = starting_member(image, &state.isr, running) {
                return Some((*partition, ComparisonNeeded::Starting(node)));
            }
            let logs: Vec<_> = reports.values().map(|report| report.log).collect();
            (state.leader_epoch == *epoch && shows_loss(&reports.get(member)?.log, &logs))
                .then_some((*partition, ComparisonNeeded::ShowsLoss))
        });
        needed.collect()
    }
}

#[cfg(test)]
mod tests {
    use common::units::TopicId;
    use metadata::{ClusterChange, Command, PartitionChange, PartitionState};

    use super::*;

    const PARTITION: PartitionId = (TopicId::from_u128(7), 0);

    /// Returns the metadata of three nodes, of which 1 was the only one in sync and is lost. The partition has no leader in epoch 4.
    fn image() -> Image {
        image_with(&[NodeId(1)])
    }

    fn image_with(isr: &[NodeId]) -> Image {
        let mut image = Image::of_three_nodes(&[NodeId(1)]);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: PARTITION.0,
            assignments: vec![vec![NodeId(1), NodeId(2), NodeId(3)]],
            configs: BTreeMap::default(),
        });
        let state = PartitionState {
            leader: None,
            leader_epoch: 4,
            isr: isr.to_vec(),
            partition_epoch: 9,
            ..PartitionState::new(vec![NodeId(1), NodeId(2), NodeId(3)])
        };
        image.apply(Command::ChangeCluster(ClusterChange {
            partitions: vec![PartitionChange {
                topic_id: PARTITION.0,
                partition: 0,
                from_epoch: 0,
                state,
            }],
            ..ClusterChange::default()
        }));
        image
    }

    fn reported(node: NodeId, leader_epoch: i32, log_end: i64) -> Vec<ReportedLog> {
        vec![ReportedLog {
            partition: PARTITION,
            leader_epoch,
            log: CandidateLog {
                node,
                last_epoch: 3,
                log_end,
                ..CandidateLog::default()
            },
        }]
    }

    #[test]
    fn the_wait_does_not_run_while_a_member_opens_its_logs() {
        let image = image_with(&[NodeId(1), NodeId(2)]);
        let start = Instant::now();
        let mut candidates = Candidates::default();
        candidates.report(2, &reported(NodeId(2), 4, 10), start);
        candidates.report(3, &reported(NodeId(3), 4, 20), start);
        for (running, has_waited, needed) in [
            (
                [NodeId(1), NodeId(3)].into(),
                false,
                ComparisonNeeded::Starting(NodeId(1)),
            ),
            ([NodeId(3)].into(), true, ComparisonNeeded::ShowsLoss),
        ] {
            let found = candidates.leaderless(&image, &running, start + 10 * WAIT);
            assert_eq!(found[0].has_waited, has_waited);
            assert_eq!(
                candidates.needed_comparisons(&image, &running),
                [(PARTITION, needed)]
            );
        }
    }

    #[test]
    fn logs_count_when_all_live_replicas_have_reported_theirs() {
        let (image, now) = (image(), Instant::now());
        let mut candidates = Candidates::default();
        candidates.report(2, &reported(NodeId(2), 4, 10), now);
        assert_eq!(candidates.leaderless(&image, &BTreeSet::new(), now), []);
        candidates.report(2, &reported(NodeId(3), 4, 20), now);
        assert_eq!(
            candidates.leaderless(&image, &BTreeSet::new(), now),
            [],
            "from an earlier start"
        );
        candidates.report(3, &reported(NodeId(3), 4, 20), now);
        let ends = |found: Vec<Leaderless>| -> Vec<i64> {
            let logs = found.into_iter().flat_map(|found| found.logs);
            logs.map(|log| log.log_end).collect()
        };
        assert_eq!(
            ends(candidates.leaderless(&image, &BTreeSet::new(), now)),
            [10, 20]
        );
        candidates.report(3, &reported(NodeId(3), 5, 20), now);
        assert_eq!(
            candidates.leaderless(&image, &BTreeSet::new(), now),
            [],
            "another epoch"
        );
    }
}
