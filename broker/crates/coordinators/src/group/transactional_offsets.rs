//! Offsets that open transactions commit. Source: Apache Kafka, `OffsetMetadataManager.pendingTransactionalOffsets`.
//!
//! If several transactions commit an offset for the same partition, the last one in the log wins, in whatever order the transactions end.
//! Compaction keeps that one, too, so a restart has the same result.

use std::collections::HashMap;

use super::{by_partition::ByPartition, record::OffsetValue};

/// Offsets of open transactions.
#[derive(Debug, Default)]
pub(super) struct TransactionalOffsets {
    /// Pending offsets of each partition, in the order of the log.
    pending: ByPartition<Vec<Pending>>,
    /// The partitions that each producer's open transaction commits offsets for.
    partitions: HashMap<i64, Vec<GroupPartition>>,
}

/// An offset that takes effect when its transaction is committed.
#[derive(Debug)]
struct Pending {
    producer_id: i64,
    /// `None` if an offset that is later in the log was committed meanwhile.
    value: Option<OffsetValue>,
}

/// A partition that a group commits offsets for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GroupPartition {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) partition: i32,
}

impl TransactionalOffsets {
    /// Adds an offset to a producer's transaction. It replaces an earlier one for the same partition.
    pub(super) fn add(&mut self, producer_id: i64, key: GroupPartition, value: OffsetValue) {
        let GroupPartition {
            group,
            topic,
            partition,
        } = &key;
        let added = Pending {
            producer_id,
            value: Some(value),
        };
        let is_first = match self.pending.get_mut(group, topic, *partition) {
            None => {
                let pending = vec![added];
                self.pending
                    .insert(group, topic.clone(), *partition, pending);
                true
            }
            Some(pending) => {
                let before = pending.len();
                pending.retain(|earlier| earlier.producer_id != producer_id);
                let is_first = pending.len() == before;
                pending.push(added);
                is_first
            }
        };
        if is_first {
            self.partitions.entry(producer_id).or_default().push(key);
        }
    }

    /// Ends a producer's transaction. Returns the offsets that take effect.
    pub(super) fn end(
        &mut self,
        producer_id: i64,
        commits: bool,
    ) -> Vec<(GroupPartition, OffsetValue)> {
        let partitions = self.partitions.remove(&producer_id).unwrap_or_default();
        let mut committed = Vec::new();
        for key in partitions {
            let GroupPartition {
                group,
                topic,
                partition,
            } = &key;
            let Some(pending) = self.pending.get_mut(group, topic, *partition) else {
                continue;
            };
            let Some(at) = pending.iter().position(|p| p.producer_id == producer_id) else {
                continue;
            };
            let value = pending.remove(at).value.filter(|_| commits);
            if value.is_some() {
                for earlier in pending.iter_mut().take(at) {
                    earlier.value = None;
                }
            }
            if pending.is_empty() {
                self.pending.remove(group, topic, *partition);
            }
            committed.extend(value.map(|value| (key, value)));
        }
        committed
    }

    /// Invalidates a partition's pending offsets, because a later one was committed without a transaction.
    pub(super) fn invalidate(&mut self, group: &str, topic: &str, partition: i32) {
        let pending = self.pending.get_mut(group, topic, partition);
        for earlier in pending.into_iter().flatten() {
            earlier.value = None;
        }
    }

    /// Removes a partition's offsets from all open transactions.
    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: i32) {
        self.pending.remove(group, topic, partition);
    }

    /// Returns whether an open transaction commits an offset for a partition.
    pub(super) fn has(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.pending.get(group, topic, partition).is_some()
    }

    /// Returns the last offset of a partition that takes effect if its transaction is committed.
    pub(super) fn last(&self, group: &str, topic: &str, partition: i32) -> Option<&OffsetValue> {
        let pending = self.pending.get(group, topic, partition)?;
        pending
            .iter()
            .rev()
            .find_map(|pending| pending.value.as_ref())
    }

    /// Returns whether an open transaction commits offsets for a group.
    pub(super) fn has_group(&self, group: &str) -> bool {
        self.pending.has_group(group)
    }

    /// Returns the partitions that open transactions commit offsets for in a group.
    pub(super) fn partitions(&self, group: &str) -> impl Iterator<Item = (String, i32)> {
        self.pending.partitions(group)
    }
}
