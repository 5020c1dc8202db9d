//! Upserts, pauses, resumes, triggers and cancels the held record of a schedule key. Each change is one unit in the log.

use bytes::Bytes;
use common::{
    blocking,
    units::{DueTime, TimestampMs},
};
use kafka_compat::record_headers::{OCCURRENCE_AT, OCCURRENCE_OF};
use scheduler::TimerEntry;
use storage::{
    frame::{CancelAction, FrameError},
    log::AppendError,
    record::{Record, RecordError, RecordRef},
};

use crate::{
    OffsetAndEpoch, Partition,
    firing::fire::is_dropped,
    held::{
        HeldError, HeldState,
        accept::Accepted,
        change_request::Change,
        own_unit::{OwnUnit, encoded},
        read::HeldRecord,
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
    /// Drops the record.
    Cancel,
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
    pub fn change_by_key(
        &self,
        key: &Bytes,
        change: KeyChange,
        request_id: &[u8],
        now: TimestampMs,
    ) -> Result<Option<HeldRecord>, HeldError> {
        let (mut state, found) = self.held.lock_key(key)?;
        let Some((timer, record)) = found else {
            return Ok(None);
        };
        let damaged = |_: RecordError| {
            let index = timer.place.index as usize;
            HeldError::Frame(timer.place.hold, FrameError::Entry(index))
        };
        let (mut unit, mut missed) = (OwnUnit::default(), 0);
        unit.request_id = Bytes::copy_from_slice(request_id);
        if change == KeyChange::Cancel {
            unit.cancel(&timer, CancelAction::Cancelled);
        } else {
            let recurring = record.recurring(&self.config().zones);
            let recurring = recurring.map_err(|why| HeldError::Rule(why.to_string()))?;
            let (schedule, held) = recurring.ok_or(HeldError::NotRecurring)?;
            if schedule.has_ended(held.state) {
                return Ok(None);
            }
            let next = match change {
                KeyChange::Pause => schedule.pause(held, now.0),
                KeyChange::Resume => {
                    let resumed = schedule.resume(held, now.0);
                    missed = resumed.missed;
                    resumed.held
                }
                KeyChange::Replan => schedule.replan(held, now.0),
                KeyChange::Trigger | KeyChange::Cancel => held,
            };
            if change == KeyChange::Trigger {
                let copy = encoded(&one_time_copy(&record.record, key, now));
                unit.hold(copy, None, (DueTime(now.0), record.created));
            } else if next == held {
                return Ok(Some(record));
            } else {
                let bytes = encoded(&record.record);
                let stored = RecordRef::read(&bytes).map_err(damaged)?;
                unit.hold_occurrence(&stored, key, next).map_err(damaged)?;
                unit.cancel(&timer, CancelAction::Replaced);
            }
        }
        let appended = self.append_unit(&mut state, unit, None, now);
        appended.map_err(HeldError::Append)?;
        if change != KeyChange::Trigger {
            state.change(&[timer], Change::Cancel);
        }
        if change == KeyChange::Cancel && !timer.key.is_bookkeeping() {
            self.metrics.cancelled(1);
        }
        self.metrics.dropped(0, missed);
        Ok(Some(record))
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
