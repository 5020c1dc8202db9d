//! Held records of open transactions. They are neither listed nor fired before the transaction ends, but a cancel by id reaches them.
//!
//! A commit turns them into ordinary held records. A record that became due while the transaction was open gets the time of the commit
//! marker as its due time. That time is in the log, so a start finds the same due times. An abort drops the records. Their HOLD frames stay
//! in the log until retention removes them, and have no effect.

use std::collections::{BTreeMap, HashMap};

use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::{HoldPlace, TimerEntry, TimerKey};
use storage::control::MarkerKind;

/// The held records of open transactions, by producer id.
#[derive(Debug, Default)]
pub(super) struct Transactional(HashMap<i64, BTreeMap<ScheduleId, TimerEntry>>);

impl Transactional {
    /// Adds held records to their producer's transaction.
    pub(super) fn hold(&mut self, producer_id: i64, timers: impl IntoIterator<Item = TimerEntry>) {
        let by_id = timers.into_iter().map(|entry| (entry.key.id, entry));
        self.0.entry(producer_id).or_default().extend(by_id);
    }

    /// Ends a producer's transaction, whose marker has the time `at`. Returns its held records, sorted by id, if it was committed.
    pub(super) fn end(
        &mut self,
        producer_id: i64,
        kind: MarkerKind,
        at: TimestampMs,
    ) -> Vec<TimerEntry> {
        let held = self.0.remove(&producer_id).unwrap_or_default();
        match kind {
            MarkerKind::Abort => Vec::new(),
            MarkerKind::Commit => held.into_values().map(|entry| armed(entry, at)).collect(),
        }
    }

    /// Returns the record with this id.
    pub(super) fn find(&self, id: ScheduleId) -> Option<&TimerEntry> {
        self.0.values().find_map(|held| held.get(&id))
    }

    /// Returns the record with this id, if it belongs to this producer's transaction.
    pub(super) fn find_of(&self, producer_id: i64, id: ScheduleId) -> Option<&TimerEntry> {
        self.0.get(&producer_id)?.get(&id)
    }

    /// Replaces the given records by what `moved` returns for them, or removes them if it returns `None`. Returns the records that belong to no open
    /// transaction.
    pub(super) fn change(
        &mut self,
        mut records: Vec<TimerEntry>,
        moved: impl Fn(TimerEntry) -> Option<TimerEntry>,
    ) -> Vec<TimerEntry> {
        for held in self.0.values_mut() {
            let own = records.extract_if(.., |record| held.contains_key(&record.key.id));
            for record in own.collect::<Vec<_>>() {
                match moved(record) {
                    Some(entry) => held.insert(record.key.id, entry),
                    None => held.remove(&record.key.id),
                };
            }
        }
        self.0.retain(|_, held| !held.is_empty());
        records
    }

    /// Returns the producers whose open transactions hold records.
    pub(super) fn producers(&self) -> impl Iterator<Item = i64> {
        self.0.keys().copied()
    }

    /// Returns the offset of the first HOLD frame with a record of an open transaction.
    pub(super) fn first_hold(&self) -> Option<Offset> {
        let first = self.0.values().filter_map(|held| held.values().next());
        first.map(|entry| entry.place.hold).min()
    }

    /// Returns the held records of all open transactions.
    pub(super) fn iter(&self) -> impl Iterator<Item = &TimerEntry> {
        self.0.values().flat_map(BTreeMap::values)
    }
}

/// Returns a committed record, which is due at the commit time `at` at the earliest.
fn armed(entry: TimerEntry, at: TimestampMs) -> TimerEntry {
    let TimerEntry { key, place } = entry;
    if key.due.0 >= at.0 {
        return entry;
    }
    TimerEntry {
        key: TimerKey {
            due: DueTime(at.0),
            ..key
        },
        place: HoldPlace {
            moved: true,
            ..place
        },
    }
}
