//! Finds out whether a partition has schedule keys that would break if their partitions changed.

use common::{key_use::KeyUse, partitioner::Partitioners};
use scheduler::BOOKKEEPING;
use serde::{Deserialize, Serialize};

use super::{HeldError, HeldRecords, read::Loader};

/// The most records whose keys are compared with the partitioners.
const SAMPLE_MAX: usize = 64;
/// The entries of the key index that are read at once.
const KEYS_PER_READ: usize = 1_000;

/// The schedule keys of some partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeysInUse {
    /// Whether a record with a schedule key is held.
    pub has_held: bool,
    /// Whether an ended schedule is remembered.
    pub has_ended: bool,
    /// Whether an open transaction has a command.
    pub has_undecided: bool,
    /// The partitioners that agree with the first records of each partition.
    pub partitioners: Partitioners,
}

impl KeysInUse {
    /// No keys.
    pub const NONE: Self = Self {
        has_held: false,
        has_ended: false,
        has_undecided: false,
        partitioners: Partitioners::ALL,
    };

    /// Returns the keys of both.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            has_held: self.has_held || other.has_held,
            has_ended: self.has_ended || other.has_ended,
            has_undecided: self.has_undecided || other.has_undecided,
            partitioners: self.partitioners & other.partitioners,
        }
    }
}

impl HeldRecords {
    /// Returns the keys of the partition, in a topic with `count` partitions. The result has each append that was admitted before the call. Blocks on the disk.
    pub fn keys_in_use(&self, count: usize, with_ended: bool) -> Result<KeysInUse, HeldError> {
        let mut in_use = KeysInUse::NONE;
        // A commit turns commands into keys, so the commands come first.
        {
            let mut state = self.lock();
            self.write_keys(&mut state)?;
            in_use.has_undecided = !state.commands.is_empty();
        }
        let index = self.key.index.unsigned_abs() as usize;
        let mut loader = Loader::new(self);
        let mut from = Vec::new();
        let mut sampled = 0;
        // The index keeps the keys of delivered records until a sweep.
        while self.stored_size().records > 0 {
            let entries = self.keys_from(&from, KEYS_PER_READ)?;
            let Some((last, _)) = entries.last() else {
                break;
            };
            from = [last, &[0][..]].concat();
            for (key, _) in &entries {
                let Some(held) = loader.load_keyed(key, with_ended)? else {
                    continue;
                };
                let has_ended = BOOKKEEPING.contains(&held.due);
                in_use = in_use.merge(KeysInUse {
                    has_held: !has_ended,
                    has_ended,
                    has_undecided: false,
                    partitioners: KeyUse::of_held(held.record.key.as_deref(), key, index, count)
                        .partitioners,
                });
                sampled += 1;
                if sampled == SAMPLE_MAX {
                    return Ok(in_use);
                }
            }
        }
        Ok(in_use)
    }
}
