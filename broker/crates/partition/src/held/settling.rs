//! Decides the steps in which the commands of a committed transaction take effect.

use std::slice;

use bytes::Bytes;
use kafka_compat::record_headers::first_occurrence;
use parking_lot::MutexGuard;
use recurrence::AHEAD_MS;
use scheduler::{RunPlaces, TimerEntry};
use settings::TopicConfig;
use storage::{
    frame::{CancelAction, CancelTarget, Command, CommandsFrame, Successor},
    log::AppendError,
    record::RecordRef,
    units::{DueTime, ScheduleId, TimestampMs},
};

use super::{
    HeldRecords, HeldState,
    batch_changes::Dropped,
    own_unit::{OwnUnit, encoded},
    read::Loader,
    recurring::Previous,
    schedule_keys::KeyedRecords,
    state::refused,
};

/// Commands that take effect in one unit.
#[derive(Debug, Default)]
pub(crate) struct SettlingStep {
    pub(crate) commands: CommandsFrame,
    pub(crate) dropped: Dropped,
    /// Has the occurrences of upserts that were planned again.
    pub(crate) unit: OwnUnit,
}

/// What a committed transaction needs next.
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
        let named = next.entries.iter().filter_map(|(_, command)| command.named);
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
            let (action, current) = match &target {
                CancelTarget::Key(key) if command.takes_over() => {
                    let keys = slice::from_ref(key);
                    let found =
                        self.waiting_under(state, keys, &KeyedRecords::default(), places)?;
                    let Some(mut found) = found else {
                        return Ok(NextStep::WaitForFireLoop);
                    };
                    // After a power loss, the index can have the upsert's own record.
                    let current = found.pop().map(|(_, timer)| timer);
                    let current = current.filter(|timer| timer.key.id.0 != command.offset.0);
                    if !self.is_planned_from(key, &command, current.as_ref())? {
                        let upsert = (key, &mut command);
                        self.plan_again(state, upsert, current.as_ref(), &mut step, (config, now))?;
                    }
                    (CancelAction::Replaced, current)
                }
                CancelTarget::Key(_) => (CancelAction::Replaced, state.named_by(&command, places)?),
                CancelTarget::Id(_) => (CancelAction::Cancelled, state.named_by(&command, places)?),
            };
            for timer in current
                .into_iter()
                .chain(state.overtaken_by(&target, &command))
            {
                step.dropped.add(timer, action);
            }
            step.commands.entries.push((target, command));
        }
        Ok(if step.commands.entries.is_empty() {
            NextStep::Marker
        } else {
            NextStep::Append(Box::new(step))
        })
    }

    /// Returns whether the record of a key is the occurrence from which an upsert has taken over, or the key still has no record.
    fn is_planned_from(
        &self,
        key: &[u8],
        upsert: &Command,
        current: Option<&TimerEntry>,
    ) -> Result<bool, AppendError> {
        if current.map(|timer| timer.key.id) != upsert.named.map(|(id, _)| id) {
            return Ok(false);
        }
        let keyed = self.keys.get(self.key, key).map_err(refused)?;
        Ok(current.is_none() || keyed.is_some_and(|keyed| keyed.repeats))
    }

    /// Plans an upsert as if it arrived now. If that gives another occurrence, the step holds it in place of the upsert's record.
    fn plan_again(
        &self,
        state: &HeldState,
        (key, command): (&Bytes, &mut Command),
        current: Option<&TimerEntry>,
        step: &mut SettlingStep,
        (config, now): (&TopicConfig, TimestampMs),
    ) -> Result<(), AppendError> {
        let Some(own) = state.transactional.find(ScheduleId(command.offset.0)) else {
            return Ok(());
        };
        let mut loader = Loader::new(self);
        let Some(record) = loader.read_if_whole(own)? else {
            return Ok(());
        };
        let Ok(Some((schedule, planned))) = record.recurring(&config.zones) else {
            return Ok(());
        };
        let previous = current
            .map(|timer| loader.read_if_whole(timer))
            .transpose()?;
        let previous = previous.flatten().and_then(|it| Previous::of(&it, config));
        // A delay of the upsert has postponed its first occurrence.
        let postponed_to =
            (!schedule.has_ended(planned.state)).then_some(planned.state.planned - 1);
        let after = (now.0 + AHEAD_MS).max(postponed_to.unwrap_or(0));
        let Ok(first) = first_occurrence(&schedule, after, now.0) else {
            return Ok(());
        };
        let times = (now, state.fired_up_to(now));
        let next = self
            .plan_upsert((&schedule, first), previous.as_ref(), config, times)
            .held;
        if next != planned {
            let bytes = encoded(&record.record);
            let stored = RecordRef::read(&bytes).map_err(refused)?;
            (step.unit.hold_occurrence(&stored, key, next)).map_err(refused)?;
            step.dropped.add(*own, CancelAction::Replaced);
            command.successor = Successor::HeldAgain {
                id: ScheduleId(0),
                due: DueTime(next.due),
            };
        }
        Ok(())
    }
}

impl HeldState {
    /// Returns the timer of the record that a command names, if that is still held.
    fn named_by(
        &mut self,
        command: &Command,
        places: &RunPlaces,
    ) -> Result<Option<TimerEntry>, AppendError> {
        let Some((id, due)) = command.named else {
            return Ok(None);
        };
        self.locate(id, Some(due), places).map_err(refused)
    }

    /// Returns the records of earlier commands for the same target. They must not replace this one's if their transactions commit later.
    fn overtaken_by(&self, target: &CancelTarget, command: &Command) -> Vec<TimerEntry> {
        let earlier = self.commands.for_target(target);
        let earlier = earlier.filter(|(_, earlier)| earlier.offset < command.offset);
        let records = earlier.filter_map(|(producer_id, earlier)| {
            let (id, _) = earlier.held_successor()?;
            self.transactional.find_of(producer_id, id).copied()
        });
        records.collect()
    }
}
