//! Reads HOLD frames.

use bytes::{Buf, Bytes};
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};

use super::{
    FrameError, FrameFormat, KIND_HOLD,
    block::{BLOCK_HEAD_LEN, Block},
    kind, read_format,
};
use crate::{
    batch::{BatchHeader, BatchView},
    record::{Record, RecordIter},
};

pub(crate) const HOLD_HEAD_LEN: usize = 32;
pub(crate) const ENTRY_LEN: usize = 40;
pub(crate) const TABLE_ENTRY_LEN: usize = 4;
pub(super) const ID_BASE_OWN: i64 = -1;
/// Flags in the second byte of the flags field.
pub(super) const HAS_KEYS: u8 = 1;
pub(super) const ANSWERS_EARLIER: u8 = 2;
pub(super) const HAS_REPLACED: u8 = 4;
pub(super) const HAS_BLOCK_TABLE: u8 = 8;
/// The due time of the entries of replaced records.
pub(crate) const NEVER: DueTime = DueTime(i64::MAX);

/// The entry of a held record in a HOLD frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldEntry {
    /// The schedule id: the offset that was reserved for the record.
    pub id: ScheduleId,
    /// The delivery time.
    pub due: DueTime,
    /// The timestamp with which the record was produced.
    pub created: TimestampMs,
    /// The offset that the record had when it was produced. It differs from the id only if the HOLD was copied forward.
    pub original_offset: Offset,
    block: u32,
    position: u32,
}

/// A HOLD frame.
#[derive(Clone, Debug)]
pub struct HoldFrame {
    /// The base offset of the frame.
    pub base_offset: Offset,
    /// The base offset in the response to the producer: that of the frame, or that of the originals if the batch had only duplicates.
    pub answer_offset: Offset,
    /// The entries of the held records, in offset order.
    pub entries: Vec<HoldEntry>,
    /// Records that a later record of the same batch replaced. They are never delivered; the frame keeps their message ids.
    pub replaced: Vec<HoldEntry>,
    /// Whether a record has a schedule key.
    pub has_keys: bool,
    /// Whether the frame has records that were copied forward. They keep their ids.
    pub is_carry: bool,
    last_offset: Offset,
    blocks: Vec<Block>,
}

impl HoldFrame {
    /// Reads a HOLD frame; `None` for any other frame. The checksum of a block is verified when one of its records is read.
    pub fn parse(view: &BatchView) -> Result<Option<Self>, FrameError> {
        if !view.header.is_hidden() {
            return Ok(None);
        }
        let mut b = view.records();
        let flags = b.get(3).copied().unwrap_or(0);
        let has_keys = flags & HAS_KEYS != 0;
        if kind(&mut b)? != KIND_HOLD {
            return Ok(None);
        }
        if b.remaining() < HOLD_HEAD_LEN - 4 {
            return Err(FrameError::Cut);
        }
        let base = view.header.base_offset;
        let HoldHead {
            answer,
            id_base,
            is_carry,
            block_count,
        } = HoldHead::read(&mut b, base);
        let count = usize::try_from(view.header.records_count).map_err(|_| FrameError::Cut)?;
        if count.saturating_mul(ENTRY_LEN) > b.remaining() {
            return Err(FrameError::Cut);
        }
        let mut entries: Vec<_> = (0..count).map(|_| read_entry(&mut b, id_base)).collect();
        let mut replaced = Vec::new();
        if flags & HAS_REPLACED != 0 {
            let held = entries.iter().rposition(|entry| entry.due != NEVER);
            replaced = entries.split_off(held.map_or(0, |last| last + 1));
        }
        let blocks = read_blocks(&mut b, block_count)?;
        Ok(Some(Self {
            base_offset: Offset(base),
            answer_offset: answer_offset(flags, base, answer),
            entries,
            replaced,
            has_keys,
            is_carry,
            last_offset: Offset(view.header.last_offset()),
            blocks,
        }))
    }

    /// Returns whether the body of a HOLD has compressed blocks, so that a search of its bytes can miss a record.
    pub fn is_compressed(mut body: &[u8]) -> bool {
        read_format(&mut body) == Ok(FrameFormat::Hold3)
    }

    /// Whether the frame has this offset.
    pub fn covers(&self, offset: Offset) -> bool {
        (self.base_offset..=self.last_offset).contains(&offset)
    }

    /// Returns the encoded length of the record at `index`, from the position of the next one; 0 if there is no such record.
    pub fn record_len(&self, index: usize) -> u32 {
        let Some(entry) = self.entries.get(index) else {
            return 0;
        };
        let next = self.entries.get(index + 1);
        let end_of_block = || {
            let block = usize::try_from(entry.block)
                .ok()
                .and_then(|i| self.blocks.get(i));
            block.map_or(0, |block| block.raw_len)
        };
        let next = next.filter(|next| next.block == entry.block);
        let end = next.map_or_else(end_of_block, |next| next.position);
        end.saturating_sub(entry.position)
    }

