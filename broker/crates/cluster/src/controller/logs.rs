//! The controller's decisions from what nodes report about their logs: which one leads after restarts, and which ones are copied again.

use common::units::NodeId;
use metadata::Image;
use replication::{comparison::Outcome, repair::Report};
use tokio::time::Instant;
use tracing::warn;

use super::{
    Controller,
    candidates::{ComparisonNeeded, WAIT},
    change_log::Cause,
    decisions::{Draft, PartitionId},
};
use crate::control::{ControlResponse, ReportedLog};

impl Controller {
    /// Notes the logs that a start of a node has of partitions without a leader, and elects leaders where the reports suffice.
    pub(super) async fn compare_logs(
        &self,
        broker_epoch: i64,
        logs: &[ReportedLog],
    ) -> ControlResponse {
        self.candidates
            .lock()
            .report(broker_epoch, logs, Instant::now());
        let elect = |draft: &mut Draft<'_>, image: &Image| {
            let now = Instant::now();
            let running = self.liveness.lock().answered_within(WAIT, now);
            let leaderless = self.candidates.lock().leaderless(image, &running, now);
            let elected = leaderless.into_iter().filter_map(|of| {
                let won = draft.elect_by_logs(of.partition, &of.logs, of.has_waited)?;
                Some((of.partition, won))
            });
            elected.collect::<Vec<_>>()
        };
        let cause = Cause::Event("no replica in sync has kept running, so the best log is elected");
        let decided = self.decide_from(cause, elect).await;
        let image = self.metadata.image();
        for ((topic, partition), (log, outcome)) in decided.iter().flat_map(|(_, elected)| elected)
        {
            let topic = image.topic_by_id(*topic).map_or("", |topic| &topic.name);
            let (node, log_end) = (log.node, log.log_end);
            match outcome {
                Outcome::Compared => {}
                Outcome::NotCompared => warn!(
                    topic,
                    partition,
                    node = node.0,
                    log_end,
                    "a replica leads without a comparison, because no other replica in sync has returned"
                ),
                Outcome::Unclean => warn!(
                    topic,
                    partition,
                    node = node.0,
                    log_end,
                    "a replica leads that was not in sync; records that only the lost replicas had are gone, held ones included"
                ),
            }
        }
        decided.into()
    }

    /// Returns the partitions without a leader whose only live member will not lead by itself. Only the controller knows some.
    pub(crate) fn needed_comparisons(&self) -> Vec<(PartitionId, ComparisonNeeded)> {
        let running = (self.liveness.lock()).answered_within(self.timeouts.session, Instant::now());
        (self.candidates.lock()).needed_comparisons(&self.metadata.image(), &running)
    }

    /// Notes which replicas of a node are damaged, and which have replaced their logs.
    pub(super) async fn note_damage(
        &self,
        node: NodeId,
        reports: &[(PartitionId, Report)],
    ) -> ControlResponse {
        let note = |draft: &mut Draft<'_>| {
            for (id, report) in reports {
                draft.report_damage(*id, node, *report);
            }
        };
        let why = format!("node {node} has reported which of its logs are damaged");
        self.decide(Cause::Event(&why), note).await.into()
    }
}
