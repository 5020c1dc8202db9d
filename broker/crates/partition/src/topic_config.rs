//! The settings of a topic, parsed.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{record_defaults::RecordDefaults, units::DueTime};
use kafka_compat::{
    compress::Codec,
    record_headers::{Arrival, HeaderRules},
    records::{HeldOverdue, RecordRules},
};
use settings::{Config, topic_config};
use storage::log::{BYTES_PER_KEY, CompactionRules, FlushPolicy, LogConfig, RetentionRules};

/// The settings of a topic, parsed. The comment of each field names the setting.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct TopicConfig {
    /// `chronos.schedule.enable`
    pub schedule_enable: bool,
    /// `chronos.deliver.after.ms` and `chronos.key.is.schedule.key`
    pub record_defaults: RecordDefaults,
    /// `chronos.dedup.window.ms`; 0 if `chronos.schedule.enable` is false, because headers are not read then.
    pub dedup_window_ms: i64,
    /// Whether `chronos.dedup.lost.ids` is `free`.
    pub frees_lost_ids: bool,
    /// `chronos.schedule.max.pending.records`
    pub max_pending_records: Option<u64>,
    /// `chronos.schedule.max.pending.bytes`
    pub max_pending_bytes: Option<u64>,
    /// `chronos.schedule.max.deliveries.per.second`
    pub max_deliveries: Option<u32>,
    /// `chronos.schedule.partition.check`
    pub checks_partition: bool,
    /// Whether `chronos.schedule.ended` is `remember`.
    pub remembers_ended: bool,
    /// `schedule.zoneinfo.dir` of the node
    pub zones: recurrence::Zones,
    /// `max.message.bytes`
    pub max_message_bytes: usize,
    /// Whether `message.timestamp.type` is LogAppendTime.
    pub log_append_time: bool,
    /// `message.timestamp.before.max.ms`
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`
    pub timestamp_after_max_ms: i64,
    /// `compression.type` with its level; `None` to keep the compression of the producer.
    pub codec: Option<Codec>,
    /// `retention.ms`, `retention.bytes`, `file.delete.delay.ms`
    pub retention: RetentionRules,
    /// Whether `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// The rules of compaction if `cleanup.policy` has `compact`. Then each record must have a key.
    pub compaction: Option<CompactionRules>,
    log: LogConfig,
}

