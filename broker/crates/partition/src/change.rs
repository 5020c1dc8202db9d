//! Cancels and reschedules held records. Each change is a CANCEL frame in the log, so changes and fires have one order. The client gets the
//! result when that frame is committed.

use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::{TimerEntry, TimerKey};
use storage::{
    frame::{CancelAction, CancelEntry, CancelFrame, CancelTarget, Command, CommandsFrame},
    log::{Frame, Log, Unit},
};

use crate::{
    AppendedUnit, Partition,
    held::{
        HeldError, HeldState,
        batch_changes::may_have_existed,
        change_request::{Canceller, Change, ChangeRequest, ChangeResult, Outcome, PreparedChange},
        own_unit::OwnUnit,
        settled::{self, Settled},
    },
    held_log,
};

/// The most records that are changed under one lock of the held records, since producers wait for it.
const RECORDS_PER_LOCK: usize = 1_000;
/// How long a client waits for the commit of a change. A leader that is cut off does not learn that it was replaced.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

impl Partition {
    /// Cancels held records. Returns an outcome for each, in the given order. A request that is repeated with its id gets the result of the first
    /// one.
    pub async fn cancel_by(
        self: &Arc<Self>,
        canceller: Canceller,
        ids: &[ScheduleId],
        request_id: &[u8],
        now: TimestampMs,
    ) -> Result<Vec<Outcome>, HeldError> {
        let request = ChangeRequest {
            change: Change::Cancel,
            expected: None,
            request_id,
        };
        let outcomes = self.change_all(ids, request, Some(canceller), now).await?;
        let unfound = outcomes.iter().filter(|outcome| **outcome != Outcome::Done);
        self.metrics.without_effect(unfound.count() as u64, 0);
        Ok(outcomes)
    }

    /// Cancels the records of timers, unless they were moved out of `due_in`. Returns their number. It is fastest if they are in firing order.
    pub async fn cancel_timers(
        self: &Arc<Self>,
        timers: &[TimerKey],
        due_in: Range<DueTime>,
        label: bytes::Bytes,
        now: TimestampMs,
    ) -> Result<usize, HeldError> {
        let mut records: Vec<_> = timers.iter().map(|key| (key.id, Some(key.due))).collect();
        let result = self.blocking(move |partition| {
            let request = ChangeRequest {
                change: Change::Cancel,
                expected: None,
                request_id: &label,
            };
            let mut result = ChangeResult::default();
            for step in records.chunks_mut(RECORDS_PER_LOCK) {
                step.sort_unstable();
                let change = PreparedChange {
                    due_in: Some(&due_in),
                    canceller: Some(Canceller::Operator),
                    ..PreparedChange::new(request, step)
                };
                result.extend(&partition.change_in_steps(&change, now)?);
                // If the records were the next to fire, this spares writing their removal to the timer files. The fire loop handles errors.
                let _ = partition.held.lock().timers.read_ahead();
            }
            Ok(result)
        });
        let ChangeResult {
            outcomes,
            committed_at,
        } = result.await?;
        let cancelled = outcomes
            .iter()
            .filter(|outcome| **outcome == Some(Outcome::Done))
            .count();
        self.await_change(committed_at, cancelled > 0).await?;
        Ok(cancelled)
    }

    /// Reschedules a held record to another time, which may be the current one. Fails with [`HeldError::KeyUndecided`] while the command of a
    /// transaction names the record: its commit would erase the change.
    pub async fn reschedule(
        self: &Arc<Self>,
        id: ScheduleId,
        request: ChangeRequest<'_>,
        now: TimestampMs,
    ) -> Result<Outcome, HeldError> {
        let originals = self.blocking(move |partition| partition.held.originals(&[id]));
        let id = originals.await?.pop().unwrap_or(id);
        if common::blocking::run_briefly(|| self.held.may_have_moved(id, request.request_id)) {
            let (change, request_id) = (request.change, request.request_id.to_vec());
            let moved = self.blocking(move |partition| {
                let ids = BTreeSet::from([id]);
                let moved = settled::find(&partition.log, ids, false, change, &request_id)?;
                Ok(moved.outcomes.get(&id) == Some(&Outcome::Done))
            });
            // The request was made before the node's last start. Others may have rescheduled the record since.
            if moved.await? {
                return Ok(Outcome::Done);
            }
        }
        let outcomes = self.change_all(&[id], request, None, now).await?;
        Ok(outcomes.first().copied().unwrap_or(Outcome::NotFound))
    }

