//! Reads the timers of one moment in firing order.

use std::collections::{BTreeMap, BTreeSet};

use common::units::{DueTime, ScheduleId};

use super::{HoldPlace, StoreError, TimerEntry, merge::Merge, run::Run};
use crate::timer_key::TimerKey;

/// A copy of the state of a store. The runs stay readable, even if their files are deleted.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub(super) memtable: BTreeMap<TimerKey, HoldPlace>,
    pub(super) removed: BTreeSet<TimerKey>,
    pub(super) runs: Vec<Run>,
    pub(super) done: Option<TimerKey>,
    /// The number of bookkeeping timers.
    pub(super) bookkeeping: u64,
}

impl Snapshot {
    /// Adds timers to the snapshot.
    #[must_use]
    pub fn with(mut self, others: impl IntoIterator<Item = TimerEntry>) -> Self {
        let others = others.into_iter().map(|entry| (entry.key, entry.place));
        self.memtable.extend(others);
        self
    }

    /// Calls `each` for the timers from `from` on that are due before `to`, in firing order, until it returns false.
    /// Blocks on the disk.
    pub fn for_each(
        &self,
        from: TimerKey,
        to: DueTime,
        each: &mut dyn FnMut(TimerEntry) -> bool,
    ) -> Result<(), StoreError> {
        let view = View {
            memtable: &self.memtable,
            removed: &self.removed,
            runs: &self.runs,
            done: self.done,
        };
        view.for_each(from, to, each)
    }
}

/// A borrowed state of a store. The memtable is newer than the removed keys, and these are newer than the runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct View<'a> {
    pub(super) memtable: &'a BTreeMap<TimerKey, HoldPlace>,
    pub(super) removed: &'a BTreeSet<TimerKey>,
    pub(super) runs: &'a [Run],
    pub(super) done: Option<TimerKey>,
}

impl View<'_> {
    pub(super) fn for_each(
        &self,
        from: TimerKey,
        to: DueTime,
        each: &mut dyn FnMut(TimerEntry) -> bool,
    ) -> Result<(), StoreError> {
        // The merge begins behind this key.
        let before = TimerKey {
            due: from.due,
            id: ScheduleId(from.id.0.saturating_sub(1)),
        };
        let mut merge = Merge::new(self.runs, self.done.max(Some(before)));
        let mut memory = self
            .memtable
            .range(from..)
            .map(|(key, place)| (*key, *place));
        let mut in_memory = memory.next();
        let mut on_disk = self.next_live(&mut merge, to)?;
        loop {
            let first = [in_memory, on_disk]
                .into_iter()
                .flatten()
                .min_by_key(|(key, _)| *key);
            let Some((key, place)) = first.filter(|(key, _)| key.due < to) else {
                return Ok(());
            };
            if !each(TimerEntry { key, place }) {
                return Ok(());
            }
            if in_memory.is_some_and(|(at, _)| at == key) {
                in_memory = memory.next();
            } else {
                on_disk = self.next_live(&mut merge, to)?;
            }
        }
    }

    /// Returns the next timer of the runs before `to` that was not removed and is not in the memtable.
    fn next_live(
        &self,
        merge: &mut Merge,
        to: DueTime,
    ) -> Result<Option<(TimerKey, HoldPlace)>, StoreError> {
        while let Some((key, known)) = merge.next()?.filter(|(key, _)| key.due < to) {
            if let Some(place) = known
                && !self.memtable.contains_key(&key)
                && !self.removed.contains(&key)
            {
                return Ok(Some((key, place)));
            }
        }
        Ok(None)
    }
}
