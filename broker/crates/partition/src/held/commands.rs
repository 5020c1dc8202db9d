//! The commands of open transactions: cancels, and records with schedule keys (ADR 42).
//!
//! A command *names* the held record that its commit drops. That record is not fired meanwhile. A transaction has one command for each
//! target, the last one, so its commands can be settled in any order. Of the commands for one key, the last in the log wins, whichever transaction
//! commits first. A command outside transactions counts as a transaction that has just committed.

use std::collections::{BTreeMap, HashMap, hash_map::Entry};

use common::units::{Offset, ScheduleId};
use storage::frame::{CancelTarget, Command, CommandsFrame, Successor};

/// The undecided commands of a partition.
#[derive(Debug, Default)]
pub(super) struct Commands {
    by_producer: HashMap<i64, OfTransaction>,
    named: NamedRecords,
}

/// The commands of one transaction; at least one.
#[derive(Debug)]
struct OfTransaction {
    first_frame: Offset,
    by_target: BTreeMap<CancelTarget, Command>,
    /// The keys of upserts that another transaction has changed since they were planned.
    outdated: BTreeMap<CancelTarget, Outdated>,
}

/// The change that an earlier transaction has made to the key of an upsert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outdated {
    /// It has ended the schedule, and nothing was delivered since the upsert arrived.
    Ended,
    /// It has held a schedule, whose occurrences may have been delivered.
    Running,
}

/// Counts the commands that name each record.
#[derive(Debug, Default)]
struct NamedRecords(HashMap<ScheduleId, usize>);

impl NamedRecords {
    fn add(&mut self, command: &Command) {
        if let Some((id, _)) = command.named_held() {
            *self.0.entry(id).or_default() += 1;
        }
    }

    /// Returns the record of a command, if no other command names it.
    fn remove(&mut self, command: &Command) -> Option<ScheduleId> {
        let (id, _) = command.named_held()?;
        let Entry::Occupied(mut count) = self.0.entry(id) else {
            return None;
        };
        *count.get_mut() -= 1;
        (*count.get() == 0).then(|| count.remove_entry().0)
    }
}

impl Commands {
    /// Adds the commands of the frame at `at` to their producer's transaction.
    pub(super) fn add(&mut self, producer_id: i64, at: Offset, frame: CommandsFrame) {
        for (target, mut command) in frame.entries {
            let of_transaction = (self.by_producer.entry(producer_id)).or_insert(OfTransaction {
                first_frame: at,
                by_target: BTreeMap::new(),
                outdated: BTreeMap::new(),
            });
            of_transaction.outdated.remove(&target);
            self.named.add(&command);
            if let Some(earlier) = of_transaction.by_target.get(&target) {
                // The new command names the same record, unless that is gone.
                self.named.remove(earlier);
                // An undo must know that this record was replaced, and that the cancel was for its successor.
                if command.successor == Successor::None && earlier.successor != Successor::None {
                    command.successor = Successor::Unheld;
                }
            }
            of_transaction.by_target.insert(target, command);
        }
    }

    /// Removes commands that have taken effect, and the earlier ones that other transactions have for their targets. Later ones name the
    /// successors from now on. But an upsert does not name another one's occurrence: overlapping transactions would hold that back for ever.
    pub(super) fn settle(&mut self, settled: &CommandsFrame) {
        for of_transaction in self.by_producer.values_mut() {
            for (target, settled) in &settled.entries {
                let Some(command) = of_transaction.by_target.get_mut(target) else {
                    continue;
                };
                self.named.remove(command);
                if command.offset <= settled.offset || matches!(target, CancelTarget::Id(_)) {
                    of_transaction.by_target.remove(target);
                    of_transaction.outdated.remove(target);
                    continue;
                }
                let is_upsert = command.first_of_upsert().is_some();
                command.named =
                    (settled.held_successor()).filter(|_| !(is_upsert && settled.repeats()));
                self.named.add(command);
                if is_upsert {
                    let how = if settled.repeats() {
                        Outdated::Running
                    } else {
                        Outdated::Ended
                    };
                    let known = of_transaction.outdated.entry(target.clone()).or_insert(how);
                    *known = how.max(*known);
                }
            }
        }
        self.by_producer.retain(|_, of| !of.by_target.is_empty());
    }

    /// Returns how the key of a transaction's upsert has changed since that was planned.
    pub(super) fn outdated(&self, producer_id: i64, target: &CancelTarget) -> Option<Outdated> {
        self.by_producer
            .get(&producer_id)?
            .outdated
            .get(target)
            .copied()
    }

    /// Drops the commands that a transaction still has at its marker. Returns the records that no command names any more.
    pub(super) fn end(&mut self, producer_id: i64) -> Vec<ScheduleId> {
        let Some(ended) = self.by_producer.remove(&producer_id) else {
            return Vec::new();
        };
        let commands = ended.by_target.values();
        commands.filter_map(|it| self.named.remove(it)).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    /// Returns whether a command names this record.
    pub(super) fn names(&self, id: ScheduleId) -> bool {
        self.named.0.contains_key(&id)
    }

    /// Returns the number of records that commands name.
    pub(super) fn named_count(&self) -> usize {
        self.named.0.len()
    }

    /// Returns the command that a transaction has for a target.
    pub(super) fn get(&self, producer_id: i64, target: &CancelTarget) -> Option<&Command> {
        self.by_producer.get(&producer_id)?.by_target.get(target)
    }

    /// Returns the commands that all transactions have for a target, each with its producer.
    pub(super) fn for_target<'a>(
        &'a self,
        target: &'a CancelTarget,
    ) -> impl Iterator<Item = (i64, &'a Command)> {
        let transactions = self.by_producer.iter();
        transactions.filter_map(|(producer, of)| Some((*producer, of.by_target.get(target)?)))
    }

    /// Returns whether a transaction has a command for a target.
    pub(super) fn has(&self, target: &CancelTarget) -> bool {
        self.for_target(target).next().is_some()
    }

    /// Returns whether an open transaction holds a record under a target.
    pub(super) fn holds(&self, target: &CancelTarget) -> bool {
        let mut commands = self.for_target(target);
        commands.any(|(_, command)| command.held_successor().is_some())
    }

    /// Returns the number of a transaction's commands.
    pub(super) fn count(&self, producer_id: i64) -> usize {
        (self.by_producer.get(&producer_id)).map_or(0, |of| of.by_target.len())
    }

    /// Returns at most `max` commands of a transaction.
    pub(super) fn first(&self, producer_id: i64, max: usize) -> CommandsFrame {
        let all = self.by_producer.get(&producer_id).into_iter();
        let first = all.flat_map(|of| &of.by_target).take(max);
        CommandsFrame {
            entries: first.map(|(target, it)| (target.clone(), *it)).collect(),
        }
    }

    /// Returns the producers whose transactions have commands.
    pub(super) fn producers(&self) -> impl Iterator<Item = i64> {
        self.by_producer.keys().copied()
    }

    /// Returns the offset from which a start must read the log to find all commands.
    pub(super) fn first_frame(&self) -> Option<Offset> {
        self.by_producer.values().map(|of| of.first_frame).min()
    }
}
