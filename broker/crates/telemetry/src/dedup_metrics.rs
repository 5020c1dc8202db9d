//! Metrics of message ids.

use std::time::Duration;

use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use storage::kv::runs::Usage;

use crate::register::{Register, doubling};

/// Metrics of message ids.
#[derive(Debug)]
pub struct DedupMetrics {
    checks: IntCounterVec,
    lookup_seconds: Histogram,
    entries: IntGauge,
    bytes: IntGauge,
    in_memory: IntGauge,
    filter_bytes: IntGauge,
    filter_is_whole: IntGauge,
    cache_bytes: IntGauge,
    pending_compaction_bytes: IntGauge,
}

/// The counters of one topic.
#[derive(Clone, Debug)]
pub(super) struct TopicChecks {
    miss: IntCounter,
    hit: IntCounter,
    expired: IntCounter,
}

/// The values of one topic's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checks {
    /// Duplicates.
    pub hits: u64,
    /// New ids.
    pub misses: u64,
    /// Ids that were seen before, but longer ago than the window.
    pub expired: u64,
}

impl TopicChecks {
    pub(super) fn values(&self) -> Checks {
        Checks {
            hits: self.hit.get(),
            misses: self.miss.get(),
            expired: self.expired.get(),
        }
    }

    /// Counts a batch with this number of ids, of which some were duplicates and some expired.
    pub(super) fn count(&self, ids: usize, duplicates: usize, expired: u64) {
        let hits = duplicates as u64;
        self.hit.inc_by(hits);
        self.expired.inc_by(expired);
        let others = (ids as u64).saturating_sub(hits).saturating_sub(expired);
        self.miss.inc_by(others);
    }
}

impl DedupMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            checks: r.counters(
                "chronos_dedup_checks_total",
                "Message ids of produced records, by result: hit is a duplicate, which is not appended; miss is a new id; expired is an id that is no longer remembered.",
                &["topic", "result"],
            )?,
            lookup_seconds: r.histogram(
                "chronos_dedup_lookup_duration_seconds",
                "Time to look up the message ids of a batch in the index. Ids that the filter excludes are not looked up.",
                doubling(0.000_01, 18),
            )?,
            entries: r.gauge(
                "chronos_dedup_window_entries",
                "Estimated number of remembered message ids, in memory and in the index.",
            )?,
            bytes: r.gauge(
                "chronos_dedup_window_bytes",
                "Size of the files of the message id index.",
            )?,
            in_memory: r.gauge(
                "chronos_dedup_ids_in_memory",
                "Message ids that are not in the index yet, about 40 bytes each.",
            )?,
            filter_bytes: r.gauge(
                "chronos_dedup_filter_bytes",
                "Memory of the filter of message ids.",
            )?,
            filter_is_whole: r.gauge(
                "chronos_dedup_filter_ready",
                "1 if the filter has all message ids. 0 while it is built: the index is then read for each new id.",
            )?,
            cache_bytes: r.gauge(
                "chronos_rocksdb_block_cache_bytes",
                "Memory of the block cache of the message id index.",
            )?,
            pending_compaction_bytes: r.gauge(
                "chronos_rocksdb_pending_compaction_bytes",
                "Size of the files of the message id index that wait to be merged. RocksDB reports 0 with the kind of compaction that this index has.",
            )?,
        })
    }

    pub(super) fn of_topic(&self, topic: &str) -> TopicChecks {
        let of = |result| self.checks.with_label_values(&[topic, result]);
        TopicChecks {
            miss: of("miss"),
            hit: of("hit"),
            expired: of("expired"),
        }
    }

    /// Removes the counters of a deleted topic.
    pub(super) fn forget_topic(&self, topic: &str) {
        for result in ["miss", "hit", "expired"] {
            // An error means that the topic has no such series.
            let _ = self.checks.remove_label_values(&[topic, result]);
        }
    }

    /// Counts a lookup of a batch's ids in the index.
    pub fn looked_up(&self, took: Duration) {
        self.lookup_seconds.observe(took.as_secs_f64());
    }

    pub(super) fn update(&self, stats: &IndexStats) {
        let set =
            |gauge: &IntGauge, value: u64| gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        set(&self.entries, stats.store.entries + stats.in_memory);
        set(&self.bytes, stats.store.bytes);
        set(&self.in_memory, stats.in_memory);
        set(&self.filter_bytes, stats.filter_bytes);
        set(&self.filter_is_whole, u64::from(stats.filter_is_whole));
        set(&self.cache_bytes, stats.store.cache_bytes);
        set(
            &self.pending_compaction_bytes,
            stats.store.pending_compaction_bytes,
        );
    }
}

/// The size of the index of message ids, and of what belongs to it in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexStats {
    /// The size of the index on the disk, and of its caches.
    pub store: Usage,
    /// The number of message ids that are only in memory yet.
    pub in_memory: u64,
    /// The size of the filter in bytes.
    pub filter_bytes: u64,
    /// Whether the filter has all message ids. If it has, a lookup of a new id does not read the disk.
    pub filter_is_whole: bool,
}
