//! The bytes of a simulated file, and which bytes and names survive a power loss.

use std::ops::Range;

use super::Node;

/// A device writes a sector completely or not at all.
pub(super) const SECTOR_BYTES: usize = 512;

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    pub(super) live: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// The range in which both can differ.
    pub(super) dirty: Option<Range<usize>>,
    /// End of the preallocated blocks; 0 if there are none.
    pub(super) allocated: usize,
}

impl Content {
    /// Returns a content that is durable.
    pub(super) fn synced(bytes: Vec<u8>) -> Self {
        Self {
            live: bytes.clone(),
            durable: bytes,
            dirty: None,
            allocated: 0,
        }
    }

    /// Returns the end of its blocks.
    pub(super) fn taken(&self) -> usize {
        self.allocated.max(self.live.len())
    }

    pub(super) fn write(&mut self, bytes: &[u8], from: usize) {
        let end = from + bytes.len();
        if self.live.len() < end {
            self.touch(self.live.len()..end);
            self.live.resize(end, 0);
        }
        if let Some(place) = self.live.get_mut(from..end) {
            place.copy_from_slice(bytes);
        }
        self.touch(from..end);
    }

    pub(super) fn set_len(&mut self, len: usize) {
        let before = self.live.len();
        self.live.resize(len, 0);
        self.allocated = 0;
        self.touch(before.min(len)..before.max(len));
    }

    fn touch(&mut self, range: Range<usize>) {
        self.dirty = Some(match self.dirty.take() {
            Some(dirty) => dirty.start.min(range.start)..dirty.end.max(range.end),
            None => range,
        });
    }

    pub(super) fn sync(&mut self) {
        let Some(dirty) = self.dirty.take() else {
            return;
        };
        self.durable.resize(self.live.len(), 0);
        let range = dirty.start.min(self.live.len())..dirty.end.min(self.live.len());
        if let (Some(to), Some(from)) = (self.durable.get_mut(range.clone()), self.live.get(range))
        {
            to.copy_from_slice(from);
        }
    }

    /// Returns the bytes after a power loss.
    fn torn(&self, choice: &mut Choice) -> Vec<u8> {
        let Some(dirty) = self.dirty.clone().filter(|_| choice.seed != 0) else {
            return self.durable.clone();
        };
        let (short, long) = (
            self.live.len().min(self.durable.len()),
            self.live.len().max(self.durable.len()),
        );
        let len = match choice.below(3) {
            0 => self.durable.len(),
            1 => self.live.len(),
            _ => short + choice.below(long - short + 1),
        };
        let mut left = self.durable.clone();
        left.resize(long, 0);
        let odds = 1 + choice.below(7);
        for sector in dirty.start / SECTOR_BYTES..dirty.end.div_ceil(SECTOR_BYTES) {
            if choice.below(8) >= odds {
                continue;
            }
            let from = sector * SECTOR_BYTES;
            let written = self.live.get(from..).unwrap_or_default();
            let place = left.get_mut(from..).unwrap_or_default();
            for (to, byte) in place.iter_mut().zip(written).take(SECTOR_BYTES) {
                *to = *byte;
            }
        }
        left.truncate(len);
        left
    }
}

/// The part of a disk that survives.
pub(super) enum Survivors<'a> {
    All,
    Some(&'a mut Choice),
}

impl Survivors<'_> {
    pub(super) fn name(&mut self, live: Option<&Node>, durable: Option<&Node>) -> Option<Node> {
        match self {
            Self::All => live.copied(),
            Self::Some(choice) => {
                let unsynced = live != durable && choice.seed != 0;
                let kept = if unsynced && choice.below(2) == 0 {
                    live
                } else {
                    durable
                };
                kept.copied()
            }
        }
    }

    pub(super) fn bytes(&mut self, content: &Content) -> Vec<u8> {
        match self {
            Self::All => content.live.clone(),
            Self::Some(choice) => content.torn(choice),
        }
    }
}

/// Random choices that depend only on a seed (`SplitMix64`).
pub(super) struct Choice {
    seed: u64,
    state: u64,
}

impl Choice {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, state: seed }
    }

    pub(super) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, bound: usize) -> usize {
        let bound = bound.max(1) as u64;
        usize::try_from(self.next() % bound).unwrap_or(0)
    }
}
