//! The unfinished records of a window, as runs of offsets that have the same state, and the timers of their locks.

use std::{collections::BTreeMap, ops::Range};

use scheduler::TimingWheel;
use serde::{Deserialize, Serialize};

/// Identifies the holder of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Identifies a session or a subscription.
    pub member: u64,
    /// Tells the tries of a subscription apart. 0 for a session.
    pub attempt: u64,
}

impl Holder {
    pub(crate) const fn of_session(member: u64) -> Self {
        Self { member, attempt: 0 }
    }

    pub(crate) fn is_subscription(self) -> bool {
        self.attempt != 0
    }
}

/// The state of an unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The deliveries that have ended.
    pub(super) failures: i16,
    /// Whether the record is stored in a page. It stays parked until it is finished.
    pub(super) is_parked: bool,
    /// Whether it is served from its page, and not from the log.
    pub(super) is_copy: bool,
    pub(super) lock: Lock,
}

impl Record {
    /// A record before its first try.
    pub(super) const NEW: Self = Self {
        failures: 0,
        is_parked: false,
        is_copy: false,
        lock: Lock::Free { version: 0 },
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lock {
    /// The record can be acquired once this version of the window is committed.
    Free { version: u64 },
    /// A member has the record until this time.
    Acquired { holder: Holder, until: i64 },
}

#[derive(Debug, Default)]
pub(super) struct Runs {
    /// The first offset and the state of each run, by its end.
    by_end: BTreeMap<i64, (i64, Record)>,
    /// The ends of the runs that are acquired.
    locks: TimingWheel<i64>,
    records: i64,
    parked_records: i64,
}

impl Runs {
    /// Returns the number of parked records.
    pub(super) fn parked_records(&self) -> i64 {
        self.parked_records
    }

    /// Returns the number of the other records.
    pub(super) fn records(&self) -> i64 {
        self.records
    }

    /// Returns the parts of runs that lie in `span`, ascending.
    pub(super) fn within(&self, span: Range<i64>) -> impl Iterator<Item = (Range<i64>, Record)> {
        let runs = self.by_end.range(span.start.saturating_add(1)..);
        runs.map(move |(end, (start, record))| {
            (span.start.max(*start)..span.end.min(*end), *record)
        })
        .take_while(|(offsets, _)| !offsets.is_empty())
    }

    pub(super) fn get(&self, offset: i64) -> Option<Record> {
        self.within(offset..offset.saturating_add(1))
            .next()
            .map(|(_, record)| record)
    }

    /// Sets the state of offsets that are new or lie in one run. `None` finishes them.
    pub(super) fn set(&mut self, offsets: Range<i64>, new: Option<Record>) {
        let next = self.by_end.range(offsets.end..).next();
        if let Some((&end, &(start, old))) = next.filter(|(_, (start, _))| *start < offsets.end) {
            self.remove(start..end);
            self.insert(start..offsets.start, old);
            self.insert(offsets.end..end, old);
        }
        if let Some(new) = new {
            self.insert(offsets, new);
        }
    }

    /// Returns a run whose lock is over. The caller must set its state.
    pub(super) fn pop_expired(&mut self, now: i64) -> Option<(Range<i64>, Record)> {
        let end = self.locks.pop(now)?;
        self.by_end
            .get(&end)
            .map(|(start, record)| (*start..end, *record))
    }

    /// Returns when the first lock can be over; `None` if no record is acquired.
    pub(super) fn next_expiry(&self) -> Option<i64> {
        self.locks.next()
    }

    fn insert(&mut self, mut offsets: Range<i64>, record: Record) {
        if offsets.is_empty() {
            return;
        }
        if let Some(&(start, _)) = self
            .by_end
            .get(&offsets.start)
            .filter(|(_, before)| *before == record)
        {
            self.remove(start..offsets.start);
            offsets.start = start;
        }
        if let Lock::Acquired { until, .. } = record.lock {
            self.locks.set(offsets.end, until);
        }
        *self.count_of(record) += offsets.end - offsets.start;
        self.by_end.insert(offsets.end, (offsets.start, record));
    }

    fn remove(&mut self, run: Range<i64>) {
        if let Some((_, record)) = self.by_end.remove(&run.end) {
            *self.count_of(record) -= run.end - run.start;
        }
        self.locks.cancel(&run.end);
    }

    fn count_of(&mut self, record: Record) -> &mut i64 {
        if record.is_parked {
            &mut self.parked_records
        } else {
            &mut self.records
        }
    }
}
