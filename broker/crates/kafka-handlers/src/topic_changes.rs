//! Proposes the changes of a request that creates, deletes or grows many topics, and ends the request at its `timeout_ms`.
//!
//! Each topic has its own command. Commands that are proposed at the same time share the syncs of the metadata log. Near the limit of partitions, they
//! are proposed one by one, so that each sees what other nodes have added.

use std::time::Duration;

use data_plane::{
    Broker,
    api::{
        error_code::{self, Kafka},
        partition_limit::{ReservedPartitions, TooManyPartitions},
    },
};
use futures::{StreamExt, stream::FuturesUnordered};
use metadata::{Command, Metadata, Outcome};
use tokio::time::{Instant, timeout_at};

use super::auto_create::Refused;

/// The most commands of one request that wait for their commit. They share the connection to the controller, which queues 1,024 calls, with
/// heartbeats and other requests.
pub const PROPOSALS_MAX: usize = 128;

/// The time by which a request must be answered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline(Option<Instant>);

impl Deadline {
    /// The deadline of a request that waits for all its changes.
    pub(super) const NONE: Self = Self(None);

    /// Returns the deadline of a request that arrives now. A timeout of zero or less sets none.
    pub(super) fn after_ms(timeout_ms: i32) -> Self {
        let timeout_ms = u64::try_from(timeout_ms).ok().filter(|ms| *ms > 0);
        Self(timeout_ms.map(|ms| Instant::now() + Duration::from_millis(ms)))
    }

    /// Returns the time halfway from now to this deadline.
    pub(super) fn halfway(self) -> Self {
        let now = Instant::now();
        Self(self.0.map(|deadline| now + (deadline - now) / 2))
    }

    /// Runs a future until the deadline. Returns `None` if the future has not ended by then.
    pub(super) async fn run<T>(self, future: impl Future<Output = T>) -> Option<T> {
        match self.0 {
            Some(deadline) => timeout_at(deadline, future).await.ok(),
            None => Some(future.await),
        }
    }

    /// Returns whether the request must be answered now.
    pub(super) fn has_passed(self) -> bool {
        self.0.is_some_and(|deadline| Instant::now() >= deadline)
    }
}

/// Returns the error for a topic whose change is not committed at the deadline.
pub(super) fn timed_out() -> Refused {
    let why = "The change was not committed within the timeout of the request, and may still take effect. Check the topic, and try again with a longer timeout.";
    (Kafka::RequestTimedOut, why.into())
}

/// Returns the error for a topic that would exceed the limit of partitions.
pub(super) fn too_many_partitions(
    TooManyPartitions { existing, added }: TooManyPartitions,
) -> Refused {
    let files = common::process_limits::open_files();
    let why = format!(
        "This broker has {existing} partitions; with {added} more they would need over half of the {files} files that it may open. That number includes other topics that are being created."
    );
    (Kafka::InvalidPartitions, why)
}

/// A checked change of one topic.
pub(super) struct TopicChange {
    pub(super) command: Command,
    /// The partitions that the command adds. They count for the limit until the proposal ends, even after the response.
    pub(super) reserved: Option<ReservedPartitions>,
}

/// Proposes changes that do not depend on each other, and returns their results in the same order.
///
/// Waits until the open partitions of this node match the changes, but not beyond the deadline. As in Kafka, a committed change has succeeded
/// even if its partitions are not open yet.
pub(super) async fn commit(
    broker: &Broker,
    changes: impl ExactSizeIterator<Item = TopicChange>,
    deadline: Deadline,
) -> Vec<Result<Outcome, Refused>> {
    let count = changes.len();
    let mut changes = changes.peekable();
    let mut results = Vec::with_capacity(count);
    while let Some(next) = changes.peek().filter(|_| !deadline.has_passed()) {
        let image = broker.metadata.image();
        let is_far =
            |reserved: &ReservedPartitions| reserved.is_far_from_limit(&image, image.brokers.len());
        let together = if next.reserved.as_ref().is_none_or(is_far) {
            count
        } else {
            1
        };
        let proposals = changes
            .by_ref()
            .take(together)
            .map(|change| propose(broker.metadata.clone(), change));
        results.extend(spawn_all(proposals, deadline).await);
    }
    results.resize_with(count, || None);
    if results.iter().flatten().any(Result::is_ok) {
        let version = broker.metadata.image().version;
        deadline.run(broker.registry.reconciled_to(version)).await;
    }
    let or_timed_out = |result: Option<_>| result.unwrap_or_else(|| Err(timed_out()));
    results.into_iter().map(or_timed_out).collect()
}

