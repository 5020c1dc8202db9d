//! Reads a log: finds batches with the indexes and returns slices of segment files, without decoding records.

mod batches;
pub(super) mod by_time;
pub(super) mod estimate;
mod frames;
mod records_left;
mod result;
pub(super) mod scrub;
mod stored_frame;
pub(super) mod stored_hold;
pub(super) mod walk;

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use common::units::Offset;

use self::frames::{Frames, LocatedFrame, next_base, verify_offsets};
pub use self::{
    batches::Batches,
    result::{Chunk, FileSlice, ReadResult},
    stored_frame::StoredFrame,
};
use super::{
    error::ReadError,
    log::Log,
    offsets::{Committed, Offsets},
    segment::open::Segment,
    state::transactions::AbortedTransaction,
};
use crate::{
    batch::{BatchHeader, BatchView, HEADER_LEN},
    frame::UnitHead,
};

/// The frames that a reader gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadUpTo {
    /// Committed visible frames, for consumers.
    Visible,
    /// Committed visible frames up to the last stable offset, for consumers with `read_committed`.
    Stable,
    /// All committed frames, for the broker itself.
    All,
}

impl Offsets {
    /// Returns the end of what a reader gets.
    pub fn end(&self, upto: ReadUpTo) -> Offset {
        match upto {
            ReadUpTo::Visible => self.visible_end,
            ReadUpTo::Stable => self.visible_stable,
            ReadUpTo::All => self.high_watermark,
        }
    }
}

