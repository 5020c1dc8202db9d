//! Metrics of held records.

use std::time::Duration;

use prometheus::{Histogram, IntCounterVec, IntGauge, IntGaugeVec, core::Metric};

use crate::{
    metrics::LogFacts,
    register::{Register, doubling},
};

/// Metrics of held records.
#[derive(Debug)]
pub(super) struct ScheduleMetrics {
    pinned_bytes: IntGauge,
    pending: IntGaugeVec,
    pending_bytes: IntGaugeVec,
    limited: IntGaugeVec,
    set_aside: IntGaugeVec,
    overdue: IntGauge,
    oldest_overdue: prometheus::Gauge,
    timers_in_memory: IntGauge,
    pub(super) accepted: IntCounterVec,
    pub(super) delivered: IntCounterVec,
    pub(super) cancelled: IntCounterVec,
    pub(super) rescheduled: IntCounterVec,
    pub(super) expired: IntCounterVec,
    pub(super) missed: IntCounterVec,
    pub(super) unfound_cancels: IntCounterVec,
    pub(super) ended_upserts: IntCounterVec,
    pub(super) carried: IntCounterVec,
    pub(super) carried_bytes: IntCounterVec,
    pub(super) fire_failed: IntCounterVec,
    pub(super) lateness: Histogram,
}

