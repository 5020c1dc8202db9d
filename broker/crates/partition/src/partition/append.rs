//! Appends units to the log of a partition, and changes its held records and message ids in the same order.

use std::io;

use common::{effect::Effect, units::TimestampMs};
use kafka_compat::records::BatchReport;
use storage::{
    frame::CommandsFrame,
    log::{AppendError, Frame, Noted, Origin, Unit},
};

use super::Partition;
use crate::{
    held::{HeldState, accept::Accepted, change_request::Change, own_unit::OwnUnit},
    held_log,
    leadership::AppendedUnit,
    message_ids::dedup::{NotAppended, Once},
    produce::Admits,
};

impl Partition {
    /// Appends a batch of a producer, in one unit with the cancels of held records that it asks for. If the batch is in a transaction, its
    /// held records and commands wait for the marker. With `once`, the batch is appended only if its message ids are still as the lookup found them.
    pub fn append(
        &self,
        accepted: Accepted,
        origin: Origin,
        once: Option<&Once<'_>>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, NotAppended> {
        let (appended, _) = self.append_with_report(accepted, (origin, &|_| true), once, now)?;
        Ok(appended)
    }

    /// Does the work of [`Self::append`], and also returns what the records have done.
    pub(crate) fn append_with_report(
        &self,
        mut accepted: Accepted,
        (origin, admits): (Origin, Admits<'_>),
        once: Option<&Once<'_>>,
        now: TimestampMs,
    ) -> Result<(AppendedUnit, BatchReport), NotAppended> {
        // The state of held records must change in log order, so it is locked during the append.
        let (mut held, found) = self.held.lock_and_find(&accepted)?;
        if self.is_leaving() {
            let current = self.leader_epoch();
            return Err(AppendError::Fenced { current }.into());
        }
        let transaction = accepted.transaction();
        // A retry only gets the answer of its original.
        let is_new = |accepted: &Accepted| !self.log.has(accepted.original());
        let changes = held.changes_of(&mut accepted, &found, self.offsets().log_end);
        if !admits(&accepted.report) && is_new(&accepted) {
            return Err(NotAppended::NotAdmitted(Box::new(accepted.report)));
        }
        if transaction.is_some_and(|producer| held.has_too_many_commands(producer, &changes))
            && is_new(&accepted)
        {
            return Err(NotAppended::TooManyCommands);
        }
        let missed = self.plan_upserts(&mut held, &mut accepted, &changes.predecessors, now)?;
        let commands = changes.commands(&accepted);
        let mut dropped = changes.dropped;
        let (answer, oldest) = (accepted.answer, accepted.oldest);
        let report = std::mem::take(&mut accepted.report);
        let (unit, new) = accepted.into_unit(std::mem::take(&mut dropped.entries), &commands, now);
        let noted = Noted {
            oldest,
            ..Noted::default()
        };
        let append = || self.leadership.append(unit, noted, now, origin);
        let mut appended = match once {
            Some(once) => self.once(once, now, append)?,
            None => append()?,
        };
        if appended.duplicate_of.is_none() {
            self.metrics.cancelled(dropped.count_of_users());
            self.metrics.dropped(0, missed);
            (self.metrics)
                .without_effect(report.count(Effect::NotFound), report.count(Effect::Ended));
            if !dropped.timers.is_empty() {
                held.change(&dropped.timers, Change::Cancel);
            }
            let base = appended.unit_base;
            let new = new.at(base);
            held_log::log(
                &self.topic,
                self.key.index,
                &dropped.timers,
                "cancelled or replaced",
            );
            held_log::log(&self.topic, self.key.index, &new.timers, "held");
            if let Some(producer_id) = transaction {
                held.hold_in_transaction(producer_id, new.timers);
                held.add_commands(producer_id, base, commands.at(base));
            } else {
                held.hold(appended.committed_at.offset, new.timers);
                self.held.remember_keys(&mut held, new.keys);
                self.overtake_commands(&mut held, &commands);
            }
            appended.base_offset = answer.unwrap_or(appended.base_offset);
        }
        Ok((appended, report))
    }

    /// Drops the undecided commands that appended ones outside transactions have overtaken.
    pub(crate) fn overtake_commands(&self, held: &mut HeldState, commands: &CommandsFrame) {
        if !commands.entries.is_empty() {
            held.settle_commands(commands);
            self.notify_decided();
        }
    }

    /// Appends a FIRE frame whose records the fire loop has in hand, in one unit with the records that it holds and drops.
    pub(crate) fn append_fire(
        &self,
        own: OwnUnit,
        fire: Option<(Frame, Noted<'_>)>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, AppendError> {
        match fire {
            Some((frame, noted)) if own.is_empty() => {
                let unit = Unit {
                    frames: vec![frame],
                };
                self.leadership.append(unit, noted, now, Origin::CLIENT)
            }
            fire => self.append_unit(&mut self.held.lock(), own, fire, now),
        }
    }

    /// Appends a unit of the broker, and holds its new records. The caller settles the old ones.
    pub(crate) fn append_unit(
        &self,
        held: &mut HeldState,
        own: OwnUnit,
        fire: Option<(Frame, Noted<'_>)>,
        now: TimestampMs,
    ) -> Result<AppendedUnit, AppendError> {
        let (fire, noted) = fire.unzip();
        let (unit, new) = own
            .build(fire, now)
            .map_err(io::Error::other)
            .map_err(AppendError::Io)?;
        let noted = noted.unwrap_or_default();
        let appended = self.leadership.append(unit, noted, now, Origin::CLIENT)?;
        let new = new.at(appended.unit_base);
        held_log::log(
            &self.topic,
            self.key.index,
            &new.timers,
            "held as the next occurrence, or copied",
        );
        held.hold(appended.committed_at.offset, new.timers);
        self.held.remember_keys(held, new.keys);
        Ok(appended)
    }

    /// Appends a unit of the broker itself, which has no records to hold.
    pub fn append_own(&self, unit: Unit, now: TimestampMs) -> Result<AppendedUnit, AppendError> {
        self.append_as(unit, now, Origin::CLIENT)
    }

    /// Appends a unit without records to hold, with the checks that its origin requires.
    pub fn append_as(
        &self,
        unit: Unit,
        now: TimestampMs,
        origin: Origin,
    ) -> Result<AppendedUnit, AppendError> {
        self.leadership.append(unit, Noted::default(), now, origin)
    }
}
