//! Finds frames, and verifies their offsets. No checksum covers the base offset of a frame, but offsets have no gaps: they follow from a start
//! that the index has, and from the frames in between.

use bytes::Bytes;
use common::units::Offset;

use super::{corrupt, header_with_body_at, load, parse_header, verify_base};
use crate::{
    batch::BatchHeader,
    frame::UnitHead,
    log::{
        error::ReadError,
        segment::{SEGMENT_HEADER_LEN, open::Segment},
    },
};

/// If two index entries are at most this far apart, the frames between them are small. One read of all costs less than one for each header.
const SMALL_FRAMES_BYTES_MAX: usize = 8 << 10;

/// A frame that has a wanted offset.
#[derive(Debug)]
pub(super) struct LocatedFrame {
    pub(super) position: u64,
    pub(super) header: BatchHeader,
    /// The bytes of the frame with its header, if the search has read them. They are not verified.
    pub(super) bytes: Option<Bytes>,
}

/// Returns where the search for an offset begins: the position and the offset of a unit, and how many bytes of small frames follow from there.
/// Returns `None` if the segment does not have the offset.
pub(super) fn search_start(segment: &Segment, offset: Offset) -> Option<((u64, Offset), usize)> {
    let index = segment.index.read();
    if !(index.first_offset..index.next_offset).contains(&offset) {
        return None;
    }
    let start = index.start_for_offset(offset);
    let len = usize::try_from(index.next_start_behind(start.0).saturating_sub(start.0)).ok();
    let small_len = len.filter(|len| *len <= SMALL_FRAMES_BYTES_MAX);
    Some((start, small_len.unwrap_or(0)))
}

/// The offsets between two frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sequence {
    /// One past the last offset so far.
    pub(super) next: Offset,
    /// The first offset of the current unit, whose frames share its offsets.
    pub(super) unit: Offset,
    /// The frames that the unit's HOLD has announced, and that are still to come.
    following: u16,
    is_behind_hold: bool,
}

impl Sequence {
    /// Returns the state before a unit that begins with this offset.
    pub(super) const fn at(next: Offset) -> Self {
        Self {
            next,
            unit: next,
            following: 0,
            is_behind_hold: false,
        }
    }

    /// Returns the base offset that the next frame must have.
    pub(super) const fn expected(&self) -> Offset {
        if self.following > 0 {
            self.unit
        } else {
            self.next
        }
    }

    /// Passes a frame. `body` needs only its first [`UnitHead::LEN`] bytes.
    pub(super) fn pass(&mut self, header: &BatchHeader, body: &[u8]) {
        let head = UnitHead::parse(header, body).ok().flatten();
        self.is_behind_hold = head.is_some();
        self.following = head.map_or(self.following.saturating_sub(1), |h| h.following_frames);
        self.next = self.next.max(Offset(header.last_offset() + 1));
        let base = Offset(header.base_offset);
        if base >= self.unit {
            self.unit = if header.is_hidden() { base } else { self.next };
        }
    }
}

/// Verifies the offsets of the frame at a position. They are right if the next frame continues them. Otherwise either of the two can be damaged,
/// or they belong to one unit.
pub(super) fn verify_offsets(
    segment: &Segment,
    position: u64,
    header: &BatchHeader,
) -> Result<(), ReadError> {
    let end = position + header.total_len() as u64;
    let at_end = {
        let index = segment.index.read();
        (end == index.size).then_some(index.next_offset.0)
    };
    let next = at_end.or_else(|| {
        if segment.damage_at(end).is_some() {
            return None;
        }
        // A frame begins with its base offset.
        let mut base = [0; size_of::<i64>()];
        segment.read_exact_at(&mut base, end).ok()?;
        Some(i64::from_be_bytes(base))
    });
    if next != Some(header.last_offset().saturating_add(1))
        || !fits_hold_before(segment, position, header)
    {
        Frames::of(segment).header_at(position)?;
        load(segment, position, header)?;
    }
    Ok(())
}

/// Returns the base offset of the frame that follows this one. `None` if it can be a part of a unit that has more offsets.
pub(super) fn next_base(segment: &Segment, position: u64, header: &BatchHeader) -> Option<i64> {
    let is_first = header.is_hidden() || segment.index.read().hidden_before(position).is_none();
    is_first.then(|| header.last_offset().saturating_add(1))
}

/// Returns false if a batch follows a hidden frame, and neither that nor the index confirms its base offset.
/// Within a unit, the next frame can continue a wrong one.
fn fits_hold_before(segment: &Segment, position: u64, header: &BatchHeader) -> bool {
    let base = Offset(header.base_offset);
    let before = {
        let index = segment.index.read();
        let is_unknown =
            |_: &u64| !header.is_hidden() && index.start_for_offset(base) != (position, base);
        index.hidden_before(position).filter(is_unknown)
    };
    let Some(before) = before else {
        return true;
    };
    segment.damage_at(before).is_none()
        && header_with_body_at(segment, before).is_ok_and(|(hold, body)| {
            let mut sequence = Sequence::at(Offset(hold.base_offset));
            sequence.pass(&hold, &body);
            sequence.is_behind_hold && sequence.expected() == base
        })
}

