//! Notes what the records of a split batch have done, and where their keys lie.

use common::{effect::Effect, partitioner::Partitioner};
use storage::frame::CancelTarget;

/// So many keyed records of a batch are compared with the partitioners.
const PLACEMENTS_MAX: usize = 16;

/// The result of a batch. The partition completes it, since only it knows the held records.
#[derive(Clone, Debug, Default)]
pub struct BatchReport {
    /// The effect of each record, by its offset delta.
    pub effects: Vec<Effect>,
    /// The offset delta and the target of each cancel whose record would be of an earlier batch.
    pub cancels: Vec<(i32, CancelTarget)>,
    /// The offset deltas of the duplicates whose originals may be held.
    pub held_duplicates: Vec<i32>,
    /// The first records with a schedule key and a record key, if the topic has several partitions.
    pub placements: Vec<Placement>,
}

/// The partitioners that would have sent a record to its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Tells record keys apart.
    pub key_hash: u32,
    /// One bit for each of [`Partitioner::ALL`], the lowest for the first.
    pub agreeing: usize,
}

impl Placement {
    /// Compares a record key in partition `index` of `count` with the partitioners.
    pub fn of(key: &[u8], index: usize, count: usize) -> Self {
        let bits = Partitioner::ALL.into_iter().enumerate();
        let bits = bits.map(|(bit, of)| usize::from(of.partition(key, count) == index) << bit);
        Self {
            key_hash: Partitioner::Java.hash(key),
            agreeing: bits.sum(),
        }
    }
}

impl BatchReport {
    /// Changes the effect of a record.
    pub fn set_effect(&mut self, offset_delta: i32, effect: Effect) {
        let index = usize::try_from(offset_delta).ok();
        if let Some(known) = index.and_then(|index| self.effects.get_mut(index)) {
            *known = effect;
        }
    }

    /// Marks the cancels that have not found their records, and keeps only those in `cancels`.
    pub fn keep_unfound_cancels(&mut self, is_found: impl Fn(&CancelTarget) -> bool) {
        let mut cancels = std::mem::take(&mut self.cancels);
        cancels.retain(|(_, target)| !is_found(target));
        for (offset_delta, _) in &cancels {
            self.set_effect(*offset_delta, Effect::NotFound);
        }
        self.cancels = cancels;
    }

    /// Returns the number of records with an effect.
    pub fn count(&self, effect: Effect) -> u64 {
        self.effects.iter().filter(|of| **of == effect).count() as u64
    }

    /// Notes where a record with a schedule key lies. Some clients place an empty key at random.
    pub(super) fn add_placement(&mut self, record_key: Option<&[u8]>, index: usize, count: usize) {
        if let Some(key) = record_key.filter(|key| !key.is_empty())
            && count > 1
            && self.placements.len() < PLACEMENTS_MAX
        {
            self.placements.push(Placement::of(key, index, count));
        }
    }
}
