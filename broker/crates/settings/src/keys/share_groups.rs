//! The settings of share groups.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 22] = [
    key(
        "group.share.record.lock.duration.ms",
        Kind::Int(1000, 3_600_000),
        "30000",
        "How long a member of a share group has for a record before it is delivered again, in milliseconds.",
    ),
    key(
        "group.share.min.record.lock.duration.ms",
        Kind::Int(1000, 30_000),
        "15000",
        "Lower limit for the lock duration of share groups, in milliseconds.",
    ),
    key(
        "group.share.max.record.lock.duration.ms",
        Kind::Int(30_000, 3_600_000),
        "60000",
        "Upper limit for the lock duration of share groups, in milliseconds.",
    ),
    key(
        "group.share.delivery.count.limit",
        Kind::Int(2, 10),
        "5",
        "How often a share group gets a record before it is given up.",
    ),
    key(
        "group.share.min.delivery.count.limit",
        Kind::Int(2, 5),
        "2",
        "Lower limit for the delivery count limit of share groups.",
    ),
    key(
        "group.share.max.delivery.count.limit",
        Kind::Int(5, 25),
        "10",
        "Upper limit for the delivery count limit of share groups.",
    ),
    key(
        "group.share.partition.max.record.locks",
        Kind::Int(100, 10_000),
        "2000",
        "Most records of a partition that a share group has begun and not finished.",
    ),
    key(
        "group.share.min.partition.max.record.locks",
        Kind::Int(100, 2000),
        "100",
        "Lower limit for the number of locks of share groups.",
    ),
    key(
        "group.share.max.partition.max.record.locks",
        Kind::Int(2000, 10_000),
        "4000",
        "Upper limit for the number of locks of share groups.",
    ),
    key(
        "group.share.session.timeout.ms",
        Kind::Int(1, I32),
        "45000",
        "Remove a member from a share group if it sent no heartbeat for this time, in milliseconds.",
    ),
    key(
        "group.share.min.session.timeout.ms",
        Kind::Int(1, I32),
        "45000",
        "Lower limit for the session timeout of share groups, in milliseconds.",
    ),
    key(
        "group.share.max.session.timeout.ms",
        Kind::Int(1, I32),
        "60000",
        "Upper limit for the session timeout of share groups, in milliseconds.",
    ),
    key(
        "group.share.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "5000",
        "Time between two heartbeats of a member of a share group, in milliseconds.",
    ),
    key(
        "group.share.min.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "5000",
        "Lower limit for the heartbeat interval of share groups, in milliseconds.",
    ),
    key(
        "group.share.max.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "15000",
        "Upper limit for the heartbeat interval of share groups, in milliseconds.",
    ),
    key(
        "group.share.max.size",
        Kind::Int(1, 1000),
        "200",
        "Largest number of members of a share group.",
    ),
    key(
        "group.share.max.share.sessions",
        Kind::Int(1, I32),
        "2000",
        "Most members of share groups that fetch from this node.",
    ),
    key(
        "share.coordinator.state.topic.num.partitions",
        Kind::Int(1, I32),
        "50",
        "Number of partitions of __share_group_state when the node creates it.",
    ),
    key(
        "share.coordinator.state.topic.segment.bytes",
        Kind::Int(1, I32),
        "16777216",
        "Segment size of __share_group_state when the node creates it, in bytes.",
    ),
    dynamic(
        "share.retention.ms",
        Kind::Long(-1, I64),
        "-1",
        "Age up to which the node keeps records that a share group with back-off or dead letters has not finished, and open dead letters, in milliseconds, even if the retention of their topic is shorter. -1 sets no limit.",
    ),
    dynamic(
        "share.retention.bytes",
        Kind::Long(-1, I64),
        "-1",
        "Largest size of a partition with records that a share group with back-off or dead letters has not finished, in bytes, even if retention.bytes is less. -1 removes the limit.",
    ),
    dynamic(
        "errors.deadletterqueue.topic.name.prefix",
        Kind::Text,
        "dlq.",
        "A share group can only name a dead-letter topic that begins with this text.",
    ),
];
