//! Applies the frames of a log to held records.
//!
//! A partition that appends a frame calls the methods of [`HeldState`] directly. This module calls them for frames that are read from the
//! log: at the start of the node, and while a replica follows a log.

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use kafka_compat::{
    record_headers::{DUE_AT, SCHEDULE_ID},
    records,
};
use scheduler::{HoldPlace, RunPlaces, StoreError, TimerEntry, TimerKey};
use storage::{
    batch::BatchView,
    control::Marker,
    frame::{CancelAction, CancelEntry, CancelFrame, CommandsFrame, HoldFrame},
    log::Log,
    record::{Record, RecordIter},
};

use super::{
    HeldState,
    change_request::Change,
    error::RecoveryError,
    key_index::{NewKey, PartitionKeys},
    records::BULK_LOOKUP_MIN,
};

impl HeldState {
    /// Applies a hidden frame or a FIRE frame. All of them must be applied in the order of the log. `keys` is `None` if the index of schedule keys
    /// has the records already. May read from the disk.
    pub fn apply_frame(
        &mut self,
        frame: &BatchView,
        log: &Log,
        keys: Option<&PartitionKeys<'_>>,
    ) -> Result<(), RecoveryError> {
        let header = &frame.header;
        let (at, end) = (Offset(header.base_offset), Offset(header.last_offset() + 1));
        let damaged = |error| RecoveryError::Frame(at, error);
        if header.is_fire() {
            let mut fired = Vec::new();
            for record in fired_records(frame).ok_or(RecoveryError::Fire(at))? {
                let key = record.as_ref().and_then(fired_key);
                let key = key.ok_or(RecoveryError::Fire(at))?;
                if self.may_settle(at, key.id)? {
                    fired.push(key);
                }
            }
            self.fire(&fired)?;
        } else if let Some(hold) = HoldFrame::parse(frame).map_err(damaged)? {
            if header.is_transactional() {
                self.hold_in_transaction(header.producer_id, timers(&hold).collect());
                return Ok(());
            }
            if hold.is_carry {
                self.apply_copies(&hold, end)?;
            } else {
                self.hold(end, timers(&hold).collect());
            }
            if let Some(keys) = keys.filter(|_| hold.has_keys) {
                keys.index
                    .put(keys.partition, &NewKey::all_in(&hold)?)
                    .map_err(RecoveryError::Keys)?;
            }
        } else if let Some(cancel) = CancelFrame::parse(frame).map_err(damaged)? {
            let mut places = RunPlaces::default();
            if cancel.entries.len() >= BULK_LOOKUP_MIN {
                let keys = cancel.entries.iter().filter_map(|entry| {
                    Some(TimerKey {
                        due: entry.due?,
                        id: entry.id,
                    })
                });
                places = self.timers.run_reader().places(keys)?;
            }
            for entry in cancel.entries {
                if self.may_settle(at, entry.id)? {
                    self.apply_cancel(entry, log, &places)?;
                }
            }
        } else if let Some(commands) = CommandsFrame::parse(frame).map_err(damaged)? {
            if header.is_transactional() {
                self.add_commands(header.producer_id, at, commands);
                return Ok(());
            }
            self.settle_commands(&commands);
            if let Some(keys) = keys {
                keys.index
                    .put(keys.partition, &NewKey::all_settled(&commands, at))
                    .map_err(RecoveryError::Keys)?;
            }
        } else if let Some(marker) = Marker::read(frame) {
            let ended = TimestampMs(header.max_timestamp);
            self.end_transaction(header.producer_id, marker.kind, ended, end);
        }
        Ok(())
    }

    /// Returns whether the frame at `at` may settle or change a record. It does not if the timers' checkpoint has that. If the HOLD of the record was
    /// deleted before the log was opened, the record can only be one that was copied forward, or that was settled after the checkpoint.
    fn may_settle(&self, at: Offset, id: ScheduleId) -> Result<bool, StoreError> {
        let may_be_held = id.0 >= self.first_kept.0
            || self.checkpoint.settled_to > Offset(0)
            || self.timers.moved_to(id)?.is_some()
            || self.uncommitted.find(id).is_some();
        Ok(!self.has_applied(at, id) && may_be_held)
    }

