//! Reads and writes runs. A run is a sorted list of timers. It is written once, in blocks with a checksum. The file
//! `timers/<start>-<hours>h-<number>.runs` has the runs of one span of due times.
//!
//! ```text
//! block, 4096 bytes:
//!   crc u32   CRC32C of the rest
//!   count u16 | zero u16
//!   entries, 32 bytes each, the rest zero:
//!     key 16: due time i64, schedule id i64, each with its sign bit inverted, so that bytes sort in firing order
//!       | offset of the HOLD i64 | index in the HOLD u32 (bit 31: moved; all ones: removed) | bytes of the record u32
//! ```
//! In a run of moved records (`-0h-` in the name), each key has the due time 0, and the real one stands for the offset of the HOLD.

use std::{
    collections::VecDeque,
    io,
    io::IoSlice,
    sync::{Arc, OnceLock},
};

use common::units::{DueTime, Offset, ScheduleId};
use storage::disk::{DiskFile, is_of_place};

use super::{HoldPlace, StoreError, block_keys::BlockKeys, span::FileName};
use crate::timer_key::TimerKey;

pub(super) const BLOCK_LEN: usize = 4096;
const BLOCK_HEAD_LEN: usize = 8;
const ENTRY_LEN: usize = 32;
const BLOCK_ENTRIES: usize = (BLOCK_LEN - BLOCK_HEAD_LEN) / ENTRY_LEN;
const REMOVED: u32 = u32::MAX;
const MOVED: u32 = 1 << 31;

/// The place of the record with a key, or `None` if the key was removed.
pub(super) type Known = Option<HoldPlace>;

/// The properties of a run, as the manifest has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunInfo {
    pub(super) file: FileName,
    /// The position of the run in its file.
    pub(super) position: u64,
    pub(super) blocks: u32,
    pub(super) min: TimerKey,
    pub(super) max: TimerKey,
    /// The smallest and the largest schedule id. Runs are written in the order of the log, so only few runs can have a
    /// certain id.
    pub(super) ids: (ScheduleId, ScheduleId),
    /// A lower limit for the offsets of HOLD frames of this run; `None` if it has only removed keys.
    pub(super) oldest_hold: Option<Offset>,
    /// All timers up to this key have fired.
    pub(super) floor: Option<TimerKey>,
}

impl RunInfo {
    /// Returns whether the run may have a live timer with this key. All timers up to `done` have fired.
    pub(super) fn may_have(&self, key: TimerKey, done: Option<TimerKey>) -> bool {
        let (first, last) = self.ids;
        (self.min..=self.max).contains(&key)
            && (first..=last).contains(&key.id)
            && Some(key) > self.floor.max(done)
    }

    /// Returns whether both runs may have the same key.
    pub(super) fn may_share_with(&self, other: &Self) -> bool {
        let (ids, others) = (self.ids, other.ids);
        let keys_meet = self.min <= other.max && other.min <= self.max;
        keys_meet && ids.0 <= others.1 && others.0 <= ids.1
    }

    /// Returns values that identify the run among all others.
    pub(super) fn name(&self) -> (FileName, u64) {
        (self.file, self.position)
    }

    /// Returns whether all timers of the run have fired. All timers up to `done` have fired.
    pub(super) fn has_fired(&self, done: Option<TimerKey>) -> bool {
        self.floor.max(done) >= Some(self.max)
    }

    pub(super) fn end(&self) -> u64 {
        self.position + u64::from(self.blocks) * BLOCK_LEN as u64
    }
}

/// A run and its file.
#[derive(Clone, Debug)]
pub(super) struct Run {
    pub(super) info: RunInfo,
    pub(super) file: Arc<dyn DiskFile>,
    /// One for each block, from the first histogram on. All copies of the run share them.
    pub(super) summaries: Arc<OnceLock<Vec<BlockSummary>>>,
    /// One for each block that a search has read. All copies of the run share them.
    keys: Arc<OnceLock<Vec<OnceLock<BlockKeys>>>>,
}

/// The effect of a block on the number of timers. Each entry has one bit of a mask.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSummary {
    pub(super) first: DueTime,
    pub(super) last: DueTime,
    pub(super) adds: u128,
    pub(super) replaces: u128,
}

