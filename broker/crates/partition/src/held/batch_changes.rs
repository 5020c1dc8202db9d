//! Decides what the cancels and schedule keys of a batch do to held records: at once, or at the commit of its transaction.

use std::collections::{HashMap, HashSet};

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
    /// The records that the commit drops, by their targets.
    deferred: Vec<(CancelTarget, Option<TimerKey>)>,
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
    pub(super) fn add(&mut self, timer: TimerEntry, action: CancelAction) -> bool {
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
    /// Returns whether a batch must wait for the marker of a transaction. One that is in a transaction never does: two that waited for each other
    /// would both run into their timeouts.
    pub(crate) fn must_wait(&self, accepted: &Accepted, found: &SettledRecords) -> bool {
        let mut replaced = found.replaced.iter();
        !self.commands.is_empty()
            && accepted.transaction().is_none()
            && (accepted.keys.iter().any(|key| self.is_key_undecided(key))
                || replaced.any(|timer| self.is_named(timer.key.id)))
    }

    /// Returns the changes of a batch, and notes in its report which cancels find nothing.
    pub(crate) fn changes_of(
        &self,
        accepted: &mut Accepted,
        found: &SettledRecords,
    ) -> BatchChanges {
        let Some(producer_id) = accepted.transaction() else {
            found.complete(&mut accepted.report, |_| false);
            return at_once(found);
        };
        found.complete(&mut accepted.report, |target| self.commands.holds(target));
        self.in_transaction(producer_id, &accepted.keys, found)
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
                (changes.deferred).push((CancelTarget::Id(id), Some(timer.key)));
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
            (changes.deferred).push((target, current.map(|timer| timer.key)));
        }
        changes
    }

    /// Returns the records that count for the topic's limits now, and not any more after a batch.
    pub(super) fn freed_by(&self, accepted: &Accepted, found: &SettledRecords) -> Vec<TimerEntry> {
        let mut freed = at_once(found).dropped;
        if let Some(producer_id) = accepted.transaction() {
            let own = self.in_transaction(producer_id, &accepted.keys, found);
            for timer in own.dropped.timers {
                freed.add(timer, CancelAction::Replaced);
            }
        }
        freed.timers.retain(|timer| !self.is_named(timer.key.id));
        freed.timers
    }

    /// Returns whether a transaction would have more than [`COMMANDS_MAX`] commands with those of a batch.
    pub(crate) fn has_too_many_commands(&self, producer_id: i64, changes: &BatchChanges) -> bool {
        let targets = changes.deferred.iter().map(|(target, _)| target);
        let new = targets.filter(|target| self.commands.get(producer_id, target).is_none());
        self.commands.count(producer_id) + new.count() > COMMANDS_MAX
    }
}

/// Returns the changes of a batch outside transactions.
fn at_once(found: &SettledRecords) -> BatchChanges {
    let mut changes = BatchChanges::default();
    for timer in &found.cancelled {
        changes.dropped.add(*timer, CancelAction::Cancelled);
    }
    for timer in &found.replaced {
        if changes.dropped.add(*timer, CancelAction::Replaced) {
            changes.predecessors.push(*timer);
        }
    }
    changes
}

impl BatchChanges {
    /// Returns the commands of the batch. Its schedules must be planned, since the commands have their due times.
    pub(crate) fn commands(&self, accepted: &Accepted) -> CommandsFrame {
        if self.deferred.is_empty() {
            return CommandsFrame::default();
        }
        let stored = (accepted.stored_keys.iter()).map(|key| (key, (Offset(0), Successor::Unheld)));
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
        let successors: HashMap<_, _> = stored.chain(held).collect();
        let entries = self.deferred.iter().map(|(target, named)| {
            let successor = match target {
                CancelTarget::Key(key) => successors.get(key).copied(),
                CancelTarget::Id(_) => None,
            };
            let (offset, successor) = successor.unwrap_or((Offset(0), Successor::None));
            let command = Command {
                offset,
                named: named.map(|timer| (timer.id, timer.due)),
                successor,
            };
            (target.clone(), command)
        });
        CommandsFrame {
            entries: entries.collect(),
        }
    }
}
