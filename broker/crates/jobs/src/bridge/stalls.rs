//! Notices partitions whose records are not forwarded, although the worker reports no problem.

use std::{collections::HashMap, time::Duration};

use common::units::{Offset, PartitionKey};
use tokio::time::Instant;

use super::PartitionStatus;

/// How long a record may wait while the job makes no progress at all.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a record may wait while the worker forwards other partitions.
const BUSY_WAIT_MAX: Duration = Duration::from_mins(5);

/// The first offset that is not forwarded in each partition of a job, and since when that is so.
#[derive(Debug, Default)]
pub(super) struct Stalls(HashMap<PartitionKey, (Offset, Instant)>);

impl Stalls {
    /// Gives a problem to each partition that has waited too long. `is_explained` says that the whole job waits for a known reason.
    pub(super) fn report(
        &mut self,
        partitions: &mut [PartitionStatus],
        is_explained: bool,
        unmoved_for: Duration,
    ) {
        let before = std::mem::take(&mut self.0);
        let wait_max = if unmoved_for >= WAIT_MAX {
            WAIT_MAX
        } else {
            BUSY_WAIT_MAX
        };
        for partition in partitions
            .iter_mut()
            .filter(|partition| !is_explained && partition.problem.is_empty())
        {
            let Some(offset) = partition.waits_at else {
                continue;
            };
            let same = before
                .get(&partition.key)
                .filter(|(known, _)| *known == offset);
            let since = same.map_or_else(Instant::now, |(_, since)| *since);
            self.0.insert(partition.key, (offset, since));
            if since.elapsed() < wait_max {
                continue;
            }
            let why = if offset >= partition.end {
                "a transaction is open there; chronosctl txn list shows its producer"
            } else {
                "the worker reports no cause; chronosctl forward pause and resume start it again"
            };
            partition.problem = format!(
                "waits at offset {} for {} s: {why}",
                offset.0,
                since.elapsed().as_secs()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use common::units::TopicId;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_record_that_waits_without_a_known_cause_is_a_problem() {
        let mut stalls = Stalls::default();
        let mut after = async |seconds, offset, is_explained, unmoved_for| {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            let mut partitions = [PartitionStatus {
                topic: "t".into(),
                key: PartitionKey {
                    topic: TopicId::default(),
                    index: 0,
                },
                next: None,
                leader_epoch: None,
                end: Offset(9),
                is_counted: true,
                waits_at: Some(Offset(offset)),
                problem: String::new(),
            }];
            stalls.report(&mut partitions, is_explained, unmoved_for);
            partitions[0].problem.clone()
        };
        assert_eq!(after(0, 5, false, WAIT_MAX).await, "");
        assert_eq!(
            after(30, 5, false, Duration::ZERO).await,
            "",
            "the worker is busy"
        );
        assert!(
            after(0, 5, false, WAIT_MAX)
                .await
                .starts_with("waits at offset 5 for 30 s: the worker")
        );
        assert_eq!(after(60, 5, true, WAIT_MAX).await, "");
        assert_eq!(
            after(1, 5, false, WAIT_MAX).await,
            "",
            "an outage has just ended"
        );
        assert_eq!(after(60, 9, false, WAIT_MAX).await, "");
        assert!(
            after(30, 9, false, WAIT_MAX)
                .await
                .contains("a transaction is open")
        );
    }
}
