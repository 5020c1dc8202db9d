//! Bloom filters in front of the index of message ids. For most new ids, they show without a lookup that the index does not have them.
//!
//! Ids are added to the last of a few slices. When it is full, a larger slice is added. When the last possible slice is full, or a start
//! finds no saved filter, the filter is made again from the index, with one slice of the size that is needed then: the index has dropped
//! expired ids. A slice has at most [`BITS_MAX`] bits. If it gets more ids than it was made for, it has more false positives.
//! `saved_filter.rs` keeps the filter across restarts.
//!
//! The bits of an id are in two cache lines, half of them in each. Adding an id waits for two cache misses, and looking up a new one for
//! one; the cache misses of a batch overlap. With all bits in one line, there would be more false positives. Each of them costs a lookup,
//! which takes a hundred microseconds, or a hundred milliseconds if the disk is busy.

use std::{
    hint::black_box,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use parking_lot::{Mutex, RwLock};

use crate::huge_pages::with_huge_pages;

/// The slices in the order in which they are added: the number of ids, and the bits per id.
const SLICES: [(u64, u64); 3] = [(1 << 20, 20), (4 << 20, 18), (16 << 20, 14)];
/// The bits per id in a slice that is made for many ids at once.
const BITS_EACH: u64 = 14;
/// The most bits of a slice: enough for 100 million ids.
const BITS_MAX: u64 = 100_000_000 * BITS_EACH;
/// The two halves of an id. Each selects a cache line, and bits in it.
const HALVES: [u32; 2] = [0, 1];
const LINE_WORDS: usize = 8;
const LINE_BITS: u64 = LINE_WORDS as u64 * 64;
/// Slices with at least this many lines (16 MB) use huge pages. For smaller ones, the CPU caches the addresses of all small pages.
const HUGE_LINES_MIN: u64 = 1 << 18;
/// The number of ids whose cache lines are loaded at the same time.
const TOGETHER: usize = 32;
/// When the filter is made again, its slice has space for this many times the present number of ids.
const GROWTH: u64 = 4;

/// A filter over all ids of the index.
#[derive(Debug, Default)]
pub(super) struct Filter {
    slices: RwLock<Arc<Vec<Arc<Slice>>>>,
    adding: Mutex<()>,
}

#[derive(Debug)]
pub(super) struct Slice {
    lines: Box<[Line]>,
    /// The number of bits that are set for an id.
    probes: u32,
    room: u64,
    ids: AtomicU64,
}

/// A cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Line([AtomicU64; LINE_WORDS]);

impl Line {
    /// Returns the word and the number of the next bit of an id. `bits` is the state from which the bits of the id are drawn.
    #[inline]
    fn next(&self, bits: &mut u64) -> (&AtomicU64, u64) {
        *bits = bits.rotate_left(LINE_BITS.ilog2());
        let bit = *bits % LINE_BITS;
        let [first, ..] = &self.0;
        let word = usize::try_from(bit / 64).ok().and_then(|at| self.0.get(at));
        (word.unwrap_or(first), bit % 64)
    }
}

/// The properties of a slice, without its bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shape {
    /// The size in words of 64 bits. It is a multiple of a cache line.
    pub(super) words: u64,
    /// The number of bits that are set for an id.
    pub(super) probes: u32,
    /// The number of ids that the slice was made for.
    pub(super) room: u64,
    /// The number of ids that the slice has.
    pub(super) ids: u64,
}

impl Slice {
    fn new(room: u64, bits_each: u64) -> Self {
        Self::of(Shape {
            words: (room * bits_each).min(BITS_MAX).div_ceil(LINE_BITS) * LINE_WORDS as u64,
            // The fewest false positives come with `bits_each` * ln 2 (0.69). Slightly fewer are nearly as good.
            probes: u32::try_from(bits_each * 7 / 10).unwrap_or(1),
            room,
            ids: 0,
        })
    }

    /// Creates a slice of this shape without its bits.
    fn of(shape: Shape) -> Self {
        let count = shape.words.div_ceil(LINE_WORDS as u64);
        let make = || (0..count).map(|_| Line::default()).collect();
        Self {
            lines: if count >= HUGE_LINES_MIN {
                with_huge_pages(make)
            } else {
                make()
            },
            probes: shape.probes,
            room: shape.room,
            ids: AtomicU64::new(shape.ids),
        }
    }

    pub(super) fn shape(&self) -> Shape {
        Shape {
            words: (self.lines.len() * LINE_WORDS) as u64,
            probes: self.probes,
            room: self.room,
            ids: self.ids.load(Relaxed),
        }
    }

