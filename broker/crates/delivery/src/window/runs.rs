//! The unfinished records of a window, as runs of offsets that have the same state, and the ends of their locks.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Range,
};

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
    /// The number of acquired records, by the end of their locks. All records of a fetch share one entry.
    locks: BTreeMap<i64, i64>,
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
        let Range { mut start, end } = offsets;
        if start >= end {
            return;
        }
        let mut near = self.by_end.range_mut(start..).peekable();
        let before = near.next_if(|(at, _)| **at == start).map(|(_, run)| *run);
        let old = near
            .next()
            .filter(|(_, (first, _))| *first < end)
            .map(|(_, run)| {
                let old = *run;
                // Its rest begins here. An empty one is replaced or removed below.
                run.0 = end;
                old
            });
        for (record, change) in [
            (old.map(|(_, record)| record), start - end),
            (new, end - start),
        ] {
            if let Some(record) = record {
                self.count(record, change);
            }
        }
        let head = old.filter(|(first, _)| *first < start);
        if let Some((first, _)) = head.or(before).filter(|(_, record)| Some(*record) == new) {
            self.by_end.remove(&start);
            start = first;
        } else if let Some(head) = head {
            self.by_end.insert(start, head);
        }
        match new {
            Some(new) => self.by_end.insert(end, (start, new)),
            None => self.by_end.remove(&end),
        };
    }

    /// Returns the runs whose locks are over.
    pub(super) fn expired(&self, now: i64) -> Vec<(Range<i64>, Record)> {
        if self.next_expiry().is_none_or(|first| first > now) {
            return Vec::new();
        }
        self.within(super::ALL)
            .filter(
                |(_, record)| matches!(record.lock, Lock::Acquired { until, .. } if until <= now),
            )
            .collect()
    }

    /// Returns when the first lock is over; `None` if no record is acquired.
    pub(super) fn next_expiry(&self) -> Option<i64> {
        self.locks.keys().next().copied()
    }

    /// Panics if runs overlap, or if the counts do not fit them.
    #[cfg(test)]
    pub(super) fn assert_invariants(&self) {
        let mut counted = Self::default();
        let mut last_end = 0;
        for (end, (start, record)) in &self.by_end {
            assert!(
                last_end <= *start && start < end,
                "each record is in one run"
            );
            last_end = *end;
            counted.count(*record, end - start);
        }
        assert_eq!(counted.locks, self.locks, "each lock has its expiry");
        assert_eq!(counted.records, self.records);
        assert_eq!(counted.parked_records, self.parked_records);
    }

    fn count(&mut self, record: Record, change: i64) {
        if record.is_parked {
            self.parked_records += change;
        } else {
            self.records += change;
        }
        assert!(
            self.records >= 0 && self.parked_records >= 0,
            "a change of a window lies within one run"
        );
        if let Lock::Acquired { until, .. } = record.lock {
            match self.locks.entry(until) {
                Entry::Occupied(count) if count.get() + change == 0 => drop(count.remove()),
                count => *count.or_default() += change,
            }
        }
    }
}
