//! Finds held records by their ids and due times.

use std::{
    cmp::Ordering,
    collections::{HashMap, HashSet},
};

use bytes::Bytes;
use common::{
    blocking,
    units::{DueTime, Offset, ScheduleId},
};
use kafka_compat::records::{BatchReport, CancelResult};
use parking_lot::MutexGuard;
use scheduler::{BOOKKEEPING, RunPlaces, Snapshot, StoreError, TimerEntry, TimerKey};
use storage::{frame::CancelTarget, log::AppendError};

use super::{
    HeldRecords, HeldState, accept::Accepted, foreign_cancels::KeyedCancels,
    records::BULK_LOOKUP_MIN, redirects::Redirected, state::refused,
};

/// If the timer files change while many records are looked up, the lookup is repeated up to this many times. After that, the records are
/// looked up while the partition is locked.
const UNLOCKED_LOOKUPS_MAX: usize = 5;

/// The held records that a batch settles.
#[derive(Debug, Default)]
pub struct SettledRecords {
    /// Records that the batch cancels.
    pub cancelled: Vec<TimerEntry>,
    /// Records with the schedule keys of the batch.
    pub replaced: Vec<TimerEntry>,
    /// The schedule keys of these records.
    replaced_keys: Vec<Bytes>,
    redirected: Redirected,
    /// See [`BatchReport::foreign_cancel`].
    foreign_cancel: Option<i32>,
}

impl SettledRecords {
    /// Returns the held record of each schedule key that has one.
    pub(super) fn replaced_by_key(&self) -> HashMap<&Bytes, &TimerEntry> {
        self.replaced_keys.iter().zip(&self.replaced).collect()
    }

    /// Returns the record that a cancel means: the original, if it has the id of a duplicate.
    pub(super) fn meant_by(&self, target: &CancelTarget) -> CancelTarget {
        match target {
            CancelTarget::Id(id) => CancelTarget::Id(self.redirected.original(*id)),
            CancelTarget::Key(_) => target.clone(),
        }
    }

    /// Notes which records of a batch have reached a held one, here or by `is_undecided`.
    pub(super) fn complete(
        &self,
        report: &mut BatchReport,
        is_undecided: impl Fn(&CancelTarget) -> bool,
    ) {
        if report.cancels.is_empty() && self.replaced.is_empty() {
            return;
        }
        report.foreign_cancel = self.foreign_cancel;
        let ids: HashSet<_> = self.cancelled.iter().map(|entry| entry.key.id).collect();
        let by_key = self.replaced_by_key();
        let under_key = |key: &Bytes| match by_key.get(key) {
            Some(timer) if timer.key.is_bookkeeping() => CancelResult::EndedSchedule,
            Some(_) => CancelResult::HeldRecord,
            None => CancelResult::Nothing,
        };
        (report.placements).leave_out_held(|key| under_key(key) == CancelResult::HeldRecord);
        report.keep_unfound_cancels(|target| match target {
            CancelTarget::Id(id) if ids.contains(&self.redirected.original(*id)) => {
                CancelResult::HeldRecord
            }
            CancelTarget::Id(_) => CancelResult::Nothing,
            CancelTarget::Key(_) if is_undecided(target) => CancelResult::HeldRecord,
            CancelTarget::Key(key) => under_key(key),
        });
    }
}

impl HeldRecords {
    /// Locks the held records and finds those that a batch cancels or replaces. Other tasks continue while the disk is read.
    pub fn lock_and_find(
        &self,
        accepted: &Accepted,
    ) -> Result<(MutexGuard<'_, HeldState>, SettledRecords), AppendError> {
        if accepted.cancels.is_empty() && accepted.keys.is_empty() {
            return Ok((self.lock(), SettledRecords::default()));
        }
        let read = || self.lock_and_read(accepted);
        // The lookup of a few keys mostly takes less time than moving the other tasks to another thread. A cancel by id reads old parts of the log.
        if accepted.cancels.is_empty() && accepted.keys.len() < BULK_LOOKUP_MIN {
            blocking::run_briefly(read)
        } else {
            blocking::run_in_place(read)
        }
    }

