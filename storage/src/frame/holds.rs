//! Writes HOLD frames.

use std::{collections::HashSet, ops::Range};

use bytes::{BufMut, Bytes};
use common::{
    blocking,
    units::{DueTime, Offset, ScheduleId, TimestampMs},
};

use super::{
    FrameFormat, alone,
    block::{BLOCK_HEAD_LEN, BlockWriter},
    hold::{
        ANSWERS_EARLIER, ENTRY_LEN, HAS_BLOCK_TABLE, HAS_KEYS, HAS_REPLACED, HOLD_HEAD_LEN,
        ID_BASE_OWN, NEVER, TABLE_ENTRY_LEN,
    },
    narrow,
};
use crate::{
    batch::{ATTR_HIDDEN, ATTR_TRANSACTIONAL, BatchHeader, seal_header},
    record::{Record, RecordRef},
};

/// The size of a block, unless a single record is larger. To fire a record, the broker reads its block.
const BLOCK_BYTES_MAX: usize = 4 * 1024;
/// The size of a block before compression. Text then takes about as much disk as an uncompressed block; smaller blocks compress badly.
const COMPRESSED_BLOCK_BYTES_MAX: usize = 16 * 1024;
/// Compressing more bytes takes over a millisecond, for which other tasks should not wait.
const BRIEF_COMPRESSION_BYTES_MAX: usize = 256 * 1024;

/// A record to hold, before its batch has an offset.
#[derive(Clone, Debug)]
pub struct Hold {
    /// Its offset less the base offset of the produced batch. The sum of both becomes its schedule id.
    pub offset_delta: i32,
    /// When it is due.
    pub due: DueTime,
    /// The timestamp it was produced with.
    pub created: TimestampMs,
    /// Its schedule key, which is also in its headers.
    pub schedule_key: Option<Bytes>,
    /// Whether it is an occurrence of a recurring schedule.
    pub repeats: bool,
}

/// The records of a HOLD that is to be written.
#[derive(Clone, Debug, Default)]
pub struct Holds {
    entries: Vec<(Hold, Range<usize>)>,
    /// Records that a later record of the same batch replaced.
    replaced: Vec<(Hold, Range<usize>)>,
    /// The encoded records, one after another.
    bytes: Vec<u8>,
    compresses: bool,
}

impl Holds {
    /// Returns an empty list with capacity for `bytes` of records.
    pub fn with_room_for(bytes: usize) -> Self {
        Self {
            bytes: Vec::with_capacity(bytes),
            ..Self::default()
        }
    }

    /// Lets the frame have compressed blocks. All replicas must know [`FrameFormat::Hold3`].
    pub fn compress(&mut self) {
        self.compresses = true;
    }

    /// Adds a record with its own headers, or with `headers` if they are given. Returns its encoded length.
    pub fn push(
        &mut self,
        hold: Hold,
        record: &RecordRef<'_>,
        headers: Option<(usize, &[u8])>,
    ) -> usize {
        let from = self.bytes.len();
        let headers = headers.unwrap_or(record.encoded_headers());
        record.encode_with(hold.created.0, hold.offset_delta, headers, &mut self.bytes);
        self.entries.push((hold, from..self.bytes.len()));
        self.bytes.len() - from
    }

    /// Adds a record that a later record of its batch replaced. It is never delivered, but the log must have its message id.
    pub fn push_replaced(&mut self, record: &Record) {
        let from = self.bytes.len();
        record.encode(&mut self.bytes);
        let hold = Hold {
            offset_delta: record.offset_delta,
            due: NEVER,
            created: TimestampMs(record.timestamp_delta),
            schedule_key: None,
            repeats: false,
        };
        self.replaced.push((hold, from..self.bytes.len()));
    }

    /// Returns the encoded record with this offset delta.
    pub fn record(&self, offset_delta: i32) -> Option<&[u8]> {
        let (_, record) = self.entries.get(self.index_of(offset_delta)?)?;
        self.bytes.get(record.clone())
    }

    /// Replaces the due time and the encoded record with this offset delta.
    pub fn replace(&mut self, offset_delta: i32, due: DueTime, encoded: &[u8]) {
        let index = self.index_of(offset_delta);
        if let Some((hold, record)) = index.and_then(|index| self.entries.get_mut(index)) {
            hold.due = due;
            *record = self.bytes.len()..self.bytes.len() + encoded.len();
            self.bytes.extend_from_slice(encoded);
        }
    }

    fn index_of(&self, offset_delta: i32) -> Option<usize> {
        let entries = &self.entries;
        let found = entries.binary_search_by_key(&offset_delta, |(hold, _)| hold.offset_delta);
        found.ok()
    }

    /// Puts the records into offset order, after some were added out of it.
    pub fn sort(&mut self) {
        self.entries.sort_by_key(|(hold, _)| hold.offset_delta);
    }

    /// Removes the records with these offset deltas.
    pub fn remove(&mut self, offset_deltas: &HashSet<i32>) {
        self.entries
            .retain(|(hold, _)| !offset_deltas.contains(&hold.offset_delta));
    }

    /// Returns whether there are no records to hold.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the number of records to hold.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the records to hold in offset order, each with its encoded length.
    pub fn iter(&self) -> impl Iterator<Item = (&Hold, u32)> {
        self.entries
            .iter()
            .map(|(hold, record)| (hold, narrow(record.len())))
    }

