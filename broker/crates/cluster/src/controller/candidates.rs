//! The logs of partitions without a leader, as their nodes have reported them to the controller.

use std::collections::{BTreeMap, HashMap};

use metadata::Image;
use replication::election::CandidateLog;

use super::decisions::PartitionId;
use crate::control::ReportedLog;

/// A reported log, and the start of its node.
type Report = (i64, CandidateLog);

/// The reports by partition and node.
#[derive(Debug, Default)]
pub(super) struct Candidates(HashMap<PartitionId, (i32, BTreeMap<i32, Report>)>);

impl Candidates {
    /// Notes the logs that a node has in this start.
    pub(super) fn report(&mut self, broker_epoch: i64, logs: &[ReportedLog]) {
        for reported in logs {
            let (epoch, of_partition) = self.0.entry(reported.partition).or_default();
            if *epoch != reported.leader_epoch {
                *epoch = reported.leader_epoch;
                of_partition.clear();
            }
            of_partition.insert(reported.log.node, (broker_epoch, reported.log));
        }
    }

    /// Returns the logs of each partition that has no leader, once all live replicas have reported theirs. Forgets all others, and those of earlier starts: a log
    /// can be shorter after a start.
    pub(super) fn leaderless(&mut self, image: &Image) -> Vec<(PartitionId, Vec<CandidateLog>)> {
        let nodes = image.nodes();
        self.0.retain(|partition, (epoch, reports)| {
            let state = image.partition(*partition);
            reports.retain(|node, (broker_epoch, _)| {
                nodes.get(node).map(|n| n.broker_epoch) == Some(*broker_epoch)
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
            if live.into_iter().all(|node| reports.contains_key(node)) {
                let logs = reports.values().map(|(_, log)| *log);
                complete.push((*partition, logs.collect()));
            }
        }
        complete
    }
}

#[cfg(test)]
mod tests {
    use metadata::{ClusterChange, Command, PartitionChange, PartitionState};
    use storage::units::TopicId;

    use super::*;

    const PARTITION: PartitionId = (TopicId::from_u128(7), 0);

    /// Returns the metadata of three nodes, of which 1 was the only one in sync and is lost. The partition has no leader in epoch 4.
    fn image() -> Image {
        let mut image = Image::of_three_nodes(&[1]);
        image.apply(Command::CreateTopic {
            level: metadata::level::Level::FIRST,
            name: "t".into(),
            topic_id: PARTITION.0,
            assignments: vec![vec![1, 2, 3]],
            configs: BTreeMap::default(),
        });
        let state = PartitionState {
            leader: None,
            leader_epoch: 4,
            isr: vec![1],
            partition_epoch: 9,
            ..PartitionState::new(vec![1, 2, 3])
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

    fn reported(node: i32, leader_epoch: i32, log_end: i64) -> Vec<ReportedLog> {
        vec![ReportedLog {
            partition: PARTITION,
            leader_epoch,
            log: CandidateLog {
                node,
                last_epoch: 3,
                log_end,
            },
        }]
    }

    #[test]
    fn logs_count_when_all_live_replicas_have_reported_theirs() {
        let image = image();
        let mut candidates = Candidates::default();
        candidates.report(2, &reported(2, 4, 10));
        assert_eq!(candidates.leaderless(&image), []);
        candidates.report(2, &reported(3, 4, 20));
        assert_eq!(candidates.leaderless(&image), [], "from an earlier start");
        candidates.report(3, &reported(3, 4, 20));
        let ends = |found: Vec<(PartitionId, Vec<CandidateLog>)>| -> Vec<i64> {
            let logs = found.into_iter().flat_map(|(_, logs)| logs);
            logs.map(|log| log.log_end).collect()
        };
        assert_eq!(ends(candidates.leaderless(&image)), [10, 20]);
        candidates.report(3, &reported(3, 5, 20));
        assert_eq!(candidates.leaderless(&image), [], "another epoch");
    }
}
