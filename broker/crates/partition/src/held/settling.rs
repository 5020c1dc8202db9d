//! Decides the steps in which the commands of a committed transaction take effect.

use std::slice;

use bytes::Bytes;
use common::units::{DueTime, ScheduleId, TimestampMs};
use parking_lot::MutexGuard;
use scheduler::{RunPlaces, TimerEntry};
use storage::{
    frame::{CancelAction, CancelTarget, Command, CommandsFrame, Successor},
    log::AppendError,
    record::RecordRef,
};

use super::{
    HeldRecords, HeldState,
    batch_changes::Dropped,
    commands::Outdated,
    own_unit::{OwnUnit, encoded},
    read::Loader,
    recurring::{Previous, plan_upsert},
    schedule_keys::KeyedRecords,
    state::refused,
};
use crate::TopicConfig;

/// A step ends when it holds about so many bytes.
const STEP_BYTES_MAX: usize = 512 << 10;

/// An upsert whose key has changed since it was planned.
struct OutdatedUpsert<'a> {
    key: &'a Bytes,
    /// The record of the upsert.
    own: ScheduleId,
    first_ms: i64,
    outdated: Outdated,
    /// The record that the key has now.
    current: Option<TimerEntry>,
}

/// Commands that take effect in one unit.
#[derive(Debug, Default)]
pub(crate) struct SettlingStep {
    pub(crate) commands: CommandsFrame,
    pub(crate) dropped: Dropped,
    /// Has the occurrences of upserts that were planned again.
    pub(crate) unit: OwnUnit,
}

/// The next step of a committed transaction.
#[derive(Debug)]
pub(crate) enum NextStep {
    Append(Box<SettlingStep>),
    /// The fire loop is firing an occurrence that an upsert replaces.
    WaitForFireLoop,
    /// All commands are settled.
    Marker,
}

impl HeldRecords {
    /// Reads the places of the records that the next `max` commands of a transaction drop, and then locks the held records. Blocks on the disk.
    pub(crate) fn lock_for_step(
        &self,
        producer_id: i64,
        max: usize,
    ) -> (MutexGuard<'_, HeldState>, RunPlaces) {
        let next = self.lock().commands.first(producer_id, max);
        let named = next
            .entries
            .iter()
            .filter_map(|(_, command)| command.named_held());
        let named: Vec<_> = named.map(|(id, due)| (id, Some(due))).collect();
        self.lock_with_places(&named)
    }

    /// Returns the step for the next `max` commands of a transaction. Blocks on the disk.
    pub(crate) fn next_step(
        &self,
        state: &mut HeldState,
        (producer_id, max): (i64, usize),
        places: &RunPlaces,
        (config, now): (&TopicConfig, TimestampMs),
    ) -> Result<NextStep, AppendError> {
        let mut step = SettlingStep::default();
        for (target, mut command) in state.commands.first(producer_id, max).entries {
            let mut current = state.named_by(&command, places)?;
            // A cancel by id can have dropped the record from which an upsert has taken over.
            let is_gone = command.named_held().is_some() && current.is_none();
            let outdated = state.commands.outdated(producer_id, &target);
            if let CancelTarget::Key(key) = &target
                && let Some(first_ms) = command.first_of_upsert()
                && let Some(outdated) = outdated.or(is_gone.then_some(Outdated::Ended))
            {
                let keys = slice::from_ref(key);
                let found = self.waiting_under(state, keys, &KeyedRecords::default(), places)?;
                let Some(mut found) = found else {
                    return Ok(NextStep::WaitForFireLoop);
                };
                // After a power loss, the index can have the upsert's own record.
                let own = ScheduleId(command.offset.0);
                current = found
                    .pop()
                    .map(|(_, timer)| timer)
                    .filter(|timer| timer.key.id != own);
                let upsert = OutdatedUpsert {
                    key,
                    own,
                    first_ms,
                    outdated,
                    current,
                };
                let again = self.plan_again(state, &upsert, &mut step, (config, now))?;
                command.successor = again.unwrap_or(command.successor);
            }
            let action = match target {
                CancelTarget::Key(_) => CancelAction::Replaced,
                CancelTarget::Id(_) => CancelAction::Cancelled,
            };
            // The records of earlier commands must not replace this one's if their transactions commit later.
            let overtaken = state.undecided_under(&target, command.offset);
            for timer in current.into_iter().chain(overtaken) {
                step.dropped.add(timer, action);
            }
            step.commands.entries.push((target, command));
            if step.unit.hold_bytes() >= STEP_BYTES_MAX {
                break;
            }
        }
        Ok(if step.commands.entries.is_empty() {
            NextStep::Marker
        } else {
            NextStep::Append(Box::new(step))
        })
    }

    /// Plans an upsert again. If that gives another occurrence, the step holds it in place of the upsert's record, and it is returned.
    fn plan_again(
        &self,
        state: &HeldState,
        upsert: &OutdatedUpsert<'_>,
        step: &mut SettlingStep,
        (config, now): (&TopicConfig, TimestampMs),
    ) -> Result<Option<Successor>, AppendError> {
        let Some(own) = state.transactional.find(upsert.own) else {
            return Ok(None);
        };
        let mut loader = Loader::new(self);
        let Some(record) = loader.read_if_whole(own)? else {
            return Ok(None);
        };
        let Ok(Some((schedule, planned))) = record.recurring(&config.zones) else {
            return Ok(None);
        };
        let previous = upsert.current.map(|timer| loader.read_if_whole(&timer));
        let previous = (previous.transpose()?.flatten()).and_then(|it| Previous::of(&it, config));
        let before_first = upsert.first_ms.saturating_sub(1);
        let (after, fired_to) = match upsert.outdated {
            Outdated::Ended => (before_first, 0),
            Outdated::Running => (before_first.max(now.0), state.fired_up_to(now)),
        };
        let first = schedule.first_or_ending(after, now.0);
        let next = plan_upsert(
            (&schedule, first),
            previous.as_ref(),
            config,
            (now, fired_to),
        );
        if next.held == planned {
            return Ok(None);
        }
        let bytes = encoded(&record.record);
        let stored = RecordRef::read(&bytes).map_err(refused)?;
        (step.unit.hold_occurrence(&stored, upsert.key, &next.held)).map_err(refused)?;
        step.dropped.add(*own, CancelAction::Replaced);
        Ok(Some(Successor::HeldAgain {
            id: ScheduleId(0),
            due: DueTime(next.held.due),
        }))
    }
}

impl HeldState {
    /// Returns the timer of the record that a command names, if that is still held.
    fn named_by(
        &mut self,
        command: &Command,
        places: &RunPlaces,
    ) -> Result<Option<TimerEntry>, AppendError> {
        let Some((id, due)) = command.named_held() else {
            return Ok(None);
        };
        self.locate(id, Some(due), places).map_err(refused)
    }
}