    /// Does the work of [`Self::lock_and_find`]. Many records are looked up before the lock is taken, since all producers of the partition
    /// wait for it.
    fn lock_and_read(
        &self,
        accepted: &Accepted,
    ) -> Result<(MutexGuard<'_, HeldState>, SettledRecords), AppendError> {
        let (cancels, redirected) =
            (self.due_times_of_originals(&accepted.cancels)).map_err(refused)?;
        let keyed = self.find_keyed(&accepted.keys)?;
        let mut keyed_cancels = KeyedCancels::of(&accepted.report, &redirected);
        let (mut state, places) =
            self.lock_with_places(&[cancels.as_slice(), &keyed.records].concat());
        loop {
            let cancelled = state.locate_all(&cancels, &places)?;
            let replaced = self.waiting_under(&mut state, &accepted.keys, &keyed, &places)?;
            match cancelled.zip(replaced) {
                Some((cancelled, _)) if keyed_cancels.lacks_any(&cancelled) => {
                    MutexGuard::unlocked(&mut state, || keyed_cancels.compare(self, cancelled))?;
                }
                Some((cancelled, replaced)) => {
                    let (replaced_keys, replaced) = replaced.into_iter().unzip();
                    return Ok((
                        state,
                        SettledRecords {
                            cancelled,
                            replaced,
                            replaced_keys,
                            redirected,
                            foreign_cancel: keyed_cancels.first_foreign,
                        },
                    ));
                }
                None => blocking::run_in_place(|| self.wait_ahead_of_fire_loop(&mut state)),
            }
        }
    }

    /// Reads the places of records from the timer files, and then locks the held records. Blocks on the disk.
    pub(crate) fn lock_with_places(
        &self,
        records: &[(ScheduleId, Option<DueTime>)],
    ) -> (MutexGuard<'_, HeldState>, RunPlaces) {
        for _ in 0..UNLOCKED_LOOKUPS_MAX {
            let places = self.read_places(records);
            let state = self.lock();
            if !state.timers.has_outdated(&places) {
                return (state, places);
            }
        }
        (self.lock(), RunPlaces::default())
    }

    /// Calls `each` with the held records outside open transactions from `from` on that are due before `to`, in firing order, until it returns false. The
    /// records are a snapshot, taken while the fire loop has none in hand. Appends continue while it is read. Returns the log end at the
    /// snapshot: records that fired earlier lie before it, and records that fire later behind it. Blocks on the disk.
    pub fn for_each(
        &self,
        from: TimerKey,
        to: DueTime,
        each: &mut dyn FnMut(TimerEntry) -> bool,
    ) -> Result<Offset, StoreError> {
        let behind_bookkeeping = from.max(TimerKey {
            due: BOOKKEEPING.end,
            id: ScheduleId(0),
        });
        let read = self.read_snapshot(|timers| {
            let mut wants_more = true;
            timers.for_each(from, to.min(BOOKKEEPING.start), &mut |entry| {
                wants_more = each(entry);
                wants_more
            })?;
            if wants_more && to > BOOKKEEPING.end {
                timers.for_each(behind_bookkeeping, to, each)?;
            }
            Ok(())
        });
        read.map(|((), log_end)| log_end)
    }

    /// Counts the held records per span of time: those due before `edges[0]`, then those between each edge and the next, then those due from
    /// the last edge on. Blocks on the disk.
    pub fn histogram(&self, edges: &[DueTime]) -> Result<Vec<u64>, StoreError> {
        let read = self.read_snapshot(|timers| timers.histogram_without_bookkeeping(edges));
        read.map(|(counts, _)| counts)
    }

    pub(super) fn read_snapshot<T>(
        &self,
        read: impl FnOnce(&Snapshot) -> Result<T, StoreError>,
    ) -> Result<(T, Offset), StoreError> {
        let (snapshot, log_end) = {
            let mut state = self.lock();
            while !state.in_hand.is_empty() {
                self.hand_emptied.wait(&mut state);
            }
            let timers = state.timers.snapshot();
            // Records can be acked while they count as uncommitted: the fire loop promotes them later, and a new leader knows an older high watermark.
            let outside = state.uncommitted.iter().chain(state.stalled.values());
            let timers = timers.with(outside.copied().filter(|entry| !entry.key.is_bookkeeping()));
            (timers, self.offsets().log_end)
        };
        let read = read(&snapshot);
        if let Err(StoreError::Damaged) = read {
            self.lock().is_damaged = true;
        }
        read.map(|found| (found, log_end))
    }