    async fn change_all(
        self: &Arc<Self>,
        ids: &[ScheduleId],
        request: ChangeRequest<'_>,
        canceller: Option<Canceller>,
        now: TimestampMs,
    ) -> Result<Vec<Outcome>, HeldError> {
        let all_ids = ids.to_vec();
        let request_id = request.request_id.to_vec();
        let (change, expected) = (request.change, request.expected);
        let settled = self.blocking(move |partition| {
            let request = ChangeRequest {
                change,
                expected,
                request_id: &request_id,
            };
            let (records, redirected) = partition.held.due_times_of_originals(&all_ids)?;
            let prepared = PreparedChange {
                canceller,
                ..PreparedChange::new(request, &records)
            };
            let result = partition.change_in_steps(&prepared, now)?;
            let settled = all_outcomes(&partition.log, &records, &result, change, &request_id)?;
            Ok((settled, redirected))
        });
        let (settled, redirected) = settled.await?;
        let has_changed = settled.outcomes.values().any(|o| *o == Outcome::Done);
        self.await_change(settled.committed_at, has_changed).await?;
        let outcome = |id: &ScheduleId| {
            let known = settled.outcomes.get(&redirected.original(*id)).copied();
            known.unwrap_or(Outcome::NotFound)
        };
        Ok(ids.iter().map(outcome).collect())
    }

    /// Waits for the commit of a change. Without a change, confirms that this node still leads.
    pub async fn await_change(&self, end: Offset, has_changed: bool) -> Result<(), HeldError> {
        let confirmation = if has_changed {
            None
        } else {
            self.request_confirmation()
        };
        let wait = async {
            self.committed(self.in_epoch(end)).await?;
            self.confirmed(confirmation).await
        };
        let limit = COMMIT_TIMEOUT.max(self.log.replica_timeout());
        let result = tokio::time::timeout(limit, wait).await;
        result
            .map_err(|_late| HeldError::NotCommitted)?
            .map_err(HeldError::Append)
    }

    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        task: impl FnOnce(&Self) -> Result<T, HeldError> + Send + 'static,
    ) -> Result<T, HeldError> {
        let partition = Arc::clone(self);
        tokio::task::spawn_blocking(move || task(&partition))
            .await
            .map_err(|_stopping| HeldError::Closed)?
    }

    /// Changes the records in several steps, so that producers and the fire loop can lock the held records in between.
    fn change_in_steps(
        &self,
        change: &PreparedChange<'_>,
        now: TimestampMs,
    ) -> Result<ChangeResult, HeldError> {
        let mut result = ChangeResult::default();
        loop {
            match self.change(change, result.outcomes.len(), now)? {
                Some(next) => result.extend(&next),
                None => self.held.wait_for_hand(),
            }
            if result.outcomes.len() >= change.records.len() {
                return Ok(result);
            }
        }
    }

    /// Cancels or reschedules the next records of a request with one CANCEL frame. The first `done` records are skipped. Returns `None` if
    /// the fire loop is firing one of the records; the caller must then try again.
    pub fn change(
        &self,
        change: &PreparedChange<'_>,
        done: usize,
        now: TimestampMs,
    ) -> Result<Option<ChangeResult>, HeldError> {
        let PreparedChange {
            request,
            records,
            fingerprint,
            due_in,
            canceller,
        } = *change;
        let next = records.get(done..).unwrap_or_default();
        let next = next.get(..RECORDS_PER_LOCK).unwrap_or(next);
        let (mut held, places) = self.held.lock_with_places(next);
        if held.closed {
            return Err(HeldError::Closed);
        }
        let known = held.requests.find_mut(request.request_id, fingerprint)?;
        if let Some(known) = known {
            // This request was handled before, or is being handled by another task. Its outcomes are used.
            let outcomes = known.outcomes.get(done..).unwrap_or_default().to_vec();
            if !outcomes.is_empty() || next.is_empty() {
                return Ok(Some(ChangeResult {
                    outcomes,
                    committed_at: known.committed_at,
                }));
            }
        }
        let mut found = Vec::new();
        let mut unfound = Vec::new();
        let mut result = ChangeResult::default();
        for (id, hold_due) in next {
            let located = held.locate(*id, *hold_due, &places)?;
            let Some(entry) = located.filter(|entry| !entry.key.is_bookkeeping()) else {
                if held.is_in_hand(*id) {
                    return Ok(None);
                }
                unfound.push(CancelTarget::Id(*id));
                result.outcomes.push(None);
                continue;
            };
            if request.change != Change::Cancel && held.is_named(*id) {
                return Err(HeldError::KeyUndecided);
            }
            let due = entry.key.due;
            if request.expected.is_some_and(|expected| expected != due)
                || due_in.is_some_and(|span| !span.contains(&due))
            {
                result.outcomes.push(Some(Outcome::DueDiffers(due)));
                continue;
            }
            result.outcomes.push(Some(Outcome::Done));
            found.push(entry);
        }
        if !found.is_empty() {
            let appended = self.append_cancel(&mut held, &found, request, canceller, now)?;
            result.committed_at = appended.committed_at.offset;
        } else if request.change != Change::Cancel && !unfound.is_empty() {
            // The request may be repeated for the record that its schedule key has now.
            return Ok(Some(result));
        }
        if canceller == Some(Canceller::Program) {
            let end = self.append_cancel_commands(&mut held, unfound, None, now)?;
            result.committed_at = result.committed_at.max(end);
        }
        let requests = &mut held.requests;
        if done == 0 {
            requests.remember(request.request_id, fingerprint, records.len(), &result);
        } else if let Some(known) = requests.find_mut(request.request_id, fingerprint)?
            && known.outcomes.len() == done
        {
            known.extend(&result);
        }
        Ok(Some(result))
    }

    /// Appends cancels as settled commands, which overtake the undecided ones of their targets. `cancel` is the unit that has dropped their
    /// records, if they had any. Returns the log end that must be committed.
    pub(crate) fn append_cancel_commands(
        &self,
        held: &mut HeldState,
        mut targets: Vec<CancelTarget>,
        cancel: Option<Offset>,
        now: TimestampMs,
    ) -> Result<Offset, HeldError> {
        let log_end = self.offsets().log_end;
        targets.retain(|target| may_have_existed(target, log_end));
        if targets.is_empty() {
            return Ok(Offset(0));
        }
        let entries = targets.into_iter().map(|target| {
            let command = Command::unfound(&target, cancel.unwrap_or(log_end));
            (target, command)
        });
        let commands = CommandsFrame {
            entries: entries.collect(),
        };
        let mut unit = OwnUnit::default();
        unit.settle(&commands, Vec::new(), now);
        let appended = self.append_unit(held, unit, None, now);
        let appended = appended.map_err(HeldError::Append)?;
        self.overtake_commands(held, &commands);
        Ok(appended.committed_at.offset)
    }

    /// Appends the CANCEL frame that changes these records, and changes their timers.
    pub(crate) fn append_cancel(
        &self,
        held: &mut HeldState,
        found: &[TimerEntry],
        request: ChangeRequest<'_>,
        canceller: Option<Canceller>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, HeldError> {
        let of_users = || found.iter().filter(|entry| !entry.key.is_bookkeeping());
        let oldest_hold = of_users().map(|entry| entry.place.hold).min();
        let action = match request.change {
            Change::Cancel => CancelAction::Cancelled,
            Change::MoveTo(due) | Change::Now(due) => CancelAction::Rescheduled(due),
        };
        let entries = found.iter().map(|entry| CancelEntry {
            id: entry.key.id,
            due: Some(entry.key.due),
            action,
        });
        let frame = CancelFrame {
            request_id: request.request_id.to_vec().into(),
            entries: entries.collect(),
            undo_from: oldest_hold.filter(|_| canceller == Some(Canceller::Operator)),
        };
        let (header, body) = frame.into_frame(now);
        let unit = Unit {
            frames: vec![Frame { header, body }],
        };
        let appended = self.append_own(unit, now).map_err(HeldError::Append)?;
        held.change(found, request.change);
        let change = if request.change == Change::Cancel {
            self.metrics.cancelled(of_users().count());
            "cancelled"
        } else {
            self.metrics.rescheduled(found.len());
            "rescheduled"
        };
        held_log::log(&self.topic, self.key.index, found, change);
        Ok(appended)
    }
}

