//! Reads single records of a HOLD frame from its segment, without the others.
//!
//! To deliver ten records, the broker must not read, verify and decode the half megabyte that they were produced with. So the frame's checksum
//! cannot be verified. A record is verified by the checksum of its block. An entry is verified by its values: the caller compares schedule id and
//! due time with those of the timer, and this code compares the offset delta and the timestamp with those of the record.

use std::io;

use bytes::Bytes;
use thiserror::Error;

use super::StoredFrame;
use crate::{
    frame::{
        self, BLOCK_HEAD_LEN, Block, BlockHead, ENTRY_LEN, FrameError, HOLD_HEAD_LEN, HoldEntry,
        HoldHead,
    },
    log::commit::tail_copies::SegmentPlace,
    record::{Record, RecordRef},
};

/// Number of entries in one read, since callers mostly need entries in order.
const ENTRIES_AT_ONCE: usize = 64;
/// Bytes of the first read. It has all of a small frame.
const FIRST_READ: usize = 16 * 1024;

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

/// A block, and the position of its bytes in the frame's body.
#[derive(Debug)]
struct BlockPlace {
    at: usize,
    head: BlockHead,
}

/// A HOLD frame in a segment.
#[derive(Debug)]
pub struct StoredHold {
    frame: StoredFrame,
    id_base: i64,
    count: usize,
    blocks: Vec<BlockPlace>,
    /// The entries that were read last, and the index of the first of them.
    entries: (usize, Vec<HoldEntry>),
    /// Number and bytes of the block that was read last.
    block: Option<(u32, Bytes)>,
}

impl StoredHold {
    /// Reads the positions of the blocks. Returns `None` if the frame is not a HOLD.
    pub fn open(frame: StoredFrame) -> Result<Option<Self>, HoldReadError> {
        if !frame.header.is_hidden() {
            return Ok(None);
        }
        let mut body = Window::new(&frame)?;
        let mut head = body.get(0, HOLD_HEAD_LEN)?;
        if !frame::is_hold(&mut head)? {
            return Ok(None);
        }
        let HoldHead {
            id_base,
            block_count,
            ..
        } = HoldHead::read(&mut head, frame.header.base_offset);
        let count = usize::try_from(frame.header.records_count).map_err(|_| FrameError::Cut)?;
        let mut at = HOLD_HEAD_LEN.saturating_add(count.saturating_mul(ENTRY_LEN));
        let least = (block_count as usize).saturating_mul(BLOCK_HEAD_LEN);
        if at.saturating_add(least) > frame.body_len() {
            return Err(FrameError::Cut.into());
        }
        let mut blocks = Vec::with_capacity(block_count as usize);
        for _ in 0..block_count {
            let head = BlockHead::read(&mut body.get(at, BLOCK_HEAD_LEN)?);
            at += BLOCK_HEAD_LEN;
            let len = head.len;
            if len > frame.body_len() - at {
                return Err(FrameError::Cut.into());
            }
            blocks.push(BlockPlace { at, head });
            at += len;
        }
        Ok(Some(Self {
            frame,
            id_base,
            count,
            blocks,
            entries: (0, Vec::new()),
            block: None,
        }))
    }

    /// Whether its segment was removed.
    pub fn is_gone(&self) -> bool {
        self.frame.is_gone()
    }

    /// Returns approximately how many bytes of memory this value uses.
    pub fn memory(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |(_, bytes)| bytes.len());
        size_of::<Self>()
            + self.blocks.len() * size_of::<BlockPlace>()
            + self.entries.1.len() * size_of::<HoldEntry>()
            + block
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
        let n = ENTRIES_AT_ONCE.min(self.count - index);
        let mut bytes = vec![0; n * ENTRY_LEN];
        let from = HOLD_HEAD_LEN + index * ENTRY_LEN;
        self.frame.read_exact_at(&mut bytes, from)?;
        let mut b = bytes.as_slice();
        let entries: Vec<_> = (0..n)
            .map(|_| frame::read_entry(&mut b, self.id_base))
            .collect();
        let entry = entries.first().cloned();
        self.entries = (index, entries);
        Ok(entry.ok_or(FrameError::Entry(index))?)
    }

    /// Returns bytes that begin with the record of an entry, and their position in the log. The record's timestamp is its `timestamp_delta`.
    pub fn record(
        &mut self,
        entry: &HoldEntry,
        index: usize,
    ) -> Result<(&[u8], SegmentPlace), HoldReadError> {
        let number = entry.block();
        if self.block.as_ref().is_none_or(|(last, _)| *last != number) {
            self.block = Some((number, self.read_block(number, index)?));
        }
        let block = self.block.as_ref().map_or(&[][..], |(_, block)| block);
        let bytes = entry.bytes_in(block, index)?;
        let record = RecordRef::read(bytes).map_err(|_| FrameError::Entry(index))?;
        // If the entry is damaged, it can point to another record.
        let offset = self.id_base.saturating_add(i64::from(record.offset_delta));
        if (entry.original_offset.0, entry.created.0) != (offset, record.timestamp_delta) {
            return Err(FrameError::Entry(index).into());
        }
        let place = self.block_place(number, index)?;
        let place = self.frame.place_of(place.at + entry.position_in_block());
        Ok((bytes, place))
    }

    /// Returns the record of an entry as a slice of its block, without copying. The record's timestamp is its `timestamp_delta`.
    pub fn shared_record(
        &mut self,
        entry: &HoldEntry,
        index: usize,
    ) -> Result<Record, HoldReadError> {
        self.record(entry, index)?;
        let (_, block) = self.block.as_ref().ok_or(FrameError::Entry(index))?;
        Ok(entry.record_in(block, index)?)
    }

    fn block_place(&self, number: u32, index: usize) -> Result<&BlockPlace, FrameError> {
        let place = usize::try_from(number)
            .ok()
            .and_then(|i| self.blocks.get(i));
        place.ok_or(FrameError::Entry(index))
    }

    fn read_block(&self, number: u32, index: usize) -> Result<Bytes, HoldReadError> {
        let BlockPlace { at, head } = self.block_place(number, index)?;
        let mut stored = vec![0; head.len];
        self.frame.read_exact_at(&mut stored, *at)?;
        let block = Block {
            codec: head.codec,
            crc: head.crc,
            stored: stored.into(),
        };
        if !block.is_whole() {
            return Err(FrameError::Block(number).into());
        }
        Ok(block.stored)
    }
}

/// Reads parts of a frame's body. Keeps the first [`FIRST_READ`] bytes.
struct Window<'a> {
    frame: &'a StoredFrame,
    first: Vec<u8>,
    other: Vec<u8>,
}

impl<'a> Window<'a> {
    fn new(frame: &'a StoredFrame) -> io::Result<Self> {
        let mut first = vec![0; FIRST_READ.min(frame.body_len())];
        frame.read_exact_at(&mut first, 0)?;
        Ok(Self {
            frame,
            first,
            other: Vec::new(),
        })
    }

    fn get(&mut self, from: usize, len: usize) -> Result<&[u8], HoldReadError> {
        if from + len > self.frame.body_len() {
            return Err(FrameError::Cut.into());
        }
        if from + len <= self.first.len() {
            return Ok(self.first.get(from..from + len).unwrap_or_default());
        }
        self.other.resize(len, 0);
        self.frame.read_exact_at(&mut self.other, from)?;
        Ok(&self.other)
    }
}
