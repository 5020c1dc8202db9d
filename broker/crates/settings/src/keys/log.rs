//! The settings of logs: batches, segments, syncs, and the search for damage.

use super::key::{CODECS, Key, dynamic, key, unsupported};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 24] = [
    dynamic(
        "message.max.bytes",
        Kind::Int(0, I32),
        "1048588",
        "Largest record batch, in bytes.",
    ),
    dynamic(
        "log.segment.bytes",
        Kind::Int(1024 * 1024, I32),
        "1073741824",
        "Size at which a segment is closed, in bytes.",
    ),
    dynamic(
        "log.roll.ms",
        Kind::LongOrUnset(1, I64),
        "",
        "Age at which a segment is closed, in milliseconds. If it is not set, log.roll.hours applies.",
    ),
    key(
        "log.roll.hours",
        Kind::Int(1, I32),
        "168",
        "Age at which a segment is closed, in hours.",
    ),
    dynamic(
        "log.index.interval.bytes",
        Kind::Int(0, I32),
        "4096",
        "Number of log bytes between two index entries.",
    ),
    dynamic(
        "log.message.timestamp.type",
        Kind::OneOf(&["CreateTime", "LogAppendTime"]),
        "CreateTime",
        "Whether a record's timestamp is the time when the producer created it or the time when the node appended it.",
    ),
    dynamic(
        "log.message.timestamp.before.max.ms",
        Kind::Long(0, I64),
        "9223372036854775807",
        "How old a record's timestamp may be when it is produced, in milliseconds.",
    ),
    dynamic(
        "log.message.timestamp.after.max.ms",
        Kind::Long(0, I64),
        "3600000",
        "How far in the future a record's timestamp may be, in milliseconds.",
    ),
    dynamic(
        "min.insync.replicas",
        Kind::Int(1, I32),
        "1",
        "Number of replicas that must have a record before a producer with acks=all gets a response. If it is not set, it is 2 for a partition with three or more replicas.",
    ),
    dynamic(
        "producer.id.expiration.ms",
        Kind::Int(1, I32),
        "86400000",
        "Forget an idempotent producer that sent nothing for this time, in milliseconds.",
    ),
    dynamic(
        "flush.policy",
        Kind::OneOf(&["ack", "interval", "os"]),
        "ack",
        "When an append is committed. With ack: when it is synced to disk. With interval and os: at once; interval also syncs each log every flush.interval.ms.",
    ),
    dynamic(
        "flush.interval.ms",
        Kind::Int(1, I32),
        "1000",
        "Time between two syncs of a log with flush.policy=interval, in milliseconds.",
    ),
    key(
        "flush.journal.bytes",
        Kind::Long(0, I64),
        "67108864",
        "Largest size of the journal, in bytes; at least 8388608. With flush.policy=ack, appends of up to 128 KiB to different partitions are synced together in the journal. 0 syncs each log by itself.",
    ),
    key(
        "log.flush.offset.checkpoint.interval.ms",
        Kind::Int(1, I32),
        "60000",
        "Time between two checkpoints of the logs, in milliseconds. After a crash, the node reads only what was appended since the last one.",
    ),
    key(
        "log.scrub.bytes.per.second",
        Kind::Long(0, I64),
        "20971520",
        "How fast the node reads its logs to find damaged records, in bytes per second. In a cluster, fetches also verify as many bytes that were just written; they always verify older ones. 0 turns both off.",
    ),
    key(
        "log.scrub.interval.ms",
        Kind::Long(1_000, I64),
        "604800000",
        "Time between two searches of all logs for damaged records, in milliseconds (7 days). The node also searches once after each start.",
    ),
    dynamic(
        "compression.type",
        Kind::OneOf(&CODECS),
        "producer",
        "Codec of stored batches. With producer, batches stay as they were sent.",
    ),
    dynamic(
        "compression.gzip.level",
        Kind::IntOrMinusOne(1, 9),
        "-1",
        "Compression level if compression.type is gzip. -1 selects gzip's default.",
    ),
    dynamic(
        "compression.lz4.level",
        Kind::Int(1, 17),
        "9",
        "Compression level if compression.type is lz4.",
    ),
    dynamic(
        "compression.zstd.level",
        Kind::Int(-131_072, 22),
        "3",
        "Compression level if compression.type is zstd.",
    ),
    dynamic(
        "log.flush.interval.messages",
        Kind::Long(1, I64),
        "9223372036854775807",
        "Sync a log after this many records. The last of them is acknowledged after the sync.",
    ),
    dynamic(
        "log.flush.interval.ms",
        Kind::LongOrUnset(0, I64),
        "",
        "Longest time before an append is synced, in milliseconds.",
    ),
    unsupported(
        "log.index.size.max.bytes",
        Kind::Int(4, I32),
        "10485760",
        "Largest index of a segment, in bytes.",
    ),
    unsupported(
        "log.preallocate",
        Kind::Bool,
        "false",
        "Allocate all space of a segment when it is created.",
    ),
];
