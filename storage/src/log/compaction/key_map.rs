//! A hash map from each key to its last offset. It stores hashes instead of keys, so that the length of keys does not matter for memory.

use std::hash::{BuildHasher, RandomState};

use common::units::Offset;
use siphasher::sip128::SipHasher13;

/// Bytes of memory that a key takes at most, since a table is at least three quarters full.
pub const BYTES_PER_KEY: usize = 21;

const TABLES: usize = 256;
/// Bits of the offset in an entry of 128 bits.
const OFFSET_BITS: u32 = 40;
/// A table grows when this share of it (5/6) is full, since searches would take long otherwise.
const FULL: (usize, usize) = (5, 6);
/// A table grows by its size divided by this.
const GROWTH: usize = 16;
/// Entries of the smallest table.
const ENTRIES_MIN: usize = 16;
/// A bit of [`LastRecords`] stands for at least `1 << 6`, which is 64, offsets.
const OFFSETS_SHIFT_MIN: u32 = 6;
/// [`LastRecords`] has at most so many bits: a megabyte.
const LAST_RECORDS_BITS_MAX: u64 = 1 << 23;
const OFFSET_MASK: u128 = (1 << OFFSET_BITS) - 1;

/// The last offset of each key. A key is identified by 96 bits of a keyed hash (SipHash-1-3) with a random secret, so clients cannot produce
/// collisions. With five million keys, which fit into the 128 MB that Kafka uses by default, two keys collide once in 10^15 passes.
///
/// There are [`TABLES`] tables, which grow one by one and in small steps. Eight bits of the hash choose the table. An entry has the other 88
/// bits, of which the low ones choose its position, and the distance of the offset from `base`, plus one, so that 0 is an empty entry.
#[derive(Debug)]
pub(super) struct KeyMap {
    tables: Vec<Table>,
    /// The entries of a table while it grows. Kept, so that the memory is used again.
    moving: Vec<u128>,
    hasher: SipHasher13,
    base: Offset,
    len: usize,
    max: usize,
}

impl KeyMap {
    /// Makes a map of at most `max` keys for records from `base` on. Without a seed the hashes are different in each process.
    pub(super) fn new(base: Offset, max: usize, seed: Option<u64>) -> Self {
        let keys = seed.map_or_else(
            || {
                let random = RandomState::new();
                (random.hash_one(0), random.hash_one(1))
            },
            |seed| (seed, 0),
        );
        Self {
            tables: (0..TABLES)
                // Some tables get more keys than others by chance.
                .map(|_| Table::with_capacity(max / TABLES + max / TABLES / 8))
                .collect(),
            moving: Vec::new(),
            hasher: SipHasher13::new_with_keys(keys.0, keys.1),
            base,
            len: 0,
            max,
        }
    }

