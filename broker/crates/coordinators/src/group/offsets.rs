//! The committed offsets of groups. Source: Apache Kafka, `OffsetMetadataManager`.

use std::collections::HashSet;

use storage::units::TopicId;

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

/// When the retention time `offsets.retention.minutes` of an offset begins.
pub(super) enum KeptSince {
    /// Never: the group is in use.
    Used,
    /// When the last member left the group, or when the offset was committed, if that was later.
    Empty(i64),
    /// When the offset was committed.
    Commit,
    /// When the offset was committed. Offsets of topics that the group is subscribed to do not expire.
    CommitUnlessRead(HashSet<String>),
}

impl Offsets {
    /// Returns the partitions of a group whose offsets have expired.
    pub(super) fn expired(
        &self,
        group: &str,
        since: &KeptSince,
        retention_ms: i64,
        now_ms: i64,
    ) -> Vec<(String, i32)> {
        let mut expired = Vec::new();
        for (topic, of_topic) in self.of(group) {
            for (partition, value) in of_topic {
                let from = match since {
                    KeptSince::Used => continue,
                    KeptSince::CommitUnlessRead(read) if read.contains(topic) => continue,
                    KeptSince::Empty(empty) => value.committed_ms.max(*empty),
                    KeptSince::Commit | KeptSince::CommitUnlessRead(_) => value.committed_ms,
                };
                let until = if value.expires_ms >= 0 {
                    value.expires_ms
                } else {
                    from.saturating_add(retention_ms)
                };
                if now_ms >= until {
                    expired.push((topic.clone(), *partition));
                }
            }
        }
        expired
    }
}
