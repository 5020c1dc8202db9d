//! Keeps the timers of one partition. The memory is limited, however many held records there are.
//!
//! New timers are collected in a memtable. When it is full, it is written as sorted runs, into one file per span of due
//! times. The next hundred or so timers of all runs are merged and read ahead. Timers do not move between files: each
//! is written once, and mostly once more when small runs are joined. A file is deleted when all its timers have fired.
//!
//! The store is derived from the log. A [`Checkpoint`] says how far into the log the runs go; later frames are applied
//! again after a start. It must not be written before the log is synced up to its marks. A store that is damaged or
//! ahead of its log is deleted and built again.

mod ahead;
mod block_keys;
mod checkpoint;
mod files;
mod histogram;
mod join;
mod manifest;
mod memtable;
mod merge;
mod moved;
mod open;
mod options;
mod run;
mod run_places;
mod snapshot;
mod span;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque},
    io,
};

use common::units::{DueTime, Offset, ScheduleId};
use thiserror::Error;

pub use self::{
    checkpoint::Checkpoint,
    manifest::{Marks, seal_manifest},
    options::StoreOptions,
    run::seal_block,
    run_places::{RunPlaces, RunReader},
    snapshot::Snapshot,
};
use self::{
    files::SpanFile,
    merge::Merge,
    run::Run,
    snapshot::View,
    span::{FileName, Span},
};
use crate::timer_key::TimerKey;

/// The place of a held record in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HoldPlace {
    /// The base offset of the HOLD frame.
    pub hold: Offset,
    /// The index of the record in that frame.
    pub index: u32,
    /// Whether the record was rescheduled or copied forward, so that the frame at its id does not have its due time.
    pub moved: bool,
    /// The size of the record in the HOLD frame.
    pub bytes: u32,
}

/// The timer of a held record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerEntry {
    /// The position in firing order.
    pub key: TimerKey,
    /// The place in the log.
    pub place: HoldPlace,
}

/// The reason why timers cannot be read or written.
#[derive(Debug, Error)]
pub enum StoreError {
    /// An error of the disk.
    #[error("timer files: {0}")]
    Io(#[from] io::Error),
    /// A block has a wrong checksum. The store must be built again from the log.
    #[error("a timer file is damaged")]
    Damaged,
}

/// The timers of a partition, in firing order.
#[derive(Debug)]
pub struct TimerStore {
    options: StoreOptions,
    memtable: BTreeMap<TimerKey, HoldPlace>,
    /// Timers that are newer than the memtable, in the order of their arrival. Most are written as a run without a
    /// lookup before, so sorting them into a tree would be wasted work.
    unsorted: Vec<(TimerKey, HoldPlace)>,
    /// The first key of `unsorted` in firing order.
    unsorted_first: Option<TimerKey>,
    /// Removed keys that runs may still have. Entries of the memtable are newer.
    removed: BTreeSet<TimerKey>,
    /// All runs. The newest is the last.
    runs: Vec<Run>,
    /// Identifies the content of `runs`: a flush changes it, and a join does not.
    generation: u64,
    files: BTreeMap<Span, SpanFile>,
    next_file: u64,
    /// Files without live runs. The next checkpoint deletes them.
    obsolete: Vec<FileName>,
    /// All timers of the runs up to this key have fired, were removed, or have a newer place in memory. Each run has its own floor in addition.
    done: Option<TimerKey>,
    /// The next timers of the runs behind `done`, read ahead.
    ahead: VecDeque<(TimerKey, HoldPlace)>,
    merge: Option<Merge>,
    /// The newest due times of moved records.
    moved: HashMap<ScheduleId, DueTime>,
    /// The runs with the other ones. The newest is the last.
    moved_runs: Vec<Run>,
    pending: u64,
    pending_bytes: u64,
    /// The number and the size of those timers that are [bookkeeping](crate::BOOKKEEPING).
    bookkeeping: (u64, u64),
    changes: u64,
}

impl TimerStore {
    /// Adds the timer of a committed hold. If the key exists already, the new place counts.
    pub fn insert(&mut self, entry: TimerEntry) {
        self.changes += 1;
        self.pending += 1;
        if entry.place.moved {
            self.moved.insert(entry.key.id, entry.key.due);
        }
        // Otherwise an older timer that was read ahead would be returned after the one in memory.
        self.remove_from_ahead(entry.key);
        self.pending_bytes += u64::from(entry.place.bytes);
        if entry.key.is_bookkeeping() {
            self.bookkeeping = (
                self.bookkeeping.0 + 1,
                self.bookkeeping.1 + u64::from(entry.place.bytes),
            );
        }
        self.unsorted.push((entry.key, entry.place));
        let first = self.unsorted_first.get_or_insert(entry.key);
        *first = entry.key.min(*first);
    }

    /// Removes a timer by its key, as [`TimerStore::remove`] does. Does nothing if there is no such timer.
    pub fn settle(&mut self, key: TimerKey) -> Result<(), StoreError> {
        // Records fire in order, so this is nearly always the first timer, which is already in memory.
        if let Some(first) = self.first_due(key.due)?.filter(|first| first.key == key) {
            self.remove_first(first);
        } else if let Some(place) = self.get(key)? {
            self.remove(TimerEntry { key, place });
        }
        Ok(())
    }