impl TopicConfig {
    /// Parses the settings of a topic. Its `own` settings were checked when a client set them.
    pub fn resolve(own: &BTreeMap<String, String>, broker: &Config) -> Self {
        let text = |key: &str| topic_config::value(key, own, broker).trim().to_owned();
        let number = |key: &str| text(key).parse::<i64>().unwrap_or(0);
        let narrow = |key: &str| u32::try_from(number(key)).unwrap_or(u32::MAX);
        let at_least_0 = |key: &str| u64::try_from(number(key)).ok();
        let policy = text("cleanup.policy");
        let (deletes, compacts) = (policy.contains("delete"), policy.contains("compact"));
        let compaction = CompactionRules {
            min_dirty_ratio: text("min.cleanable.dirty.ratio").parse().unwrap_or(0.5),
            min_lag_ms: number("min.compaction.lag.ms"),
            min_closed_ms: 0,
            max_lag_ms: number("max.compaction.lag.ms"),
            delete_retention_ms: number("delete.retention.ms"),
            segment_bytes: narrow("segment.bytes"),
            index_interval_bytes: narrow("index.interval.bytes"),
            file_delete_delay_ms: number("file.delete.delay.ms"),
            keys_max: (broker.cleaner.dedupe_buffer_bytes / BYTES_PER_KEY).max(1),
        };
        let schedule_enable = topic_config::is_true(topic_config::SCHEDULE_ENABLE, own, broker);
        Self {
            schedule_enable,
            record_defaults: topic_config::record_defaults(own, broker),
            dedup_window_ms: if schedule_enable {
                number("chronos.dedup.window.ms")
            } else {
                0
            },
            frees_lost_ids: text(topic_config::LOST_IDS) == "free",
            max_pending_records: at_least_0("chronos.schedule.max.pending.records"),
            max_pending_bytes: at_least_0("chronos.schedule.max.pending.bytes"),
            max_deliveries: if broker.deliveries_paused {
                Some(0)
            } else {
                u32::try_from(number(topic_config::MAX_DELIVERIES)).ok()
            },
            checks_partition: topic_config::is_true(topic_config::PARTITION_CHECK, own, broker),
            remembers_ended: text(topic_config::ENDED_SCHEDULES) == "remember",
            zones: broker.zones.clone(),
            max_message_bytes: usize::try_from(number("max.message.bytes")).unwrap_or(0),
            log_append_time: text("message.timestamp.type") == "LogAppendTime",
            timestamp_before_max_ms: number("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: number("message.timestamp.after.max.ms"),
            codec: codec(&text("compression.type"), |name| {
                i32::try_from(number(name)).unwrap_or(0)
            }),
            retention: RetentionRules {
                retention_ms: Some(number("retention.ms")).filter(|ms| deletes && *ms >= 0),
                retention_bytes: at_least_0("retention.bytes").filter(|_| deletes),
                file_delete_delay_ms: number("file.delete.delay.ms"),
            },
            deletes,
            compaction: compacts.then_some(compaction),
            log: LogConfig {
                segment_bytes: narrow("segment.bytes"),
                // Only closed segments are compacted, so a segment must not stay open longer than the lag, as in Kafka.
                segment_ms: if compacts {
                    number("segment.ms").min(number("max.compaction.lag.ms"))
                } else {
                    number("segment.ms")
                },
                index_interval_bytes: narrow("index.interval.bytes"),
                flush_policy: flush_policy(&text("flush.policy"), number("flush.ms"), broker),
                flush_messages: number("flush.messages"),
                producer_id_expiration_ms: broker.producer_id_expiration_ms,
            },
        }
    }

    /// Returns the rules for batches of partition `index` of `topic`, without header rules, aliases, message ids, schedules and defaults: callers that need them add them.
    /// `moved_ms` is how far a test has moved the clock ahead of that of clients.
    pub fn record_rules(
        &self,
        topic: &str,
        index: i32,
        (now_ms, moved_ms): (i64, i64),
        max_delay_ms: i64,
    ) -> RecordRules {
        RecordRules {
            produce_version: i16::MAX,
            max_message_bytes: self.max_message_bytes,
            segment_bytes: self.log.segment_bytes as usize,
            inspect: self.schedule_enable,
            headers: HeaderRules::default(),
            message_ids: None,
            aliases: Arc::default(),
            arrival: Arrival::at(now_ms),
            max_delay_ms,
            keeps_commands: true,
            held_overdue: HeldOverdue {
                from: self.is_paused().then_some(DueTime(i64::MIN)),
                unfired: Vec::new(),
            },
            schedules: None,
            log_append_time: self.log_append_time,
            timestamp_before_max_ms: self.timestamp_before_max_ms.saturating_add(moved_ms),
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            keys_of: self.compaction.map(|_| format!("{topic}-{index}")),
            codec: self.codec,
        }
    }

    /// Returns whether the topic delivers no held records.
    pub fn is_paused(&self) -> bool {
        self.max_deliveries == Some(0)
    }

    /// Returns the settings of the log.
    pub fn log_config(&self) -> LogConfig {
        self.log
    }
}

/// Returns when the log is synced. `flush.ms` limits the time between syncs with each policy except `ack`.
fn flush_policy(policy: &str, flush_ms: i64, broker: &Config) -> FlushPolicy {
    let flush_ms = u64::try_from(flush_ms).unwrap_or(0);
    let own = (flush_ms < i64::MAX.unsigned_abs()).then(|| Duration::from_millis(flush_ms));
    match policy {
        "ack" => FlushPolicy::Ack,
        "interval" => {
            let interval = broker.flush_interval;
            FlushPolicy::Interval(own.map_or(interval, |ms| ms.min(interval)))
        }
        _ => own.map_or(FlushPolicy::Os, FlushPolicy::Interval),
    }
}

fn codec(name: &str, level: impl Fn(&str) -> i32) -> Option<Codec> {
    Some(match name {
        "uncompressed" => Codec::None,
        "gzip" => Codec::Gzip(level("compression.gzip.level")),
        "snappy" => Codec::Snappy,
        "lz4" => Codec::Lz4(level("compression.lz4.level")),
        "zstd" => Codec::Zstd(level("compression.zstd.level")),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(set: &[&str]) -> Config {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        Config::new(settings::load(None, &[], &set).unwrap()).unwrap()
    }

    #[test]
    fn a_topics_own_value_wins_over_the_brokers() {
        let broker = broker(&["message.max.bytes=5000", "flush.policy=os"]);
        let own = BTreeMap::from([
            ("max.message.bytes".to_owned(), "77".to_owned()),
            ("chronos.schedule.enable".to_owned(), "false".to_owned()),
        ]);
        let config = TopicConfig::resolve(&own, &broker);
        assert_eq!(config.max_message_bytes, 77);
        assert!(!config.schedule_enable);
        assert_eq!(config.log_config().flush_policy, FlushPolicy::Os);
    }

    /// An earlier release took this level.
    #[test]
    fn gzip_level_0_is_read_as_the_default() {
        let broker = broker(&["compression.type=gzip"]);
        let own = BTreeMap::from([("compression.gzip.level".to_owned(), "0".to_owned())]);
        let codec = |own: &BTreeMap<_, _>| TopicConfig::resolve(own, &broker).codec;
        assert_eq!(codec(&own), codec(&BTreeMap::new()));
    }

    #[test]
    fn a_segment_closes_in_time_to_be_compacted() {
        let resolved = |own: &[(&str, &str)]| {
            let own = own.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
            TopicConfig::resolve(&own.collect(), &broker(&[]))
                .log_config()
                .segment_ms
        };
        let compact = ("cleanup.policy", "compact,delete");
        let lag = ("max.compaction.lag.ms", "3000");
        assert_eq!(resolved(&[compact, lag]), 3_000);
        assert_eq!(resolved(&[compact, lag, ("segment.ms", "2000")]), 2_000);
        assert_eq!(resolved(&[lag]), 604_800_000);
    }

    #[test]
    fn each_setting_of_the_broker_that_changes_while_it_runs_reaches_its_topics() {
        let compacted: &[&str] = &["log.cleanup.policy=compact"];
        // A new value, and what lets the setting act.
        let rows: [(&str, &str, &[&str]); 26] = [
            ("compression.gzip.level", "5", &["compression.type=gzip"]),
            ("compression.lz4.level", "5", &["compression.type=lz4"]),
            ("compression.type", "zstd", &[]),
            ("compression.zstd.level", "5", &["compression.type=zstd"]),
            ("flush.interval.ms", "5", &["flush.policy=interval"]),
            ("flush.policy", "os", &[]),
            ("log.cleaner.dedupe.buffer.size", "5000000", compacted),
            ("log.cleaner.delete.retention.ms", "5", compacted),
            ("log.cleaner.max.compaction.lag.ms", "5", compacted),
            ("log.cleaner.min.cleanable.ratio", "0.3", compacted),
            ("log.cleaner.min.compaction.lag.ms", "5", compacted),
            ("log.cleanup.policy", "compact", &[]),
            ("log.flush.interval.messages", "5", &[]),
            ("log.flush.interval.ms", "5", &["flush.policy=os"]),
            ("log.index.interval.bytes", "5", &[]),
            ("log.message.timestamp.after.max.ms", "5", &[]),
            ("log.message.timestamp.before.max.ms", "5", &[]),
            ("log.message.timestamp.type", "LogAppendTime", &[]),
            ("log.retention.bytes", "5", &[]),
            ("log.retention.ms", "5", &[]),
            ("log.roll.ms", "5", &[]),
            ("log.segment.bytes", "5000000", &[]),
            ("log.segment.delete.delay.ms", "5", &[]),
            ("message.max.bytes", "5", &[]),
            ("producer.id.expiration.ms", "5", &[]),
            ("schedule.deliveries.paused", "true", &[]),
        ];
        let none = BTreeMap::new();
        for (key, value, beside) in rows {
            let start = broker(beside);
            let all = BTreeMap::from([(key.to_owned(), value.to_owned())]);
            let changed = start.with_dynamic(&all, &none).unwrap();
            let resolved = |broker: &Config| TopicConfig::resolve(&none, broker);
            assert_ne!(resolved(&start), resolved(&changed), "{key}");
        }
        let reaches = |name: &str| rows.iter().any(|(key, ..)| *key == name);
        let dynamic = settings::keys().filter(|key| key.dynamic);
        let others = dynamic.map(|key| key.name).filter(|name| !reaches(name));
        assert_eq!(
            others.collect::<Vec<_>>(),
            [
                "unclean.leader.election.enable",
                "cluster.copy.max.bytes.per.second",
                "leader.replication.throttled.rate",
                "follower.replication.throttled.rate",
                "max.connections",
                "max.connections.per.ip",
                "max.connections.per.ip.overrides",
                "min.insync.replicas",
                "log.cleaner.backoff.ms",
                "log.cleaner.io.max.bytes.per.second",
                "group.consumer.assignment.interval.ms",
                "share.retention.ms",
                "share.retention.bytes",
                "errors.deadletterqueue.topic.name.prefix",
                "transaction.partition.verification.enable",
                "forward.bootstrap.servers",
                "forward.topics",
                "forward.client",
                "forward.topic.prefix",
                "forward.all.records",
                "forward.dead.letter.topic",
                "forward.at.least.once",
                "forward.job",
                "forward.retention.ms",
                "forward.retention.bytes",
                "restore.pending",
            ]
        );
    }
}
