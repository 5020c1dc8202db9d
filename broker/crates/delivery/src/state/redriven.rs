//! The dead letters that are redriven, with one bit for each. The topic and the partition are those of the dead letters.
//!
//! ```text
//! key    type 1001 i16 | group | topic uuid | partition i32 | first offset of the block i64
//! value  512 bytes; the lowest bit of the first one stands for the first offset
//! ```

use std::collections::BTreeMap;

use common::units::PartitionKey;
use serde::{Deserialize, Serialize};

const BLOCK_LEN: u16 = 4096;

/// The partition and the offset of a dead letter.
pub type LetterPosition = (PartitionKey, i64);

/// A set of dead letters.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LetterSet {
    /// The bits of each block, by its first position.
    pub blocks: BTreeMap<LetterPosition, Vec<u8>>,
}

/// Returns the block, the byte and the bit of a dead letter.
fn locate((key, offset): LetterPosition) -> (LetterPosition, usize, u8) {
    let index = offset.rem_euclid(BLOCK_LEN.into());
    (
        (key, offset - index),
        usize::try_from(index / 8).unwrap_or(0),
        1 << (index % 8),
    )
}

impl LetterSet {
    pub(crate) fn contains(&self, letter: LetterPosition) -> bool {
        let (block, byte, bit) = locate(letter);
        self.blocks
            .get(&block)
            .and_then(|bits| bits.get(byte))
            .is_some_and(|byte| byte & bit != 0)
    }

    /// Returns the offset of the first dead letter from `from` on that is not in the set, or one behind all dead letters. `next_letter` returns
    /// the offset of the first one from an offset on.
    pub(crate) fn first_missing(
        &self,
        key: PartitionKey,
        mut from: i64,
        next_letter: impl Fn(i64) -> Option<i64>,
    ) -> i64 {
        loop {
            while self.contains((key, from)) {
                from += 1;
            }
            match next_letter(from) {
                Some(next) if next > from => from = next,
                _ => return from,
            }
        }
    }

    pub(super) fn insert(&mut self, letter: LetterPosition) {
        let (block, byte, bit) = locate(letter);
        if let Some(byte) = self.block(block).get_mut(byte) {
            *byte |= bit;
        }
    }

    /// Adds the dead letters of a block.
    pub(crate) fn merge(&mut self, block: LetterPosition, bits: &[u8]) {
        for (own, other) in self.block(block).iter_mut().zip(bits) {
            *own |= other;
        }
    }

    fn block(&mut self, first: LetterPosition) -> &mut Vec<u8> {
        self.blocks
            .entry(first)
            .or_insert_with(|| vec![0; (BLOCK_LEN / 8).into()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_open_letter_is_found_across_blocks_and_groups() {
        let key = PartitionKey {
            topic: common::units::TopicId::from_u128(1),
            index: 0,
        };
        let (mut even, mut odd) = (LetterSet::default(), LetterSet::default());
        for offset in (4_000..4_200).step_by(2) {
            even.insert((key, offset));
            odd.insert((key, offset + 1));
        }
        assert_eq!(even.first_missing(key, 4_000, Some), 4_001);
        for (block, bits) in &odd.blocks {
            even.merge(*block, bits);
        }
        assert_eq!(
            [3_999, 4_000].map(|from| even.first_missing(key, from, Some)),
            [3_999, 4_200]
        );
        let behind_gap = |from: i64| Some(from.max(4_000)).filter(|next| *next < 4_200);
        assert_eq!(even.first_missing(key, 0, behind_gap), 4_200);
    }
}