    /// Removes the timer of a record that was fired or cancelled.
    pub fn remove(&mut self, TimerEntry { key, place }: TimerEntry) {
        self.changes += 1;
        self.sort_new_timers();
        self.count_removed(key, place);
        self.moved.remove(&key.id);
        self.remove_from_ahead(key);
        let was_in_memory = self.memtable.remove(&key).is_some();
        if !was_in_memory
            || self
                .runs
                .iter()
                .any(|run| run.info.may_have(key, self.done))
        {
            self.removed.insert(key);
        }
    }

    /// Returns the place of the held record with this key, or `None` if there is none.
    pub fn get(&mut self, key: TimerKey) -> Result<Option<HoldPlace>, StoreError> {
        self.sort_new_timers();
        if let Some(place) = self.memtable.get(&key) {
            return Ok(Some(*place));
        }
        if self.removed.contains(&key) {
            return Ok(None);
        }
        for run in self.runs.iter().rev() {
            if run.info.may_have(key, self.done)
                && let Some(known) = run.get(key)?
            {
                return Ok(known);
            }
        }
        Ok(None)
    }

    fn count_removed(&mut self, key: TimerKey, place: HoldPlace) {
        if key.is_bookkeeping() {
            let (count, bytes) = self.bookkeeping;
            self.bookkeeping = (
                count.saturating_sub(1),
                bytes.saturating_sub(place.bytes.into()),
            );
        }
        self.pending = self.pending.saturating_sub(1);
        self.pending_bytes = self.pending_bytes.saturating_sub(u64::from(place.bytes));
    }

    /// Returns the timers from `from` on that are due before `to`, in firing order, at most `max`. They stay in the
    /// store.
    pub fn scan(
        &mut self,
        from: TimerKey,
        to: DueTime,
        max: usize,
    ) -> Result<Vec<TimerEntry>, StoreError> {
        let mut found = Vec::new();
        self.for_each(from, to, &mut |entry| {
            found.push(entry);
            found.len() < max
        })?;
        Ok(found)
    }

    /// Calls `each` for the timers from `from` on that are due before `to`, in firing order, until it returns false.
    pub fn for_each(
        &mut self,
        from: TimerKey,
        to: DueTime,
        each: &mut dyn FnMut(TimerEntry) -> bool,
    ) -> Result<(), StoreError> {
        self.sort_new_timers();
        let view = View {
            memtable: &self.memtable,
            removed: &self.removed,
            runs: &self.runs,
            done: self.done,
        };
        view.for_each(from, to, each)
    }

    /// Returns a copy of the current state, which can be read while the store changes. Copies all timers in memory.
    pub fn snapshot(&mut self) -> Snapshot {
        self.sort_new_timers();
        Snapshot {
            memtable: self.memtable.clone(),
            removed: self.removed.clone(),
            runs: self.runs.clone(),
            done: self.done,
            bookkeeping: self.bookkeeping.0,
        }
    }

    /// Changes the place of a held record that was copied forward.
    pub fn relocate(&mut self, entry: TimerEntry, to: HoldPlace) {
        let id = entry.key.id;
        let has_written_time = entry.place.moved && !self.moved.contains_key(&id);
        self.remove(entry);
        self.insert(TimerEntry { place: to, ..entry });
        if has_written_time {
            self.moved.remove(&id);
        }
    }

    /// Raises the oldest known HOLD of the runs to `below`, after a full scan of `seen` found none below it.
    pub fn none_below(&mut self, seen: &Snapshot, below: Offset) {
        let seen: HashSet<_> = seen.runs.iter().map(|run| run.info.name()).collect();
        for run in &mut self.runs {
            if seen.contains(&run.info.name()) {
                let oldest = &mut run.info.oldest_hold;
                *oldest = oldest.map(|hold| hold.max(below));
            }
        }
        self.changes += 1;
    }

    /// Returns a lower limit for the offset of the oldest HOLD frame that still has a held record.
    pub fn oldest_hold(&self) -> Option<Offset> {
        let unsorted = self.unsorted.iter().map(|(_, place)| place.hold);
        let in_memory = self
            .memtable
            .values()
            .map(|place| place.hold)
            .chain(unsorted);
        let on_disk = self
            .runs
            .iter()
            .filter(|run| !run.info.has_fired(self.done));
        in_memory
            .chain(on_disk.filter_map(|run| run.info.oldest_hold))
            .min()
    }

    /// Returns the options of the store.
    pub fn options(&self) -> &StoreOptions {
        &self.options
    }

    /// Returns the number of held records.
    pub fn len(&self) -> usize {
        usize::try_from(self.pending).unwrap_or(usize::MAX)
    }

    /// Returns the size of all held records in their HOLD frames.
    pub fn bytes(&self) -> u64 {
        self.pending_bytes
    }

    /// Returns how much of [`Self::len`] and of [`Self::bytes`] belongs to [bookkeeping](crate::BOOKKEEPING) timers.
    pub fn bookkeeping(&self) -> (u64, u64) {
        self.bookkeeping
    }

    /// Returns the number of timers in memory.
    pub fn in_memory(&self) -> usize {
        self.unsorted.len() + self.memtable.len() + self.removed.len() + self.ahead.len()
    }

    /// Returns whether there are no held records.
    pub fn is_empty(&self) -> bool {
        self.pending == 0
    }

    /// Returns the number of changes after the last checkpoint.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// Returns whether the memtable should be written.
    pub fn is_full(&self) -> bool {
        self.unsorted.len() + self.memtable.len() + self.removed.len() >= self.options.memtable_max
    }
}

#[cfg(test)]
mod tests;
