//! Metrics of compaction.

use prometheus::{Counter, Gauge, IntCounter, IntGauge};

use crate::register::Register;

/// Metrics of compaction.
#[derive(Debug)]
pub(super) struct CompactionMetrics {
    pub(super) dirtiest: Gauge,
    pub(super) passes: IntCounter,
    pub(super) bytes_before: IntCounter,
    pub(super) bytes_after: IntCounter,
    pub(super) seconds: Counter,
    pub(super) failing: IntGauge,
}

impl CompactionMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            dirtiest: r.float(
                "chronos_log_compaction_max_dirty_ratio",
                "Largest share of a log that is new since its last compaction.",
            )?,
            passes: r.counter("chronos_log_compactions_total", "Compactions of a log.")?,
            bytes_before: r.counter(
                "chronos_log_compacted_bytes_total",
                "Size of the compacted segments before their compaction.",
            )?,
            bytes_after: r.counter(
                "chronos_log_compacted_kept_bytes_total",
                "Size of the compacted segments after their compaction.",
            )?,
            seconds: r.float_counter(
                "chronos_log_compaction_seconds_total",
                "Time spent on compaction.",
            )?,
            failing: r.gauge(
                "chronos_log_compaction_failing_logs",
                "Logs whose last compaction failed. They are unchanged, and the compaction is tried again.",
            )?,
        })
    }
}
