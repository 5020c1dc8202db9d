//! The state of a partition's held records: which are held, and which the fire loop is firing.
//!
//! Each kind of frame in the log has one method here, which applies its effect on held records:
//!
//! | frame | method |
//! |---|---|
//! | HOLD | [`HeldState::hold`], in a transaction [`HeldState::hold_in_transaction`] |
//! | HOLD with copies of held records | [`HeldState::copy_forward`] |
//! | FIRE | [`HeldState::fire`] |
//! | CANCEL | [`HeldState::change`] |
//! | COMMANDS | [`HeldState::add_commands`], at the commit [`HeldState::settle_commands`] |
//! | marker of a transaction | [`HeldState::end_transaction`] |
//!
//! Partitions call them when they append, and [`HeldState::apply_frame`] calls them for frames that are read from the log.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io,
};

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::{HoldPlace, Marks, RunPlaces, StoreError, TimerEntry, TimerKey, TimerStore};
use storage::{
    control::MarkerKind,
    frame::{CancelTarget, CommandsFrame},
    log::AppendError,
};

use super::{
    change_request::{Change, ChangeResult},
    commands::Commands,
    copying::{CopyingForward, UncommittedCopies},
    key_index::NewKey,
    transactional::Transactional,
    uncommitted::Uncommitted,
};
use crate::request_ids::Requests;

/// The held records of a partition.
///
/// *Invariant*: a held record is in exactly one of `transactional`, `uncommitted`, `timers`, `in_hand` and `stalled`. A record that is
/// in none of them was fired, cancelled, or dropped with an aborted transaction.
#[derive(Debug)]
pub struct HeldState {
    /// Held records of open transactions.
    pub(super) transactional: Transactional,
    /// The cancels and schedule keys of open transactions.
    pub(super) commands: Commands,
    /// Held records that are appended but not committed.
    pub(super) uncommitted: Uncommitted,
    /// Copies of held records that are appended but not committed. The records keep their old places until then.
    pub(super) copies: UncommittedCopies,
    /// Committed records by due time.
    pub timers: TimerStore,
    /// How much of the log the timer files covered when they were opened.
    pub(super) checkpoint: Marks,
    /// The first offset that the log had when the timer files were opened.
    pub(super) first_kept: Offset,
    /// Due records that the fire loop has taken out of `timers`. Their FIRE frames are not appended yet.
    pub(super) in_hand: Vec<TimerEntry>,
    /// The places of copies that were committed while their records were in hand. The fire loop still reads the old places.
    pub(super) copied_in_hand: BTreeMap<ScheduleId, HoldPlace>,
    /// Due records that cannot be fired now. One that a command names returns to `timers` if the transaction aborts. One that could not be read
    /// is tried again after a while if the cause was a bad sector, and else after a restart, or when it is rescheduled.
    pub(super) stalled: BTreeMap<ScheduleId, TimerEntry>,
    /// The last requests that changed held records, with their results.
    pub(crate) requests: Requests<ChangeResult>,
    /// Old segments whose records are being copied forward.
    pub copying: Option<CopyingForward>,
    /// Whether a lookup found a damaged block in the timer files. If so, the next checkpoint rebuilds them from the log.
    pub(super) is_damaged: bool,
    /// The number of appends with schedule keys so far.
    pub(super) keyed_appends: u64,
    /// Whether a producer has sent a recurring schedule in this leader epoch.
    pub(crate) has_upserts: bool,
    /// The newest records of schedule keys that the index could not take. Keys are not looked up until it has them.
    pub(super) unwritten_keys: HashMap<Bytes, NewKey>,
    /// The number of requests that wait for records in hand. The fire loop takes no further ones meanwhile.
    pub(super) hand_waiters: usize,
    /// The latest due time of the records that were fired, or are being fired.
    pub(super) fired_to: DueTime,
    /// Whether the topic was deleted.
    pub closed: bool,
}