    /// Hashes a key. Lookups take the hash, so that it is computed once.
    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        let hash = self.hasher.hash(key).as_u128();
        KeyHash {
            table: (hash >> 120) as u8,
            hash: hash << OFFSET_BITS,
        }
    }

    /// Loads the entries of these keys into the CPU cache. It waits for the memory once for many keys; `put` and `last` would wait for each.
    pub(super) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a KeyHash>) {
        let first = |key: &KeyHash| {
            let entries = &self.tables.get(usize::from(key.table))?.entries;
            entries.get(Table::place(key.hash, entries.len()))
        };
        std::hint::black_box(keys.filter_map(first).fold(0, |all, one| all ^ one));
    }

    /// Whether a batch with this number of keys and this last offset fits. The first batch always fits by number.
    pub(super) fn fits(&self, keys: i32, last: Offset) -> bool {
        let keys = usize::try_from(keys).unwrap_or(0);
        let fits = self.len == 0 || self.len + keys <= self.max;
        fits && self.distance(last).is_some()
    }

    fn distance(&self, offset: Offset) -> Option<u128> {
        let distance = u128::try_from(offset.0 - self.base.0 + 1).ok()?;
        (distance <= OFFSET_MASK).then_some(distance)
    }

    pub(super) fn put(&mut self, key: &KeyHash, offset: Offset) {
        let Some(distance) = self.distance(offset) else {
            return;
        };
        if let Some(table) = self.tables.get_mut(usize::from(key.table)) {
            self.len += usize::from(table.put(key.hash, distance, &mut self.moving));
        }
    }

    /// Returns the last offset of a key; `None` if the key is not in the map.
    pub(super) fn last(&self, key: &KeyHash) -> Option<Offset> {
        let distance = self.tables.get(usize::from(key.table))?.get(key.hash)?;
        let distance = i64::try_from(distance).ok()?;
        Some(Offset(self.base.0 + distance - 1))
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns which ranges of offsets up to `end` have the last record of a key.
    pub(super) fn last_records(&self, end: Offset) -> LastRecords {
        let span = u64::try_from(end.0 - self.base.0).unwrap_or(0) + 1;
        let mut shift = OFFSETS_SHIFT_MIN;
        while span >> shift >= LAST_RECORDS_BITS_MAX {
            shift += 1;
        }
        let words = usize::try_from((span >> shift) / 64 + 1).unwrap_or(0);
        let mut last_records = LastRecords {
            base: self.base,
            shift,
            bits: vec![0; words],
        };
        for entry in self.tables.iter().flat_map(|table| &table.entries) {
            if let Some(distance) = (entry & OFFSET_MASK).checked_sub(1) {
                last_records.mark(u64::try_from(distance).unwrap_or(u64::MAX));
            }
        }
        last_records
    }
}

/// A bitmap of the ranges of offsets that have the last record of a key. A batch without one is removed without being read.
#[derive(Debug)]
pub(super) struct LastRecords {
    base: Offset,
    /// Each bit stands for `1 << shift` offsets.
    shift: u32,
    bits: Vec<u64>,
}

impl LastRecords {
    fn mark(&mut self, distance: u64) {
        let place = distance >> self.shift;
        let word = usize::try_from(place / 64).ok();
        if let Some(word) = word.and_then(|word| self.bits.get_mut(word)) {
            *word |= 1 << (place % 64);
        }
    }

    /// Whether none of these offsets is the last of a key. Returns false for offsets outside the range of the map, of which it knows nothing.
    pub(super) fn has_none(&self, first: Offset, last: Offset) -> bool {
        let place = |offset: Offset| u64::try_from(offset.0 - self.base.0).map(|d| d >> self.shift);
        let (Ok(first), Ok(last)) = (place(first), place(last)) else {
            return false;
        };
        (first..=last).all(|place| {
            let word = usize::try_from(place / 64).ok();
            let word = word.and_then(|word| self.bits.get(word));
            word.is_some_and(|word| word >> (place % 64) & 1 == 0)
        })
    }
}

/// The hash of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct KeyHash {
    table: u8,
    /// Identifies the key in the table. The low bits are 0, where an entry has the offset.
    hash: u128,
}

impl KeyHash {
    /// Returns the upper half of the hash.
    pub(super) fn bits(&self) -> u64 {
        (self.hash >> 64) as u64
    }
}

/// A hash table with linear probing. It reserves the address space for its largest size, and the system provides the memory when it is used, so
/// growing neither moves nor frees an allocation.
#[derive(Debug)]
struct Table {
    entries: Vec<u128>,
    len: usize,
}

impl Table {
    fn with_capacity(keys: usize) -> Self {
        let entries = keys.saturating_mul(FULL.1) / FULL.0;
        Self {
            entries: Vec::with_capacity(entries + entries / GROWTH + ENTRIES_MIN),
            len: 0,
        }
    }

    /// Returns where the search for an entry begins in a table of `len` entries.
    fn place(entry: u128, len: usize) -> usize {
        #[expect(clippy::cast_possible_truncation, reason = "32 bits above the offset")]
        let bits = (entry >> OFFSET_BITS) as u32;
        ((u64::from(bits) * len as u64) >> 32) as usize
    }

    /// Returns the position of a key, or the free one where it would be.
    fn find(&self, hash: u128) -> Option<usize> {
        let start = Self::place(hash, self.entries.len());
        let is_it = |entry: &u128| *entry == 0 || *entry & !OFFSET_MASK == hash;
        let (before, from) = self.entries.split_at_checked(start)?;
        match from.iter().position(is_it) {
            Some(at) => Some(start + at),
            None => before.iter().position(is_it),
        }
    }

