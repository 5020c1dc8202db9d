//! Finds the due times of moved records by their ids. The first HOLD of a rescheduled record has another time, and that of a copied one is gone.
//!
//! The newest due times are in memory. When there are many, they are written as a run that is sorted by id, into a file of its own. Nothing is
//! removed from such a run, so it can have a settled record; only the timers say whether a record is held.

use std::{collections::HashMap, mem};

use common::units::{DueTime, Offset, ScheduleId};

use super::{HoldPlace, StoreError, TimerStore, run::Run, span::Span};
use crate::timer_key::TimerKey;

fn key_of(id: ScheduleId) -> TimerKey {
    TimerKey {
        id,
        ..TimerKey::FIRST
    }
}

impl TimerStore {
    /// Returns the due time of a held record if that was moved, and else `None`. For a settled record, returns `None` or an earlier answer.
    /// May read from the disk.
    pub fn moved_to(&self, id: ScheduleId) -> Result<Option<DueTime>, StoreError> {
        if let Some(due) = self.moved.get(&id) {
            return Ok(Some(*due));
        }
        for run in self.moved_runs.iter().rev() {
            if run.info.may_have(key_of(id), None)
                && let Some(Some(place)) = run.get(key_of(id))?
            {
                return Ok(Some(DueTime(place.hold.0)));
            }
        }
        Ok(None)
    }

    /// Drops the runs that are not needed any more, and writes the due times in memory if there are many.
    pub(super) fn flush_moved(&mut self) -> Result<(), StoreError> {
        match self.drop_moved_runs() {
            // The reader that needs the damaged timers builds the store again.
            Err(StoreError::Damaged) => {}
            dropped => dropped?,
        }
        if self.moved.len() >= self.options.moved_max {
            let times = self.moved.iter().map(|(id, due)| (*id, *due));
            let run = self.write_moved(times.collect())?;
            self.moved_runs.extend(run);
            self.moved = HashMap::new();
        }
        Ok(())
    }

    fn drop_moved_runs(&mut self) -> Result<(), StoreError> {
        if self.moved_runs.is_empty() {
            return Ok(());
        }
        let first = self.next_due()?.unwrap_or(DueTime(i64::MAX));
        self.moved_runs
            .retain(|run| run.info.file.span.start >= first.0);
        // Records that are moved again and again, or cancelled long before their time, would let the runs grow without limit.
        if self.moved_runs.len() > 2 * self.len().div_ceil(self.options.moved_max) {
            self.rewrite_moved()?;
        }
        Ok(())
    }

    /// Replaces all due times by those of the timers.
    fn rewrite_moved(&mut self) -> Result<(), StoreError> {
        let mut runs = Vec::new();
        let mut times = Vec::new();
        let mut written = Ok(());
        let timers = self.snapshot();
        timers.for_each(TimerKey::FIRST, DueTime(i64::MAX), &mut |entry| {
            times.extend(entry.place.moved.then_some((entry.key.id, entry.key.due)));
            if times.len() >= self.options.moved_max {
                written = (self.write_moved(mem::take(&mut times))).map(|run| runs.extend(run));
            }
            written.is_ok()
        })?;
        written?;
        self.moved = times.into_iter().collect();
        self.moved_runs = runs;
        Ok(())
    }

    fn write_moved(
        &mut self,
        mut times: Vec<(ScheduleId, DueTime)>,
    ) -> Result<Option<Run>, StoreError> {
        times.sort_unstable();
        let latest = times.iter().map(|(_, due)| *due).max();
        let entries: Vec<_> = (times.into_iter())
            .map(|(id, due)| {
                let place = HoldPlace {
                    hold: Offset(due.0),
                    index: 0,
                    moved: true,
                    bytes: 0,
                };
                (key_of(id), Some(place))
            })
            .collect();
        let span = Span::of_moved(latest.unwrap_or(DueTime(0)));
        Ok(self.file(span)?.append(&entries)?)
    }
}
