//! The settings of forwarding to another Kafka cluster.

use super::key::{Key, dynamic, key};
use crate::kind::{I64, Kind};

pub(super) const KEYS: [Key; 12] = [
    dynamic(
        "forward.bootstrap.servers",
        Kind::Text,
        "",
        "Addresses of another Kafka cluster, to which delivered records are forwarded: HOST:PORT, separated by commas. With forward.topics, this defines a forward job.",
    ),
    dynamic(
        "forward.topics",
        Kind::Text,
        "",
        "Topics to forward, separated by commas: names, or patterns in which * stands for any text.",
    ),
    dynamic(
        "forward.client",
        Kind::Text,
        "",
        "Settings of librdkafka for the connection to the other cluster: KEY=VALUE, separated by commas. In the settings file, also one by one: forward.client.sasl.mechanism. Secrets are given as file:PATH or env:NAME.",
    ),
    dynamic(
        "forward.topic.prefix",
        Kind::Text,
        "",
        "Text before the names of the topics in the other cluster.",
    ),
    dynamic(
        "forward.all.records",
        Kind::Bool,
        "false",
        "Forward ordinary records, too, and not only delivered ones.",
    ),
    dynamic(
        "forward.dead.letter.topic",
        Kind::Text,
        "",
        "Topic of the other cluster for records that it refuses. Without one, their partitions wait until it accepts them.",
    ),
    dynamic(
        "forward.at.least.once",
        Kind::Bool,
        "false",
        "Allow duplicates after a crash, for clusters without transactions.",
    ),
    dynamic(
        "forward.job",
        Kind::Text,
        "default",
        "Name of the forward job that the settings define. Each job has its own progress.",
    ),
    dynamic(
        "forward.retention.ms",
        Kind::Long(-1, I64),
        "-1",
        "Age up to which the node keeps records that are not forwarded yet, in milliseconds, even if the retention of their topic is shorter. -1 sets no limit.",
    ),
    dynamic(
        "forward.retention.bytes",
        Kind::Long(-1, I64),
        "-1",
        "Largest size of a partition with records that are not forwarded yet, in bytes, even if retention.bytes is less. -1 removes the limit.",
    ),
    key(
        "forward.worker.config",
        Kind::Text,
        "",
        "File with the client properties with which workers log in to this node; see chronosctl's --command-config.",
    ),
    key(
        "forward.worker",
        Kind::Text,
        "",
        "Path of the program chronosctl, which the node starts for each forward or pull job. Without one, the node looks in its own folder, then in PATH.",
    ),
];
