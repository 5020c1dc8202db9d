//! Held records of open transactions. They are not read, cancelled or fired before the transaction ends.
//!
//! A commit turns them into ordinary held records. A record that became due while the transaction was open gets the time of the commit
//! marker as its due time. That time is in the log, so a start finds the same due times. An abort drops the records. Their HOLD frames stay
//! in the log until retention removes them, and have no effect.

use std::collections::HashMap;

use scheduler::{HoldPlace, TimerEntry, TimerKey};
use storage::{
    control::MarkerKind,
    units::{DueTime, Offset, TimestampMs},
};

/// The held records of open transactions, by producer id.
#[derive(Debug, Default)]
pub(super) struct Transactional(HashMap<i64, Vec<TimerEntry>>);

impl Transactional {
    /// Adds held records to their producer's transaction.
    pub(super) fn hold(&mut self, producer_id: i64, timers: impl IntoIterator<Item = TimerEntry>) {
        self.0.entry(producer_id).or_default().extend(timers);
    }

    /// Ends a producer's transaction, whose marker has the time `at`. Returns its held records if it was committed.
    pub(super) fn end(
        &mut self,
        producer_id: i64,
        kind: MarkerKind,
        at: TimestampMs,
    ) -> Vec<TimerEntry> {
        let held = self.0.remove(&producer_id).unwrap_or_default();
        match kind {
            MarkerKind::Abort => Vec::new(),
            MarkerKind::Commit => held.into_iter().map(|entry| armed(entry, at)).collect(),
        }
    }

    /// Returns the offset of the first HOLD frame with a record of an open transaction.
    pub(super) fn first_hold(&self) -> Option<Offset> {
        self.iter().map(|entry| entry.place.hold).min()
    }

    /// Returns the held records of all open transactions.
    pub(super) fn iter(&self) -> impl Iterator<Item = &TimerEntry> {
        self.0.values().flatten()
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