    /// Returns the record of the entry at `index`. Its timestamp is its `timestamp_delta`.
    pub fn record(&self, index: usize) -> Result<Record, FrameError> {
        let entry = self.entries.get(index).ok_or(FrameError::Entry(index))?;
        entry.record_in(&self.block_of(entry, index)?, index)
    }

    /// Returns the records of all entries, in order. Checks each block once.
    pub fn records(&self) -> impl Iterator<Item = Result<Record, FrameError>> + '_ {
        self.records_of(&self.entries, 0)
    }

    /// Returns the replaced records, in order.
    pub fn replaced_records(&self) -> impl Iterator<Item = Result<Record, FrameError>> + '_ {
        self.records_of(&self.replaced, self.entries.len())
    }

    /// Returns the records of `entries`. `first` is the index in the frame of the first of them.
    fn records_of<'a>(
        &'a self,
        entries: &'a [HoldEntry],
        first: usize,
    ) -> impl Iterator<Item = Result<Record, FrameError>> + 'a {
        let mut last: Option<(u32, Bytes)> = None;
        (first..).zip(entries).map(move |(index, entry)| {
            let block = match last.take() {
                Some((number, block)) if number == entry.block => block,
                _ => self.block_of(entry, index)?,
            };
            let (_, block) = last.insert((entry.block, block));
            entry.record_in(block, index)
        })
    }

    /// Returns the verified records of an entry's block.
    fn block_of(&self, entry: &HoldEntry, index: usize) -> Result<Bytes, FrameError> {
        let block = self.blocks.get(entry.block as usize);
        let block = block.ok_or(FrameError::Entry(index))?;
        block.records().ok_or(FrameError::Block(entry.block))
    }
}

/// Returns whether the body of a HOLD ends with the positions of its blocks.
pub(crate) fn has_block_table(body: &[u8]) -> bool {
    body.get(3)
        .is_some_and(|flags| flags & HAS_BLOCK_TABLE != 0)
}

fn answer_offset(flags: u8, base: i64, answer: i64) -> Offset {
    if flags & ANSWERS_EARLIER == 0 {
        Offset(base.saturating_add(answer))
    } else {
        Offset(answer)
    }
}

/// Returns the offset in the response to the producer of a batch, if it is that of an earlier record.
pub(crate) fn answer(header: &BatchHeader, body: &[u8]) -> Option<Offset> {
    let flags = *body.get(3)?;
    let is_hold = header.is_hidden() && body.first() == Some(&KIND_HOLD);
    let answer = body.get(12..)?.first_chunk()?;
    (is_hold && flags & ANSWERS_EARLIER != 0).then(|| Offset(i64::from_be_bytes(*answer)))
}

/// The fields of a HOLD between its kind and its entries.
pub(crate) struct HoldHead {
    answer: i64,
    pub(crate) id_base: i64,
    is_carry: bool,
    pub(crate) block_count: u32,
}

impl HoldHead {
    /// Reads the fields behind the kind. The caller has checked that there are enough bytes.
    pub(crate) fn read(b: &mut impl Buf, base_offset: i64) -> Self {
        b.advance(8);
        let answer = b.get_i64();
        let id_base = b.get_i64();
        let is_carry = id_base != ID_BASE_OWN;
        Self {
            answer,
            id_base: if is_carry { id_base } else { base_offset },
            is_carry,
            block_count: b.get_u32(),
        }
    }
}

impl HoldEntry {
    /// Returns the number of the block that has the record.
    pub(crate) fn block(&self) -> u32 {
        self.block
    }

    /// Returns the position of the record in its block.
    pub(crate) fn position_in_block(&self) -> usize {
        self.position as usize
    }

    /// Returns the record as a slice of its block. `index` is the number of the entry, for errors.
    fn record_in(&self, block: &Bytes, index: usize) -> Result<Record, FrameError> {
        let bytes = block.slice_ref(self.bytes_in(block, index)?);
        match RecordIter::new(bytes, 1).next() {
            Some(Ok(record)) => Ok(record),
            _ => Err(FrameError::Entry(index)),
        }
    }

    /// Returns the bytes of the block from the record on.
    pub(crate) fn bytes_in<'a>(
        &self,
        block: &'a [u8],
        index: usize,
    ) -> Result<&'a [u8], FrameError> {
        let from = usize::try_from(self.position).ok();
        from.and_then(|from| block.get(from..))
            .ok_or(FrameError::Entry(index))
    }
}

pub(crate) fn read_entry(b: &mut impl Buf, id_base: i64) -> HoldEntry {
    HoldEntry {
        id: ScheduleId(id_base.saturating_add(b.get_i64())),
        due: DueTime(b.get_i64()),
        created: TimestampMs(b.get_i64()),
        original_offset: Offset(id_base.saturating_add(b.get_i64())),
        block: b.get_u32(),
        position: b.get_u32(),
    }
}

fn read_blocks(b: &mut Bytes, count: u32) -> Result<Vec<Block>, FrameError> {
    if (count as usize).saturating_mul(BLOCK_HEAD_LEN) > b.remaining() {
        return Err(FrameError::Cut);
    }
    (0..count).map(|_| Block::read(b)).collect()
}
