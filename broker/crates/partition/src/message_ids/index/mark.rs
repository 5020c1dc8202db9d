//! The mark that the index keeps for each partition.

use common::units::{Offset, PartitionKey};
use kafka_compat::message_ids::MessageIdHash;
use storage::kv::runs::Owner;
use uuid::Uuid;

/// The names of the marks of partitions begin with this.
pub(super) const PARTITION: &[u8] = b"p";

/// How much of a partition's log the index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The number that stands for the partition in the index.
    pub owner: Owner,
    /// The index has the ids of all records below this offset.
    pub covered_to: Offset,
    /// When the mark was written.
    pub at_ms: i64,
    /// When the first id of the partition was taken.
    pub since_ms: i64,
    /// The hash function of ids that were copied from another node; `None` stands for that of this index.
    pub hash: Option<MessageIdHash>,
}

impl Mark {
    pub(super) fn encode(&self) -> Vec<u8> {
        let numbers = [self.covered_to.0, self.at_ms, self.since_ms];
        let numbers = numbers.into_iter().flat_map(i64::to_be_bytes);
        self.owner
            .0
            .to_be_bytes()
            .into_iter()
            .chain(numbers)
            .chain(self.hash.into_iter().flat_map(|hash| hash.key))
            .collect()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (owner, rest) = bytes.split_first_chunk::<4>()?;
        let (numbers, key) = rest.split_at_checked(24)?;
        let (numbers, _) = numbers.as_chunks();
        let mut numbers = numbers.iter().copied().map(i64::from_be_bytes);
        Some(Self {
            owner: Owner(u32::from_be_bytes(*owner)),
            covered_to: Offset(numbers.next()?),
            at_ms: numbers.next()?,
            since_ms: numbers.next()?,
            hash: key.first_chunk().map(|key| MessageIdHash { key: *key }),
        })
    }
}

pub(super) fn mark_name(partition: PartitionKey) -> Vec<u8> {
    let mut name = PARTITION.to_vec();
    name.extend_from_slice(partition.topic.as_bytes());
    name.extend_from_slice(&partition.index.to_be_bytes());
    name
}

pub(super) fn partition_of(name: &[u8]) -> Option<PartitionKey> {
    let (topic, index) = name.split_first_chunk::<16>()?;
    Some(PartitionKey {
        topic: Uuid::from_bytes(*topic),
        index: i32::from_be_bytes(*index.first_chunk()?),
    })
}
