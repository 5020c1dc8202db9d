//! Reads single records of a HOLD frame from its segment, without the others.
//!
//! To deliver ten records, the broker must not read, verify and decode the half megabyte that they were produced with. So the frame's checksum
//! cannot be verified. A record is verified by the checksum of its block. An entry is verified by its values: the caller compares schedule id and
//! due time with those of the timer, and this code compares the offset delta and the timestamp with those of the record.

use std::{cmp::Ordering, io, ops::Range};

use bytes::{Buf, Bytes};
use common::units::ScheduleId;
use thiserror::Error;

use super::StoredFrame;
use crate::{
    frame::{
        self, BLOCK_HEAD_LEN, Block, ENTRY_LEN, FrameError, HOLD_HEAD_LEN, HoldEntry, HoldHead,
        NEVER, TABLE_ENTRY_LEN,
    },
    log::commit::tail_copies::SegmentPlace,
    record::RecordRef,
};

/// The number of entries in one read, if records are read in order.
const ENTRIES_AT_ONCE: usize = 64;

/// Why a record of a HOLD cannot be read.
#[derive(Debug, Error)]
pub enum HoldReadError {
    /// The file system refused.
    #[error("reading: {0}")]
    Io(#[from] io::Error),
    /// The frame is damaged.
    #[error("{0}")]
    Frame(#[from] FrameError),
}

/// A held record as its HOLD frame has it.
#[derive(Debug)]
pub struct StoredRecord {
    /// Its entry.
    pub entry: HoldEntry,
    /// Bytes that begin with the record. They share the memory of its block. The record's timestamp is its `timestamp_delta`.
    pub bytes: Bytes,
    /// The position of these bytes in the log; `None` if the log has them only compressed.
    pub place: Option<SegmentPlace>,
}

/// The verified records of a block.
#[derive(Debug)]
struct ReadBlock {
    number: u32,
    records: Bytes,
    /// The position of the records in the frame's body; `None` if the block is compressed.
    position: Option<usize>,
}

/// A HOLD frame in a segment.
#[derive(Debug)]
pub struct StoredHold {
    frame: StoredFrame,
    id_base: i64,
    count: usize,
    block_count: usize,
    /// The position of the table of blocks in the body. It is the end of the body if there is no table.
    table_at: usize,
    /// The position of each block in the body. It is empty until a record is needed.
    block_positions: Vec<u32>,
    /// The entries that were read last, and the index of the first of them.
    entries: (usize, Vec<HoldEntry>),
    /// The block that was read last.
    block: Option<ReadBlock>,
}

impl StoredHold {
    /// Records count as read in order if their indexes rise by at most this. Those between them may be cancelled, or due later.
    pub const IN_ORDER_STEP_MAX: usize = 8;

    /// Reads the head of a frame. Returns `None` if it is not a HOLD.
    pub fn open(frame: StoredFrame) -> Result<Option<Self>, HoldReadError> {
        if !frame.header.is_hidden() {
            return Ok(None);
        }
        if frame.body_len() < HOLD_HEAD_LEN {
            return Err(FrameError::Cut.into());
        }
        let mut head = frame.read(0..HOLD_HEAD_LEN)?;
        let has_table = frame::has_block_table(&head);
        if !frame::is_hold(&mut head)? {
            return Ok(None);
        }
        let head = HoldHead::read(&mut head, frame.header.base_offset);
        let count = usize::try_from(frame.header.records_count).map_err(|_| FrameError::Cut)?;
        let block_count = head.block_count as usize;
        let table_len = if has_table {
            block_count.saturating_sub(1) * TABLE_ENTRY_LEN
        } else {
            0
        };
        if entry_position(count) + block_count * BLOCK_HEAD_LEN + table_len > frame.body_len() {
            return Err(FrameError::Cut.into());
        }
        Ok(Some(Self {
            id_base: head.id_base,
            count,
            block_count,
            table_at: frame.body_len() - table_len,
            block_positions: Vec::new(),
            entries: (0, Vec::new()),
            block: None,
            frame,
        }))
    }

    /// Whether its segment was removed.
    pub fn is_gone(&self) -> bool {
        self.frame.is_gone()
    }

    /// Returns approximately how many bytes of memory this value uses.
    pub fn memory(&self) -> usize {
        size_of::<Self>()
            + self.frame.bytes_in_memory()
            + size_of_val(self.block_positions.as_slice())
            + size_of_val(self.entries.1.as_slice())
            + self.block.as_ref().map_or(0, |block| block.records.len())
    }

    /// Frees the last block, unless records are read in order: only then the next one is likely to be in it.
    pub fn shrink(&mut self) {
        if self.entries.1.len() <= 1 {
            self.block = None;
        }
    }

    /// Prefetches the entry at `index`, and the table that says where its record is.
    pub fn prefetch_entry(&self, index: usize) {
        self.frame
            .prefetch(entry_position(index)..entry_position(index + 1));
        if self.block_positions.is_empty() {
            self.frame.prefetch(self.table_at..self.frame.body_len());
        }
    }

    /// Reads the entry at `index`. [`StoredHold::record`] reads its record.
    pub fn entry(&mut self, index: usize) -> Result<HoldEntry, HoldReadError> {
        if index >= self.count {
            return Err(FrameError::Entry(index).into());
        }
        let (first, read) = &self.entries;
        if let Some(entry) = index.checked_sub(*first).and_then(|i| read.get(i)) {
            return Ok(entry.clone());
        }
        let next = first + read.len();
        let is_in_order = (next..next + Self::IN_ORDER_STEP_MAX).contains(&index);
        let wanted = if is_in_order { ENTRIES_AT_ONCE } else { 1 };
        let indexes = index..self.count.min(index + wanted);
        let mut bytes = self
            .frame
            .read(entry_position(indexes.start)..entry_position(indexes.end))?;
        let entries = indexes.map(|_| frame::read_entry(&mut bytes, self.id_base));
        self.entries = (index, entries.collect());
        Ok(self
            .entries
            .1
            .first()
            .cloned()
            .ok_or(FrameError::Entry(index))?)
    }

    /// Returns the entry of a held record by its id. Nothing verifies the result: damage can hide or change the entry.
    pub fn entry_by_id(&mut self, id: ScheduleId) -> Result<Option<HoldEntry>, HoldReadError> {
        let Ok(delta) = usize::try_from(id.0.saturating_sub(self.id_base)) else {
            return Ok(None);
        };
        // Ids rise by at least one. So the last candidate is right if the batch had only held records, and the search begins there.
        let mut candidates = 0..self.count.min(delta + 1);
        let mut index = candidates.end.saturating_sub(1);
        while !candidates.is_empty() {
            let entry = self.entry(index)?;
            match entry.id.cmp(&id) {
                // Replaced records are behind all held ones.
                _ if entry.due == NEVER => candidates.end = index,
                Ordering::Greater => candidates.end = index,
                Ordering::Less => candidates.start = index + 1,
                Ordering::Equal => return Ok(Some(entry)),
            }
            index = candidates.start.midpoint(candidates.end);
        }
        Ok(None)
    }

    /// Prefetches the record of an entry. [`StoredHold::record`] reports errors.
    pub fn prefetch_record(&mut self, entry: &HoldEntry) {
        if let Ok(block) = self.block_range(entry.block()) {
            self.frame.prefetch(block);
        }
    }

    /// Reads the record of the entry at `index`.
    pub fn record(
        &mut self,
        entry: HoldEntry,
        index: usize,
    ) -> Result<StoredRecord, HoldReadError> {
        let block = match self.block.take() {
            Some(block) if block.number == entry.block() => block,
            _ => self.read_block(entry.block())?,
        };
        let block = self.block.insert(block);
        let bytes = entry.bytes_in(&block.records, index)?;
        let record = RecordRef::read(bytes).map_err(|_| FrameError::Entry(index))?;
        // If the entry is damaged, it can point to another record.
        let offset = self.id_base.saturating_add(i64::from(record.offset_delta));
        if (entry.original_offset.0, entry.created.0) != (offset, record.timestamp_delta) {
            return Err(FrameError::Entry(index).into());
        }
        let position = block.position.map(|at| at + entry.position_in_block());
        Ok(StoredRecord {
            bytes: block.records.slice_ref(bytes),
            place: position.map(|at| self.frame.place_of(at)),
            entry,
        })
    }

    fn read_block(&mut self, number: u32) -> Result<ReadBlock, HoldReadError> {
        let range = self.block_range(number)?;
        let block = Block::read(&mut self.frame.read(range.clone())?)?;
        Ok(ReadBlock {
            number,
            records: block.records().ok_or(FrameError::Block(number))?,
            position: (!block.is_compressed()).then_some(range.start + BLOCK_HEAD_LEN),
        })
    }

    /// Returns the part of the body that a block takes with its head.
    fn block_range(&mut self, number: u32) -> Result<Range<usize>, HoldReadError> {
        if self.block_positions.is_empty() {
            self.block_positions = self.read_block_positions()?;
        }
        let position = |number: usize| self.block_positions.get(number).map(|at| *at as usize);
        let end = position(number as usize + 1).unwrap_or(self.table_at);
        match position(number as usize) {
            Some(start) if start < end && end <= self.table_at => Ok(start..end),
            _ => Err(FrameError::Block(number).into()),
        }
    }

    /// Reads the table of blocks. In a frame of release 0.3.0, follows the heads of the blocks instead.
    fn read_block_positions(&self) -> Result<Vec<u32>, HoldReadError> {
        let mut table = Bytes::new();
        if self.table_at < self.frame.body_len() {
            table = self.frame.read(self.table_at..self.frame.body_len())?;
        }
        let mut at = entry_position(self.count);
        let mut positions = Vec::with_capacity(self.block_count);
        for number in 0..self.block_count {
            if number > 0 {
                at = match table.try_get_u32() {
                    Ok(position) => position as usize,
                    Err(_) => self.end_of_block_at(at)?,
                };
            }
            positions.push(u32::try_from(at).map_err(|_| FrameError::Cut)?);
        }
        Ok(positions)
    }

    fn end_of_block_at(&self, at: usize) -> Result<usize, HoldReadError> {
        if at + BLOCK_HEAD_LEN > self.frame.body_len() {
            return Err(FrameError::Cut.into());
        }
        Ok(at + Block::total_len(&self.frame.read(at..at + BLOCK_HEAD_LEN)?)?)
    }
}

/// Returns the position of an entry in the body.
const fn entry_position(index: usize) -> usize {
    HOLD_HEAD_LEN + index * ENTRY_LEN
}
