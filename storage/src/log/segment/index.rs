//! The index of a segment: where its offsets, times and hidden frames are. It is derived: if it is missing or damaged, the segment is read.
//!
//! ```text
//! index/<first offset>.index     "CRNIDX1\0" | covered u64: size of the segment that the index describes | crc u32 of what follows
//!                                | head | entries | oldest
//!   head     next offset i64, visible end i64, min timestamp i64, max timestamp i64, position of max timestamp u32,
//!            count of frames and transactions in the other file u32: if it is not 0, the other file must exist
//!   entries  16 bytes each: relative offset u32, position u32, largest timestamp so far i64; one per 4 KiB of log
//!   oldest   i64: the earliest timestamp of visible records, or an earlier one; missing in files of earlier releases
//! index/<first offset>.frames    "CRNFRM2\0" | covered u64 | crc u32 | run count u32 | runs of hidden frames (start u32, end u32)
//!                                | aborted count u32 | aborted transactions whose marker is here, 32 bytes each: producer id
//!                                  i64, first offset i64, marker's offset i64, last stable offset then i64
//!                                | positions u32 of hidden and FIRE frames, and of markers behind held records
//! ```
//! [`record_counts`] has a third file. Times and visible end count visible batches only. Files with "CRNFRM1\0" were written before there were transactions, and lack them.

mod record_counts;

use bytes::{Buf, BufMut};
use common::units::Offset;

use self::record_counts::RecordCounts;
use super::{SEGMENT_HEADER_LEN, recent_batches::RecentBatches};
use crate::{batch::BatchHeader, log::state::transactions::AbortedTransaction};

const INDEX_MAGIC: &[u8; 8] = b"CRNIDX1\0";
const FRAMES_MAGIC: &[u8; 8] = b"CRNFRM2\0";
const FRAMES_MAGIC_1: &[u8; 8] = b"CRNFRM1\0";
const ABORTED_LEN: usize = 32;
const PREFIX_LEN: usize = 20;
const HEAD_LEN: usize = 40;

/// A sparse entry: the batch at `position` starts at `relative_offset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    relative_offset: u32,
    position: u32,
    /// The largest timestamp of visible batches before `position`.
    max_timestamp_before: i64,
}

/// The index of one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentIndex {
    pub(crate) first_offset: Offset,
    /// Size of the segment in bytes, with its header.
    pub(crate) size: u64,
    /// One past its last offset.
    pub(crate) next_offset: Offset,
    /// One past its last visible batch; the first offset of the segment if it has none.
    pub(crate) visible_end: Offset,
    /// Smallest and largest timestamp in the headers of visible batches; `i64::MAX` and -1 if there are none.
    pub(crate) min_timestamp: i64,
    pub(crate) max_timestamp: i64,
    /// The earliest timestamp of visible records, or an earlier one. Batch headers do not have it; `i64::MIN` if it is not known.
    pub(crate) oldest: i64,
    /// Position of the first batch with the largest timestamp.
    pub(crate) max_timestamp_position: u32,
    entries: Vec<Entry>,
    records: RecordCounts,
    /// Positions of runs of hidden frames, [start, end), in order. A visible batch or a marker is between two runs.
    runs: Vec<(u32, u32)>,
    /// Positions of hidden and FIRE frames, and of markers that end a transaction with held records.
    specials: Vec<u32>,
    /// Aborted transactions whose marker is in this segment, in the order of the markers.
    pub(crate) aborted: Vec<AbortedTransaction>,
    indexed_to: u64,
    recent: RecentBatches,
}

impl SegmentIndex {
    /// Returns the index of a segment without batches.
    pub(crate) fn empty(first_offset: Offset) -> Self {
        Self {
            first_offset,
            size: SEGMENT_HEADER_LEN as u64,
            next_offset: first_offset,
            visible_end: first_offset,
            min_timestamp: i64::MAX,
            max_timestamp: -1,
            oldest: i64::MAX,
            max_timestamp_position: 0,
            entries: Vec::new(),
            records: RecordCounts::default(),
            runs: Vec::new(),
            specials: Vec::new(),
            aborted: Vec::new(),
            indexed_to: 0,
            recent: RecentBatches::default(),
        }
    }

