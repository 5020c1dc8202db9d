//! The metrics of topics, and the counters that each partition keeps of them.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use prometheus::{Histogram, IntCounter, IntCounterVec};

use crate::{
    dedup_metrics::{Checks, DedupMetrics, TopicChecks},
    rates::{RateMeter, Rates},
    register::Register,
    schedule_metrics::ScheduleMetrics,
};

/// The produced and fetched records of all topics, by label.
#[derive(Debug)]
pub(super) struct TopicSeries {
    records: IntCounterVec,
    bytes: IntCounterVec,
    refused: IntCounterVec,
}

impl TopicSeries {
    pub(super) fn new(r: &Register<'_>) -> prometheus::Result<Self> {
        Ok(Self {
            records: r.counters(
                "chronos_topic_records_total",
                "Produced records.",
                &["topic"],
            )?,
            bytes: r.counters(
                "chronos_topic_bytes_total",
                "Bytes of produced (in) and fetched (out) batches.",
                &["topic", "direction"],
            )?,
            refused: r.counters(
                "chronos_topic_batches_refused_total",
                "Batches that were refused because of their records.",
                &["topic"],
            )?,
        })
    }

    /// Returns the counters of the topics with this label.
    pub(super) fn of_topic(
        &self,
        label: &str,
        schedule: &ScheduleMetrics,
        dedup: &DedupMetrics,
    ) -> TopicMetrics {
        let labels = &[label];
        TopicMetrics {
            records: self.records.with_label_values(labels),
            bytes_in: self.bytes.with_label_values(&[label, "in"]),
            bytes_out: self.bytes_out(label),
            refused: self.refused.with_label_values(labels),
            accepted: schedule.accepted.with_label_values(labels),
            delivered: schedule.delivered.with_label_values(labels),
            cancelled: schedule.cancelled.with_label_values(labels),
            rescheduled: schedule.rescheduled.with_label_values(labels),
            expired: schedule.expired.clone(),
            missed: schedule.missed.clone(),
            unfound_cancels: schedule.unfound_cancels.clone(),
            ended_upserts: schedule.ended_upserts.clone(),
            label: label.into(),
            carried: schedule.carried.with_label_values(labels),
            carried_bytes: schedule.carried_bytes.with_label_values(labels),
            fire_failed: schedule.fire_failed.with_label_values(labels),
            lateness: schedule.lateness.clone(),
            checks: dedup.of_topic(label),
            recent: Arc::new(Mutex::new(RateMeter::new())),
        }
    }

    /// Returns the counter of fetched bytes.
    pub(super) fn bytes_out(&self, label: &str) -> IntCounter {
        self.bytes.with_label_values(&[label, "out"])
    }

    /// Removes the series of a deleted topic.
    pub(super) fn forget_topic(&self, topic: &str) {
        for metrics in [&self.records, &self.refused] {
            // An error means that the topic has no such series.
            let _ = metrics.remove_label_values(&[topic]);
        }
        for direction in ["in", "out"] {
            let _ = self.bytes.remove_label_values(&[topic, direction]);
        }
    }
}

/// The counters of one topic, or of all topics that share a label.
#[derive(Clone, Debug)]
pub struct TopicMetrics {
    records: IntCounter,
    bytes_in: IntCounter,
    bytes_out: IntCounter,
    refused: IntCounter,
    accepted: IntCounter,
    delivered: IntCounter,
    cancelled: IntCounter,
    rescheduled: IntCounter,
    /// Few topics drop records, so these two get their series with the first drop.
    expired: IntCounterVec,
    missed: IntCounterVec,
    unfound_cancels: IntCounterVec,
    ended_upserts: IntCounterVec,
    label: Arc<str>,
    carried: IntCounter,
    carried_bytes: IntCounter,
    fire_failed: IntCounter,
    lateness: Histogram,
    checks: TopicChecks,
    /// Unlike the counters, this belongs to one partition.
    recent: Arc<Mutex<RateMeter>>,
}

impl TopicMetrics {
    /// Counts a produced batch.
    pub fn produced(&self, records: i32, bytes: usize, held: u64) {
        let records = u64::try_from(records).unwrap_or(0);
        self.records.inc_by(records);
        self.bytes_in.inc_by(bytes as u64);
        self.accepted.inc_by(held);
        let mut recent = self.recent.lock();
        let amounts = recent.current();
        amounts.produced_records += records;
        amounts.produced_bytes += bytes as u64;
    }

    /// Returns the rates of the partition in the last five to ten seconds.
    pub fn rates(&self) -> Rates {
        self.recent.lock().rates()
    }

    /// Counts the message ids of a batch, of which some were duplicates and some expired.
    pub fn deduplicated(&self, ids: usize, duplicates: usize, expired: u64) {
        self.checks.count(ids, duplicates, expired);
    }

    /// Returns the counters of message ids.
    pub fn checks(&self) -> Checks {
        self.checks.values()
    }

    /// Counts a refused batch.
    pub fn refused(&self) {
        self.refused.inc();
    }

    /// Counts the bytes of records that were sent to a consumer.
    pub fn fetched(&self, bytes: usize) {
        self.bytes_out.inc_by(bytes as u64);
        self.recent.lock().current().consumed_bytes += bytes as u64;
    }

    /// Counts delivered records, each with the milliseconds between its due time and its delivery.
    pub fn fired(&self, lateness_ms: impl Iterator<Item = i64>) {
        let mut count = 0;
        for late in lateness_ms {
            count += 1;
            let late = u64::try_from(late).unwrap_or(0);
            self.lateness
                .observe(Duration::from_millis(late).as_secs_f64());
        }
        self.delivered.inc_by(count);
        self.recent.lock().current().delivered_records += count;
    }

    /// Counts cancelled records.
    pub fn cancelled(&self, records: usize) {
        self.cancelled.inc_by(records as u64);
    }

    /// Counts records that have missed their deadlines, and occurrences that are never delivered.
    pub fn dropped(&self, expired: u64, missed: u64) {
        self.add(&self.expired, expired);
        self.add(&self.missed, missed);
    }

    /// Counts cancels that have found nothing, and upserts of schedules that have ended.
    pub fn without_effect(&self, cancels: u64, upserts: u64) {
        self.add(&self.unfound_cancels, cancels);
        self.add(&self.ended_upserts, upserts);
    }

    /// Adds to a counter whose series begins with its first event.
    fn add(&self, counters: &IntCounterVec, count: u64) {
        if count > 0 {
            counters.with_label_values(&[&*self.label]).inc_by(count);
        }
    }

    /// Counts rescheduled records.
    pub fn rescheduled(&self, records: usize) {
        self.rescheduled.inc_by(records as u64);
    }

    /// Counts held records that were copied forward, and their bytes.
    pub fn carried(&self, records: usize, bytes: u64) {
        self.carried.inc_by(records as u64);
        self.carried_bytes.inc_by(bytes);
    }

    /// Counts a held record that could not be delivered.
    pub fn fire_failed(&self) {
        self.fire_failed.inc();
    }
}