/// Writes a run at `position` of a file. `entries` must be in firing order. Returns `None` if there are none.
pub(super) fn write(
    file: &Arc<dyn DiskFile>,
    position: u64,
    name: FileName,
    entries: &[(TimerKey, Known)],
) -> io::Result<Option<Run>> {
    let (Some((min, _)), Some((max, _))) = (entries.first(), entries.last()) else {
        return Ok(None);
    };
    let mut bytes = Vec::with_capacity(entries.len().div_ceil(BLOCK_ENTRIES) * BLOCK_LEN);
    for block in entries.chunks(BLOCK_ENTRIES) {
        let start = bytes.len();
        bytes.extend_from_slice(&[0; 4]);
        bytes.extend_from_slice(&u16::try_from(block.len()).unwrap_or(0).to_be_bytes());
        bytes.extend_from_slice(&[0; 2]);
        for (key, known) in block {
            bytes.extend_from_slice(&key.to_bytes());
            let (hold, index, len) = match known {
                None => (0, REMOVED, 0),
                Some(place) => (
                    place.hold.0,
                    place.index | if place.moved { MOVED } else { 0 },
                    place.bytes,
                ),
            };
            bytes.extend_from_slice(&hold.to_be_bytes());
            bytes.extend_from_slice(&index.to_be_bytes());
            bytes.extend_from_slice(&len.to_be_bytes());
        }
        bytes.resize(start + BLOCK_LEN, 0);
        seal_block(bytes.get_mut(start..).unwrap_or_default());
    }
    file.write_all_at(&mut [IoSlice::new(&bytes)], position)?;
    let ids = || entries.iter().map(|(key, _)| key.id);
    let holds = entries.iter().filter_map(|(_, known)| *known);
    let info = RunInfo {
        file: name,
        position,
        blocks: u32::try_from(bytes.len() / BLOCK_LEN).map_err(io::Error::other)?,
        min: *min,
        max: *max,
        ids: (
            ids().min().unwrap_or_default(),
            ids().max().unwrap_or_default(),
        ),
        oldest_hold: holds.map(|place| place.hold).min(),
        floor: None,
    };
    Ok(Some(Run::new(info, Arc::clone(file))))
}

impl Run {
    pub(super) fn new(info: RunInfo, file: Arc<dyn DiskFile>) -> Self {
        Self {
            info,
            file,
            summaries: Arc::default(),
            keys: Arc::default(),
        }
    }

