//! Collects distinct source records in bounded memory. One pass over the dead letters keeps the lowest records, and the next pass continues
//! behind them.

use std::collections::{BTreeMap, BTreeSet};

/// A partition from which a group got records, and the partition of their dead letters.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SharePartition {
    pub(super) group: String,
    pub(super) topic: String,
    pub(super) topic_id: String,
    pub(super) partition: i32,
    pub(super) letter_partition: i32,
}

/// The offset and the leader epoch of a source record, and the offset of its dead letter.
pub(super) type Offsets = (i64, i32, i64);

/// A source record with one of its dead letters.
pub(super) type SourceRecord = (SharePartition, Offsets);

/// The source records of one pass.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) records: BTreeMap<SharePartition, BTreeSet<Offsets>>,
    /// The last record of the previous pass.
    after: Option<SourceRecord>,
    capacity: usize,
    /// The number of insertions, including records that were dropped again.
    inserted: usize,
}

impl Pass {
    pub(super) fn first(capacity: usize) -> Self {
        Self {
            capacity,
            ..Self::default()
        }
    }

    pub(super) fn insert(&mut self, record: SourceRecord) {
        if self.after.as_ref().is_some_and(|after| record <= *after) {
            return;
        }
        let (partition, position) = record;
        if !self.records.entry(partition).or_default().insert(position) {
            return;
        }
        self.inserted += 1;
        if self.inserted > self.capacity
            && let Some(mut last) = self.records.last_entry()
        {
            last.get_mut().pop_last();
            if last.get().is_empty() {
                last.remove();
            }
        }
    }

    /// Returns the next pass, or `None` if this one has dropped no record.
    pub(super) fn into_next(mut self) -> Option<Self> {
        let (partition, mut positions) = self.records.pop_last()?;
        let after = Some((partition, positions.pop_last()?));
        (self.inserted > self.capacity).then(|| Self {
            after,
            ..Self::first(self.capacity)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_record_is_in_exactly_one_pass() {
        for capacity in 1..=6 {
            let (mut next, mut all) = (Some(Pass::first(capacity)), Vec::new());
            while let Some(mut pass) = next {
                for (partition, offset) in [(1, 4), (0, 9), (0, 2), (1, 4), (2, 0), (0, 9), (1, 2)]
                {
                    let source = SharePartition {
                        partition,
                        ..SharePartition::default()
                    };
                    pass.insert((source, (offset, 0, 0)));
                    assert!(pass.records.values().flatten().count() <= capacity);
                }
                for (source, positions) in &pass.records {
                    all.extend(positions.iter().map(|at| (source.partition, at.0)));
                }
                next = pass.into_next();
            }
            assert_eq!(all, [(0, 2), (0, 9), (1, 2), (1, 4), (2, 0)]);
        }
    }
}
