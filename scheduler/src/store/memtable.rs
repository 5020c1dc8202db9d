//! Keeps the newest timers in memory, and writes them as runs when there are many. They are sorted only when a lookup
//! needs them.

use common::units::TimestampMs;

use super::{
    HoldPlace, StoreError, TimerStore, run::Known, run_places::next_generation, span::Span,
};
use crate::timer_key::TimerKey;

impl TimerStore {
    /// Moves the unsorted timers into the memtable.
    pub(super) fn sort_new_timers(&mut self) {
        self.unsorted_first = None;
        for (key, place) in std::mem::take(&mut self.unsorted) {
            if let Some(before) = self.memtable.insert(key, place) {
                self.count_removed(key, before);
            }
        }
    }

    /// Writes the memtable as runs. Timers that were removed by `pop_due` count as fired: they must be in the log, or
    /// inserted again.
    pub fn flush(&mut self, now: TimestampMs) -> Result<(), StoreError> {
        self.flush_moved()?;
        let done = self.done;
        // Forgets removed keys that no run can have any more.
        self.removed.retain(|key| Some(*key) > done);
        let entries = self.only_unsorted().unwrap_or_else(|| {
            self.sort_new_timers();
            self.unwritten_entries()
        });
        let mut written = Vec::new();
        // The entries are sorted by due time, so those of one span are next to each other.
        let span = |(key, _): &(TimerKey, Known)| Span::of(key.due, now);
        for of_span in entries.chunk_by(|a, b| span(a) == span(b)) {
            let Some(first) = of_span.first() else {
                continue;
            };
            written.extend(self.file(span(first))?.append(of_span)?);
        }
        // The list of runs changes only after all of them are written, so that a failed flush can be repeated.
        for run in &mut self.runs {
            run.info.floor = run.info.floor.max(done);
        }
        self.runs.retain(|run| !run.info.has_fired(None));
        self.runs.extend(written);
        self.generation = next_generation();
        self.done = None;
        // This also frees the memory: a partition without held records should take none.
        self.unsorted = Vec::new();
        self.unsorted_first = None;
        self.memtable.clear();
        self.removed.clear();
        self.ahead.clear();
        self.merge = None;
        Ok(())
    }

    /// Returns the unsorted timers in firing order, if there are no others in memory and each key is there once.
    fn only_unsorted(&mut self) -> Option<Vec<(TimerKey, Known)>> {
        if !self.memtable.is_empty() || !self.removed.is_empty() {
            return None;
        }
        // A stable sort, because the later one of equal keys counts. It is fast if batches came in order.
        self.unsorted.sort_by_key(|(key, _)| *key);
        let is_repeated =
            |pair: &[(TimerKey, HoldPlace)]| matches!(pair, [(a, _), (b, _)] if a == b);
        if self.unsorted.windows(2).any(is_repeated) {
            return None;
        }
        let unsorted = self.unsorted.iter();
        Some(unsorted.map(|(key, place)| (*key, Some(*place))).collect())
    }

    /// Returns all changes that the runs do not have, in firing order: the memtable, and removed keys.
    fn unwritten_entries(&self) -> Vec<(TimerKey, Known)> {
        let mut removed = self.removed.iter().copied().peekable();
        let mut unwritten_entries = Vec::with_capacity(self.memtable.len() + self.removed.len());
        for (key, place) in &self.memtable {
            while let Some(before) = removed.next_if(|taken| taken < key) {
                unwritten_entries.push((before, None));
            }
            removed.next_if_eq(key);
            unwritten_entries.push((*key, Some(*place)));
        }
        unwritten_entries.extend(removed.map(|key| (key, None)));
        unwritten_entries
    }
}