async fn propose(metadata: Metadata, change: TopicChange) -> Result<Outcome, Refused> {
    if let Some(reserved) = &change.reserved {
        reserved
            .check_again(&metadata.image())
            .map_err(too_many_partitions)?;
    }
    let outcome = metadata.propose(change.command).await;
    drop(change.reserved);
    outcome.map_err(|error| (error_code::of_metadata(&error), error.to_string()))
}

/// Runs futures as tasks, [`PROPOSALS_MAX`] at a time. Returns their outputs in order; `None` for those that have not ended at the deadline.
/// Running tasks continue after the deadline, and the other futures are dropped.
async fn spawn_all<F>(
    futures: impl ExactSizeIterator<Item = F>,
    deadline: Deadline,
) -> Vec<Option<F::Output>>
where
    F: Future<Output: Send> + Send + 'static,
{
    let mut outputs: Vec<_> = (0..futures.len()).map(|_| None).collect();
    let mut tasks = futures
        .enumerate()
        .map(|(at, future)| tokio::spawn(async move { (at, future.await) }));
    let mut running: FuturesUnordered<_> = tasks.by_ref().take(PROPOSALS_MAX).collect();
    while let Some(Some(ended)) = deadline.run(running.next()).await {
        if let Ok((at, output)) = ended
            && let Some(slot) = outputs.get_mut(at)
        {
            *slot = Some(output);
        }
        if !deadline.has_passed() {
            running.extend(tasks.next());
        }
    }
    outputs
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::sleep;

    use super::*;

    const COMMIT: Duration = Duration::from_secs(2);

    #[tokio::test(start_paused = true)]
    async fn without_a_positive_timeout_all_outputs_are_returned_in_order() {
        for timeout_ms in [0, -1] {
            let futures = (0..300u64).map(|n| (n, Duration::from_millis(300 - n)));
            let futures = futures.collect::<Vec<_>>().into_iter();
            let futures = futures.map(|(n, time)| async move {
                sleep(time).await;
                n
            });
            let outputs = spawn_all(futures, Deadline::after_ms(timeout_ms)).await;
            assert_eq!(outputs, (0..300).map(Some).collect::<Vec<_>>());
        }
    }

    /// At the deadline, a third of the futures has ended, a third is running, and a third has not begun.
    #[tokio::test(start_paused = true)]
    async fn only_running_proposals_keep_their_reservations_after_the_deadline() {
        let (reservation, began) = (Arc::new(()), Instant::now());
        let reservations = vec![Arc::clone(&reservation); 3 * PROPOSALS_MAX];
        let futures = reservations.into_iter().map(|reserved| async move {
            sleep(COMMIT).await;
            drop(reserved);
        });
        let outputs = spawn_all(futures, Deadline::after_ms(3_000)).await;
        assert_eq!(began.elapsed(), Duration::from_secs(3));
        assert_eq!(outputs[..PROPOSALS_MAX], [Some(()); PROPOSALS_MAX]);
        assert_eq!(outputs[PROPOSALS_MAX..], [None; 2 * PROPOSALS_MAX]);
        assert_eq!(Arc::strong_count(&reservation), 1 + PROPOSALS_MAX);
        sleep(COMMIT).await;
        assert_eq!(Arc::strong_count(&reservation), 1);
    }
}
