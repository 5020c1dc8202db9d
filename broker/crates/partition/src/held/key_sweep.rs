//! Removes schedule keys without a held record from the index. They remain there after a delivery, a cancel, or a replacement by a record
//! without a delay: a removal would wait for the disk, and another leader could still truncate the frame.

use std::{
    hash::{BuildHasher, RandomState},
    io,
};

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId};
use scheduler::TimerKey;

use super::{HeldRecords, HeldState, key_index::PartitionKeys};

/// The number of keys that are read from the index at once.
const KEYS_PER_READ: usize = 10_000;
/// Bits per held record. With 8 bits, a sweep misses about 12 % of the keys that it should remove; the next sweep finds them.
const BITS_PER_RECORD: u64 = 8;

/// A Bloom filter with one hash over the ids of held records.
struct HeldIds {
    words: Vec<u64>,
    /// Differs between sweeps, so that each sweep has other false positives.
    seed: u64,
}

impl HeldIds {
    fn with_capacity(count: u64, seed: u64) -> Self {
        let words = (count.saturating_mul(BITS_PER_RECORD) / 64).next_power_of_two();
        Self {
            words: vec![0; usize::try_from(words).unwrap_or(1)],
            seed,
        }
    }

    /// Returns the index of an id's word, and its bit in that word.
    fn place(&self, id: ScheduleId) -> (usize, u64) {
        // Fibonacci hashing: only the upper bits are well mixed.
        let hash = (id.0.cast_unsigned() ^ self.seed).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let word = (hash >> 32) & (self.words.len() as u64 - 1);
        (usize::try_from(word).unwrap_or(0), 1 << ((hash >> 26) & 63))
    }

    fn add(&mut self, id: ScheduleId) {
        let (word, bit) = self.place(id);
        if let Some(word) = self.words.get_mut(word) {
            *word |= bit;
        }
    }

    fn may_have(&self, id: ScheduleId) -> bool {
        let (word, bit) = self.place(id);
        self.words.get(word).is_none_or(|word| word & bit != 0)
    }

    /// Calls `remove` with the keys of records below `end` that are not held. Returns their number.
    fn sweep(
        &self,
        keys: PartitionKeys<'_>,
        end: Offset,
        remove: impl Fn(&[(Bytes, ScheduleId)]) -> io::Result<()>,
    ) -> io::Result<usize> {
        let (mut removed, mut after) = (0, None::<Bytes>);
        loop {
            let listed = keys
                .index
                .list(keys.partition, after.as_ref(), KEYS_PER_READ);
            let mut listed = listed.map_err(io::Error::other)?;
            let Some((last, _)) = listed.last() else {
                return Ok(removed);
            };
            after = Some(last.clone());
            listed.retain(|(_, id)| id.0 < end.0 && !self.may_have(*id));
            removed += listed.len();
            remove(&listed)?;
        }
    }
}

impl HeldState {
    /// Returns a filter for all held records, which has those that are not in the timers yet.
    fn ids_outside_timers(&self) -> HeldIds {
        let outside = || self.uncommitted.iter().chain(self.transactional.iter());
        let count = self.timers.len() + outside().count();
        let mut held = HeldIds::with_capacity(count as u64, RandomState::new().hash_one(0));
        outside().for_each(|entry| held.add(entry.key.id));
        held
    }

    /// Removes schedule keys without a held record from the index of a follower; returns their number. The state is that of its log at `end`, which
    /// is committed. Nobody else may write the partition's keys meanwhile. Blocks on the disk.
    pub fn sweep_keys(
        &mut self,
        keys: PartitionKeys<'_>,
        end: Offset,
        is_stopped: &dyn Fn() -> bool,
    ) -> io::Result<usize> {
        let mut held = self.ids_outside_timers();
        let timers = self.timers.snapshot();
        let read = timers.for_each(TimerKey::FIRST, DueTime(i64::MAX), &mut |entry| {
            held.add(entry.key.id);
            !is_stopped()
        });
        read.map_err(io::Error::other)?;
        held.sweep(keys, end, |settled| {
            if is_stopped() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            keys.index
                .remove(keys.partition, settled)
                .map_err(io::Error::other)
        })
    }
}

impl HeldRecords {
    /// Removes schedule keys without a held record from the index; returns their number. Blocks on the disk.
    pub fn sweep_keys(&self) -> io::Result<usize> {
        // Records that are appended later than this are not considered.
        let (log_end, mut held) = {
            let state = self.lock();
            let log_end = self.offsets().log_end;
            (log_end, state.ids_outside_timers())
        };
        // The keys of ended schedules stay, too.
        let read = self.read_snapshot(|timers| {
            timers.for_each(TimerKey::FIRST, DueTime(i64::MAX), &mut |entry| {
                held.add(entry.key.id);
                true
            })
        });
        read.map_err(io::Error::other)?;
        // The timers lack records whose CANCEL or FIRE another leader could still truncate.
        self.make_end_durable(self.lock())?;
        let keys = PartitionKeys {
            index: &self.keys,
            partition: self.key,
        };
        held.sweep(keys, log_end, |settled| {
            self.forget_keys(settled);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_held_ids_are_found_and_there_are_few_false_positives() {
        let mut ids = HeldIds::with_capacity(1_000, 77);
        let even = || (0..2_000).step_by(2).map(ScheduleId);
        for id in even() {
            ids.add(id);
        }
        assert!(even().all(|id| ids.may_have(id)));
        let odd = (1..2_000).step_by(2).map(ScheduleId);
        let taken = odd.filter(|id| ids.may_have(*id)).count();
        assert!(taken < 250, "{taken} of 1,000");
    }
}
