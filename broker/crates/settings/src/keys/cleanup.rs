//! The settings of retention and compaction.

use super::key::{Key, dynamic, key, unsupported};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 17] = [
    dynamic(
        "log.cleanup.policy",
        Kind::ListOf(&["compact", "delete"]),
        "delete",
        "How old records are removed: delete removes whole segments, compact keeps only the last record of each key. Both may be set, or neither.",
    ),
    dynamic(
        "log.retention.ms",
        Kind::LongOrUnset(-1, I64),
        "",
        "How long records are kept, in milliseconds. -1 keeps them for ever. If it is not set, log.retention.minutes applies, then log.retention.hours.",
    ),
    key(
        "log.retention.minutes",
        Kind::LongOrUnset(-1, I32),
        "",
        "How long records are kept, in minutes. If it is not set, log.retention.hours applies.",
    ),
    key(
        "log.retention.hours",
        Kind::Int(-1, I32),
        "168",
        "How long records are kept, in hours. -1 keeps them for ever.",
    ),
    dynamic(
        "log.retention.bytes",
        Kind::Long(-1, I64),
        "-1",
        "Size at which a partition's oldest segments are removed, in bytes. -1 sets no limit.",
    ),
    key(
        "log.retention.check.interval.ms",
        Kind::Long(1, I64),
        "300000",
        "Time between two searches for segments to remove, in milliseconds.",
    ),
    dynamic(
        "log.segment.delete.delay.ms",
        Kind::Long(0, I64),
        "60000",
        "How long a deleted segment file stays on the disk, in milliseconds.",
    ),
    unsupported(
        "log.local.retention.bytes",
        Kind::Long(-2, I64),
        "-2",
        "Tiered storage: size of the segments that stay on the local disk, in bytes.",
    ),
    unsupported(
        "log.local.retention.ms",
        Kind::Long(-2, I64),
        "-2",
        "Tiered storage: how long segments stay on the local disk, in milliseconds.",
    ),
    key(
        "log.cleaner.enable",
        Kind::Bool,
        "true",
        "Compact logs with cleanup.policy=compact.",
    ),
    dynamic(
        "log.cleaner.backoff.ms",
        Kind::Long(0, I64),
        "15000",
        "How long the cleaner waits if no log needs to be compacted, in milliseconds.",
    ),
    dynamic(
        "log.cleaner.dedupe.buffer.size",
        Kind::Long(0, I64),
        "134217728",
        "Memory that a compaction may use for keys, in bytes. A key takes 21.",
    ),
    dynamic(
        "log.cleaner.io.max.bytes.per.second",
        Kind::Double(0.0, f64::MAX),
        "1.7976931348623157E308",
        "Largest rate at which compaction reads and writes, in bytes per second.",
    ),
    dynamic(
        "log.cleaner.delete.retention.ms",
        Kind::Long(0, I64),
        "86400000",
        "How long compaction keeps a tombstone (a record that deletes its key), in milliseconds.",
    ),
    dynamic(
        "log.cleaner.min.cleanable.ratio",
        Kind::Double(0.0, 1.0),
        "0.5",
        "Share of a log that must be new since its last compaction before it is compacted again.",
    ),
    dynamic(
        "log.cleaner.min.compaction.lag.ms",
        Kind::Long(0, I64),
        "0",
        "Age that a record must have before it is compacted, in milliseconds.",
    ),
    dynamic(
        "log.cleaner.max.compaction.lag.ms",
        Kind::Long(1, I64),
        "9223372036854775807",
        "Age at which a record must be compacted, in milliseconds.",
    ),
];
