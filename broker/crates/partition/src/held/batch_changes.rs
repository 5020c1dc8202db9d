//! Decides what the cancels and schedule keys of a batch do to held records: at once, or at the commit of its transaction.

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use common::units::{Offset, ScheduleId};
use scheduler::{TimerEntry, TimerKey};
use storage::frame::{
    CancelAction, CancelEntry, CancelTarget, Command, CommandsFrame, HeldKind, Successor,
};

use super::{HeldState, SettledRecords, accept::Accepted};

/// The most commands that a transaction may have in one partition. Each takes about 250 bytes of memory besides its key.
pub const COMMANDS_MAX: usize = 200_000;

/// The changes of held records that a batch asks for.
#[derive(Debug, Default)]
pub(crate) struct BatchChanges {
    /// The records that the unit of the batch drops.
    pub(crate) dropped: Dropped,
    /// The records from which the schedules of the batch take over.
    pub(crate) predecessors: Vec<TimerEntry>,
    /// The keys whose schedules the transaction has ended before, so that an upsert begins anew.
    ended_keys: HashSet<Bytes>,
    /// The commands of the unit, without their successors. In a transaction, these are all commands. Outside, they are those that overtake
    /// undecided ones, and those of which the unit would have no trace.
    commands: BTreeMap<CancelTarget, Command>,
}

/// Held records that one CANCEL frame drops, each once.
#[derive(Debug, Default)]
pub(crate) struct Dropped {
    pub(crate) timers: Vec<TimerEntry>,
    pub(crate) entries: Vec<CancelEntry>,
    ids: HashSet<ScheduleId>,
}

impl Dropped {
    /// Adds a record, unless it is dropped already. Returns whether it was added.
    pub(crate) fn add(&mut self, timer: TimerEntry, action: CancelAction) -> bool {
        let TimerKey { due, id } = timer.key;
        let is_new = self.ids.insert(id);
        if is_new {
            let due = Some(due);
            self.entries.push(CancelEntry { id, due, action });
            self.timers.push(timer);
        }
        is_new
    }

    /// Returns the number of records that users have held.
    pub(crate) fn count_of_users(&self) -> usize {
        let timers = self.timers.iter();
        timers.filter(|timer| !timer.key.is_bookkeeping()).count()
    }
}

impl HeldState {
    /// Returns the changes of a batch that is appended at `log_end`, and notes in its report which cancels find nothing.
    pub(crate) fn changes_of(
        &self,
        accepted: &mut Accepted,
        found: &SettledRecords,
        log_end: Offset,
    ) -> BatchChanges {
        found.complete(&mut accepted.report, |target| self.commands.holds(target));
        let (mut changes, offset) = match accepted.transaction() {
            Some(producer_id) => (
                self.in_transaction(producer_id, &accepted.keys, found),
                Offset(0),
            ),
            None => (self.at_once(accepted, found, log_end), log_end),
        };
        // An undo must not bring back a record that its producer has cancelled again.
        let unfound = (accepted.report.cancels.iter()).map(|cancel| found.meant_by(&cancel.target));
        for target in unfound.filter(|target| may_have_existed(target, log_end)) {
            let command = Command::unfound(&target, offset);
            changes.commands.entry(target).or_insert(command);
        }
        changes
    }

    /// Orders a batch outside transactions like a transaction that has just committed: it also drops the records of undecided commands.
    fn at_once(
        &self,
        accepted: &Accepted,
        found: &SettledRecords,
        log_end: Offset,
    ) -> BatchChanges {
        let mut changes = BatchChanges::default();
        for timer in &found.cancelled {
            changes.dropped.add(*timer, CancelAction::Cancelled);
        }
        for timer in &found.replaced {
            if changes.dropped.add(*timer, CancelAction::Replaced) {
                changes.predecessors.push(*timer);
            }
        }
        let keys = accepted
            .keys
            .iter()
            .take_while(|_| !self.commands.is_empty());
        let undecided = keys.filter(|key| self.is_key_undecided(key));
        for key in undecided.chain(&accepted.cancelled_keys) {
            let target = CancelTarget::Key(key.clone());
            for timer in self.undecided_under(&target, log_end) {
                changes.dropped.add(timer, CancelAction::Replaced);
            }
            changes.commands.insert(target, naming(None, log_end));
        }
        changes
    }

