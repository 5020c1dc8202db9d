//! Reads parts of a frame from its segment.

use std::{
    io,
    ops::Range,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use common::units::Offset;

use super::frames::search_start;
use crate::{
    batch::{BatchHeader, HEADER_LEN},
    frame::HOLD_HEAD_LEN,
    log::{commit::tail_copies::SegmentPlace, error::ReadError, log::Log, segment::open::Segment},
};

/// A frame in a segment file, whose checksum is not verified. Its segment can be removed while it exists.
#[derive(Clone, Debug)]
pub struct StoredFrame {
    /// Its header.
    pub header: BatchHeader,
    position: u64,
    /// The body of a small frame, which was read with its header.
    body: Option<Bytes>,
    segment: Weak<Segment>,
    segment_first_offset: Offset,
}

impl Log {
    /// Returns the frame that has `offset`, like [`Self::batch_at`], but reads only the header of a large one.
    pub fn frame_at(&self, offset: Offset) -> Result<Option<StoredFrame>, ReadError> {
        self.with_frame_at(offset, |segment, found| {
            Ok(StoredFrame {
                header: found.header,
                position: found.position,
                body: found.bytes.map(|bytes| bytes.slice(HEADER_LEN..)),
                segment: Arc::downgrade(segment),
                segment_first_offset: segment.first_offset,
            })
        })
    }

    /// Prefetches the bytes that [`Self::frame_at`] needs first.
    pub fn prefetch_frame(&self, offset: Offset) {
        if let Some(segment) = self.segments_from(offset).first()
            && let Some(((position, _), small_len)) = search_start(segment, offset)
        {
            segment
                .file
                .prefetch(position, small_len.max(HEADER_LEN + HOLD_HEAD_LEN));
        }
    }
}

impl StoredFrame {
    /// Returns the number of bytes behind the header.
    pub fn body_len(&self) -> usize {
        self.header.total_len() - HEADER_LEN
    }

    /// Returns whether the segment was removed.
    pub fn is_gone(&self) -> bool {
        self.segment.strong_count() == 0
    }

    /// Returns the number of the body's bytes that are in memory.
    pub(super) fn bytes_in_memory(&self) -> usize {
        self.body.as_ref().map_or(0, Bytes::len)
    }

    /// Returns the position of a byte of the body.
    pub(in crate::log) fn place_of(&self, from: usize) -> SegmentPlace {
        SegmentPlace {
            segment: self.segment_first_offset,
            position: self.position + (HEADER_LEN + from) as u64,
        }
    }

    /// Returns a part of the body. Fails if the body ends before, or the segment was removed.
    pub fn read(&self, part: Range<usize>) -> io::Result<Bytes> {
        if part.start > part.end || part.end > self.body_len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(body) = &self.body {
            return Ok(body.slice(part));
        }
        let segment = self.segment.upgrade().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = vec![0; part.len()];
        segment.read_exact_at(&mut bytes, self.place_of(part.start).position)?;
        Ok(bytes.into())
    }

    /// Prefetches a part of the body.
    pub(super) fn prefetch(&self, part: Range<usize>) {
        if self.body.is_none()
            && let Some(segment) = self.segment.upgrade()
        {
            segment
                .file
                .prefetch(self.place_of(part.start).position, part.len());
        }
    }
}
