//! Reads from the log whether schedule keys were used after their records were cancelled. The index of keys forgets records that are settled.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    io,
    ops::ControlFlow,
};

use bytes::Bytes;
use common::units::Offset;
use kafka_compat::{
    record_headers::{CANCEL, HeaderRules, SCHEDULE_KEY},
    records,
};
use storage::{
    batch::BatchView,
    frame::{CancelFrame, CancelTarget, CommandsFrame, HoldFrame, Successor},
    log::{Log, ReadError},
    record::{Record, RecordIter},
};

use crate::held::HeldError;

/// The history notes all keys until it has so many entries, which take about 50 MB. Then each request reads the log again for its own keys.
pub const ENTRIES_MAX: usize = 1 << 20;

/// A hash of a schedule key that is long enough to stand for it.
type KeyHash = [u64; 2];

/// A unit of the log.
#[derive(Clone, Copy, Debug)]
struct UnitFacts {
    offset: Offset,
    /// Whether it may have dropped records.
    may_cancel: bool,
    /// Whether it is of a transaction, whose keys count only when its commit settles them.
    is_transactional: bool,
}

/// The uses of schedule keys from an offset on.
#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    hasher: RandomState,
    /// The keys of the current request.
    watched: HashSet<KeyHash>,
    /// Whether only these are noted.
    is_full: bool,
    /// The last unit with each key.
    last: HashMap<KeyHash, Offset>,
    /// The units that may have dropped a record, each with the key of a new one in it.
    replacing: HashSet<(KeyHash, Offset)>,
    /// The next unit to read; `None` until a key is watched.
    next: Option<Offset>,
    /// Retention or compaction may have removed uses below this offset.
    complete_from: Offset,
}

impl KeyHistory {
    fn hash(&self, key: &[u8]) -> KeyHash {
        [0, 1].map(|half: u8| self.hasher.hash_one((half, key)))
    }

    /// Takes the keys of a request. The unit `from` is the same for all requests, and none of the keys was dropped before it.
    pub(super) fn watch<'a>(&mut self, keys: impl Iterator<Item = &'a Bytes>, from: Offset) {
        if self.is_full {
            *self = Self {
                is_full: true,
                ..Self::default()
            };
        }
        self.watched = keys.map(|key| self.hash(key)).collect();
        if !self.watched.is_empty() {
            self.next.get_or_insert(from);
        }
    }

    /// Returns whether the unit that has dropped the record of a key has its next one.
    pub(super) fn is_replaced(&self, key: &[u8], at: Offset) -> bool {
        self.replacing.contains(&(self.hash(key), at))
    }

    pub(super) fn has_changed(&self, key: &[u8], after: Offset) -> bool {
        (self.last.get(&self.hash(key))).is_some_and(|last| *last > after)
    }

    /// Passes over so many copies, if nothing else was appended. Each other cancel of their keys is older than the HOLD of their originals.
    pub(super) fn pass_over_copies(&mut self, count: usize, log: &Log) {
        let end = log.offsets().log_end;
        if self
            .next
            .is_some_and(|next| usize::try_from(end.0 - next.0) == Ok(count))
        {
            self.next = Some(end);
        }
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
                let facts = UnitFacts {
                    offset: Offset(first.base_offset),
                    may_cancel: (unit.frames.iter())
                        .any(|frame| CancelFrame::may_be(&frame.header)),
                    is_transactional: first.is_transactional(),
                };
                result = (unit.frames.iter()).try_for_each(|frame| self.read(frame, facts));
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

    fn read(&mut self, frame: &BatchView, unit: UnitFacts) -> Result<(), HeldError> {
        let header = &frame.header;
        let damaged = |error| HeldError::Frame(unit.offset, error);
        if let Some(hold) = HoldFrame::parse(frame).map_err(damaged)? {
            for record in hold.records().take_while(|_| hold.has_keys) {
                self.note(key_of(&record.map_err(damaged)?), unit, true);
            }
            // These are the keys of records that were stored at once, and of cancels that have a message id.
            for record in hold.replaced_records() {
                let record = record.map_err(damaged)?;
                self.note(key_of(&record), unit, record.last_header(CANCEL).is_none());
            }
        } else if let Some(commands) = CommandsFrame::parse(frame).map_err(damaged)? {
            if !unit.is_transactional {
                self.note_settled(&commands, unit.offset);
            }
        } else if !(header.is_hidden() || header.is_fire() || header.is_control()) {
            let unreadable = || {
                ReadError::Io(io::Error::other(format!(
                    "the batch at offset {} cannot be decoded",
                    unit.offset
                )))
            };
            for record in RecordIter::new(
                records::plain(frame).map_err(|_| unreadable())?,
                header.records_count,
            ) {
                let record = record.map_err(|_| unreadable())?;
                // A record of a replay job or of an earlier release has kept its key, with its quotation marks.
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

    /// Notes the commands that the unit at `at` settles.
    fn note_settled(&mut self, commands: &CommandsFrame, at: Offset) {
        for (target, command) in &commands.entries {
            let CancelTarget::Key(key) = target else {
                continue;
            };
            let Some(key) = self.hash_if_noted(key) else {
                continue;
            };
            // A transaction cancels its own record when the cancel arrives. The commit does not use the key again.
            let used_at = command.held_successor().map_or(command.offset, |_| at);
            let last = self.last.entry(key).or_default();
            *last = used_at.max(*last);
            if command.successor != Successor::None {
                self.replacing.insert((key, at));
            }
        }
    }

    /// Returns the hash of a key, unless the history is full and the request does not need it.
    fn hash_if_noted(&mut self, key: &[u8]) -> Option<KeyHash> {
        self.is_full |= self.last.len() + self.replacing.len() >= ENTRIES_MAX;
        Some(self.hash(key)).filter(|key| !self.is_full || self.watched.contains(key))
    }

    fn note(&mut self, key: Option<&[u8]>, unit: UnitFacts, is_record: bool) {
        if let Some(key) = key.and_then(|key| self.hash_if_noted(key)) {
            if !unit.is_transactional {
                self.last.insert(key, unit.offset);
            }
            if is_record && unit.may_cancel {
                self.replacing.insert((key, unit.offset));
            }
        }
    }
}

fn key_of(record: &Record) -> Option<&[u8]> {
    record.last_header(SCHEDULE_KEY)?.as_deref()
}