    /// Adds the frame that was appended at the end of the segment. `arms` says that it is a marker that ended a transaction with held records.
    /// `oldest` is the earliest timestamp of its records, or an earlier one, if that is known. Positions fit 32 bits: a segment is below 4 GiB.
    pub(crate) fn push(
        &mut self,
        header: &BatchHeader,
        interval_bytes: u32,
        opens_unit: bool,
        arms: bool,
        oldest: Option<i64>,
    ) {
        let position = u32::try_from(self.size).unwrap_or(u32::MAX);
        // An entry always points to the first frame of a unit.
        let due = self.size >= self.indexed_to + u64::from(interval_bytes);
        if opens_unit {
            let relative = header.base_offset - self.first_offset.0;
            let relative_offset = u32::try_from(relative).unwrap_or(u32::MAX);
            self.recent.push(relative_offset, position);
            if self.entries.is_empty() || due {
                self.entries.push(Entry {
                    relative_offset,
                    position,
                    max_timestamp_before: self.max_timestamp,
                });
                self.records.begin_interval();
                self.indexed_to = self.size;
            }
        }
        self.records.add(header.visible_records());
        self.size += header.total_len() as u64;
        let end = u32::try_from(self.size).unwrap_or(u32::MAX);
        self.next_offset = self.next_offset.max(Offset(header.last_offset() + 1));
        if header.is_hidden() {
            match self.runs.last_mut() {
                Some(run) if run.1 == position => run.1 = end,
                _ => self.runs.push((position, end)),
            }
        } else if header.is_visible() {
            self.visible_end = Offset(header.last_offset() + 1);
            self.min_timestamp = self
                .min_timestamp
                .min(header.base_timestamp.min(header.max_timestamp));
            let header_has_oldest = header.records_count <= 1 || header.log_append_time();
            let from_header = header_has_oldest.then_some(header.max_timestamp);
            self.oldest = self.oldest.min(from_header.or(oldest).unwrap_or(i64::MIN));
            if header.max_timestamp > self.max_timestamp {
                self.max_timestamp = header.max_timestamp;
                self.max_timestamp_position = position;
            }
        }
        if header.is_hidden() || header.is_fire() || arms {
            self.specials.push(position);
        }
    }

    /// Returns the position of a batch at or before `offset`, from which a search for it can start.
    pub(crate) fn position_for_offset(&self, offset: Offset) -> u64 {
        self.start_for_offset(offset).0
    }

    /// Returns the position and the offset of a unit at or before `offset`.
    pub(crate) fn start_for_offset(&self, offset: Offset) -> (u64, Offset) {
        // The offset is below the first one if the search began in an earlier segment.
        let relative = offset.0.saturating_sub(self.first_offset.0).max(0);
        let relative = u32::try_from(relative).unwrap_or(u32::MAX);
        let indexed = || {
            let after = self
                .entries
                .partition_point(|e| e.relative_offset <= relative);
            let entry = self.entries.get(after.checked_sub(1)?)?;
            Some((entry.relative_offset, entry.position))
        };
        match self.recent.start_for(relative).or_else(indexed) {
            Some((relative, position)) => {
                (position.into(), self.first_offset.plus(relative.into()))
            }
            None => (SEGMENT_HEADER_LEN as u64, self.first_offset),
        }
    }

    /// Returns the last known start of a unit up to `position`, and its offset.
    pub(crate) fn last_start_up_to(&self, position: u64) -> Option<(u64, Offset)> {
        let after = self
            .entries
            .partition_point(|e| u64::from(e.position) <= position);
        let entry = after.checked_sub(1).and_then(|i| self.entries.get(i))?;
        let offset = self.first_offset.plus(entry.relative_offset.into());
        Some((entry.position.into(), offset))
    }

    /// Returns the position of the first index entry behind `position`; the size of the segment if there is none.
    pub(crate) fn next_start_behind(&self, position: u64) -> u64 {
        let after = self
            .entries
            .partition_point(|e| u64::from(e.position) <= position);
        self.entries
            .get(after)
            .map_or(self.size, |e| e.position.into())
    }