impl HeldState {
    /// Creates the state of a partition whose held records are all in `timers`. `checkpoint` says how much of the log the timers cover, and
    /// `first_kept` is the first offset of the log.
    pub(super) fn new(timers: TimerStore, checkpoint: Marks, first_kept: Offset) -> Self {
        Self {
            transactional: Transactional::default(),
            commands: Commands::default(),
            uncommitted: Uncommitted::default(),
            copies: UncommittedCopies::default(),
            timers,
            checkpoint,
            first_kept,
            in_hand: Vec::new(),
            copied_in_hand: BTreeMap::new(),
            stalled: BTreeMap::new(),
            requests: Requests::default(),
            copying: None,
            is_damaged: false,
            keyed_appends: 0,
            has_upserts: false,
            unwritten_keys: HashMap::new(),
            hand_waiters: 0,
            fired_to: DueTime(0),
            closed: false,
        }
    }

    /// Forgets all records: the topic was deleted, or another node leads the partition.
    pub(crate) fn close(&mut self) {
        self.closed = true;
        self.transactional = Transactional::default();
        self.commands = Commands::default();
        self.uncommitted.clear();
    }

    /// Returns whether the fire loop has a record in hand.
    pub fn is_in_hand(&self, id: ScheduleId) -> bool {
        self.in_hand.iter().any(|entry| entry.key.id == id)
    }

    /// Returns the timers of the given records, each with the due time of its HOLD, if known. Leaves out records that are not held. Returns
    /// `None` if the fire loop is firing one of them: it may stay held, or be followed by its next occurrence.
    pub(super) fn locate_all(
        &mut self,
        asked: &[(ScheduleId, Option<DueTime>)],
        known: &RunPlaces,
    ) -> Result<Option<Vec<TimerEntry>>, AppendError> {
        let mut found = Vec::new();
        for (id, hold_due) in asked {
            match self.locate(*id, *hold_due, known).map_err(refused)? {
                None if self.is_in_hand(*id) => return Ok(None),
                located => found.extend(located),
            }
        }
        Ok(Some(found))
    }

    /// Returns the timer of a held record as [`Self::locate`] does, also if the fire loop has it in hand.
    pub(super) fn locate_anywhere(
        &mut self,
        id: ScheduleId,
        hold_due: Option<DueTime>,
        known: &RunPlaces,
    ) -> Result<Option<TimerEntry>, StoreError> {
        let located = self.locate(id, hold_due, known)?;
        Ok(located.or_else(|| {
            self.in_hand
                .iter()
                .find(|entry| entry.key.id == id)
                .copied()
        }))
    }

    /// Holds the records of a HOLD frame, which are sorted by id. They are committed when the log is committed up to `end`.
    pub fn hold(&mut self, end: Offset, records: Vec<TimerEntry>) {
        if !records.is_empty() {
            self.uncommitted.push(end, records);
        }
    }

    /// Holds the records of a HOLD frame until the end of their producer's transaction.
    pub fn hold_in_transaction(&mut self, producer_id: i64, records: Vec<TimerEntry>) {
        if !records.is_empty() {
            self.transactional.hold(producer_id, records);
        }
    }

    /// Keeps the commands of the frame at `at` until the end of their producer's transaction.
    pub fn add_commands(&mut self, producer_id: i64, at: Offset, commands: CommandsFrame) {
        self.commands.add(producer_id, at, commands);
    }

    /// Forgets commands that have taken effect. The CANCEL of their unit has dropped the records that they named.
    pub fn settle_commands(&mut self, commands: &CommandsFrame) {
        self.commands.settle(commands);
    }

