//! Metrics of consumer groups.

use std::{collections::HashSet, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus::{Counter, Histogram, IntCounter, IntGauge, IntGaugeVec, Registry};

use crate::{
    Census,
    metrics::OTHER,
    register::{Register, doubling},
};

/// The largest number of pairs of group and topic with their own labels. All others share the label `_other`.
const LAGS_MAX: usize = 500;

/// Metrics of groups. Cheap to clone.
#[derive(Clone, Debug)]
pub struct GroupMetrics {
    rebalances: IntCounter,
    rebalance_seconds: Histogram,
    commits: IntCounter,
    committed: IntCounter,
    expired: IntCounter,
    load_seconds: Counter,
    loaded: IntCounter,
    groups: IntGaugeVec,
    members: IntGauge,
    offsets: IntGauge,
    lag: IntGaugeVec,
    lag_records: IntGaugeVec,
    left_out: IntGauge,
    labelled: Arc<Mutex<HashSet<(String, String)>>>,
}

impl GroupMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            rebalances: r.counter(
                "chronos_group_rebalances_total",
                "Rebalances after which a group was stable.",
            )?,
            rebalance_seconds: r.histogram(
                "chronos_group_rebalance_duration_seconds",
                "Time from the first change of a group's members until the group is stable.",
                doubling(0.001, 18),
            )?,
            commits: r.counter(
                "chronos_group_commits_total",
                "Successful requests to commit offsets.",
            )?,
            committed: r.counter(
                "chronos_group_committed_offsets_total",
                "Offsets that clients committed. One request may commit many.",
            )?,
            expired: r.counter(
                "chronos_group_expired_offsets_total",
                "Committed offsets that were removed after offsets.retention.minutes.",
            )?,
            load_seconds: r.float_counter(
                "chronos_group_load_seconds_total",
                "Time spent on loading groups from __consumer_offsets.",
            )?,
            loaded: r.counter(
                "chronos_group_loaded_records_total",
                "Records read from __consumer_offsets to load groups.",
            )?,
            groups: r.gauges("chronos_groups", "Groups, by state.", &["state"])?,
            members: r.gauge("chronos_group_members", "Members of all groups.")?,
            offsets: r.gauge(
                "chronos_group_offsets",
                "Stored committed offsets: one for each group and partition.",
            )?,
            lag: r.gauges(
                "chronos_group_lag_offsets",
                "Number of offsets between what a group committed and the end that consumers see, summed over the topic's partitions.",
                &["group", "topic"],
            )?,
            lag_records: r.gauges(
                "chronos_group_lag_records",
                "Number of records that a group has left to read, summed over the topic's partitions. Offsets without a record, such as those of held records, do not count.",
                &["group", "topic"],
            )?,
            left_out: r.gauge(
                "chronos_group_lag_left_out_offsets",
                "Committed offsets without a lag, because lag is computed for 100,000 offsets at most, or because the leader of their partition does not answer.",
            )?,
            labelled: Arc::default(),
        })
    }

    /// Makes metrics that no scrape returns, for tests.
    pub fn unregistered() -> Result<Self, prometheus::Error> {
        Self::new(&Register::new(&Registry::new()))
    }

    /// Counts a rebalance that ended with a stable group.
    pub fn rebalanced(&self, took: Duration) {
        self.rebalances.inc();
        self.rebalance_seconds.observe(took.as_secs_f64());
    }

    /// Returns the number of rebalances, and their duration in seconds.
    pub fn rebalances(&self) -> (u64, f64) {
        (
            self.rebalances.get(),
            self.rebalance_seconds.get_sample_sum(),
        )
    }

    /// Counts a successful commit of so many offsets.
    pub fn committed(&self, offsets: usize) {
        self.commits.inc();
        self.committed.inc_by(offsets as u64);
    }

    /// Counts committed offsets that were removed after their retention.
    pub fn expired(&self, offsets: usize) {
        self.expired.inc_by(offsets as u64);
    }

    /// Counts the records that were read to load a partition's groups.
    pub fn loaded(&self, records: u64, took: Duration) {
        self.loaded.inc_by(records);
        self.load_seconds.inc_by(took.as_secs_f64());
    }

    /// Sets the gauges to the current groups.
    pub(super) fn update(&self, census: &Census) {
        let gauge = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        self.groups.reset();
        for (state, groups) in &census.states {
            self.groups.with_label_values(&[*state]).set(gauge(*groups));
        }
        self.members.set(gauge(census.members));
        self.offsets.set(gauge(census.offsets));
        self.left_out.set(gauge(census.left_out));
        self.set_lags(census);
    }

    /// Sets the lag of each pair. A pair keeps its labels while it exists. If they depended on the order of the groups, series would appear and
    /// disappear.
    fn set_lags(&self, Census { lags, gaps, .. }: &Census) {
        let mut labelled = self.labelled.lock();
        labelled.retain(|pair| lags.contains_key(pair));
        self.lag.reset();
        self.lag_records.reset();
        for (pair, lag) in lags {
            if labelled.len() < LAGS_MAX && !labelled.contains(pair) {
                labelled.insert(pair.clone());
            }
            let (group, topic) = if labelled.contains(pair) {
                (pair.0.as_str(), pair.1.as_str())
            } else {
                (OTHER, OTHER)
            };
            self.lag.with_label_values(&[group, topic]).add(*lag);
            let records = lag - gaps.get(pair).unwrap_or(&0);
            self.lag_records
                .with_label_values(&[group, topic])
                .add(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector;

    use super::*;

    fn series(metrics: &GroupMetrics) -> usize {
        metrics
            .lag
            .collect()
            .iter()
            .map(|f| f.get_metric().len())
            .sum()
    }

    #[test]
    fn groups_beyond_the_limit_share_a_label_until_another_group_is_deleted() {
        let metrics = GroupMetrics::unregistered().unwrap();
        let pair = |i: usize| (format!("g{i:04}"), "t".to_owned());
        let mut census = Census::default();
        census.lags.extend((100..700).map(|i| (pair(i), 2)));
        metrics.update(&census);
        assert_eq!(series(&metrics), LAGS_MAX + 1);
        let other = metrics.lag.with_label_values(&[OTHER, OTHER]);
        assert_eq!(other.get(), 200);
        // New groups with smaller names do not take the labels of the others.
        census.lags.extend((0..100).map(|i| (pair(i), 1)));
        metrics.update(&census);
        assert_eq!(metrics.lag.with_label_values(&["g0100", "t"]).get(), 2);
        let other = metrics.lag.with_label_values(&[OTHER, OTHER]);
        assert_eq!(other.get(), 300);
        census.lags.retain(|pair, _| pair.0.as_str() < "g0100");
        metrics.update(&census);
        assert_eq!(series(&metrics), 100);
    }
}
