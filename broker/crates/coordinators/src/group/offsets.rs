//! The committed offsets of groups. Source: Apache Kafka, `OffsetMetadataManager`.

use common::units::TopicId;

use super::{by_partition::ByPartition, record::OffsetValue};

/// An offset to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The topic.
    pub topic: String,
    /// The id of the topic.
    pub topic_id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The offset from which the group continues.
    pub offset: i64,
    /// The leader epoch of the record before it, or -1.
    pub leader_epoch: i32,
    /// The client's metadata for the offset.
    pub metadata: String,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The offset from which the group continues.
    pub offset: i64,
    /// The leader epoch of the record before it, or -1.
    pub leader_epoch: i32,
    /// The client's metadata for the offset.
    pub metadata: String,
}

impl From<&OffsetValue> for Committed {
    fn from(value: &OffsetValue) -> Self {
        Self {
            offset: value.offset,
            leader_epoch: value.leader_epoch,
            metadata: value.metadata.clone(),
        }
    }
}

/// The committed offsets of a shard.
pub(super) type Offsets = ByPartition<OffsetValue>;