    /// Ends a producer's transaction, whose marker has the time `at` and ends at `end`. A commit keeps its held records until they are due;
    /// an abort drops them and its commands. Returns whether the fire loop must look at the records.
    pub fn end_transaction(
        &mut self,
        producer_id: i64,
        kind: MarkerKind,
        at: TimestampMs,
        end: Offset,
    ) -> bool {
        let committed = self.transactional.end(producer_id, kind, at);
        self.hold(end, committed);
        // A step of the commit can have held records, too.
        let mut has_records = self.uncommitted.next_end().is_some();
        for id in self.commands.end(producer_id) {
            if let Some(entry) = self.stalled.remove(&id) {
                self.timers.insert(entry);
                has_records = true;
            }
        }
        has_records
    }

    /// Adds the records that a HOLD frame has copies of. Their timers get the new places when the log is committed up to `end`.
    pub fn copy_forward(&mut self, end: Offset, records: Vec<(TimerEntry, HoldPlace)>) {
        if !records.is_empty() {
            self.copies.push(end, records);
        }
    }

    /// Removes the records that a FIRE frame delivers. If this node appended the frame, the fire loop has them in hand.
    pub fn fire(&mut self, fired: &[TimerKey]) -> Result<(), StoreError> {
        for key in fired {
            self.copies.remove(key.id);
            self.fired_to = self.fired_to.max(key.due);
        }
        if !self.in_hand.is_empty() {
            let fired: HashSet<_> = fired.iter().collect();
            self.in_hand.retain(|entry| !fired.contains(&entry.key));
            return Ok(());
        }
        for key in fired {
            if let Some(entry) = self.uncommitted.find(key.id).copied() {
                self.uncommitted.change(&[entry], |_| None);
            } else {
                self.timers.settle(*key)?;
            }
        }
        Ok(())
    }

    /// Cancels or reschedules held records, as a CANCEL frame says.
    pub fn change(&mut self, records: &[TimerEntry], change: Change) {
        self.add_changed(records);
        let moved = |TimerEntry { key, place }| match change {
            Change::Cancel => None,
            Change::MoveTo(due) | Change::Now(due) => Some(TimerEntry {
                key: TimerKey { due, ..key },
                place: HoldPlace {
                    moved: true,
                    ..place
                },
            }),
        };
        for record in records {
            match moved(*record) {
                Some(entry) => self.copies.reschedule(entry),
                None => self.copies.remove(record.key.id),
            }
        }
        let others = self.uncommitted.change(records, moved);
        for entry in self.transactional.change(others, moved) {
            if self.stalled.remove(&entry.key.id).is_none() {
                self.timers.remove(entry);
            }
            if let Some(entry) = moved(entry) {
                self.timers.insert(entry);
            }
        }
    }

    /// Moves records to the timers when their frames are committed, and updates the places of copied records. `committed` is the high
    /// watermark.
    pub fn promote(&mut self, committed: Offset) -> Result<(), StoreError> {
        while let Some((end, records)) = self.uncommitted.take_committed(committed) {
            // If a transaction was open at the checkpoint, a start also reads frames that the checkpoint covers.
            let may_be_known = end <= self.checkpoint.settled_to;
            for entry in records {
                if !may_be_known || !self.is_in_timers(entry.key)? {
                    self.timers.insert(entry);
                }
            }
        }
        while let Some(records) = self.copies.take_committed(committed) {
            for (entry, place) in records {
                let id = entry.key.id;
                if self.is_in_hand(id) {
                    self.copied_in_hand.insert(id, place);
                } else if let Some(stalled) = self.stalled.get_mut(&id) {
                    stalled.place = place;
                } else {
                    self.timers.relocate(entry, place);
                }
            }
        }
        Ok(())
    }

    /// Returns the log end up to which records go to the timers before their commit, because one of them is due. Otherwise upserts that come
    /// faster than commits would replace an occurrence for ever. This is safe: a log that loses a HOLD also loses the FIRE behind it, and
    /// checkpoints wait for the commit. Copies of held records must really be committed, because their originals are deleted then.
    pub(super) fn due_before_commit(&mut self, now: TimestampMs) -> Option<Offset> {
        (self.has_upserts && self.copies.next_end().is_none())
            .then(|| self.uncommitted.last_due_end(DueTime(now.0)))?
    }

