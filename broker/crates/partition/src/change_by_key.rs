//! Upserts, pauses, resumes, triggers and cancels the held record of a schedule key.

use bytes::Bytes;
use common::{
    blocking,
    units::{DueTime, Offset, TimestampMs},
};
use kafka_compat::record_headers::{OCCURRENCE_AT, OCCURRENCE_OF};
use recurrence::Changed;
use scheduler::TimerEntry;
use storage::{
    frame::{CancelAction, CancelTarget, FrameError},
    log::AppendError,
    record::{Record, RecordError, RecordRef},
};

use crate::{
    OffsetAndEpoch, Partition,
    firing::fire::is_dropped,
    held::{
        HeldError, HeldState,
        accept::Accepted,
        change_request::{Canceller, Change, ChangeRequest},
        check_decided,
        own_unit::{OwnUnit, encoded},
        read::{HeldRecord, Loader},
    },
};

/// A change of the held record of a schedule key. Only [`Self::Cancel`] applies to one-time records and ended schedules, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Stops the deliveries.
    Pause,
    /// Continues the deliveries with the next occurrence.
    Resume,
    /// Delivers a one-time copy now.
    Trigger,
    /// Drops the record, and those that open transactions hold under the key.
    Cancel(Canceller),
    /// Plans the held occurrence again with the zone data of this node.
    Replan,
}

impl Partition {
    /// Waits until the end of the log is committed, and the replicas have confirmed that this node leads. A change that found nothing to do
    /// depends on both.
    pub async fn confirm_changes(&self) -> Result<(), HeldError> {
        self.await_change(OffsetAndEpoch::end_of(&self.log).offset, false)
            .await
    }

    /// Lets the schedules of a batch take over from the records that they replace. Returns the number of waiting occurrences that they drop.
    pub(super) fn plan_upserts(
        &self,
        state: &mut HeldState,
        accepted: &mut Accepted,
        replaced: &[TimerEntry],
        now: TimestampMs,
    ) -> Result<u64, AppendError> {
        if accepted.upserts.is_empty() {
            return Ok(0);
        }
        state.has_upserts = true;
        let config = &*self.config();
        blocking::run_in_place(|| {
            self.held
                .take_over(state, accepted, replaced, (config, now))
        })
    }

    /// Changes the held record of a schedule key. Returns the record as it was before; `None` if there is none. The caller tells the fire
    /// loop, and waits for [`Self::confirm_changes`]. Blocks on the disk.
    ///
    /// # Errors
    /// [`HeldError::KeyUndecided`] if the commit of a transaction would erase the change. A cancel never gets it.
    pub fn change_by_key(
        &self,
        key: &Bytes,
        change: KeyChange,
        now: TimestampMs,
    ) -> Result<Option<HeldRecord>, HeldError> {
        if let KeyChange::Cancel(canceller) = change {
            return self.cancel_by_key(key, canceller, b"", &|_| true, now);
        }
        let (mut state, timer) = self.held.lock_key(key)?;
        check_decided(&state, key, timer.as_ref())?;
        let record = timer.map(|timer| Loader::new(&self.held).read(&timer));
        let Some((timer, record)) = timer.zip(record.transpose()?.flatten()) else {
            return Ok(None);
        };
        let recurring = record.recurring(&self.config().zones);
        let recurring = recurring.map_err(|why| HeldError::Rule(why.to_string()))?;
        let (schedule, held) = recurring.ok_or(HeldError::NotRecurring)?;
        if schedule.has_ended(&held.state) {
            return Ok(None);
        }
        let mut unit = OwnUnit::default();
        let next: Changed = match change {
            KeyChange::Pause => schedule.pause(held.clone(), now.0).into(),
            KeyChange::Resume => schedule.resume(held.clone(), now.0),
            KeyChange::Replan => schedule.replan(held.clone(), now.0).into(),
            KeyChange::Trigger | KeyChange::Cancel(_) => {
                let copy = encoded(&one_time_copy(&record.record, key, now));
                unit.hold(copy, None, (DueTime(now.0), record.created));
                (self.append_unit(&mut state, unit, None, now)).map_err(HeldError::Append)?;
                return Ok(Some(record));
            }
        };
        if next.held != held {
            let damaged = |_: RecordError| {
                let index = timer.place.index as usize;
                HeldError::Frame(timer.place.hold, FrameError::Entry(index))
            };
            let bytes = encoded(&record.record);
            let stored = RecordRef::read(&bytes).map_err(damaged)?;
            (unit.hold_occurrence(&stored, key, &next.held)).map_err(damaged)?;
            unit.cancel(&timer, CancelAction::Replaced);
            (self.append_unit(&mut state, unit, None, now)).map_err(HeldError::Append)?;
            state.change(&[timer], Change::Cancel);
            self.metrics.dropped(0, next.missed);
        }
        Ok(Some(record))
    }

    /// Cancels the records of a key that fit, like a transaction that has just committed: also those of open transactions. Returns the decided
    /// record, or else the newest undecided one. Blocks on the disk.
    pub fn cancel_by_key(
        &self,
        key: &Bytes,
        canceller: Canceller,
        request_id: &[u8],
        fits: &dyn Fn(&HeldRecord) -> bool,
        now: TimestampMs,
    ) -> Result<Option<HeldRecord>, HeldError> {
        let (mut state, decided) = self.held.lock_key(key)?;
        let target = CancelTarget::Key(key.clone());
        let undecided = state.undecided_under(&target, Offset(i64::MAX));
        let mut dropped = Vec::new();
        let mut shown = None;
        let records = undecided.iter().chain(&decided);
        for timer in records.clone() {
            if let Some(record) = Loader::new(&self.held).read(timer)?.filter(fits) {
                dropped.push(*timer);
                shown = Some(record);
            }
        }
        dropped.sort_unstable_by_key(|timer| timer.key.id);
        let mut cancel = None;
        if !dropped.is_empty() {
            let request = ChangeRequest {
                change: Change::Cancel,
                expected: None,
                request_id,
            };
            let appended =
                self.append_cancel(&mut state, &dropped, request, Some(canceller), now)?;
            cancel = Some(appended.unit_base);
        }
        // If a record of the key stays, so do the undecided commands: their commit must still replace it, or give it the key.
        let overtakes = !undecided.is_empty() && dropped.len() == records.count();
        if overtakes || cancel.is_none() && canceller == Canceller::Program {
            self.append_cancel_commands(&mut state, vec![target], cancel, now)?;
        }
        Ok(shown)
    }
}

/// Returns the record of a schedule with the headers of an occurrence, and without those that would repeat it.
fn one_time_copy(record: &Record, key: &Bytes, now: TimestampMs) -> Record {
    let mut copy = record.clone();
    copy.headers.retain(|(name, _)| !is_dropped(name, true));
    copy.headers.extend([
        (OCCURRENCE_OF.into(), Some(key.clone())),
        (OCCURRENCE_AT.into(), Some(now.0.to_string().into())),
    ]);
    copy
}
