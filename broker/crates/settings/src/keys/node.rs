//! The settings of the node, and of topics that clients create.

use super::key::{Key, dynamic, key};
use crate::kind::{I32, Kind};

pub(super) const KEYS: [Key; 9] = [
    key(
        "node.id",
        Kind::Int(0, I32),
        "1",
        "This node's id in the cluster.",
    ),
    key("log.dirs", Kind::Text, "./data", "The data folder."),
    key(
        "log.format",
        Kind::OneOf(&["text", "json"]),
        "text",
        "Format of the node's log lines.",
    ),
    key(
        crate::shared_names::VARIABLES_ENABLE,
        Kind::Bool,
        "false",
        "Also read settings from the variables of Kafka's images: KAFKA_NODE_ID or KAFKA_CFG_NODE_ID for node.id. Variables with CHRONOS_ win over them.",
    ),
    key(
        "num.partitions",
        Kind::Int(1, I32),
        "1",
        "Number of partitions of a new topic if the client does not set it.",
    ),
    key(
        "default.replication.factor",
        Kind::Int(1, I32),
        "1",
        "Number of replicas of a new topic if the client does not set it. If this is not set either, a cluster uses up to 3.",
    ),
    key(
        "auto.create.topics.enable",
        Kind::Bool,
        "true",
        "Create a missing topic when a client asks for it.",
    ),
    key(
        "delete.topic.enable",
        Kind::Bool,
        "true",
        "Allow clients to delete topics.",
    ),
    dynamic(
        "unclean.leader.election.enable",
        Kind::Bool,
        "false",
        "Allow a replica that lacks records to become the leader.",
    ),
];