/// Returns the outcomes of a request. For records that are not held, they are read from the log. The log also has requests with an id that were
/// made before the node's last start, and what they changed.
fn all_outcomes(
    log: &Log,
    records: &[(ScheduleId, Option<DueTime>)],
    result: &ChangeResult,
    change: Change,
    request_id: &[u8],
) -> Result<Settled, HeldError> {
    let has_id = !request_id.is_empty();
    let gone = 0..log.first_kept().0;
    let mut sought = BTreeSet::new();
    // FIRE frames are not read for records whose HOLD is gone: only a repeated request can be found for them.
    let mut fires = false;
    for ((id, hold_due), outcome) in records.iter().zip(&result.outcomes) {
        let is_sought = match outcome {
            // The log may have the request, though the HOLD is gone.
            None => hold_due.is_some() || has_id && gone.contains(&id.0),
            // The record is already due at the requested time. The same request may have done that before the node's last start.
            Some(Outcome::DueDiffers(due)) => has_id && change == Change::MoveTo(*due),
            Some(_) => false,
        };
        if is_sought {
            fires |= outcome.is_none() && hold_due.is_some();
            sought.insert(*id);
        }
    }
    let mut settled = settled::find(log, sought, fires, change, request_id)?;
    settled.committed_at = settled.committed_at.max(result.committed_at);
    for ((id, _), outcome) in records.iter().zip(&result.outcomes) {
        if let Some(outcome) = outcome
            && settled.outcomes.get(id) != Some(&Outcome::Done)
        {
            settled.outcomes.insert(*id, *outcome);
        }
    }
    Ok(settled)
}
