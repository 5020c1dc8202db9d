//! A small client of Kafka's protocol for requests that librdkafka does not offer, such as those about groups and transactions, and for benchmarks
//! in which a client library would be the bottleneck.
//!
//! The codec of `kafka-protocol` trusts the lengths in a response: the user chose the broker. Bytes written by members of groups are not trusted;
//! [`assigned_partitions`] decodes them with checks.

mod assignment;
mod cluster;
mod code;
mod connection;
mod lists;
mod login;
mod offsets;
mod settings;
mod topics;

pub use assignment::assigned_partitions;
pub use cluster::{Cluster, CoordinatorKind, TopicInfo, TopicPartition};
pub use code::{Code, denied};
pub use connection::Connection;
pub use lists::{CoordinatorResponse, Listing};
pub use offsets::{EARLIEST, EpochEnd, LATEST};
pub use settings::{BROKER, GROUP, TOPIC, settings_request};
pub use topics::{create_topic, timeout_ms};

use kafka_protocol::{
    messages::{GroupId, TopicName, TransactionalId},
    protocol::StrBytes,
};

/// The client id of all requests.
pub const CLIENT_ID: &str = "chronosctl";

/// Converts a string to the codec's type.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Converts a topic name to the codec's type.
pub fn topic(name: &str) -> TopicName {
    TopicName(text(name))
}

/// Converts a group id to the codec's type.
pub fn group(id: &str) -> GroupId {
    GroupId(text(id))
}

/// Converts a transactional id to the codec's type.
pub fn transactional(id: &str) -> TransactionalId {
    TransactionalId(text(id))
}