    /// Returns the timer of a held record; `None` for one of the broker's own. `hold_due` is the due time of its HOLD, if known. Blocks on the disk.
    pub fn locate(
        &self,
        id: ScheduleId,
        hold_due: Option<DueTime>,
    ) -> Result<Option<TimerEntry>, StoreError> {
        let found = self.locate_any(id, hold_due)?;
        Ok(found.filter(|entry| !entry.key.is_bookkeeping()))
    }

    /// Returns the timer of a record that the log must keep: a held one, or one of the broker's own. Blocks on the disk.
    pub(crate) fn locate_any(
        &self,
        id: ScheduleId,
        hold_due: Option<DueTime>,
    ) -> Result<Option<TimerEntry>, StoreError> {
        let mut state = self.lock();
        state.locate_anywhere(id, hold_due, &RunPlaces::default())
    }

    /// Returns those of some due times at which records are held that are not fired yet, sorted. Returns all if the timers cannot be read.
    pub(crate) fn unfired_among(&self, dues: &[DueTime]) -> Vec<DueTime> {
        let mut dues = dues.to_vec();
        dues.sort_unstable();
        dues.dedup();
        let Some(last) = dues.last().copied() else {
            return dues;
        };
        let mut state = self.lock();
        let outside = state.uncommitted.iter().chain(&state.in_hand);
        let outside: HashSet<_> = outside
            .map(|entry| entry.key.due)
            .filter(|due| *due <= last)
            .collect();
        let Ok(first) = state.timers.first_due(last) else {
            return dues;
        };
        let mut is_in_timers = |due: DueTime| {
            let from = TimerKey {
                due,
                id: ScheduleId(0),
            };
            let found = blocking::run_in_place(|| state.timers.scan(from, DueTime(due.0 + 1), 1));
            !found.is_ok_and(|timers| timers.is_empty())
        };
        dues.retain(|due| match first.map(|first| first.key.due.cmp(due)) {
            _ if outside.contains(due) => true,
            None | Some(Ordering::Greater) => false,
            Some(Ordering::Equal) => true,
            Some(Ordering::Less) => is_in_timers(*due),
        });
        dues
    }

    /// Reads the places of many records from the timer files before the partition is locked. Blocks on the disk.
    pub(super) fn read_places(&self, records: &[(ScheduleId, Option<DueTime>)]) -> RunPlaces {
        if records.len() < BULK_LOOKUP_MIN {
            return RunPlaces::default();
        }
        let keys = records.iter().filter_map(|(id, due)| {
            Some(TimerKey {
                due: (*due)?,
                id: *id,
            })
        });
        let runs = self.lock().timers.run_reader();
        // If a file is damaged, the lookup under the lock finds that, too, and returns the error.
        runs.places(keys).unwrap_or_default()
    }

    /// Returns the due times of held records that are known without reading their first HOLD: of records that were rescheduled, and of those
    /// whose HOLD is gone, damaged or not committed yet.
    pub(super) fn known_due_times(
        &self,
        ids: &[ScheduleId],
    ) -> Result<Vec<Option<DueTime>>, StoreError> {
        let mut state = self.lock();
        let due = |id: &ScheduleId| {
            let stalled = state.stalled.get(id);
            match stalled.or_else(|| state.find_before_timers(*id)) {
                Some(entry) => Ok(Some(entry.key.due)),
                None => state.moved_to(*id),
            }
        };
        ids.iter().map(due).collect()
    }

    /// Returns whether the request with this id may have rescheduled a record: the record was rescheduled, and the request is not in
    /// memory, but may be in the log. Blocks on the disk.
    pub fn may_have_moved(&self, id: ScheduleId, request_id: &[u8]) -> bool {
        let mut state = self.lock();
        !request_id.is_empty()
            && !state.requests.has(request_id)
            && !matches!(state.moved_to(id), Ok(None))
    }
}
