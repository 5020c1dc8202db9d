//! The settings of pulling from another Kafka cluster.

use super::key::{Key, key};
use crate::kind::{I64, Kind};

pub(super) const KEYS: [Key; 16] = [
    key(
        "pull.bootstrap.servers",
        Kind::Text,
        "",
        "Addresses of another Kafka cluster: HOST:PORT, separated by commas. With pull.inbox, this defines a pull job.",
    ),
    key(
        "pull.inbox",
        Kind::Text,
        "",
        "Topic of the other cluster whose records are pulled.",
    ),
    key(
        "pull.topic",
        Kind::Text,
        "",
        "Topic of this cluster that gets the pulled records. Without one, it has the name of the inbox.",
    ),
    key(
        "pull.back",
        Kind::Bool,
        "false",
        "Forward all records of pull.topic, when they are due, to the topic of the same name in the other cluster.",
    ),
    key(
        "pull.prefix",
        Kind::Text,
        "",
        "With pull.back: text before the name of the topic in the other cluster.",
    ),
    key(
        "pull.dead.letter.topic",
        Kind::Text,
        "",
        "With pull.back: topic of the other cluster for records that it refuses. Without one, it is dlq.TOPIC.back.",
    ),
    key(
        "pull.at.least.once",
        Kind::Bool,
        "false",
        "With pull.back: allow duplicates after a crash, for a cluster without transactions.",
    ),
    key(
        "pull.client",
        Kind::Text,
        "",
        "Settings of librdkafka for the connection to the other cluster, written like forward.client.",
    ),
    key(
        "pull.start",
        Kind::Text,
        "",
        "Where a job without progress begins: latest, earliest, or a time. Without one, it begins with the records from its creation on.",
    ),
    key(
        "pull.overdue",
        Kind::Text,
        "",
        "Action for records that were due before the job began: deliver or drop. Required unless the start is latest.",
    ),
    key(
        "pull.after.ms",
        Kind::Long(0, I64),
        "0",
        "Delay of a pulled record that has no due time of its own, in milliseconds. With 0, the topic's chronos.deliver.after.ms applies.",
    ),
    key(
        "pull.key.is.schedule.key",
        Kind::Bool,
        "false",
        "The record key is the schedule key, and a tombstone cancels.",
    ),
    key(
        "pull.scheduler.headers",
        Kind::Bool,
        "false",
        "With pull.key.is.schedule.key: give records the same headers and key as etf1/kafka-message-scheduler does when it delivers them.",
    ),
    key(
        "pull.tombstones",
        Kind::Text,
        "",
        "With pull.key.is.schedule.key: store a tombstone, or drop it when it has cancelled its key. Without a value, a new job uses store, or drop with pull.scheduler.headers, and an existing job keeps its value.",
    ),
    key(
        "pull.wait.for.inbox",
        Kind::Text,
        "",
        "Deliver a record only when the job has read the inbox up to its due time: true or false. Without a value, a new job uses true, and an existing job keeps its value.",
    ),
    key(
        "pull.job",
        Kind::Text,
        "",
        "Name of the pull job that the settings define. Without one, it has the name of the inbox.",
    ),
];