/// A reader of the headers in a segment.
#[derive(Debug)]
pub(super) struct Frames<'a> {
    segment: &'a Segment,
    position: u64,
    /// It is unknown behind damage.
    sequence: Option<Sequence>,
    /// Bytes of the segment that are read already, and their position.
    buffer: (u64, Vec<u8>),
}

impl<'a> Frames<'a> {
    /// Begins at the first frame.
    pub(super) fn of(segment: &'a Segment) -> Self {
        Self::new(segment, (SEGMENT_HEADER_LEN as u64, segment.first_offset))
    }

    /// Begins at the position and the offset of a unit.
    fn new(segment: &'a Segment, (position, offset): (u64, Offset)) -> Self {
        Self {
            segment,
            position,
            sequence: Some(Sequence::at(offset)),
            buffer: (position, Vec::new()),
        }
    }

    /// Returns the first frame that has `offset`; `None` if the segment does not have it.
    pub(super) fn find(
        segment: &'a Segment,
        offset: Offset,
    ) -> Result<Option<LocatedFrame>, ReadError> {
        let Some((start, small_len)) = search_start(segment, offset) else {
            return Ok(None);
        };
        let mut frames = Self::new(segment, start);
        if small_len > 0 {
            // A bad sector of another frame must not fail the search, which then reads each header alone.
            let read = segment.file.read_vec(small_len, start.0);
            frames.buffer.1 = read.unwrap_or_default();
        }
        let (position, header) = frames.next_where(|_, last| last >= offset)?;
        let bytes = frames.buffered(position).get(..header.total_len());
        let found = LocatedFrame {
            position,
            header,
            bytes: bytes.map(Bytes::copy_from_slice),
        };
        Ok((header.base_offset <= offset.0).then_some(found))
    }

    /// Returns the bytes from a position on that are read already.
    fn buffered(&self, position: u64) -> &[u8] {
        let (start, bytes) = &self.buffer;
        let from = position
            .checked_sub(*start)
            .and_then(|from| usize::try_from(from).ok());
        from.and_then(|from| bytes.get(from..)).unwrap_or_default()
    }

    /// Returns the header at a position that lies behind those of earlier calls.
    pub(super) fn header_at(&mut self, position: u64) -> Result<BatchHeader, ReadError> {
        let start = self.segment.index.read().last_start_up_to(position);
        if let Some(start) = start.filter(|(at, _)| *at > self.position) {
            *self = Self::new(self.segment, start);
        }
        match self.next_where(|end, _| end > position)? {
            (at, header) if at == position => Ok(header),
            (at, _) => Err(corrupt(
                self.segment,
                at,
                "the batch's length is wrong".into(),
            )),
        }
    }

    /// Returns whether the last header was that of a HOLD.
    pub(super) fn is_behind_hold(&self) -> bool {
        self.sequence
            .is_some_and(|sequence| sequence.is_behind_hold)
    }

    /// Returns the next frame of which the end position and the last offset are wanted. A wrong offset in an earlier one fails no read.
    fn next_where(
        &mut self,
        is_wanted: impl Fn(u64, Offset) -> bool,
    ) -> Result<(u64, BatchHeader), ReadError> {
        loop {
            let position = self.position;
            if let Some(damage) = self.segment.damage_at(position) {
                if is_wanted(damage.end, damage.last) {
                    return Err(corrupt(self.segment, damage.start, damage.why));
                }
                (self.position, self.sequence) = (damage.end, None);
                continue;
            }
            let (stored, body) = match self.buffered(position).first_chunk() {
                Some(bytes) => parse_header(self.segment, position, bytes)?,
                None => header_with_body_at(self.segment, position)?,
            };
            let base = Offset(stored.base_offset);
            let sequence = self.sequence.get_or_insert(Sequence::at(base));
            let expected = sequence.expected();
            let header = BatchHeader {
                base_offset: expected.0,
                ..stored
            };
            let exceeds_unit = sequence.following > 0 && header.last_offset() >= sequence.next.0;
            sequence.pass(&header, &body);
            self.position += header.total_len() as u64;
            if is_wanted(self.position, Offset(header.last_offset())) {
                verify_base(self.segment, position, base, expected)?;
                if exceeds_unit {
                    let why = "it has more offsets than the HOLD of its unit";
                    return Err(corrupt(self.segment, position, why.into()));
                }
                return Ok((position, header));
            }
        }
    }
}
