//! Remembers which keys a block of a run may have, so that a lookup reads one block, however many runs cover its due time.

use crate::timer_key::TimerKey;

/// The words of a filter: 12 bits for each key of a full block. About 1 % of other keys pass it.
const WORDS: usize = 24;
const BITS_PER_KEY: u64 = 5;

/// The first key of a block, and a Bloom filter of all its keys.
#[derive(Debug)]
pub(super) struct BlockKeys {
    pub(super) first: TimerKey,
    filter: Box<[u64; WORDS]>,
}

impl BlockKeys {
    /// Takes the keys of a block in their order. Returns `None` if there are none.
    pub(super) fn of(keys: impl Iterator<Item = TimerKey>) -> Option<Self> {
        let (mut first, mut filter) = (None, Box::new([0; WORDS]));
        for key in keys {
            first.get_or_insert(key);
            let (word, bits) = bits_of(key);
            *filter.get_mut(word)? |= bits;
        }
        Some(Self {
            first: first?,
            filter,
        })
    }

    pub(super) fn may_have(&self, key: TimerKey) -> bool {
        let (word, bits) = bits_of(key);
        self.filter.get(word).is_none_or(|word| word & bits == bits)
    }
}

/// Returns the word of a key, and its bits in that word.
fn bits_of(key: TimerKey) -> (usize, u64) {
    let hash = twox_hash::XxHash3_64::oneshot(&key.id.0.to_le_bytes());
    let bits = (0..BITS_PER_KEY).fold(0, |bits, n| bits | 1 << (hash >> (6 * n) & 63));
    ((hash >> 32) as usize % WORDS, bits)
}