    /// Returns the due time of a record that was rescheduled or copied forward. That record can be settled. May read from the disk.
    pub(super) fn moved_to(&mut self, id: ScheduleId) -> Result<Option<DueTime>, StoreError> {
        let due = self.timers.moved_to(id);
        self.is_damaged |= matches!(due, Err(StoreError::Damaged));
        due
    }

    /// Returns whether the timers have a record. `due` is the due time in its HOLD; the record may have been rescheduled.
    fn is_in_timers(&mut self, TimerKey { due, id }: TimerKey) -> Result<bool, StoreError> {
        let due = self.moved_to(id)?.unwrap_or(due);
        Ok(self.timers.get(TimerKey { due, id })?.is_some())
    }

    /// Returns the log end that must be committed so that all copies of held records are; `None` if they are already.
    pub fn uncommitted_copies_end(&self) -> Option<Offset> {
        self.copies.last_end()
    }

    /// Returns the first frame with a record that is not in the timers yet, or with an undecided command.
    pub(super) fn first_outside(&self) -> Option<Offset> {
        let uncommitted = self.uncommitted.iter().map(|entry| entry.place.hold).min();
        uncommitted.into_iter().chain(self.first_undecided()).min()
    }

    /// Returns the first frame with a held record or a command of an open transaction.
    fn first_undecided(&self) -> Option<Offset> {
        let hold = self.transactional.first_hold();
        hold.into_iter().chain(self.commands.first_frame()).min()
    }

    /// Returns the first frame with a record or a command that cannot be copied forward now.
    pub(crate) fn first_fixed_hold(&self) -> Option<Offset> {
        let stalled = self.stalled.values().map(|entry| entry.place.hold);
        stalled.chain(self.first_undecided()).min()
    }

    /// Returns how much of the log the timers cover.
    pub(super) fn marks(&self, log_end: Offset) -> Marks {
        // A frame with copies takes one offset.
        let copy = self.copies.next_end().map(|end| Offset(end.0 - 1));
        // A start takes records with lower ids for covered. If the log has only the copy of a record, its id lies below that frame.
        let ids = self.uncommitted.iter().map(|entry| Offset(entry.key.id.0));
        Marks {
            replay_from: self
                .first_outside()
                .into_iter()
                .chain(copy)
                .chain(ids)
                .min()
                .unwrap_or(log_end),
            settled_to: log_end,
        }
    }

    /// Notes that records are settled, rescheduled or taken by the fire loop, so that no outdated copy of them is appended.
    pub(super) fn add_changed(&mut self, entries: &[TimerEntry]) {
        if let Some(copying) = &mut self.copying
            && !copying.add_changed(entries)
        {
            self.copying = None;
        }
    }

    /// Returns the due time of each held record, and whether it belongs to an open transaction.
    #[cfg(test)]
    pub(super) fn contents(&mut self) -> BTreeMap<ScheduleId, (DueTime, bool)> {
        let held = self.decided_timers();
        let of = |entry: &TimerEntry, is_open| (entry.key.id, (entry.key.due, is_open));
        let open = self.transactional.iter().map(|entry| of(entry, true));
        let held = held.iter().map(|entry| of(entry, false));
        held.chain(open).collect()
    }

    /// Returns a record that still waits for the marker of its transaction, or for the commit of its frame.
    pub(super) fn find_before_timers(&self, id: ScheduleId) -> Option<&TimerEntry> {
        (self.uncommitted.find(id)).or_else(|| self.transactional.find(id))
    }

    /// Returns whether a record belongs to a transaction that has no marker yet.
    pub fn is_undecided(&self, id: ScheduleId) -> bool {
        self.transactional.find(id).is_some()
    }

    /// Returns whether the commit of a transaction would drop this record.
    pub fn is_named(&self, id: ScheduleId) -> bool {
        self.commands.names(id)
    }