    /// Returns the bits of the slice, line by line. Bits of ids that are added meanwhile may be missing.
    pub(super) fn lines(&self) -> impl Iterator<Item = [u64; LINE_WORDS]> {
        let lines = self.lines.iter();
        lines.map(|line| line.0.each_ref().map(|word| word.load(Relaxed)))
    }

    fn words_from(&self, first: usize) -> impl Iterator<Item = &AtomicU64> {
        // Lines can be skipped in one step, words only one by one.
        let lines = self.lines.iter().skip(first / LINE_WORDS);
        lines.flat_map(|line| &line.0).skip(first % LINE_WORDS)
    }

    /// Returns the cache line of one half of an id, and the state from which its bits there are drawn.
    #[inline]
    fn line(&self, id: u128, half: u32) -> Option<(&Line, u64)> {
        let name = u64::try_from(id >> (64 * half) & u128::from(u64::MAX)).unwrap_or(0);
        // A multiplication instead of a division: Lemire, Fast Random Integer Generation in an Interval.
        let at = (u128::from(name) * self.lines.len() as u128) >> 64;
        let line = self.lines.get(usize::try_from(at).ok()?)?;
        // The ids of one line have the same highest bits, so the multiplication mixes the bits first.
        Some((line, name.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// Returns the number of bits of one half of an id. If the total is odd, the first half has one more.
    #[inline]
    fn probes_of(&self, half: u32) -> u32 {
        (self.probes + 1 - half) / 2
    }

    /// Returns whether all bits of one half of an id are set. It does not stop at the first missing bit: the CPU cannot predict which bit
    /// is missing, but it can predict that one is.
    #[inline]
    fn looks_set(&self, id: u128, half: u32) -> bool {
        let Some((line, mut bits)) = self.line(id, half) else {
            return false;
        };
        let mut all = 1;
        for _ in 0..self.probes_of(half) {
            let (word, bit) = line.next(&mut bits);
            all &= word.load(Relaxed) >> bit;
        }
        all == 1
    }

    /// Loads the cache lines of all these ids, so that their cache misses overlap.
    fn fetch(&self, ids: impl Iterator<Item = u128>, half: u32) {
        let lines = ids.filter_map(|id| self.line(id, half));
        black_box(lines.fold(0, |sum, (line, _)| sum | line.0[0].load(Relaxed)));
    }

    fn add(&self, ids: &[u128]) {
        for half in HALVES {
            self.fetch(ids.iter().copied(), half);
        }
        for id in ids {
            for half in HALVES {
                let Some((line, mut bits)) = self.line(*id, half) else {
                    continue;
                };
                for _ in 0..self.probes_of(half) {
                    let (word, bit) = line.next(&mut bits);
                    // Only one thread adds at a time, so no bit is lost between the load and the store.
                    word.store(word.load(Relaxed) | 1 << bit, Relaxed);
                }
            }
        }
        self.ids.fetch_add(ids.len() as u64, Relaxed);
    }

    /// Returns whether the slice has the most bits that a slice may have.
    fn is_largest(&self) -> bool {
        self.lines.len() as u64 * LINE_BITS >= BITS_MAX
    }

    fn is_full(&self) -> bool {
        self.ids.load(Relaxed) >= self.room
    }
}

impl Filter {
    /// Creates a filter with space for this many ids and for more to come. It has one slice; for few ids, it begins without one.
    pub(super) fn for_ids(ids: u64) -> Self {
        let first = SLICES.first().map_or(1, |(room, _)| *room);
        if ids < first / GROWTH {
            return Self::default();
        }
        let largest = BITS_MAX / BITS_EACH;
        let wanted = ids.saturating_mul(GROWTH);
        // A slice that is not much smaller than the largest would soon be replaced by the largest, and both would be in memory meanwhile.
        let room = if wanted > largest / 2 {
            largest.max(ids)
        } else {
            wanted
        };
        let slice = Arc::new(Slice::new(room, BITS_EACH));
        Self {
            slices: RwLock::new(Arc::new(vec![slice])),
            adding: Mutex::default(),
        }
    }

    /// Creates a filter with the shapes of saved slices. [`Self::set`] adds their bits.
    pub(super) fn of(shapes: &[Shape]) -> Self {
        let slices = shapes.iter().map(|shape| Arc::new(Slice::of(*shape)));
        Self {
            slices: RwLock::new(Arc::new(slices.collect())),
            adding: Mutex::default(),
        }
    }

    /// Returns the present slices.
    pub(super) fn slices(&self) -> Arc<Vec<Arc<Slice>>> {
        Arc::clone(&self.slices.read())
    }

    /// Sets bits of a slice, beginning with the word `from`. Bits that are already set stay set.
    pub(super) fn set(&self, slice: usize, from: usize, words: impl Iterator<Item = u64>) {
        let _one = self.adding.lock();
        let slices = self.slices();
        let Some(slice) = slices.get(slice) else {
            return;
        };
        for (word, bits) in slice.words_from(from).zip(words) {
            word.store(word.load(Relaxed) | bits, Relaxed);
        }
    }

    /// Returns the positions of those ids that the index may have.
    pub(super) fn may_have_of(&self, ids: impl Iterator<Item = u128>) -> Vec<usize> {
        let slices = self.slices();
        let mut found = Vec::new();
        if slices.is_empty() {
            return found;
        }
        let all: Vec<(usize, u128)> = ids.enumerate().collect();
        let mut left = Vec::with_capacity(all.len());
        for slice in slices.iter() {
            left.clear();
            left.extend_from_slice(&all);
            // This checks the first line of all ids, then the second line of those that are left, so that many cache misses overlap.
            for half in HALVES {
                slice.fetch(left.iter().map(|(_, id)| *id), half);
                left.retain(|(_, id)| slice.looks_set(*id, half));
            }
            found.extend(left.iter().map(|(at, _)| *at));
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Adds ids that are being written to the index.
    pub(super) fn add(&self, mut ids: impl Iterator<Item = u128>) {
        let _one = self.adding.lock();
        let mut slices = self.slices();
        let mut some = Vec::with_capacity(TOGETHER);
        loop {
            some.clear();
            some.extend(ids.by_ref().take(TOGETHER));
            if some.is_empty() {
                return;
            }
            let is_full = slices.last().is_none_or(|last| last.is_full());
            if is_full
                && !slices.first().is_some_and(|first| first.is_largest())
                && let Some((room, bits)) = SLICES.get(slices.len())
            {
                let more = Arc::new(Slice::new(*room, *bits));
                slices = Arc::new(slices.iter().cloned().chain([more]).collect());
                *self.slices.write() = Arc::clone(&slices);
            }
            if let Some(last) = slices.last() {
                last.add(&some);
            }
        }
    }

    /// Replaces the slices by those of another filter.
    pub(super) fn replace(&self, other: &Self) {
        *self.slices.write() = other.slices();
    }

    /// Returns whether the filter has so many ids that it must be made again: the last slice is full, or the largest one has 1.5 times the
    /// ids that it was made for.
    pub(super) fn is_overfull(&self) -> bool {
        let slices = self.slices.read();
        match (slices.first(), slices.last()) {
            (Some(first), _) if first.is_largest() => {
                first.ids.load(Relaxed) > first.room + first.room / 2
            }
            (_, Some(last)) => slices.len() >= SLICES.len() && last.is_full(),
            _ => false,
        }
    }

    /// Returns the size of the filter in bytes.
    pub(super) fn memory(&self) -> u64 {
        let slices = self.slices.read();
        slices.iter().map(|slice| slice.shape().words * 8).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns ids that look random.
    fn ids(from: u64, count: u64) -> impl Iterator<Item = u128> + Clone {
        (from..from + count).map(|n| {
            let high = u128::from(n.wrapping_mul(0x9e37_79b9_7f4a_7c15))
                .wrapping_mul(0xd6e8_feb8_6659_fd93);
            high << 64
                ^ high.rotate_left(17)
                ^ u128::from(n).wrapping_mul(0xa076_1d64_78bd_642f_e703_7ed1_a0b4_28db)
        })
    }

    #[test]
    fn the_filter_has_all_added_ids_and_few_false_positives() {
        let filter = Filter::default();
        filter.add(ids(0, 30_000));
        assert_eq!(filter.may_have_of(ids(0, 30_000)).len(), 30_000);
        assert!(filter.may_have_of(ids(1_000_000, 10_000)).is_empty());
        assert!(filter.memory() < 3 << 20 && !filter.is_overfull());
        let other = Filter::for_ids(10);
        assert_eq!(other.memory(), 0);
        other.add(ids(5, 1));
        filter.replace(&other);
        assert_eq!(filter.may_have_of(ids(0, 10)), [5]);
    }

    #[test]
    fn a_full_slice_has_one_false_positive_in_eight_hundred() {
        let slice = Slice::new(30_000, BITS_EACH);
        slice.add(&ids(0, 30_000).collect::<Vec<_>>());
        assert!(slice.is_full() && !slice.is_largest());
        let has = |id: u128| HALVES.into_iter().all(|half| slice.looks_set(id, half));
        assert!(ids(0, 30_000).all(has));
        let passed = ids(1_000_000, 200_000).filter(|id| has(*id)).count();
        assert!((200..300).contains(&passed), "{passed} of 200,000");
    }
}