    /// Returns the known positions of batches behind `position`, in order.
    pub(crate) fn batches_after(&self, position: u64) -> Vec<u64> {
        let indexed = self.entries.iter().map(|entry| u64::from(entry.position));
        let special = self.specials.iter().map(|place| u64::from(*place));
        let mut places: Vec<u64> = indexed
            .chain(special)
            .filter(|place| *place > position)
            .collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    /// Returns an offset that is above those of all batches before a position.
    pub(crate) fn offset_behind(&self, position: u64) -> Offset {
        let before = |e: &Entry| u64::from(e.position) < position;
        let after = self.entries.partition_point(before);
        let entry = self.entries.get(after);
        entry.map_or(self.next_offset, |e| {
            self.first_offset.plus(e.relative_offset.into())
        })
    }

    /// Returns the position from which a search for the first batch with a timestamp of `timestamp` or more can start.
    pub(crate) fn position_for_time(&self, timestamp: i64) -> u64 {
        self.before(|e| e.max_timestamp_before < timestamp)
    }

    /// Returns the position of the last index entry up to `limit`, and the largest timestamp of the visible batches before it.
    pub(crate) fn max_timestamp_before(&self, limit: u64) -> (i64, u64) {
        let after = self
            .entries
            .partition_point(|e| u64::from(e.position) <= limit);
        let entry = after.checked_sub(1).and_then(|i| self.entries.get(i));
        entry.map_or((-1, SEGMENT_HEADER_LEN as u64), |e| {
            (e.max_timestamp_before, u64::from(e.position))
        })
    }

    /// Returns one past the last visible batch; `None` if there is none.
    pub(crate) fn visible_end(&self) -> Option<Offset> {
        (self.visible_end > self.first_offset).then_some(self.visible_end)
    }

    fn before(&self, holds: impl Fn(&Entry) -> bool) -> u64 {
        let after = self.entries.partition_point(holds);
        let entry = after.checked_sub(1).and_then(|i| self.entries.get(i));
        entry.map_or(SEGMENT_HEADER_LEN as u64, |e| u64::from(e.position))
    }

    /// Returns the position of the hidden frame that ends at `position`, if there is one.
    pub(crate) fn hidden_before(&self, position: u64) -> Option<u64> {
        if self.skip_hidden(position.saturating_sub(1)) < position {
            return None;
        }
        let before = self
            .specials
            .partition_point(|at| u64::from(*at) < position);
        self.specials
            .get(before.checked_sub(1)?)
            .map(|at| u64::from(*at))
    }

    /// Returns the end of the run of hidden frames at `position`; `position` itself if a visible batch is there.
    pub(crate) fn skip_hidden(&self, position: u64) -> u64 {
        let after = self
            .runs
            .partition_point(|(start, _)| u64::from(*start) <= position);
        match after.checked_sub(1).and_then(|i| self.runs.get(i)) {
            Some((_, end)) if u64::from(*end) > position => u64::from(*end),
            _ => position,
        }
    }

    /// Returns the position of a batch such that a visible batch is between there and `position`; `None` if no visible batch is before
    /// `position`.
    pub(crate) fn visible_before(&self, position: u64) -> Option<u64> {
        let before = self
            .runs
            .partition_point(|(start, _)| u64::from(*start) < position);
        let run = before.checked_sub(1).and_then(|i| self.runs.get(i));
        // The batch before a run of hidden frames is visible.
        let end = match run {
            Some((start, end)) if u64::from(*end) >= position => u64::from(*start),
            _ => position,
        };
        let is_first = end <= SEGMENT_HEADER_LEN as u64;
        (!is_first).then(|| self.before(|e| u64::from(e.position) < end))
    }

    /// Returns the start of the next run of hidden frames behind `position`; `limit` if there is none before it.
    pub(crate) fn visible_until(&self, position: u64, limit: u64) -> u64 {
        let after = self
            .runs
            .partition_point(|(start, _)| u64::from(*start) < position);
        self.runs
            .get(after)
            .map_or(limit, |(start, _)| u64::from(*start).min(limit))
    }

    /// Returns the bytes of the visible batches.
    pub(crate) fn visible_bytes(&self) -> u64 {
        let hidden: u64 = self
            .runs
            .iter()
            .map(|(start, end)| u64::from(end - start))
            .sum();
        self.size.saturating_sub(SEGMENT_HEADER_LEN as u64 + hidden)
    }

    /// Returns the bytes of all batches in `[from, to)`, and of the visible ones among them. At both ends they can include batches up to the next
    /// index entry.
    pub(crate) fn bytes_between(&self, from: Offset, to: Offset) -> (u64, u64) {
        let start = self.position_for_offset(from);
        let relative = to.0.saturating_sub(self.first_offset.0).max(0);
        let relative = u32::try_from(relative).unwrap_or(u32::MAX);
        let behind = self
            .entries
            .partition_point(|e| e.relative_offset < relative);
        let entry = self.entries.get(behind);
        let end = entry.map_or(self.size, |e| u64::from(e.position));
        let hidden = self.runs.iter().map(|(run_start, run_end)| {
            let run_end = u64::from(*run_end).min(end);
            run_end.saturating_sub(u64::from(*run_start).max(start))
        });
        let hidden: u64 = hidden.sum();
        let all = end.saturating_sub(start);
        (all, all.saturating_sub(hidden))
    }

    /// Returns the positions of hidden and FIRE frames, and of markers that end a transaction with held records.
    pub(crate) fn specials(&self) -> &[u32] {
        &self.specials
    }

    /// Returns [`Self::specials`] without most of those that end before `offset`.
    pub(crate) fn specials_from(&self, offset: Offset) -> Vec<u32> {
        let start = self.position_for_offset(offset);
        let before = self
            .specials
            .partition_point(|place| u64::from(*place) < start);
        self.specials.iter().skip(before).copied().collect()
    }

    /// Returns the content of the `.index` file.
    pub(crate) fn encode_index(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(HEAD_LEN + self.entries.len() * 16 + 8);
        body.put_i64(self.next_offset.0);
        body.put_i64(self.visible_end.0);
        body.put_i64(self.min_timestamp);
        body.put_i64(self.max_timestamp);
        body.put_u32(self.max_timestamp_position);
        body.put_u32(self.count_in_frames());
        for e in &self.entries {
            body.put_u32(e.relative_offset);
            body.put_u32(e.position);
            body.put_i64(e.max_timestamp_before);
        }
        body.put_i64(self.oldest);
        seal(*INDEX_MAGIC, self.size, &body)
    }

    /// Returns the content of the `.frames` file; `None` if the segment needs none.
    pub(crate) fn encode_frames(&self) -> Option<Vec<u8>> {
        if self.count_in_frames() == 0 {
            return None;
        }
        let len = self.runs.len() * 8 + self.aborted.len() * ABORTED_LEN + self.specials.len() * 4;
        let mut body = Vec::with_capacity(8 + len);
        body.put_u32(u32::try_from(self.runs.len()).unwrap_or(u32::MAX));
        for (start, end) in &self.runs {
            body.put_u32(*start);
            body.put_u32(*end);
        }
        body.put_u32(u32::try_from(self.aborted.len()).unwrap_or(u32::MAX));
        for aborted in &self.aborted {
            body.put_i64(aborted.producer_id);
            body.put_i64(aborted.first_offset.0);
            body.put_i64(aborted.marker.0);
            body.put_i64(aborted.last_stable.0);
        }
        for position in &self.specials {
            body.put_u32(*position);
        }
        Some(seal(*FRAMES_MAGIC, self.size, &body))
    }

    /// Decodes both files; `None` if they are damaged or describe a segment of another size than `covered`.
    pub(crate) fn decode(
        first_offset: Offset,
        covered: u64,
        index: &[u8],
        frames: Option<&[u8]>,
    ) -> Option<Self> {
        let mut b = unseal(*INDEX_MAGIC, covered, index)?;
        if b.remaining() < HEAD_LEN {
            return None;
        }
        let mut decoded = Self::empty(first_offset);
        decoded.size = covered;
        decoded.next_offset = Offset(b.get_i64());
        decoded.visible_end = Offset(b.get_i64());
        decoded.min_timestamp = b.get_i64();
        decoded.max_timestamp = b.get_i64();
        decoded.max_timestamp_position = b.get_u32();
        let count = b.get_u32();
        while b.remaining() >= 16 {
            let entry = Entry {
                relative_offset: b.get_u32(),
                position: b.get_u32(),
                max_timestamp_before: b.get_i64(),
            };
            decoded.indexed_to = u64::from(entry.position);
            decoded.entries.push(entry);
        }
        decoded.oldest = b.try_get_i64().unwrap_or(i64::MIN);
        // If the index says that there are frames, the other file must be valid: without it consumers would get hidden frames. Otherwise a file that
        // is there describes the segment before its tail was cut, and is ignored.
        if count > 0 {
            decoded.decode_frames(covered, frames?)?;
        }
        (decoded.count_in_frames() == count).then_some(decoded)
    }

    fn decode_frames(&mut self, covered: u64, frames: &[u8]) -> Option<()> {
        let old = unseal(*FRAMES_MAGIC_1, covered, frames);
        let has_aborted = old.is_none();
        let mut b = old.or_else(|| unseal(*FRAMES_MAGIC, covered, frames))?;
        let counted = |b: &mut &[u8], len: usize| {
            let count = b.try_get_u32().ok()? as usize;
            (count <= b.remaining() / len).then_some(count)
        };
        let runs = counted(&mut b, 8)?;
        self.runs = (0..runs).map(|_| (b.get_u32(), b.get_u32())).collect();
        if has_aborted {
            let count = counted(&mut b, ABORTED_LEN)?;
            let aborted = (0..count).map(|_| AbortedTransaction {
                producer_id: b.get_i64(),
                first_offset: Offset(b.get_i64()),
                marker: Offset(b.get_i64()),
                last_stable: Offset(b.get_i64()),
            });
            self.aborted = aborted.collect();
        }
        self.specials = (0..b.remaining() / 4).map(|_| b.get_u32()).collect();
        Some(())
    }

    fn count_in_frames(&self) -> u32 {
        u32::try_from(self.specials.len() + self.aborted.len()).unwrap_or(u32::MAX)
    }
}

fn seal(magic: [u8; 8], covered: u64, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(PREFIX_LEN + body.len());
    out.put_slice(&magic);
    out.put_u64(covered);
    out.put_u32(crc32c::crc32c(body));
    out.put_slice(body);
    out
}

fn unseal(magic: [u8; 8], covered: u64, mut file: &[u8]) -> Option<&[u8]> {
    if file.len() < PREFIX_LEN {
        return None;
    }
    let mut found = [0; 8];
    file.copy_to_slice(&mut found);
    let fits = found == magic && file.get_u64() == covered;
    (fits && file.get_u32() == crc32c::crc32c(file)).then_some(file)
}