    fn get(&self, hash: u128) -> Option<u128> {
        let entry = self.entries.get(self.find(hash)?)?;
        (*entry != 0).then_some(entry & OFFSET_MASK)
    }

    /// Sets the offset of a key. Returns whether the key is new.
    fn put(&mut self, hash: u128, distance: u128, moving: &mut Vec<u128>) -> bool {
        if (self.len + 1) * FULL.1 > self.entries.len() * FULL.0 {
            self.grow(moving);
        }
        let Some(entry) = self.find(hash).and_then(|at| self.entries.get_mut(at)) else {
            return false;
        };
        let is_new = *entry == 0;
        *entry = hash | distance;
        self.len += usize::from(is_new);
        is_new
    }

    fn grow(&mut self, moving: &mut Vec<u128>) {
        let len = (self.entries.len() + self.entries.len() / GROWTH).max(ENTRIES_MIN);
        moving.clear();
        moving.extend(self.entries.iter().filter(|entry| **entry != 0));
        self.entries.clear();
        self.entries.resize(len, 0);
        for entry in moving {
            let free = self.find(*entry & !OFFSET_MASK);
            if let Some(place) = free.and_then(|at| self.entries.get_mut(at)) {
                *place = *entry;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn key_map_returns_the_last_offset_of_each_key(puts in proptest::collection::vec((0u16..2_000, 0i64..1 << 39), 0..6_000)) {
            let mut map = KeyMap::new(Offset(7), 10_000, None);
            let mut model = HashMap::new();
            for (key, offset) in puts {
                let offset = Offset(7 + offset);
                map.put(&map.hash(&key.to_be_bytes()), offset);
                model.insert(key, offset);
            }
            prop_assert_eq!(map.len(), model.len());
            for key in 0u16..2_100 {
                prop_assert_eq!(map.last(&map.hash(&key.to_be_bytes())), model.get(&key).copied());
            }
            let end = Offset(7 + (1 << 39));
            let last_records = map.last_records(end);
            prop_assert!(model.values().all(|offset| !last_records.has_none(*offset, *offset)));
        }
    }

    #[test]
    fn a_full_map_takes_no_more_keys() {
        let mut map = KeyMap::new(Offset(100), 10, None);
        assert!(map.fits(1_000, Offset(1_100)), "a first batch");
        for n in 0u8..8 {
            map.put(&map.hash(&[n]), Offset(100));
        }
        assert!(map.fits(2, Offset(200)));
        assert!(!map.fits(3, Offset(200)));
        assert!(!map.fits(1, Offset(100 + (1 << OFFSET_BITS))), "too far");
    }

    #[test]
    fn ranges_without_a_last_record_are_found() {
        let mut map = KeyMap::new(Offset(1_000), 10, None);
        for offset in [1_000, 2_000, 2_001, 90_000] {
            map.put(&map.hash(&i64::to_be_bytes(offset)), Offset(offset));
        }
        let last_records = map.last_records(Offset(100_000));
        let none = |first, last| last_records.has_none(Offset(first), Offset(last));
        assert!(none(1_100, 1_900) && none(2_100, 89_000) && none(90_100, 100_000));
        assert!(!none(1_000, 1_000) && !none(1_100, 2_000) && !none(2_001, 2_500));
        assert!(!none(999, 999), "unknown before the base");
        assert!(!none(1_100, 1 << 40), "unknown behind the end");
    }

    #[test]
    fn a_key_takes_at_most_the_documented_memory() {
        let mut map = KeyMap::new(Offset(0), 200_000, None);
        for n in 0u32..200_000 {
            map.put(&map.hash(&n.to_be_bytes()), Offset(0));
        }
        let bytes: usize = map.tables.iter().map(|t| t.entries.len() * 16).sum();
        assert!(
            bytes <= map.len() * BYTES_PER_KEY,
            "{} each",
            bytes / map.len()
        );
    }
}
