//! The settings of consumer groups and committed offsets.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, I64, Kind};

pub(super) const KEYS: [Key; 22] = [
    key(
        "group.initial.rebalance.delay.ms",
        Kind::Int(0, I32),
        "3000",
        "How long the first rebalance of an empty group waits for more members, in milliseconds.",
    ),
    key(
        "group.min.session.timeout.ms",
        Kind::Int(0, I32),
        "6000",
        "Shortest session timeout that a member of a classic group may request, in milliseconds.",
    ),
    key(
        "group.max.session.timeout.ms",
        Kind::Int(0, I32),
        "1800000",
        "Longest session timeout that a member of a classic group may request, in milliseconds.",
    ),
    key(
        "group.max.size",
        Kind::Int(1, I32),
        "2147483647",
        "Largest number of members of a classic group.",
    ),
    key(
        "group.consumer.session.timeout.ms",
        Kind::Int(1, I32),
        "45000",
        "Remove a member from a consumer group if it sent no heartbeat for this time, in milliseconds.",
    ),
    key(
        "group.consumer.min.session.timeout.ms",
        Kind::Int(1, I32),
        "45000",
        "Lower limit for the session timeout of consumer groups, in milliseconds.",
    ),
    key(
        "group.consumer.max.session.timeout.ms",
        Kind::Int(1, I32),
        "60000",
        "Upper limit for the session timeout of consumer groups, in milliseconds.",
    ),
    key(
        "group.consumer.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "5000",
        "Time between two heartbeats of a member of a consumer group, in milliseconds.",
    ),
    key(
        "group.consumer.min.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "5000",
        "Lower limit for the heartbeat interval of consumer groups, in milliseconds.",
    ),
    key(
        "group.consumer.max.heartbeat.interval.ms",
        Kind::Int(1, I32),
        "15000",
        "Upper limit for the heartbeat interval of consumer groups, in milliseconds.",
    ),
    dynamic(
        "group.consumer.assignment.interval.ms",
        Kind::Int(0, I32),
        "1000",
        "Shortest time between two assignments of a consumer group, in milliseconds.",
    ),
    key(
        "group.consumer.min.assignment.interval.ms",
        Kind::Int(0, I32),
        "0",
        "Lower limit for the assignment interval of consumer groups, in milliseconds.",
    ),
    key(
        "group.consumer.max.assignment.interval.ms",
        Kind::Int(0, I32),
        "15000",
        "Upper limit for the assignment interval of consumer groups, in milliseconds.",
    ),
    key(
        "group.consumer.regex.refresh.interval.ms",
        Kind::Int(10_000, I32),
        "600000",
        "Longest time between two lookups of the topics that match the regular expressions of consumer groups, in milliseconds. New topics are found after about ten seconds in any case.",
    ),
    key(
        "group.consumer.max.size",
        Kind::Int(1, I32),
        "2147483647",
        "Largest number of members of a consumer group.",
    ),
    key(
        "group.consumer.assignors",
        Kind::ListOf(&["uniform", "range"]),
        "uniform,range",
        "Assignors that members of consumer groups may name. The first one is the default.",
    ),
    key(
        "group.consumer.migration.policy",
        Kind::Text,
        "bidirectional",
        "Whether a group may change between the classic and the consumer protocol while it has members: bidirectional, upgrade, downgrade or disabled.",
    ),
    key(
        "offset.metadata.max.bytes",
        Kind::Int(0, I32),
        "4096",
        "Largest metadata that a client may commit with an offset, in bytes.",
    ),
    key(
        "offsets.retention.minutes",
        Kind::Int(1, I32),
        "10080",
        "How long the committed offsets of a group without members are kept, in minutes. If the group's topics held records when it became empty, the time counts from the latest due time of those records.",
    ),
    key(
        "offsets.retention.check.interval.ms",
        Kind::Long(1, I64),
        "600000",
        "Time between two searches for expired offsets, in milliseconds.",
    ),
    key(
        "offsets.topic.num.partitions",
        Kind::Int(1, I32),
        "50",
        "Number of partitions of __consumer_offsets when the node creates it.",
    ),
    key(
        "offsets.topic.segment.bytes",
        Kind::Int(1, I32),
        "104857600",
        "Segment size of __consumer_offsets when the node creates it, in bytes.",
    ),
];