    /// Returns whether the checkpoint of the timers includes the effect of the frame at `at` on a record.
    fn has_applied(&self, at: Offset, id: ScheduleId) -> bool {
        at < self.checkpoint.settled_to && id.0 < self.checkpoint.replay_from.0
    }

    /// Applies a HOLD frame with copies of held records.
    fn apply_copies(&mut self, hold: &HoldFrame, end: Offset) -> Result<(), RecoveryError> {
        let (mut copied, mut held) = (Vec::new(), Vec::new());
        for entry in timers(hold) {
            let id = entry.key.id;
            let due = self.moved_to(id)?.unwrap_or(entry.key.due);
            if let Some(known) = self.find_timer(TimerKey { due, id }, &RunPlaces::default())? {
                copied.push((known, entry.place));
            } else if !self.has_applied(hold.base_offset, id) {
                // The first HOLD of the record was deleted.
                held.push(entry);
            }
        }
        self.copy_forward(end, copied);
        self.hold(end, held);
        Ok(())
    }

    fn apply_cancel(
        &mut self,
        entry: CancelEntry,
        log: &Log,
        places: &RunPlaces,
    ) -> Result<(), RecoveryError> {
        let known = match entry.due {
            None => self.moved_to(entry.id)?,
            due => due,
        };
        let due = match known {
            Some(due) => due,
            None => match find_hold(log, entry.id)? {
                Some(hold) => hold.key.due,
                None => return Ok(()),
            },
        };
        if let Some(known) = self.find_timer(TimerKey { due, id: entry.id }, places)? {
            let change = match entry.action {
                CancelAction::Cancelled | CancelAction::Replaced => Change::Cancel,
                CancelAction::Rescheduled(due) => Change::MoveTo(due),
            };
            self.change(&[known], change);
        }
        Ok(())
    }
}

/// Returns the timers of the records in a HOLD frame, sorted by id.
fn timers(hold: &HoldFrame) -> impl Iterator<Item = TimerEntry> {
    let base = hold.base_offset;
    (0u32..).zip(&hold.entries).map(move |(index, entry)| {
        let key = TimerKey {
            due: entry.due,
            id: entry.id,
        };
        let place = HoldPlace {
            hold: base,
            index,
            moved: hold.is_carry,
            bytes: hold.record_len(index as usize),
        };
        TimerEntry { key, place }
    })
}

/// Returns the timer of a record from its first HOLD; `None` if the log has no HOLD at the record's id.
fn find_hold(log: &Log, id: ScheduleId) -> Result<Option<TimerEntry>, RecoveryError> {
    let at = Offset(id.0);
    let Some(batch) = log.batch_at(at)? else {
        return Ok(None);
    };
    let hold = HoldFrame::parse(&batch).map_err(|error| RecoveryError::Frame(at, error))?;
    Ok(hold.and_then(|hold| timers(&hold).find(|entry| entry.key.id == id)))
}

/// Returns the records of a FIRE frame; `None` if it cannot be decompressed.
pub fn fired_records(frame: &BatchView) -> Option<impl Iterator<Item = Option<Record>>> {
    let plain = records::plain(frame).ok()?;
    Some(RecordIter::new(plain, frame.header.records_count).map(Result::ok))
}

/// Returns the schedule id and due time of the held record that a record of a FIRE frame delivers.
pub fn fired_key(record: &Record) -> Option<TimerKey> {
    let number = |name| {
        let value: &Bytes = record.last_header(name)?.as_ref()?;
        std::str::from_utf8(value).ok()?.parse().ok()
    };
    Some(TimerKey {
        due: DueTime(number(DUE_AT)?),
        id: ScheduleId(number(SCHEDULE_ID)?),
    })
}