impl Log {
    /// Returns up to `max_bytes` of batches, beginning with the one that has `from`. With `min_one` the first batch is complete, whatever its size
    /// is. An offset without a record, or between the visible end and the log end, is valid: the result begins behind it or is empty.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        upto: ReadUpTo,
        min_one: bool,
    ) -> Result<ReadResult, ReadError> {
        self.check_in_range(from)?;
        let committed = match upto {
            ReadUpTo::Stable => self.stable(),
            ReadUpTo::Visible | ReadUpTo::All => self.committed(),
        };
        let nothing_new = match upto {
            ReadUpTo::Stable | ReadUpTo::Visible => from >= committed.visible_end,
            ReadUpTo::All => from >= committed.high_watermark,
        };
        if nothing_new {
            return Ok(ReadResult::default());
        }
        let segments = self.segments_from(from);
        // Retention may have removed segments since the first check. The read would skip their records without an error.
        self.check_in_range(from)?;
        for segment in segments.iter() {
            let Some(limit) = limit(segment, &committed) else {
                break;
            };
            if let Some((position, header)) = find(segment, from, limit, upto)? {
                let up_to =
                    |limit| slices(segment, position, &header, limit, max_bytes, upto, min_one);
                let mut found = up_to(limit);
                // Markers can follow the visible end. librdkafka reports the end of a partition only if its position is exactly there.
                let end = committed.visible_end;
                if upto != ReadUpTo::All
                    && end < committed.high_watermark.min(found.end)
                    && let Ok(Some((behind, _))) = find(segment, end, limit, upto)
                {
                    found = up_to(behind);
                }
                if found
                    .chunks
                    .first()
                    .is_some_and(|first| first.len() < header.total_len())
                {
                    return Err(corrupt(
                        segment,
                        position,
                        "the batch's length is wrong".into(),
                    ));
                }
                found.has_more = found.bytes > 0 && segment.first_offset < committed.segment;
                found.segment = Some(Arc::clone(segment));
                return Ok(found);
            }
        }
        Ok(ReadResult::default())
    }

    fn check_in_range(&self, offset: Offset) -> Result<(), ReadError> {
        let offsets = self.offsets();
        if offset < offsets.log_start || offset > offsets.log_end {
            return Err(ReadError::OutOfRange {
                log_start: offsets.log_start,
                log_end: offsets.log_end,
            });
        }
        Ok(())
    }

    /// Whether the page cache has the bytes that a read would return. Checks only the first and the last one, because the kernel reads ahead what
    /// is between them. Does not wait for the disk.
    pub fn is_cached(&self, from: Offset, bytes: usize) -> bool {
        self.segments_from(from).first().is_none_or(|segment| {
            let (position, size) = {
                let index = segment.index.read();
                (index.position_for_offset(from), index.size)
            };
            let last = size.min(position + bytes as u64).saturating_sub(1);
            [position.min(last), last]
                .into_iter()
                .all(|at| segment.file.is_cached(at))
        })
    }

    /// Returns the aborted transactions that overlap `[from, end)`, in the order of their markers.
    pub fn aborted_transactions(&self, from: Offset, end: Offset) -> Vec<AbortedTransaction> {
        let mut found = Vec::new();
        'all: for segment in self.segments_from(from).iter() {
            let index = segment.index.read();
            for aborted in &index.aborted {
                if aborted.marker >= from && aborted.first_offset < end {
                    found.push(*aborted);
                }
                // Transactions with later markers began at this last stable offset or behind it.
                if aborted.last_stable >= end {
                    break 'all;
                }
            }
        }
        found
    }

    /// Returns the frame that has `offset`, visible or hidden. If several frames of a unit have it, returns the HOLD.
    ///
    /// Frames above the high watermark are found, too. After a kill, a replica begins with the high watermark of its last checkpoint, and
    /// frames above it can be committed.
    pub fn batch_at(&self, offset: Offset) -> Result<Option<BatchView>, ReadError> {
        self.with_frame_at(offset, |segment, found| match found.bytes {
            Some(bytes) => parse_verified(segment, found.position, bytes),
            None => load(segment, found.position, &found.header),
        })
    }

    /// Calls `read` with the frame that has `offset`, and with its segment.
    fn with_frame_at<T>(
        &self,
        offset: Offset,
        read: impl FnOnce(&Arc<Segment>, LocatedFrame) -> Result<T, ReadError>,
    ) -> Result<Option<T>, ReadError> {
        for segment in self.segments_from(offset).iter() {
            if let Some(found) = Frames::find(segment, offset)? {
                return read(segment, found).map(Some);
            }
        }
        Ok(None)
    }

    /// Calls `each` with the hidden and FIRE frames from `from` to the log end, in log order. Segments without any are not read.
    pub fn scan_special(
        &self,
        from: Offset,
        each: &mut dyn FnMut(BatchView) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.scan_special_where(from, &|_| true, each)
    }

    /// Works like [`Self::scan_special`], but reads only the headers of frames that are not `wanted`.
    pub fn scan_special_where(
        &self,
        from: Offset,
        wanted: &dyn Fn(&BatchHeader) -> bool,
        each: &mut dyn FnMut(BatchView) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        for segment in self.segments_from(from).iter() {
            let positions = segment.index.read().specials_from(from);
            let mut frames = Frames::of(segment);
            for position in positions.into_iter().map(u64::from) {
                let header = frames.header_at(position)?;
                if header.last_offset() < from.0 {
                    verify_offsets(segment, position, &header)?;
                } else if !wanted(&header) {
                    // Damage can make a frame seem unwanted. It does not turn one into a HOLD or a FIRE, which are many and large.
                    if !frames.is_behind_hold() && (header.is_hidden() || !header.is_fire()) {
                        load(segment, position, &header)?;
                    }
                } else if each(load(segment, position, &header)?).is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Returns the position where the committed part of a segment ends; `None` if nothing of the segment is committed.
pub(super) fn limit(segment: &Segment, committed: &Committed) -> Option<u64> {
    match segment.first_offset.cmp(&committed.segment) {
        std::cmp::Ordering::Less => Some(segment.index.read().size),
        std::cmp::Ordering::Equal => {
            let index = segment.index.read();
            // Compaction may have made the segment smaller than it was when it was committed.
            let is_whole = committed.high_watermark >= index.next_offset;
            Some(if is_whole {
                index.size
            } else {
                committed.position
            })
        }
        std::cmp::Ordering::Greater => None,
    }
}

/// Finds the first frame that `upto` allows and whose last offset is `from` or more.
fn find(
    segment: &Segment,
    from: Offset,
    limit: u64,
    upto: ReadUpTo,
) -> Result<Option<(u64, BatchHeader)>, ReadError> {
    let (mut position, start) = segment.index.read().start_for_offset(from);
    // The last frame that was passed, and the position and the offset that follow it.
    let (mut passed, mut expected) = (None, (position, Some(start.0)));
    let found = loop {
        if upto != ReadUpTo::All {
            position = segment.index.read().skip_hidden(position);
        }
        if position >= limit {
            break None;
        }
        if let Some(damage) = segment.damage_at(position) {
            if from <= damage.last {
                return Err(corrupt(segment, damage.start, damage.why));
            }
            position = damage.end;
            continue;
        }
        let header = header_at(segment, position)?;
        if header.last_offset() >= from.0 {
            break Some((position, header));
        }
        passed = Some((position, header));
        let next = next_base(segment, position, &header);
        position += header.total_len() as u64;
        expected = (position, next);
    };
    // Damaged offsets can make the search pass its frame, or stop too early.
    if found.is_none_or(|(at, header)| {
        (at, Some(header.base_offset)) != expected || header.base_offset < from.0
    }) {
        for (at, header) in passed.iter().chain(&found) {
            verify_offsets(segment, *at, header)?;
        }
    }
    Ok(found)
}

/// Returns slices of the segment from a batch on, up to `max_bytes` and without runs of hidden frames.
fn slices(
    segment: &Segment,
    from: u64,
    first: &BatchHeader,
    limit: u64,
    max_bytes: usize,
    upto: ReadUpTo,
    min_one: bool,
) -> ReadResult {
    // Clients take a response with only a part of a batch for a damaged one. Source: Apache Kafka, `ReplicaManager`.
    if !min_one && first.total_len() > max_bytes {
        return ReadResult::default();
    }
    let mut result = ReadResult {
        first_offset: Some(Offset(first.base_offset)),
        ..ReadResult::default()
    };
    let mut left = if min_one {
        max_bytes.max(first.total_len())
    } else {
        max_bytes
    };
    let index = segment.index.read();
    // A read that begins before damaged bytes ends there. Only a read that begins in them fails.
    let limit = segment.damage_after(from).map_or(limit, |at| limit.min(at));
    let (mut position, mut read_to) = (from, from);
    while left > 0 && position < limit {
        let end = match upto {
            ReadUpTo::Stable | ReadUpTo::Visible => index.visible_until(position, limit),
            ReadUpTo::All => limit,
        };
        let len = usize::try_from(end - position)
            .unwrap_or(usize::MAX)
            .min(left);
        if len > 0 {
            let file = Arc::clone(&segment.file);
            result.chunks.push(Chunk::File(FileSlice {
                file,
                position,
                len,
            }));
            result.bytes += len;
            left -= len;
            read_to = position + len as u64;
        }
        position = match upto {
            ReadUpTo::Stable | ReadUpTo::Visible => index.skip_hidden(end),
            ReadUpTo::All => end,
        };
    }
    result.end = index.offset_behind(read_to);
    result
}

/// Reads the header of a batch. Fails if its length or offsets do not fit the segment, since a reader that followed a damaged header would skip
/// records.
pub(super) fn header_at(segment: &Segment, position: u64) -> Result<BatchHeader, ReadError> {
    header_with_body_at(segment, position).map(|(header, _)| header)
}

/// Works like [`header_at`], and also returns the first bytes of the body.
fn header_with_body_at(
    segment: &Segment,
    position: u64,
) -> Result<(BatchHeader, [u8; UnitHead::LEN]), ReadError> {
    let size = segment.index.read().size;
    if position + HEADER_LEN as u64 > size {
        return Err(misfit(segment, position));
    }
    let mut bytes = [0; HEADER_LEN + UnitHead::LEN];
    let len = usize::try_from(size - position).map_or(bytes.len(), |left| left.min(bytes.len()));
    segment.read_exact_at(bytes.split_at_mut(len).0, position)?;
    parse_header(segment, position, &bytes)
}

/// Parses the header at a position, and returns it with the first bytes of the body. Fails if it does not fit the segment.
fn parse_header(
    segment: &Segment,
    position: u64,
    bytes: &[u8; HEADER_LEN + UnitHead::LEN],
) -> Result<(BatchHeader, [u8; UnitHead::LEN]), ReadError> {
    let header =
        BatchHeader::parse(bytes).map_err(|e| corrupt(segment, position, e.to_string()))?;
    let (size, next_offset) = {
        let index = segment.index.read();
        (index.size, index.next_offset)
    };
    let fits = position + header.total_len() as u64 <= size
        && header.base_offset >= segment.first_offset.0
        && header.last_offset_delta >= 0
        && header.last_offset() < next_offset.0;
    let body = bytes.last_chunk().copied().unwrap_or_default();
    if fits {
        Ok((header, body))
    } else {
        Err(misfit(segment, position))
    }
}

fn misfit(segment: &Segment, position: u64) -> ReadError {
    let why = "the batch's length or offsets do not fit the segment";
    corrupt(segment, position, why.into())
}

/// Fails unless the frame at a position begins with the offset that follows from the index and the frames before it.
pub(super) fn verify_base(
    segment: &Segment,
    position: u64,
    base: Offset,
    expected: Offset,
) -> Result<(), ReadError> {
    if base == expected {
        return Ok(());
    }
    let why = format!("it starts at offset {base}, {expected} follows");
    Err(corrupt(segment, position, why))
}

pub(super) fn load(
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
) -> Result<BatchView, ReadError> {
    let mut bytes = vec![0; header.total_len()];
    segment.read_exact_at(&mut bytes, position)?;
    parse_verified(segment, position, bytes.into())
}

/// Parses the batch at a position, and verifies its checksum.
fn parse_verified(segment: &Segment, position: u64, bytes: Bytes) -> Result<BatchView, ReadError> {
    let batch = BatchView::parse(bytes).map_err(|e| corrupt(segment, position, e.to_string()))?;
    if batch.verify_crc() {
        Ok(batch)
    } else {
        Err(corrupt(
            segment,
            position,
            "the batch's checksum does not fit".into(),
        ))
    }
}

pub(super) fn corrupt(segment: &Segment, position: u64, why: String) -> ReadError {
    segment.suspect();
    ReadError::Corrupt {
        segment: segment.path.clone(),
        position,
        why,
    }
}
