//! Units: the frames of one append.

use bytes::Bytes;
use common::units::Offset;

use super::state::transactions::Guard;
use crate::{
    batch::{BatchHeader, BatchView},
    control::Marker,
    frame::Holds,
};

/// A batch that is appended. Header and body are separate, so that the append can set offsets without copying records.
#[derive(Clone, Debug)]
pub struct Frame {
    /// Base offset and leader epoch are set by the append.
    pub header: BatchHeader,
    /// The bytes after the header.
    pub body: Bytes,
}

impl Frame {
    /// Makes a frame of a batch without copying the records.
    pub fn from_batch(batch: &BatchView) -> Self {
        Self {
            header: batch.header,
            body: batch.records(),
        }
    }
}

/// Frames that are appended with one write and never split: one batch, or a HOLD and the frames behind it.
#[derive(Clone, Debug)]
pub struct Unit {
    /// The frames. All have the same base offset. The header of the first one has the number of offsets and sequences of the unit.
    pub frames: Vec<Frame>,
}

impl Unit {
    /// Returns a unit that takes so many offsets, or as many as a unit can, and has no record. Unlike the frames for offsets that compaction has
    /// removed, it has a timestamp.
    pub fn gap(offsets: i64, now_ms: i64) -> Self {
        let offsets = BatchHeader::plain(i32::try_from(offsets).unwrap_or(i32::MAX), now_ms);
        let (header, body) = Holds::default().encode(&offsets, &[], None);
        Self {
            frames: vec![Frame { header, body }],
        }
    }

    /// Returns the size in bytes.
    pub fn len_bytes(&self) -> usize {
        self.frames.iter().map(|f| f.header.total_len()).sum()
    }
}

/// The source of a unit. It decides which checks an append does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer. Its epoch and sequence are checked, and that its transaction was verified with the coordinator.
    Client {
        /// Given if the batch begins a transaction in this log.
        guard: Option<Guard>,
    },
    /// A coordinator that writes a batch in a producer's transaction. There is no sequence to check.
    Coordinator {
        /// Given if the batch begins a transaction in this log.
        guard: Option<Guard>,
    },
    /// The end of a transaction.
    Marker(Marker),
}

impl Origin {
    /// A producer without a transaction, or the broker itself.
    pub const CLIENT: Self = Self::Client { guard: None };

    pub(super) fn guard(self) -> Option<Guard> {
        match self {
            Self::Client { guard } | Self::Coordinator { guard } => guard,
            Self::Marker(_) => None,
        }
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The unit was appended.
    New {
        /// Offset of the first record.
        base_offset: Offset,
        /// The log end behind the unit. The unit is committed when the high watermark reaches it.
        next_offset: Offset,
        /// First offset of the log.
        log_start: Offset,
    },
    /// The batch is a duplicate of one of the producer's last five. Nothing was appended.
    Duplicate {
        /// Offset of the original's first record.
        base_offset: Offset,
        /// The log end behind the original. The original is committed when the high watermark reaches it.
        next_offset: Offset,
        /// The original's timestamp.
        timestamp: i64,
    },
}
