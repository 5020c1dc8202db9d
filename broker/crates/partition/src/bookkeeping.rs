//! Drops the records that the broker holds for itself when they are not needed any more: those of ended schedules, and redirects.
//!
//! A schedule that has reached its count leaves a small held record with its key and its last state, so that the same upsert does not start it
//! again (ADR 21). The record has a due time in [`ENDED`]. It is replicated, recovered, replaced and cancelled like any held record, but it is
//! neither counted nor listed.

use std::ops::Range;

use common::units::{DueTime, ScheduleId, TimestampMs};
use scheduler::{ENDED, REDIRECTS, RunPlaces, TimerEntry, TimerKey};
use storage::frame::CancelAction;

use crate::{
    Partition,
    held::{HeldError, HeldState, change_request::Change, own_unit::OwnUnit, redirects::Repeats},
};

const DAY_MS: i64 = 86_400_000;
/// An ended schedule is remembered this long after its end or its last upsert.
const REMEMBERED_MS: i64 = 400 * DAY_MS;
/// Only so many of a partition are remembered for longer than [`REMEMBERED_MS_MIN`]. Each of them is copied forward every month.
const REMEMBERED_LONG_MAX: u64 = 100_000;
const REMEMBERED_MS_MIN: i64 = 30 * DAY_MS;
/// A partition keeps so many redirects, and two for each held record.
const SPARE_REDIRECTS_MAX: u64 = 50_000;
/// The most records that are forgotten under one lock of the held records.
const RECORDS_PER_LOCK: usize = 1_000;

impl Partition {
    /// Drops the records of schedules that have ended long ago, or all if the topic forgets them. Blocks on the disk.
    pub(crate) fn forget_ended(&self, now: TimestampMs) -> Result<(), HeldError> {
        self.forget_ended_beyond(REMEMBERED_LONG_MAX, now)
    }

    /// Returns the number of the broker's own records with due times in a range, or 0 if there are at most `max`. Blocks on the disk.
    fn count_own(&self, range: Range<DueTime>, max: u64) -> Result<u64, HeldError> {
        let mut state = self.held.lock();
        if state.timers.bookkeeping().0 <= max {
            return Ok(0);
        }
        let timers = state.timers.snapshot();
        drop(state);
        let counts = timers.histogram(&[range.start, range.end])?;
        Ok(counts
            .get(1)
            .copied()
            .filter(|count| *count > max)
            .unwrap_or(0))
    }

    pub(crate) fn forget_ended_beyond(&self, max: u64, now: TimestampMs) -> Result<(), HeldError> {
        let mut count = self.count_own(ENDED, max)?;
        let remembers = self.config().remembers_ended;
        let older_than =
            |age_ms: i64| DueTime(ENDED.start.0 + now.0 - if remembers { age_ms } else { 0 });
        let first = TimerKey {
            due: ENDED.start,
            id: ScheduleId(0),
        };
        loop {
            let mut state = self.held.lock();
            if state.closed || state.timers.bookkeeping().0 == 0 {
                return Ok(());
            }
            let end = older_than(REMEMBERED_MS_MIN);
            let mut old = state.timers.scan(first, end, RECORDS_PER_LOCK)?;
            let expired = old.partition_point(|timer| timer.key.due < older_than(REMEMBERED_MS));
            let surplus = usize::try_from(count.saturating_sub(max)).unwrap_or(usize::MAX);
            old.truncate(expired.max(surplus));
            if old.is_empty() {
                return Ok(());
            }
            self.drop_own(&mut state, &old, now)?;
            count = count.saturating_sub(old.len() as u64);
        }
    }

    /// Drops the redirects whose originals were due, and are gone. Blocks on the disk.
    pub(crate) fn forget_redirects(&self, now: TimestampMs) -> Result<(), HeldError> {
        self.forget_redirects_beyond(SPARE_REDIRECTS_MAX + 2 * self.held.size().records, now)
    }

    /// With more than `max` redirects, also drops those of cancelled originals, and all but the first and the last of each held one.
    pub(crate) fn forget_redirects_beyond(
        &self,
        max: u64,
        now: TimestampMs,
    ) -> Result<(), HeldError> {
        let count = self.count_own(REDIRECTS, max)?;
        let mut repeats = (count > max).then(Repeats::default);
        let end = if repeats.is_some() {
            tracing::warn!(topic = %self.topic, partition = self.key.index, count,
                "held records are resent very often; only the schedule ids of the first and the last resend of each stay valid");
            REDIRECTS.end
        } else {
            DueTime(REDIRECTS.start.0 + now.0)
        };
        let mut from = TimerKey {
            due: REDIRECTS.start,
            id: ScheduleId(0),
        };
        loop {
            let mut state = self.held.lock();
            let (count, _) = state.timers.bookkeeping();
            if count == 0 || state.closed {
                return Ok(());
            }
            let due = (state.timers).scan(from, end, RECORDS_PER_LOCK)?;
            drop(state);
            let Some(last) = due.last() else {
                return Ok(());
            };
            from = TimerKey {
                id: ScheduleId(last.key.id.0 + 1),
                ..last.key
            };
            let useless = self.held.useless_redirects(&due, repeats.as_mut())?;
            let (mut state, mut current) = (self.held.lock(), Vec::new());
            for TimerEntry { key, .. } in useless {
                // The record may have been copied forward meanwhile.
                current.extend(state.locate(key.id, Some(key.due), &RunPlaces::default())?);
            }
            if !current.is_empty() && !state.closed {
                self.drop_own(&mut state, &current, now)?;
            }
        }
    }

    fn drop_own(
        &self,
        state: &mut HeldState,
        timers: &[TimerEntry],
        now: TimestampMs,
    ) -> Result<(), HeldError> {
        let mut unit = OwnUnit::default();
        for timer in timers {
            unit.cancel(timer, CancelAction::Cancelled);
        }
        let appended = self.append_unit(state, unit, None, now);
        appended.map_err(HeldError::Append)?;
        state.change(timers, Change::Cancel);
        Ok(())
    }
}
