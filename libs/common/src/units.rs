//! Types for the numbers and ids of logs, so that the compiler notices if an offset is used as a time.
//!
//! Only code that reads or writes requests and files uses the plain `i64` in `.0`.

use std::{fmt, num::ParseIntError, str::FromStr};

use serde::{Deserialize, Serialize};

/// The id of a topic (KIP-516). If a topic is deleted and created again with the same name, it gets a new id.
pub type TopicId = uuid::Uuid;

/// Identifies a partition by its topic's id, not by the topic's name: a topic that is created again has other partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PartitionKey {
    /// The id of the topic.
    pub topic: TopicId,
    /// The number of the partition in its topic, from 0.
    pub index: i32,
}

/// Identifies a producer as Kafka does: by an id, and an epoch that fences earlier instances with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Producer {
    /// The producer id.
    pub id: i64,
    /// The producer epoch.
    pub epoch: i16,
}

/// The id of a node, `node.id`. Kafka calls it the broker id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub i32);

impl NodeId {
    /// Stands for no node in Kafka's protocol and in the gRPC API.
    pub const NONE: Self = Self(-1);
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Messages print lists of nodes as `[1, 2]`.
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for NodeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $raw);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The offset of a record in its partition.
    Offset(i64)
}
number! {
    /// The leader epoch of a partition. The leader sets it in each batch that it appends (KIP-101).
    LeaderEpoch(i32)
}
number! {
    /// Milliseconds since the Unix epoch, UTC.
    TimestampMs(i64)
}
number! {
    /// Identifies a held record. It is the offset that was reserved for the record.
    ScheduleId(i64)
}
number! {
    /// The delivery time of a held record, in milliseconds since the Unix epoch, UTC.
    DueTime(i64)
}

impl DueTime {
    /// The due time of a paused schedule: the start of the year 9000.
    pub const PAUSED: Self = Self(221_845_392_000_000);
    /// The due time of a record that is set aside: the start of the year 9999.
    pub const SET_ASIDE: Self = Self(253_370_764_800_000);
}

impl Offset {
    /// Returns this offset plus `count`.
    #[must_use]
    pub fn plus(self, count: i64) -> Self {
        Self(self.0.saturating_add(count))
    }
}