    /// Drops the transaction's own records at once, since an abort would drop them, too. All others stay until the commit.
    fn in_transaction(
        &self,
        producer_id: i64,
        keys: &[Bytes],
        found: &SettledRecords,
    ) -> BatchChanges {
        let mut changes = BatchChanges::default();
        for timer in &found.cancelled {
            let id = timer.key.id;
            if self.transactional.find_of(producer_id, id).is_some() {
                changes.dropped.add(*timer, CancelAction::Cancelled);
            } else {
                (changes.commands).insert(CancelTarget::Id(id), naming(Some(timer), Offset(0)));
            }
        }
        let cancelled: HashSet<_> = found.cancelled.iter().map(|timer| timer.key.id).collect();
        let is_cancelled = |id: ScheduleId| {
            cancelled.contains(&id)
                || (self.commands.get(producer_id, &CancelTarget::Id(id))).is_some()
        };
        let by_key = found.replaced_by_key();
        for key in keys {
            let target = CancelTarget::Key(key.clone());
            let current = by_key.get(key).copied();
            let earlier = self.commands.get(producer_id, &target);
            let own = earlier.and_then(Command::held_successor);
            let own = own.and_then(|(id, _)| self.transactional.find_of(producer_id, id));
            let replaces_own =
                own.is_some_and(|own| changes.dropped.add(*own, CancelAction::Replaced));
            if earlier.is_some_and(|earlier| !(earlier.first_of_upsert().is_some() && replaces_own))
                || current.is_some_and(|timer| is_cancelled(timer.key.id))
            {
                changes.ended_keys.insert(key.clone());
            } else {
                changes.predecessors.extend(current);
            }
            changes.commands.insert(target, naming(current, Offset(0)));
        }
        changes
    }

    /// Returns the records whose space a batch may use. A record that a command names does not count for the topic's limits, so a cancel of it
    /// frees nothing. But a key that has any record, decided or not, always has space for the next one.
    pub(super) fn freed_by(&self, accepted: &Accepted, found: &SettledRecords) -> Vec<TimerEntry> {
        const END: Offset = Offset(i64::MAX);
        let mut freed = Dropped::default();
        let own = match accepted.transaction() {
            Some(producer_id) => self.in_transaction(producer_id, &accepted.keys, found),
            None => self.at_once(accepted, found, END),
        };
        let dropped = (found.cancelled.iter().chain(&found.replaced)).chain(&own.dropped.timers);
        for timer in dropped.filter(|timer| !self.is_named(timer.key.id)) {
            freed.add(*timer, CancelAction::Replaced);
        }
        let by_key = found.replaced_by_key();
        for key in accepted
            .holds()
            .filter_map(|(hold, _)| hold.schedule_key.as_ref())
        {
            let mut records = self.undecided_under(&CancelTarget::Key(key.clone()), END);
            records.extend(by_key.get(key).copied());
            if !records
                .iter()
                .any(|timer| freed.ids.contains(&timer.key.id))
                && let Some(timer) = records.first()
            {
                freed.add(*timer, CancelAction::Replaced);
            }
        }
        freed.timers
    }

    /// Returns whether a transaction would have more than [`COMMANDS_MAX`] commands with those of a batch.
    pub(crate) fn has_too_many_commands(&self, producer_id: i64, changes: &BatchChanges) -> bool {
        let targets = changes.commands.keys();
        let new = targets.filter(|target| self.commands.get(producer_id, target).is_none());
        self.commands.count(producer_id) + new.count() > COMMANDS_MAX
    }
}

/// Returns a command without a successor that names a record.
fn naming(record: Option<&TimerEntry>, offset: Offset) -> Command {
    Command {
        offset,
        named: record.map(|timer| (timer.key.id, timer.key.due)),
        successor: Successor::None,
    }
}

/// Returns whether a log with this end can have had the record of a target.
pub(crate) fn may_have_existed(target: &CancelTarget, log_end: Offset) -> bool {
    match target {
        CancelTarget::Id(id) => (0..log_end.0).contains(&id.0),
        CancelTarget::Key(_) => true,
    }
}

impl BatchChanges {
    /// Returns the commands of the batch. Its schedules must be planned, since the commands have their due times.
    pub(crate) fn commands(&self, accepted: &Accepted) -> CommandsFrame {
        if self.commands.is_empty() {
            return CommandsFrame::default();
        }
        let unheld = accepted.stored_keys.iter().chain(&accepted.cancelled_keys);
        let unheld = unheld.map(|key| (key, (Offset(0), Successor::Unheld)));
        let upserts: HashMap<_, _> = accepted.upserts.iter().map(|it| (&it.key, it)).collect();
        let held = accepted.holds().filter_map(|(hold, _)| {
            let key = hold.schedule_key.as_ref()?;
            let kind = match upserts.get(key) {
                None => HeldKind::OneTime,
                Some(upsert) if upsert.begins_anew || self.ended_keys.contains(key) => {
                    HeldKind::Restart
                }
                Some(upsert) => HeldKind::Upsert {
                    first_ms: upsert.first.state.planned,
                },
            };
            let successor = Successor::Held {
                due: hold.due,
                kind,
            };
            Some((key, (Offset(hold.offset_delta.into()), successor)))
        });
        let successors: HashMap<_, _> = unheld.chain(held).collect();
        let entries = self.commands.iter().map(|(target, command)| {
            let successor = match target {
                CancelTarget::Key(key) => successors.get(key).copied(),
                CancelTarget::Id(_) => None,
            };
            let command = match successor {
                None => *command,
                Some((offset, successor)) if accepted.transaction().is_some() => Command {
                    offset,
                    successor,
                    ..*command
                },
                Some(_) => Command {
                    successor: Successor::Unheld,
                    ..*command
                },
            };
            (target.clone(), command)
        });
        CommandsFrame {
            entries: entries.collect(),
        }
    }
}