    /// Returns a producer whose commit would drop a record, which has this schedule key.
    pub fn naming_producer(&self, id: ScheduleId, key: Option<&Bytes>) -> Option<i64> {
        let by_key = key.cloned().map(CancelTarget::Key);
        [CancelTarget::Id(id)]
            .iter()
            .chain(&by_key)
            .find_map(|target| {
                let mut commands = self.commands.for_target(target);
                let naming =
                    commands.find(|(_, it)| it.named.is_some_and(|(named, _)| named == id));
                naming.map(|(producer_id, _)| producer_id)
            })
    }

    /// Returns whether a due record waits for the end of a transaction that cancels or replaces it.
    pub fn has_due_named(&self) -> bool {
        self.stalled.keys().any(|id| self.is_named(*id))
    }

    /// Returns whether a transaction has an undecided command for this schedule key.
    pub(super) fn is_key_undecided(&self, key: &Bytes) -> bool {
        self.commands.has(&CancelTarget::Key(key.clone()))
    }

    /// Returns whether a transaction has an undecided cancel of this schedule id.
    pub(crate) fn is_id_undecided(&self, id: ScheduleId) -> bool {
        self.commands.has(&CancelTarget::Id(id))
    }

    /// Returns the records that open transactions hold under a target by commands before an offset, the oldest first.
    pub(crate) fn undecided_under(&self, target: &CancelTarget, before: Offset) -> Vec<TimerEntry> {
        let earlier = self.commands.for_target(target);
        let earlier = earlier.filter(|(_, command)| command.offset < before);
        let records = earlier.filter_map(|(producer_id, command)| {
            let (id, _) = command.held_successor()?;
            self.transactional.find_of(producer_id, id).copied()
        });
        let mut records: Vec<_> = records.collect();
        records.sort_unstable_by_key(|timer| timer.key.id);
        records
    }

    /// Returns whether a producer's transaction has commands that are not settled.
    pub fn has_commands(&self, producer_id: i64) -> bool {
        self.commands.count(producer_id) > 0
    }

    /// Returns the producers whose transactions have held records or commands, and no marker yet.
    pub fn undecided_producers(&self) -> Vec<i64> {
        let holding = self.transactional.producers();
        holding.chain(self.commands.producers()).collect()
    }

    /// Returns the timer of a held record if it has exactly this due time. May read from the disk.
    pub(super) fn find_timer(
        &mut self,
        key: TimerKey,
        known: &RunPlaces,
    ) -> Result<Option<TimerEntry>, StoreError> {
        if let Some(entry) = self
            .find_before_timers(key.id)
            .filter(|entry| entry.key == key)
        {
            return Ok(Some(*entry));
        }
        let place = self.timers.get_known(key, known)?;
        Ok(place.map(|place| TimerEntry { key, place }))
    }

    /// Returns the timer of a held record. `hold_due` is the due time of its HOLD, if known. Places in `known` are not read from the timer
    /// files again.
    pub fn locate(
        &mut self,
        id: ScheduleId,
        hold_due: Option<DueTime>,
        known: &RunPlaces,
    ) -> Result<Option<TimerEntry>, StoreError> {
        let elsewhere = self.find_before_timers(id);
        if let Some(entry) = elsewhere.or_else(|| self.stalled.get(&id)) {
            return Ok(Some(*entry));
        }
        let Some(due) = self.moved_to(id)?.or(hold_due) else {
            return Ok(None);
        };
        let key = TimerKey { due, id };
        let place = self.timers.get_known(key, known);
        self.is_damaged |= matches!(place, Err(StoreError::Damaged));
        Ok(place?.map(|place| TimerEntry { key, place }))
    }
}

/// Returns the error of an append that failed because held records could not be looked up.
pub(super) fn refused(error: impl std::error::Error + Send + Sync + 'static) -> AppendError {
    AppendError::Io(io::Error::other(error))
}
