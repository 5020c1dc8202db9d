//! The state that a node derives from its log: held records and message ids.

use std::collections::BTreeMap;

use super::held_records::HeldRecords;
use super::log::{Frame, Log, ReadUpTo, Unit};
use crate::{Millis, Offset};

/// State derived from a log up to an offset.
#[derive(Clone, Debug, Default)]
pub(super) struct Derived {
    /// Everything below is applied.
    pub(super) end: Offset,
    pub(super) held: HeldRecords,
    /// The offset of each message id.
    pub(super) messages: BTreeMap<u64, Offset>,
}

/// The state on disk, derived from committed records only.
#[derive(Clone, Debug, Default)]
pub(super) struct Checkpoint {
    /// The high watermark of the checkpoint.
    pub(super) end: Offset,
    pub(super) pending: Vec<(Offset, Millis)>,
    pub(super) messages: BTreeMap<u64, Offset>,
}

impl Derived {
    /// Applies the frames of `unit`. Returns the first one that delivers a held record.
    pub(super) fn apply(&mut self, unit: &Unit) -> Option<Offset> {
        let mut first_fire = None;
        for (offset, frame) in unit.frames() {
            match frame {
                Frame::Data { message } => {
                    self.messages.entry(*message).or_insert(offset);
                }
                Frame::Hold { message, due } => {
                    self.messages.entry(*message).or_insert(offset);
                    self.held.hold(offset, *due);
                }
                Frame::Fire { schedule } => {
                    self.held.settle(*schedule, offset);
                    first_fire = first_fire.or(Some(offset));
                }
                Frame::Cancel { schedule } => {
                    self.held.settle(*schedule, offset);
                }
            }
        }
        self.end = self.end.max(unit.end());
        first_fire
    }

    /// Applies what is committed and not applied yet.
    pub(super) fn follow<L: Log>(&mut self, log: &L) {
        let offsets = log.offsets();
        if self.end < offsets.high_watermark {
            let units = log.read(self.end, ReadUpTo::HighWatermark, usize::MAX);
            for unit in units.iter().flat_map(L::decode) {
                self.apply(&unit);
            }
        }
        self.held.durable(offsets.durable_end());
    }

    /// Applies the log up to its end, for a new leader. Returns the first frame above the high watermark that delivers a held record.
    pub(super) fn apply_tail<L: Log>(&mut self, log: &L) -> Option<Offset> {
        self.follow(log);
        let from = log.offsets().high_watermark;
        let tail = log.read(from, ReadUpTo::Replica, usize::MAX);
        let units = tail.iter().flat_map(L::decode);
        units.filter_map(|unit| self.apply(&unit)).min()
    }

    pub(super) fn checkpoint(&self, durable_end: Offset) -> Checkpoint {
        let messages = self.messages.iter().filter(|(_, at)| **at < durable_end);
        Checkpoint {
            end: durable_end,
            pending: self.held.pending(durable_end).collect(),
            messages: messages.map(|(message, at)| (*message, *at)).collect(),
        }
    }

    /// Opens a checkpoint, and applies the rest of the committed records.
    pub(super) fn open<L: Log>(checkpoint: &Checkpoint, log: &L) -> Self {
        let mut derived = Self {
            end: checkpoint.end,
            messages: checkpoint.messages.clone(),
            held: HeldRecords::default(),
        };
        for (schedule, due) in &checkpoint.pending {
            derived.held.hold(*schedule, *due);
        }
        derived.follow(log);
        derived
    }
}
