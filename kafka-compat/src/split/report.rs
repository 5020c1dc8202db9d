//! Notes what the records of a split batch have done.

use bytes::Bytes;
use common::effect::Effect;
use storage::frame::CancelTarget;

use super::Placements;

/// The result of a batch. The partition completes it, since only it knows the held records.
#[derive(Clone, Debug, Default)]
pub struct BatchReport {
    /// The effect of each record, by its offset delta.
    pub effects: Vec<Effect>,
    /// The cancels whose records would be of earlier batches.
    pub cancels: Vec<Cancel>,
    /// The offset delta of the first cancel by schedule id whose record has another record key.
    pub foreign_cancel: Option<i32>,
    /// The offset deltas of the duplicates whose originals may be held.
    pub held_duplicates: Vec<i32>,
    /// Where the records lie.
    pub placements: Placements,
}

/// A cancel of a batch.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The place of the cancel in its batch.
    pub offset_delta: i32,
    /// The record that it cancels.
    pub target: CancelTarget,
    /// The record key of a cancel by schedule id, in a topic with several partitions.
    pub record_key: Option<Bytes>,
    /// Whether the record key of a cancel by key differs from its schedule key.
    pub keys_differ: bool,
    /// Whether the cancel is a tombstone without headers that say so.
    pub is_tombstone: bool,
}

/// The result of looking up the target of a cancel in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelResult {
    /// A record that would have been delivered.
    HeldRecord,
    /// The memory of a schedule that has ended.
    EndedSchedule,
    /// Neither.
    Nothing,
}

impl BatchReport {
    /// Changes the effect of a record.
    pub fn set_effect(&mut self, offset_delta: i32, effect: Effect) {
        let index = usize::try_from(offset_delta).ok();
        if let Some(known) = index.and_then(|index| self.effects.get_mut(index)) {
            *known = effect;
        }
    }

    /// Marks the cancels that have found nothing. Keeps only those in `cancels` that have found no held record: the memory of an ended schedule is none.
    pub fn keep_unfound_cancels(&mut self, result_of: impl Fn(&CancelTarget) -> CancelResult) {
        let mut cancels = std::mem::take(&mut self.cancels);
        cancels.retain(|cancel| {
            let result = result_of(&cancel.target);
            if result == CancelResult::Nothing {
                self.set_effect(cancel.offset_delta, Effect::NotFound);
            }
            result != CancelResult::HeldRecord
        });
        self.cancels = cancels;
    }

    /// Returns the number of records with an effect.
    pub fn count(&self, effect: Effect) -> u64 {
        self.effects.iter().filter(|of| **of == effect).count() as u64
    }
}
