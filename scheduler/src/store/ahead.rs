//! Finds the next due timers: those of the runs, which are read ahead, and those in memory.

use common::units::{DueTime, TimestampMs};

use super::{StoreError, TimerEntry, TimerStore, merge::Merge};
use crate::timer_key::TimerKey;

/// The number of removed timers that one step of reading ahead skips, for each timer that it may read. After a bulk cancel there are millions,
/// and deliveries wait while they are skipped.
const SKIPPED_PER_TIMER: usize = 16;

impl TimerStore {
    /// Returns the due time of the first record, or an earlier time if many removed timers lie before it.
    pub fn next_due(&mut self) -> Result<Option<DueTime>, StoreError> {
        let unread_from = self.read_ahead()?;
        let first = self.first_known().map(|entry| entry.key.due);
        Ok(first.into_iter().chain(unread_from).min())
    }

    /// Removes timers that are due at `now`, at most `max`, and returns them in firing order.
    pub fn pop_due(&mut self, now: TimestampMs, max: usize) -> Result<Vec<TimerEntry>, StoreError> {
        let mut due = Vec::new();
        while due.len() < max {
            let first = match self.first_due(DueTime(now.0)) {
                // Timers that are already removed must not be lost. The next call returns the error.
                Err(_) if !due.is_empty() => break,
                first => first?,
            };
            let Some(entry) = first else {
                break;
            };
            self.remove_first(entry);
            due.push(entry);
        }
        Ok(due)
    }

    /// Removes the timer that [`TimerStore::first_due`] has returned.
    pub(super) fn remove_first(&mut self, entry: TimerEntry) {
        // A timer is never both in the memtable and read ahead: `insert` removes it from the timers that are read
        // ahead.
        if self
            .ahead
            .pop_front_if(|(key, _)| *key == entry.key)
            .is_none()
        {
            self.memtable.remove(&entry.key);
        }
        if entry.place.moved {
            self.moved.remove(&entry.key.id);
        }
        self.done = self.done.max(Some(entry.key));
        self.count_removed(entry.key, entry.place);
        self.changes += 1;
    }

    /// Returns the first timer, if it is due at `now`.
    pub fn first_due(&mut self, now: DueTime) -> Result<Option<TimerEntry>, StoreError> {
        while self.done.is_none_or(|done| done.due <= now) && self.read_ahead()?.is_some() {}
        Ok(self.first_known().filter(|entry| entry.key.due <= now))
    }

    /// Returns the first of the timers that are in memory or read ahead.
    fn first_known(&mut self) -> Option<TimerEntry> {
        if let Some(unsorted) = self.unsorted_first {
            let memory = self.memtable.first_key_value().map(|(key, _)| *key);
            let disk = self.ahead.front().map(|(key, _)| *key);
            if [memory, disk]
                .into_iter()
                .flatten()
                .all(|key| unsorted <= key)
            {
                self.sort_new_timers();
            }
        }
        let on_disk = self.ahead.front().copied();
        let in_memory = self
            .memtable
            .first_key_value()
            .map(|(key, place)| (*key, *place));
        let first = [on_disk, in_memory]
            .into_iter()
            .flatten()
            .min_by_key(|(key, _)| *key);
        first.map(|(key, place)| TimerEntry { key, place })
    }

    /// Removes a key from the timers that are read ahead, because the memory has newer information about it.
    pub(super) fn remove_from_ahead(&mut self, key: TimerKey) {
        if let Ok(at) = self.ahead.binary_search_by_key(&key, |(key, _)| *key) {
            self.ahead.remove(at);
        }
    }

    /// Reads timers of the runs ahead, if none are left and the runs have more. If the step finds only removed timers, returns the due time that
    /// it has reached. Later steps do not read them again, and a checkpoint deletes their files.
    pub fn read_ahead(&mut self) -> Result<Option<DueTime>, StoreError> {
        if !self.ahead.is_empty() || self.runs.is_empty() {
            return Ok(None);
        }
        self.sort_new_timers();
        let (runs, done) = (&self.runs, self.done);
        let merge = self.merge.get_or_insert_with(|| Merge::new(runs, done));
        let mut skips = SKIPPED_PER_TIMER * self.options.ahead_max;
        while self.ahead.len() < self.options.ahead_max && skips > 0 {
            let (key, known) = match merge.next() {
                Ok(Some(next)) => next,
                Ok(None) => return Ok(None),
                Err(error) => {
                    // The merge has lost its position in a run. The next one begins behind the last fired timer.
                    self.merge = None;
                    self.ahead.clear();
                    return Err(error);
                }
            };
            if let Some(place) = known
                && !self.memtable.contains_key(&key)
                && !self.removed.contains(&key)
            {
                self.ahead.push_back((key, place));
            } else {
                skips -= 1;
                if self.ahead.is_empty() {
                    self.done = self.done.max(Some(key));
                }
            }
        }
        Ok(self
            .done
            .filter(|_| self.ahead.is_empty())
            .map(|done| done.due))
    }
}
