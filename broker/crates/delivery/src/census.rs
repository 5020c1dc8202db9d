//! Reads the stored progress of share groups for metrics and for `health`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::units::PartitionKey;
use telemetry::{Census, VisibleEnds};
use tokio::time::sleep;

use crate::{
    context::DeliveryContext,
    state::{ParkedSummary, Progress},
};

/// How often the ages of the oldest records are read.
const AGE_INTERVAL: Duration = Duration::from_secs(10);
/// The most groups whose age is reported.
const AGES_MAX: usize = 100;

impl DeliveryContext {
    /// Calls `each` with the group, the topic, the partition and the progress of all that this node stores. Returns false if a shard is not
    /// loaded yet, or if the node is cut off.
    fn each_progress(&self, mut each: impl FnMut(&str, &str, PartitionKey, &Progress)) -> bool {
        let image = self.store.metadata.image();
        let mut is_complete = true;
        for shard in self.store.own_shards() {
            let read = self.store.read(shard, |group, key, progress| {
                if let Some(topic) = image.topic_by_id(key.topic) {
                    each(group, &topic.name, key, progress);
                }
            });
            is_complete &= read.is_some();
        }
        is_complete
    }

    /// Sets the gauges of the groups that this node stores, and adds their lag to `census`.
    pub fn count(&self, census: &mut Census, ends: &VisibleEnds) {
        let (mut waiting, mut unsent, mut problems, mut full) = (0, 0, 0, 0);
        let is_complete = self.each_progress(|group, topic, key, progress| {
            let reached = (key.index, progress.end, progress.lag(&(0..progress.end)));
            census.lag(group, topic, [reached].into_iter(), ends);
            let parked = &progress.parked;
            waiting += parked.waiting;
            unsent += parked.given_up;
            problems += i64::from(parked.problem.is_some() && !parked.names_key());
            let count = usize::try_from(parked.waiting + parked.given_up).unwrap_or(0);
            full += i64::from(count > 0 && count >= self.config_of(group).parked_max);
        });
        census.lacks_groups |= !is_complete;
        let metrics = self.metrics.shares();
        metrics.waiting.set(waiting);
        metrics.unsent.set(unsent);
        metrics.problems.set(problems);
        metrics.full.set(full);
    }

    /// Returns the group, the name of the partition and the parked records of each problem that this node stores.
    pub fn problems(&self) -> Vec<(String, String, ParkedSummary)> {
        let mut found = Vec::new();
        self.each_progress(|group, topic, key, progress| {
            if progress.parked.problem.is_some() {
                found.push((
                    group.to_owned(),
                    format!("{topic}-{}", key.index),
                    progress.parked.clone(),
                ));
            }
        });
        found
    }

    /// Sets the age of the oldest unfinished record of each group, until the node stops.
    pub async fn measure_ages(self: Arc<Self>) {
        let next = || async {
            sleep(AGE_INTERVAL).await;
            self.oldest_records().await
        };
        while let Some(oldest) = self.stopped.run_until_cancelled(next()).await {
            let (gauges, now) = (
                &self.metrics.shares().oldest_age,
                self.host.clock().wall().0,
            );
            gauges.reset();
            for (group, time) in oldest.into_iter().take(AGES_MAX) {
                gauges
                    .with_label_values(&[&group])
                    .set(now.saturating_sub(time).max(0) / 1_000);
            }
        }
    }

    /// Returns the groups with the append time of their oldest unfinished record, the oldest first.
    async fn oldest_records(&self) -> Vec<(String, i64)> {
        let image = self.store.metadata.image();
        let mut by_leader = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
        self.each_progress(|group, _, key, progress| {
            if let Some(leader) = image.leader_of(key) {
                by_leader
                    .entry(leader)
                    .or_default()
                    .extend([(group.to_owned(), (key, progress.oldest().0))]);
            }
        });
        let mut oldest = Vec::new();
        for (leader, (groups, positions)) in by_leader {
            let times = self.store.append_times(leader, positions).await;
            oldest.extend(
                groups
                    .into_iter()
                    .zip(times)
                    .filter_map(|(group, time)| Some((group, time?))),
            );
        }
        oldest.sort_unstable();
        oldest.dedup_by(|later, first| later.0 == first.0);
        oldest.sort_by_key(|(_, time)| *time);
        oldest
    }
}
