//! Ends transactions. The commands of a commit take effect before its marker, in steps of one unit each (ADR 42).
//!
//! The coordinator has decided the commit, and sends the marker until it is written. So a step is never undone, and the next leader continues with
//! the commands that its log has not settled.

use common::{
    blocking,
    units::{Offset, Producer, TimestampMs},
};
use parking_lot::MutexGuard;
use storage::{
    control::{Marker, MarkerKind},
    log::{AppendError, Origin},
};

use super::{Ended, Partition};
use crate::{
    held::{
        HeldState,
        change_request::Change,
        key_index::NewKey,
        settling::{NextStep, SettlingStep},
    },
    held_log,
};

/// The most commands of a step. Producers and the fire loop wait during a step.
const COMMANDS_PER_STEP: usize = 1_000;

impl Partition {
    /// Appends the marker of a producer's transaction. A commit settles its commands, and lets its held records fire when they are due; an abort
    /// drops both.
    pub fn append_marker(
        &self,
        producer: Producer,
        marker: Marker,
        now: TimestampMs,
    ) -> Result<Ended, AppendError> {
        let mut held = self.held.lock();
        if marker.kind == MarkerKind::Commit && held.has_commands(producer.id) {
            let began = self.log.check_marker(producer, marker)?;
            drop(held);
            held = blocking::run_in_place(|| self.settle_commands(producer, marker, began, now))?;
        }
        let unit = self.log().marker_unit(marker, producer, now.0);
        let appended = self.append_as(unit, now, Origin::Marker(marker))?;
        let committed_at = appended.committed_at;
        let arms = held.end_transaction(producer.id, marker.kind, now, committed_at.offset);
        self.end_ids(producer.id, marker.kind);
        Ok(Ended { committed_at, arms })
    }

    /// Settles the commands of the transaction that `began` at this offset. Returns the lock under which it has none left. Blocks on the disk.
    fn settle_commands(
        &self,
        producer: Producer,
        marker: Marker,
        began: Option<Offset>,
        now: TimestampMs,
    ) -> Result<MutexGuard<'_, HeldState>, AppendError> {
        loop {
            let (mut held, places) = self.held.lock_for_step(producer.id, COMMANDS_PER_STEP);
            // Between two steps, a repeated request can end the transaction, and the producer can begin its next one.
            let open = self.log.check_marker(producer, marker)?;
            if open.is_some() && open != began {
                let producer_id = producer.id;
                return Err(AppendError::InvalidTxnState { producer_id });
            }
            let commands = (producer.id, COMMANDS_PER_STEP);
            match (self.held).next_step(&mut held, commands, &places, (&self.config(), now))? {
                NextStep::Append(step) => self.append_step(&mut held, *step, now)?,
                NextStep::WaitForFireLoop => self.held.wait_ahead_of_fire_loop(&mut held),
                NextStep::Marker => return Ok(held),
            }
            MutexGuard::unlock_fair(held);
        }
    }

    /// Appends the unit of a step, and applies it to the held records and their keys.
    pub(crate) fn append_step(
        &self,
        held: &mut HeldState,
        step: SettlingStep,
        now: TimestampMs,
    ) -> Result<(), AppendError> {
        let SettlingStep {
            commands,
            dropped,
            mut unit,
        } = step;
        let cancelled = dropped.count_of_users();
        unit.settle(&commands, dropped.entries, now);
        let appended = self.append_unit(held, unit, None, now)?;
        let commands = commands.settled_at(appended.unit_base);
        held.change(&dropped.timers, Change::Cancel);
        held.settle_commands(&commands);
        let keys = NewKey::all_settled(&commands, appended.unit_base);
        self.held.remember_keys(held, keys);
        self.metrics.cancelled(cancelled);
        let why = "cancelled or replaced by a commit";
        held_log::log(&self.topic, self.key.index, &dropped.timers, why);
        Ok(())
    }
}
