//! Reads from the log whether schedule keys were used after their records were cancelled. The index of keys forgets records that are settled.

use std::{
    collections::{BTreeSet, HashMap},
    io,
    ops::ControlFlow,
};

use bytes::Bytes;
use kafka_compat::{
    record_headers::{CANCEL, HeaderRules, SCHEDULE_KEY},
    records,
};
use storage::{
    batch::BatchView,
    frame::HoldFrame,
    log::{Log, ReadError},
    record::{Record, RecordIter},
    units::Offset,
};

use crate::held::HeldError;

#[derive(Debug, Default)]
struct Uses {
    /// The units that have dropped a record of the key, and have no new one.
    cancels: BTreeSet<Offset>,
    /// The last unit with the key.
    last: Offset,
}

/// The uses of some schedule keys.
#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    keys: HashMap<Bytes, Uses>,
    /// The next unit to read; `None` without keys.
    next: Option<Offset>,
    /// Retention or compaction may have removed uses below this offset.
    complete_from: Offset,
}

impl KeyHistory {
    /// Adds a key whose record the unit at this offset has dropped.
    pub(super) fn watch(&mut self, key: &Bytes, at: Offset) {
        self.keys.entry(key.clone()).or_default().cancels.insert(at);
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Returns whether the unit that has dropped the record of a key has its next one.
    pub(super) fn is_replaced(&self, key: &[u8], at: Offset) -> bool {
        self.keys
            .get(key)
            .is_some_and(|uses| !uses.cancels.contains(&at))
    }

    pub(super) fn has_changed(&self, key: &[u8], after: Offset) -> bool {
        self.keys.get(key).is_some_and(|uses| uses.last > after)
    }

    pub(super) fn is_known_from(&self, offset: Offset) -> bool {
        offset >= self.complete_from
    }

    /// Reads the log up to its end. Blocks on the disk.
    pub(super) fn catch_up(&mut self, log: &Log) -> Result<(), HeldError> {
        let Some(from) = self.next else {
            return Ok(());
        };
        let mut result = Ok(());
        log.walk_to_end(from, i64::MIN, &mut |unit, _| {
            if let Some(first) = unit.frames.first().map(|frame| &frame.header) {
                let end = Offset(first.last_offset() + 1);
                self.next = Some(end);
                // Such a frame stands for the offsets that compaction has removed.
                if first.is_hidden() && first.records_count == 0 && first.max_timestamp < 0 {
                    self.complete_from = self.complete_from.max(end);
                }
                result = unit
                    .frames
                    .iter()
                    .try_for_each(|frame| self.read(frame, Offset(first.base_offset)));
            }
            if result.is_ok() {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        let removed_to = log.first_kept().max(log.compacted_to());
        if removed_to > from {
            self.complete_from = self.complete_from.max(removed_to);
        }
        result
    }

    fn read(&mut self, frame: &BatchView, unit: Offset) -> Result<(), HeldError> {
        let (header, damaged) = (&frame.header, |error| HeldError::Frame(unit, error));
        if let Some(hold) = HoldFrame::parse(frame).map_err(damaged)? {
            for record in hold.records().take_while(|_| hold.has_keys) {
                self.note(key_of(&record.map_err(damaged)?), unit, true);
            }
            // These are the keys of overdue records, and of cancels that have a message id. Other cancels leave nothing in the log if no record is held.
            for record in hold.replaced_records() {
                let record = record.map_err(damaged)?;
                self.note(key_of(&record), unit, record.last_header(CANCEL).is_none());
            }
        } else if !(header.is_hidden() || header.is_fire() || header.is_control()) {
            let unreadable = || {
                ReadError::Io(io::Error::other(format!(
                    "the batch at offset {unit} cannot be decoded"
                )))
            };
            for record in RecordIter::new(
                records::plain(frame).map_err(|_| unreadable())?,
                header.records_count,
            ) {
                let record = record.map_err(|_| unreadable())?;
                // A visible record keeps the quotation marks around its key.
                self.note(key_of(&record), unit, true);
                self.note(
                    key_of(&record).map(|key| HeaderRules::default().schedule_key(key)),
                    unit,
                    true,
                );
            }
        }
        Ok(())
    }

    fn note(&mut self, key: Option<&[u8]>, unit: Offset, is_record: bool) {
        if let Some(uses) = key.and_then(|key| self.keys.get_mut(key)) {
            uses.last = unit;
            if is_record {
                uses.cancels.remove(&unit);
            }
        }
    }
}

fn key_of(record: &Record) -> Option<&[u8]> {
    record.last_header(SCHEDULE_KEY)?.as_deref()
}