    fn read(&self, number: u32, bytes: &mut [u8; BLOCK_LEN]) -> Result<(), StoreError> {
        let position = self.info.position + u64::from(number) * BLOCK_LEN as u64;
        match self.file.read_exact_at(bytes, position) {
            Ok(()) => Ok(()),
            // The file was cut off, or a sector is bad. The timers can be built again from the log.
            Err(error) if is_of_place(&error) => Err(StoreError::Damaged),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn block(&self, number: u32) -> Result<VecDeque<(TimerKey, Known)>, StoreError> {
        let mut block = VecDeque::with_capacity(BLOCK_ENTRIES);
        self.visit_block(number, |key, known| {
            block.push_back((key, known));
            Ok(())
        })?;
        Ok(block)
    }

    /// Calls `visit` for each entry of a block.
    pub(super) fn visit_block(
        &self,
        number: u32,
        mut visit: impl FnMut(TimerKey, Known) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut bytes = [0; BLOCK_LEN];
        self.read(number, &mut bytes)?;
        for encoded in entries(&bytes).ok_or(StoreError::Damaged)? {
            let (key, known) = entry(encoded).ok_or(StoreError::Damaged)?;
            visit(key, known)?;
        }
        Ok(())
    }

    fn keys_of(&self, number: u32) -> Result<&BlockKeys, StoreError> {
        let all = self
            .keys
            .get_or_init(|| (0..self.info.blocks).map(|_| OnceLock::new()).collect());
        let known = all.get(number as usize).ok_or(StoreError::Damaged)?;
        if let Some(keys) = known.get() {
            return Ok(keys);
        }
        let keys = BlockKeys::of(self.block(number)?.into_iter().map(|(key, _)| key));
        let keys = keys.ok_or(StoreError::Damaged)?;
        Ok(known.get_or_init(|| keys))
    }

    /// Returns the entry of a key; `None` if the run has none.
    pub(super) fn get(&self, key: TimerKey) -> Result<Option<Known>, StoreError> {
        self.lookup().get(key)
    }

    /// Begins lookups of keys, which must be in ascending order.
    pub(super) fn lookup(&self) -> Lookup<'_> {
        Lookup {
            run: self,
            number: 0,
            block: Vec::new(),
        }
    }

    /// Returns the last block whose first key is not above `key`. The caller knows that no block before `low` is the one.
    fn block_of(&self, key: TimerKey, mut low: u32) -> Result<u32, StoreError> {
        let mut high = self.info.blocks.saturating_sub(1);
        while low < high {
            let middle = low + (high - low).div_ceil(2);
            if self.keys_of(middle)?.first <= key {
                low = middle;
            } else {
                high = middle - 1;
            }
        }
        Ok(low)
    }

    /// Returns a cursor behind the key `after`.
    pub(super) fn cursor(self, after: Option<TimerKey>) -> Result<Cursor, StoreError> {
        let next = match after {
            Some(after) if after >= self.info.min => self.block_of(after, 0)?,
            _ => 0,
        };
        let mut cursor = Cursor {
            run: self,
            next,
            buffer: VecDeque::new(),
        };
        while let Some((key, _)) = cursor.peek()? {
            if Some(key) > after {
                break;
            }
            cursor.buffer.pop_front();
        }
        Ok(cursor)
    }
}

/// Writes the checksum of a block.
pub fn seal_block(block: &mut [u8]) {
    if let Some((crc, rest)) = block.split_first_chunk_mut() {
        *crc = crc32c::crc32c(rest).to_be_bytes();
    }
}

/// Returns the encoded entries of a block, or `None` if its checksum is wrong.
fn entries(bytes: &[u8; BLOCK_LEN]) -> Option<&[[u8; ENTRY_LEN]]> {
    let (crc, rest) = bytes.split_first_chunk()?;
    if crc32c::crc32c(rest) != u32::from_be_bytes(*crc) {
        return None;
    }
    let (count, rest) = rest.split_first_chunk()?;
    let count = usize::from(u16::from_be_bytes(*count));
    rest.get(2..)?.as_chunks().0.get(..count)
}

fn entry(bytes: &[u8]) -> Option<(TimerKey, Known)> {
    let (key, rest) = bytes.split_first_chunk()?;
    let (hold, index) = rest.split_first_chunk()?;
    let (index, bytes) = index.split_first_chunk()?;
    let index = u32::from_be_bytes(*index);
    let bytes = u32::from_be_bytes(*bytes.first_chunk()?);
    let known = (index != REMOVED).then(|| HoldPlace {
        hold: Offset(i64::from_be_bytes(*hold)),
        index: index & !MOVED,
        moved: index & MOVED != 0,
        bytes,
    });
    Some((TimerKey::from_bytes(*key), known))
}

/// Looks up keys in a run. They must be in ascending order, so that each block is read once.
#[derive(Debug)]
pub(super) struct Lookup<'a> {
    run: &'a Run,
    /// The block in which the last key belongs.
    number: u32,
    /// The encoded entries of the block that was read last.
    block: Vec<[u8; ENTRY_LEN]>,
}

impl Lookup<'_> {
    /// Returns the entry of a key, which must not be below the previous one; `None` if the run has none.
    pub(super) fn get(&mut self, key: TimerKey) -> Result<Option<Known>, StoreError> {
        let encoded = key.to_bytes();
        if self.block.last().and_then(|last| last.first_chunk()) < Some(&encoded) {
            self.number = self.run.block_of(key, self.number)?;
            if !self.run.keys_of(self.number)?.may_have(key) {
                return Ok(None);
            }
            let mut bytes = [0; BLOCK_LEN];
            self.run.read(self.number, &mut bytes)?;
            entries(&bytes)
                .ok_or(StoreError::Damaged)?
                .clone_into(&mut self.block);
        }
        let found = self
            .block
            .binary_search_by_key(&Some(&encoded), |entry| entry.first_chunk())
            .ok();
        Ok(found.and_then(|at| Some(entry(self.block.get(at)?)?.1)))
    }
}

/// Reads the entries of a run in order, one block at a time.
#[derive(Debug)]
pub(super) struct Cursor {
    run: Run,
    next: u32,
    buffer: VecDeque<(TimerKey, Known)>,
}

impl Cursor {
    pub(super) fn peek(&mut self) -> Result<Option<(TimerKey, Known)>, StoreError> {
        while self.buffer.is_empty() {
            if self.next >= self.run.info.blocks {
                return Ok(None);
            }
            self.buffer = self.run.block(self.next)?;
            self.next += 1;
        }
        Ok(self.buffer.front().copied())
    }

    pub(super) fn advance(&mut self) {
        self.buffer.pop_front();
    }
}
