//! Counts the stored progress of share groups, for metrics.

use telemetry::{Census, VisibleEnds};

use crate::context::DeliveryContext;

impl DeliveryContext {
    /// Sets the gauges of the groups that this node stores, and adds their lag to `census`.
    pub fn count(&self, census: &mut Census, ends: &VisibleEnds) {
        let image = self.store.metadata.image();
        let (mut waiting, mut unsent, mut problems, mut full) = (0, 0, 0, 0);
        // Other nodes have the shards of a node that is cut off.
        for shard in self
            .store
            .shards()
            .filter(|_| self.store.registry.lease().is_valid())
        {
            self.store.read(shard, |group, key, progress| {
                let Some(topic) = image.topic_by_id(key.topic) else {
                    return;
                };
                let reached = (key.index, progress.end, progress.lag(&(0..progress.end)));
                census.lag(group, &topic.name, [reached].into_iter(), ends);
                let parked = &progress.parked;
                waiting += parked.waiting;
                unsent += parked.given_up;
                problems += i64::from(parked.problem.is_some());
                let count = usize::try_from(parked.waiting + parked.given_up).unwrap_or(0);
                full += i64::from(count > 0 && count >= self.config_of(group).parked_max);
            });
        }
        let metrics = self.metrics.shares();
        metrics.waiting.set(waiting);
        metrics.unsent.set(unsent);
        metrics.problems.set(problems);
        metrics.full.set(full);
    }
}
