//! Bytes of a segment's unsynced tail that repeat earlier bytes of the segment.
//!
//! When held records are due, they are appended again in a FIRE frame, and most of its bytes are already in the same file, in their HOLD. The
//! journal stores references to such bytes instead of the bytes ([`crate::journal`]), so a FIRE takes little space there. References only point
//! to the active segment, because a closed one can be compacted or removed.

use std::collections::VecDeque;

use common::units::Offset;

/// Shorter copies are not noted, because a reference would cost more than the bytes.
const LEN_MIN: u32 = 64;
/// The largest number of copies that are noted for a log. The journal stores the bytes of further ones.
const NOTED_MAX: usize = 16 * 1024;

/// Bytes of a new frame that the log already has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopiedBytes {
    /// Position of the bytes in the frame's body.
    pub at: usize,
    /// Number of bytes.
    pub len: usize,
    /// The position in the log from which they were read.
    pub from: SegmentPlace,
}

/// A position in a segment of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentPlace {
    /// First offset of the segment.
    pub segment: Offset,
    /// Position in the segment's file.
    pub position: u64,
}

/// Bytes of a segment that repeat earlier bytes of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TailCopy {
    /// Position of the bytes.
    pub at: u64,
    /// Position of the same bytes earlier in the segment.
    pub from: u64,
    /// Number of bytes.
    pub len: u32,
}

/// The copies in the active segment's unsynced tail, in order.
#[derive(Debug, Default)]
pub(crate) struct TailCopies {
    noted: VecDeque<TailCopy>,
    bytes: u64,
}

impl TailCopies {
    /// Notes the copied bytes of a frame that was appended to the segment `active`, with its body at `body_at`.
    pub(crate) fn note(&mut self, active: Offset, body_at: u64, copied: &[CopiedBytes]) {
        for copied in copied.iter().filter(|copied| copied.from.segment == active) {
            let Ok(len) = u32::try_from(copied.len) else {
                continue;
            };
            if len < LEN_MIN || self.noted.len() == NOTED_MAX {
                continue;
            }
            self.noted.push_back(TailCopy {
                at: body_at + copied.at as u64,
                from: copied.from.position,
                len,
            });
            self.bytes += u64::from(len);
        }
    }

    /// Forgets copies before a position, up to which the segment is synced.
    pub(crate) fn forget_before(&mut self, position: u64) {
        while let Some(copy) = self.noted.front().filter(|copy| copy.at < position) {
            self.bytes -= u64::from(copy.len);
            self.noted.pop_front();
        }
    }

    /// Returns the number of bytes in all copies.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the copies between two positions whose source is before `from`. Recovery writes the tail from there on again, so bytes behind it
    /// cannot be a source.
    pub(super) fn of_tail(&self, from: u64, to: u64) -> Vec<TailCopy> {
        let is_of_tail = |c: &&TailCopy| {
            c.at >= from && c.at + u64::from(c.len) <= to && c.from + u64::from(c.len) <= from
        };
        self.noted.iter().filter(is_of_tail).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(at: usize, len: usize, segment: i64, position: u64) -> CopiedBytes {
        let from = SegmentPlace {
            segment: Offset(segment),
            position,
        };
        CopiedBytes { at, len, from }
    }

    #[test]
    fn only_long_copies_of_the_active_segment_are_noted_and_forgotten_when_durable() {
        let mut copies = TailCopies::default();
        let active = Offset(7);
        let of_frame = [
            copied(10, 100, 7, 64),
            copied(120, 100, 3, 64),
            copied(230, 10, 7, 200),
            copied(300, 80, 7, 900),
        ];
        copies.note(active, 1_000, &of_frame);
        assert_eq!(copies.bytes(), 180);
        let all = copies.of_tail(1_000, 1_400);
        assert_eq!(
            all.iter().map(|c| (c.at, c.from)).collect::<Vec<_>>(),
            [(1_010, 64), (1_300, 900)]
        );
        // A source in the tail itself is not there yet when recovery writes the tail.
        assert_eq!(copies.of_tail(950, 1_400).len(), 1);
        assert_eq!(copies.of_tail(1_000, 1_350).len(), 1);
        copies.forget_before(1_250);
        assert_eq!(
            (copies.bytes(), copies.of_tail(1_250, 1_400).len()),
            (80, 1)
        );
        copies.forget_before(u64::MAX);
        assert_eq!(copies.bytes(), 0);
    }
}