impl ScheduleMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        let mut seconds = doubling(0.000_5, 15);
        // Records that became due during an outage are as late as it was long.
        seconds.extend([60.0, 600.0, 3_600.0, 86_400.0, 365.0 * 86_400.0]);
        Ok(Self {
            pinned_bytes: r.gauge(
                "chronos_schedule_pinned_bytes",
                "Size of expired segments that are kept because they have held records.",
            )?,
            pending: r.gauges(
                "chronos_schedule_pending_messages",
                "Number of records that are held now.",
                &["topic"],
            )?,
            pending_bytes: r.gauges(
                "chronos_schedule_pending_bytes",
                "Size of the records that are held now.",
                &["topic"],
            )?,
            limited: r.gauges(
                "chronos_schedule_limited_messages",
                "Due records that wait for chronos.schedule.max.deliveries.per.second. They are not overdue. At most 100,000 of each partition are counted.",
                &["topic"],
            )?,
            set_aside: r.gauges(
                "chronos_schedule_set_aside_messages",
                "Held records with invalid headers that wait for an operator (chronos.invalid.headers). At most 100,000 of each partition are counted.",
                &["topic"],
            )?,
            overdue: r.gauge(
                "chronos_schedule_overdue_messages",
                "Held records that are due but not delivered yet. At most 100,000 of each partition are counted.",
            )?,
            oldest_overdue: r.float(
                "chronos_schedule_oldest_overdue_seconds",
                "How long the oldest overdue record has been due. 0 if there is none.",
            )?,
            timers_in_memory: r.gauge(
                "chronos_schedule_timers_in_memory",
                "Held records with an entry in memory, about 80 bytes each.",
            )?,
            accepted: r.counters(
                "chronos_schedule_accepted_total",
                "Records that were accepted and held.",
                &["topic"],
            )?,
            delivered: r.counters(
                "chronos_schedule_delivered_total",
                "Held records that were delivered.",
                &["topic"],
            )?,
            cancelled: r.counters(
                "chronos_schedule_cancelled_total",
                "Held records that were cancelled.",
                &["topic"],
            )?,
            rescheduled: r.counters(
                "chronos_schedule_rescheduled_total",
                "Held records that were given another due time.",
                &["topic"],
            )?,
            expired: r.counters(
                "chronos_schedule_expired_total",
                "Held records that were dropped, because they could not be delivered by their chronos-deliver-by.",
                &["topic"],
            )?,
            missed: r.counters(
                "chronos_schedule_missed_total",
                "Occurrences of schedules that were not delivered: they were more than a minute late, were due during a pause, or were overdue when an upsert dropped them.",
                &["topic"],
            )?,
            unfound_cancels: r.counters(
                "chronos_schedule_cancels_not_found_total",
                "Cancels by header or by schedule id that found no held record. The record was delivered, cancelled or never held, or is in another partition.",
                &["topic"],
            )?,
            ended_upserts: r.counters(
                "chronos_schedule_ended_upserts_total",
                "Upserts that hold no occurrence, because their schedule has reached its count or its end (chronos.schedule.ended).",
                &["topic"],
            )?,
            carried: r.counters(
                "chronos_schedule_carried_total",
                "Held records that were copied forward: appended again, so that an old segment could be deleted.",
                &["topic"],
            )?,
            carried_bytes: r.counters(
                "chronos_schedule_carried_bytes_total",
                "Bytes of held records that were copied forward.",
                &["topic"],
            )?,
            fire_failed: r.counters(
                "chronos_schedule_failed_total",
                "Held records that could not be delivered.",
                &["topic"],
            )?,
            lateness: r.histogram(
                "chronos_schedule_delivery_lateness_seconds",
                "Time from a held record's due time until its delivery was committed, without the wait for the limit of its topic.",
                seconds,
            )?,
        })
    }

    /// Returns the lateness that this share of all delivered records did not exceed, rounded up to the limit of a bucket.
    pub(super) fn lateness_of(&self, share: f64) -> Option<Duration> {
        let metric = self.lateness.metric();
        let histogram = metric.get_histogram();
        #[expect(clippy::cast_precision_loss, reason = "a share of a count")]
        let reached = |count: u64| count as f64 >= histogram.get_sample_count() as f64 * share;
        let mut buckets = histogram.get_bucket().iter();
        let found = buckets.find(|b| b.cumulative_count() > 0 && reached(b.cumulative_count()))?;
        Duration::try_from_secs_f64(found.upper_bound()).ok()
    }

    /// Removes the counters of a deleted topic.
    pub(super) fn forget_topic(&self, topic: &str) {
        for counters in [
            &self.accepted,
            &self.delivered,
            &self.cancelled,
            &self.rescheduled,
            &self.expired,
            &self.missed,
            &self.unfound_cancels,
            &self.ended_upserts,
            &self.carried,
            &self.carried_bytes,
            &self.fire_failed,
        ] {
            // An error means that the topic has no such series.
            let _ = counters.remove_label_values(&[topic]);
        }
    }

    /// Sets the gauges to the held records of these partitions.
    pub(super) fn update<'a>(&self, logs: &[LogFacts<'a>], label: impl Fn(&'a str) -> &'a str) {
        let gauge = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
        let (mut pinned, mut overdue, mut in_memory) = (0, 0, 0);
        let mut oldest = Duration::ZERO;
        self.pending.reset();
        self.limited.reset();
        self.set_aside.reset();
        self.pending_bytes.reset();
        for log in logs {
            pinned += log.pinned_bytes;
            in_memory += log.timers_in_memory as u64;
            if log.is_limited {
                let limited = self.limited.with_label_values(&[label(log.topic)]);
                limited.add(gauge(log.overdue));
            } else {
                overdue += log.overdue;
                oldest = oldest.max(log.oldest_overdue);
            }
            if log.set_aside > 0 {
                let set_aside = self.set_aside.with_label_values(&[label(log.topic)]);
                set_aside.add(gauge(log.set_aside));
            }
            if log.held_records > 0 {
                let labels = &[label(log.topic)];
                let (records, bytes) = (log.held_records, log.held_bytes);
                self.pending.with_label_values(labels).add(gauge(records));
                self.pending_bytes
                    .with_label_values(labels)
                    .add(gauge(bytes));
            }
        }
        self.overdue.set(gauge(overdue));
        self.oldest_overdue.set(oldest.as_secs_f64());
        self.timers_in_memory.set(gauge(in_memory));
        self.pinned_bytes.set(gauge(pinned));
    }
}
