//! The table of topic settings: those of Kafka 4.3 with its types, limits and defaults, and our own, which begin with `chronos.`.

use common::record_defaults::{DELAY_SETTING, KEY_SETTING, TOMBSTONES_SETTING};

use crate::{CODECS, Config, Kind};

/// A setting of a topic.
pub(super) struct Key {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) default: Fallback,
    pub(super) doc: &'static str,
    pub(super) support: Support,
}

/// How far a setting of Kafka is supported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// The setting acts.
    Acts,
    /// The setting is stored and has no effect, which no client can observe. Tools that copy topics would fall back to the defaults of all
    /// settings if it were refused.
    Stored,
    /// Any value but the default is refused.
    OnlyDefault,
}

/// The default of a topic setting.
#[derive(Clone, Copy)]
pub(super) enum Fallback {
    /// The value of the broker setting with this name.
    Broker(&'static str),
    /// The value of the broker setting with this name; if it is unset, the result of the function.
    BrokerOr(&'static str, fn(&Config) -> String),
    /// This value.
    Value(&'static str),
}

use Fallback::{Broker, BrokerOr, Value};

const fn acts(name: &'static str, kind: Kind, default: Fallback, doc: &'static str) -> Key {
    Key {
        name,
        kind,
        default,
        doc,
        support: Support::Acts,
    }
}

const fn stored(name: &'static str, kind: Kind, default: Fallback, doc: &'static str) -> Key {
    Key {
        support: Support::Stored,
        ..acts(name, kind, default, doc)
    }
}

const fn later(name: &'static str, kind: Kind, default: Fallback, doc: &'static str) -> Key {
    Key {
        support: Support::OnlyDefault,
        ..acts(name, kind, default, doc)
    }
}

const I32: i64 = i32::MAX as i64;
const I64: i64 = i64::MAX;

/// All topic settings, sorted by name.
pub(super) const TOPIC_KEYS: [Key; 50] = [
    acts(
        super::COPIED_HEADERS,
        Kind::OneOf(&["ignore", "obey"]),
        Value("ignore"),
        "What happens to a message id, schedule key, deadline or past due time that a program has copied from a record that it consumed. With ignore, the copied header does not act again. With obey, it acts like a new one. After an upgrade, existing topics can have the default obey.",
    ),
    acts(
        super::LOST_IDS,
        Kind::OneOf(&["refuse", "free"]),
        Value("refuse"),
        "What happens if all replicas have lost the message ids of removed records. With refuse, records with a message id are refused until the lost ids have expired. With free, they are accepted, and one with a lost id is stored again.",
    ),
    acts(
        "chronos.dedup.window.ms",
        Kind::Long(0, I64),
        Broker("dedup.window.ms"),
        "How long a message id is remembered, in milliseconds. A record whose chronos-message-id is remembered in its partition is a duplicate and is not appended. 0 turns this off.",
    ),
    acts(
        DELAY_SETTING,
        Kind::Long(0, I64),
        Value("0"),
        "Delay of a produced or pulled record that has no due time of its own, in milliseconds. Cancels and schedules get no delay. 0 turns this off.",
    ),
    acts(
        super::INVALID_HEADERS,
        Kind::OneOf(&["refuse", "set-aside"]),
        Value("refuse"),
        "What happens to a record with an invalid chronos- header. With refuse, its whole batch is refused. With set-aside, the other records are stored, and this one is held until an operator reschedules or cancels it.",
    ),
    acts(
        KEY_SETTING,
        Kind::Bool,
        Value("false"),
        "Use the key of a produced or pulled record as its schedule key, unless a header sets one. A tombstone then cancels the held record of its key.",
    ),
    acts(
        super::SCHEDULE_ENABLE,
        Kind::Bool,
        Value("true"),
        "Act on the chronos- headers of produced records. If false, records are appended at once, and duplicates are not detected.",
    ),
    acts(
        super::ENDED_SCHEDULES,
        Kind::OneOf(&["remember", "forget"]),
        Value("remember"),
        "What happens to a schedule that has reached its count. With remember, sending it again changes nothing. With forget, sending it again starts it anew, and changing the times of a schedule always restarts its count. After an upgrade, existing topics can have the default forget.",
    ),
    acts(
        super::MAX_DELIVERIES,
        Kind::Long(-1, I32),
        Value("-1"),
        "Largest number of held records that the topic delivers per second, on all nodes together. The others stay held. 0 pauses deliveries, and -1 sets no limit.",
    ),
    acts(
        "chronos.schedule.max.pending.bytes",
        Kind::Long(-1, I64),
        Value("-1"),
        "Largest total size of the topic's held records, in bytes. In a cluster, each node counts the partitions that it leads. A batch that would exceed it is refused. -1 sets no limit.",
    ),
    acts(
        "chronos.schedule.max.pending.records",
        Kind::Long(-1, I64),
        Value("-1"),
        "Largest number of held records in the topic. In a cluster, each node counts the partitions that it leads. A batch that would exceed it is refused. -1 sets no limit.",
    ),
    acts(
        super::PARTITION_CHECK,
        Kind::Bool,
        Value("true"),
        "Refuse more partitions while the topic holds schedule keys or remembers message ids of producers. With chronos.schedule.partitioner=any, also refuse a schedule outside the partition that Java's partitioner chooses, and report producers that place their keys in different ways.",
    ),
    acts(
        common::partitioner::PARTITIONER_SETTING,
        Kind::OneOf(&["auto", "java", "librdkafka", "sarama", "any"]),
        Value("auto"),
        "The partitioner of the producers that set schedule keys. With auto, the topic learns it from their records. A record or cancel that could miss the record of its key is refused, and so is a message id without a record key. With any, and in the topic of a pull job, such a record is accepted, and the health check reports it. After an upgrade, existing topics have the default any.",
    ),
    acts(
        common::partitioner::LEARNED_SETTING,
        Kind::ListOf(&["java", "librdkafka", "sarama"]),
        Value("java,librdkafka,sarama"),
        "The partitioners that agree with all schedule keys of the topic so far. The node narrows this list by itself. You can reset or set it while the topic holds no schedule key.",
    ),
    acts(
        TOMBSTONES_SETTING,
        Kind::OneOf(&["store", "drop"]),
        Value("store"),
        "What happens to a tombstone that cancels its key because of chronos.key.is.schedule.key. With store, consumers get it at once. With drop, they do not, unless the topic is compacted. Topics of releases up to 0.4.0 have the default drop.",
    ),
    acts(
        "cleanup.policy",
        Kind::ListOf(&["compact", "delete"]),
        Broker("log.cleanup.policy"),
        "How old records are removed: delete removes whole segments, compact keeps only the last record of each key. Both may be set, or neither.",
    ),
    acts(
        "compression.gzip.level",
        Kind::IntOrMinusOne(1, 9),
        Broker("compression.gzip.level"),
        "Compression level if compression.type is gzip. -1 selects gzip's default.",
    ),
    acts(
        "compression.lz4.level",
        Kind::Int(1, 17),
        Broker("compression.lz4.level"),
        "Compression level if compression.type is lz4.",
    ),
    acts(
        "compression.type",
        Kind::OneOf(&CODECS),
        Broker("compression.type"),
        "Codec of stored batches. With producer, batches stay as they were sent.",
    ),
    acts(
        "compression.zstd.level",
        Kind::Int(-131_072, 22),
        Broker("compression.zstd.level"),
        "Compression level if compression.type is zstd.",
    ),
    acts(
        "delete.retention.ms",
        Kind::Long(0, I64),
        Broker("log.cleaner.delete.retention.ms"),
        "How long compaction keeps a tombstone (a record that deletes its key), in milliseconds.",
    ),
    acts(
        "errors.deadletterqueue.group.enable",
        Kind::Bool,
        Value("false"),
        "Let share groups name this topic for their dead letters, as in Kafka 4.4.",
    ),
    acts(
        "file.delete.delay.ms",
        Kind::Long(0, I64),
        Broker("log.segment.delete.delay.ms"),
        "How long a deleted segment file stays on the disk, in milliseconds.",
    ),
    acts(
        "flush.messages",
        Kind::Long(1, I64),
        Broker("log.flush.interval.messages"),
        "Sync a log after this many records. The last of them is acknowledged after the sync.",
    ),
    acts(
        "flush.ms",
        Kind::Long(0, I64),
        BrokerOr("log.flush.interval.ms", |_| I64.to_string()),
        "Longest time before an append is synced, in milliseconds.",
    ),
    acts(
        "flush.policy",
        Kind::OneOf(&["ack", "interval", "os"]),
        Broker("flush.policy"),
        "When an append is committed. With ack: when it is synced to disk. With interval and os: at once; interval also syncs each log every flush.interval.ms.",
    ),
    acts(
        crate::throttles::FOLLOWER_REPLICAS,
        Kind::ListOf(&[]),
        Value(""),
        "Replicas that copy at their node's follower.replication.throttled.rate while they are not in sync: PARTITION:NODE, separated by commas, or *.",
    ),
    acts(
        "index.interval.bytes",
        Kind::Int(0, I32),
        Broker("log.index.interval.bytes"),
        "Number of log bytes between two index entries.",
    ),
    acts(
        crate::throttles::LEADER_REPLICAS,
        Kind::ListOf(&[]),
        Value(""),
        "Replicas that, as leaders, serve replicas that are not in sync at their node's leader.replication.throttled.rate: PARTITION:NODE, separated by commas, or *.",
    ),
    stored(
        "local.retention.bytes",
        Kind::Long(-2, I64),
        Broker("log.local.retention.bytes"),
        "Tiered storage: size of the segments that stay on the local disk, in bytes.",
    ),
    stored(
        "local.retention.ms",
        Kind::Long(-2, I64),
        Broker("log.local.retention.ms"),
        "Tiered storage: how long segments stay on the local disk, in milliseconds.",
    ),
    acts(
        "max.compaction.lag.ms",
        Kind::Long(1, I64),
        Broker("log.cleaner.max.compaction.lag.ms"),
        "Age at which a record must be compacted, in milliseconds.",
    ),
    acts(
        "max.message.bytes",
        Kind::Int(0, I32),
        Broker("message.max.bytes"),
        "Largest record batch, in bytes.",
    ),
    acts(
        "message.timestamp.after.max.ms",
        Kind::Long(0, I64),
        Broker("log.message.timestamp.after.max.ms"),
        "How far in the future a record's timestamp may be, in milliseconds.",
    ),
    acts(
        "message.timestamp.before.max.ms",
        Kind::Long(0, I64),
        Broker("log.message.timestamp.before.max.ms"),
        "How old a record's timestamp may be when it is produced, in milliseconds.",
    ),
    acts(
        "message.timestamp.type",
        Kind::OneOf(&["CreateTime", "LogAppendTime"]),
        Broker("log.message.timestamp.type"),
        "Whether a record's timestamp is the time when the producer created it or the time when the node appended it.",
    ),
    acts(
        "min.cleanable.dirty.ratio",
        Kind::Double(0.0, 1.0),
        Broker("log.cleaner.min.cleanable.ratio"),
        "Share of a log that must be new since its last compaction before it is compacted again.",
    ),
    acts(
        "min.compaction.lag.ms",
        Kind::Long(0, I64),
        Broker("log.cleaner.min.compaction.lag.ms"),
        "Age that a record must have before it is compacted, in milliseconds.",
    ),
    acts(
        "min.insync.replicas",
        Kind::Int(1, I32),
        Broker("min.insync.replicas"),
        "Number of replicas that must have a record before a producer with acks=all gets a response.",
    ),
    stored(
        "preallocate",
        Kind::Bool,
        Broker("log.preallocate"),
        "Allocate all space of a segment when it is created.",
    ),
    stored(
        "remote.log.copy.disable",
        Kind::Bool,
        Value("false"),
        "Tiered storage: stop copying segments to it.",
    ),
    stored(
        "remote.log.delete.on.disable",
        Kind::Bool,
        Value("false"),
        "Tiered storage: delete the copied segments when it is turned off.",
    ),
    later(
        "remote.storage.enable",
        Kind::Bool,
        Value("false"),
        "Tiered storage: copy closed segments to it.",
    ),
    acts(
        "retention.bytes",
        Kind::Long(i64::MIN, I64),
        Broker("log.retention.bytes"),
        "Size at which a partition's oldest segments are removed, in bytes. -1 sets no limit.",
    ),
    acts(
        "retention.ms",
        Kind::Long(-1, I64),
        BrokerOr("log.retention.ms", |b| b.retention_ms.to_string()),
        "How long records are kept, in milliseconds. -1 keeps them for ever.",
    ),
    acts(
        "segment.bytes",
        Kind::Int(1024 * 1024, I32),
        Broker("log.segment.bytes"),
        "Size at which a segment is closed, in bytes.",
    ),
    stored(
        "segment.index.bytes",
        Kind::Int(4, I32),
        Broker("log.index.size.max.bytes"),
        "Largest index of a segment, in bytes.",
    ),
    stored(
        "segment.jitter.ms",
        Kind::Long(0, I64),
        Value("0"),
        "Largest random time by which segment.ms is shortened, in milliseconds.",
    ),
    acts(
        "segment.ms",
        Kind::Long(1, I64),
        BrokerOr("log.roll.ms", |b| b.segment_ms.to_string()),
        "Age at which a segment is closed, in milliseconds.",
    ),
    acts(
        "unclean.leader.election.enable",
        Kind::Bool,
        Broker("unclean.leader.election.enable"),
        "Allow a replica that lacks records to become the leader.",
    ),
];