    /// Encodes the HOLD that opens a unit. `original` is the header of the produced batch, and `following` has the sizes of the frames behind
    /// the HOLD. `answer` is the offset for the producer's response if that is the offset of an earlier record.
    pub fn encode(
        &self,
        original: &BatchHeader,
        following: &[usize],
        answer: Option<Offset>,
    ) -> (BatchHeader, Bytes) {
        let body = || self.body(ID_BASE_OWN, following, answer);
        let body = if self.compresses && self.bytes.len() > BRIEF_COMPRESSION_BYTES_MAX {
            blocking::run_in_place(body)
        } else {
            body()
        };
        let header = BatchHeader {
            base_offset: 0,
            attributes: ATTR_HIDDEN | (original.attributes & ATTR_TRANSACTIONAL),
            records_count: i32::try_from(self.all().count()).unwrap_or(i32::MAX),
            ..*original
        };
        (seal_header(header, &body), body)
    }

    /// Encodes a HOLD of records that are copied forward. Their offset deltas count from `id_base`, so that they keep their schedule ids. The
    /// frame takes one offset.
    pub fn encode_carry(&self, id_base: ScheduleId, now: TimestampMs) -> (BatchHeader, Bytes) {
        let body = self.body(id_base.0, &[], None);
        (alone(&body, self.entries.len(), now), body)
    }

    /// Returns all records in the order of the frame's entries.
    fn all(&self) -> impl Iterator<Item = &(Hold, Range<usize>)> {
        self.entries.iter().chain(&self.replaced)
    }

    /// Returns the number of records in each block.
    fn blocks(&self) -> Vec<usize> {
        let bytes_max = if self.compresses {
            COMPRESSED_BLOCK_BYTES_MAX
        } else {
            BLOCK_BYTES_MAX
        };
        let len = |(_, record): &(Hold, Range<usize>)| record.len();
        // A reader takes the size of a held record from the position of the next one in its block. So replaced records have their own blocks.
        let mut blocks = blocks_of(self.entries.iter().map(len), bytes_max);
        blocks.extend(blocks_of(self.replaced.iter().map(len), bytes_max));
        blocks
    }

    fn body(&self, id_base: i64, following: &[usize], answer: Option<Offset>) -> Bytes {
        let blocks = self.blocks();
        let mut body = Vec::with_capacity(
            HOLD_HEAD_LEN
                + self.all().count() * ENTRY_LEN
                + blocks.len() * (BLOCK_HEAD_LEN + TABLE_ENTRY_LEN)
                + self.bytes.len(),
        );
        // The format depends on the blocks, and is written last.
        body.put_u32(0);
        body.put_u32(narrow(following.iter().sum()));
        body.put_u16(u16::try_from(following.len()).unwrap_or(u16::MAX));
        body.put_u16(0);
        body.put_i64(answer.map_or(0, |earlier| earlier.0));
        body.put_i64(id_base);
        body.put_u32(narrow(blocks.len()));
        let mut entries = self.all();
        for (number, count) in blocks.iter().enumerate() {
            let mut position = 0;
            for (hold, record) in entries.by_ref().take(*count) {
                body.put_i64(i64::from(hold.offset_delta));
                body.put_i64(hold.due.0);
                body.put_i64(hold.created.0);
                body.put_i64(i64::from(hold.offset_delta));
                body.put_u32(narrow(number));
                body.put_u32(narrow(position));
                position += record.len();
            }
        }
        let mut entries = self.all();
        let mut writer = BlockWriter::new(self.compresses);
        let mut positions = Vec::with_capacity(blocks.len());
        for count in &blocks {
            positions.push(narrow(body.len()));
            let records = entries.by_ref().take(*count);
            let records = records.filter_map(|(_, record)| self.bytes.get(record.clone()));
            writer.write(records, &mut body);
        }
        for position in positions.iter().skip(1) {
            body.put_u32(*position);
        }
        let flags = [
            (
                HAS_KEYS,
                self.iter().any(|(hold, _)| hold.schedule_key.is_some()),
            ),
            (ANSWERS_EARLIER, answer.is_some()),
            (HAS_REPLACED, !self.replaced.is_empty()),
            (HAS_BLOCK_TABLE, blocks.len() > 1),
        ];
        let flags = flags
            .iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(flag, _)| flag)
            .sum();
        let (kind, version) = self.format(writer.has_compressed).kind_and_version();
        if let Some(start) = body.first_chunk_mut() {
            *start = [kind, version, 0, flags];
        }
        body.into()
    }

    /// Returns the oldest format that can have these records.
    fn format(&self, has_compressed_block: bool) -> FrameFormat {
        if has_compressed_block {
            FrameFormat::Hold3
        } else if self.iter().any(|(hold, _)| hold.repeats) {
            FrameFormat::Hold2
        } else {
            FrameFormat::Hold1
        }
    }
}

/// Distributes records over blocks: as many as fit, in order. A record that is larger than a block has its own. Returns the number in each block.
fn blocks_of(lens: impl Iterator<Item = usize>, bytes_max: usize) -> Vec<usize> {
    let mut counts = Vec::new();
    let mut bytes = 0;
    for len in lens {
        if let Some(count) = counts.last_mut()
            && bytes + len <= bytes_max
        {
            *count += 1;
            bytes += len;
        } else {
            counts.push(1);
            bytes = len;
        }
    }
    counts
}
