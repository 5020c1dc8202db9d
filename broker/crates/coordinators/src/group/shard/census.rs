//! Counts the groups of a shard, and what happens to them, for metrics.

use std::time::Duration;

use telemetry::{Census, GroupMetrics, VisibleEnds};

use super::GroupShard;
use crate::{
    KeyValue,
    group::{
        rebalances::Rebalances,
        record::{self, DecodedRecord},
    },
};

impl GroupShard {
    /// Sets the metrics that count what happens in the shard.
    #[must_use]
    pub fn with_metrics(mut self, metrics: GroupMetrics) -> Self {
        self.rebalances = Rebalances::with_metrics(metrics);
        self
    }

    /// Adds the groups of the shard to a census.
    pub fn count(&self, census: &mut Census, ends: &VisibleEnds) {
        let classic = self.groups.iter();
        let classic = classic.map(|(id, g)| (id, g.state.name(), g.members().count()));
        let consumers = self.consumers.iter();
        let consumers = consumers.map(|(id, g)| (id, g.state().name(), g.size()));
        let shares = self.shares.iter().map(|(id, g)| (id, g.state(), g.size()));
        for (id, state, members) in classic.chain(consumers).chain(shares) {
            census.group(state, members);
            for (topic, of_topic) in self.offsets.of(id) {
                let committed = of_topic.iter();
                let committed = committed.map(|(partition, value)| (*partition, value.offset));
                census.topic(id, topic, committed, ends);
            }
        }
    }

    /// Counts the offsets and groups that expired with these records.
    pub(super) fn count_expired(&self, records: &[KeyValue]) {
        let is_offset = |record: &&KeyValue| {
            matches!(
                record::read(record),
                Some(DecodedRecord::Offset { value: None, .. })
            )
        };
        if let Some(metrics) = self.rebalances.metrics() {
            metrics.expired(records.iter().filter(is_offset).count());
        }
    }

    pub(super) fn report_load_time(&self, records: u64, took: Duration) {
        if let Some(metrics) = self.rebalances.metrics() {
            metrics.loaded(records, took);
        }
    }
}
