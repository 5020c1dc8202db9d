//! Hidden frames, which consumers never get. Their formats do not change; a new format gets a new version byte.
//!
//! A hidden frame is a v2 batch with attribute bit 14. Its body begins with
//! ```text
//! 0  kind      u8   1 HOLD, 2 CANCEL, 3 FORGET, 4 COMMANDS
//! 1  version   u8   1; of CANCEL 2; of a HOLD with an occurrence of a schedule 2, with a compressed block 3
//! 2  flags     u16  of HOLD: bit 0, a record has a schedule key; bit 1, `answer_offset` is an offset of the log; bit 2, the last
//!                   entries are replaced records; bit 3, the body ends with a table of blocks.
//!                   Of CANCEL: bit 0, the body ends with `undo_from`. Else 0
//! ```
//! **HOLD** is the first frame of a unit: the frames of one produced batch, which are appended together and never split. Its batch header has the
//! base offset, `lastOffsetDelta`, producer id, epoch, base sequence and timestamps of the produced batch. Only this header has the number of offsets
//! and sequences of the batch. `recordsCount` is the number of entries.
//! ```text
//!  4  following_bytes   u32  bytes of the frames that follow in this unit
//!  8  following_frames  u16
//! 10  reserved          u16  0
//! 12  answer_offset     i64  base offset of the response, less this frame's base offset. If the batch had only duplicates whose
//!                            originals follow one another: the offset of the first original (flags bit 1)
//! 20  id_base           i64  -1: ids count from this frame's base offset; else absolute (a HOLD that was copied forward)
//! 28  block_count       u32
//! 32  entries, 40 bytes each:
//!       id_delta  i64 | due i64 | created i64 | original_delta i64 (original offset less id base)
//!       | block u32 | position u32 (in the uncompressed block)
//!     blocks: codec u8 (0 none, 4 zstd) | stored u32 | raw u32 | crc32c of the stored bytes u32 | the stored bytes
//!     table of blocks: the position in the body of each block but the first, u32 each. Release 0.3.0 neither writes nor reads it
//! ```
//! A block has v2 records (see [`crate::record`]). Their `timestampDelta` counts from 0, so it is the record's timestamp. A block has at most 4 KiB,
//! unless a single record is larger, so that little must be read to deliver a record. It has up to 16 KiB before compression, and in release 0.3.0.
//! If several records of a batch have the same schedule key, the last one replaces the others. Replaced records with a message id are the
//! last entries of the HOLD, with the largest possible due time and in blocks of their own. They are never delivered, but a resent record
//! with their message id is a duplicate. Such an entry also keeps the schedule key that an overdue record of the unit has lost.
//!
//! The broker's own HOLD opens a unit that delivers occurrences of schedules: a FIRE behind it has the first offsets, and the next occurrences the others.
//!
//! **CANCEL** cancels held records, or changes their due times. With the request id [`EXPIRED`], its cancelled records have missed their deadline.
//! ```text
//!  4  request_id_len    u16, bytes
//!  .  count             u32
//!  .  entries, 25 bytes each: schedule_id i64 | action u8 (1 cancelled, 2 rescheduled, 3 replaced by a record of its key)
//!       | due i64 (until then; version 1 lacks it) | new_due i64 (-1)
//!  .  undo_from         i64, only if an operator has cancelled: the offset of the oldest HOLD of the records. Release 0.4.0 ignores it
//! ```
//!
//! **FORGET** frees message ids: a later record with one of them is not a duplicate.
//! ```text
//!  4  request_id_len    u16, bytes
//!  .  count             u32
//!  .  entries: length u16, the message id
//! ```
//!
//! **COMMANDS** has the cancels and schedule keys of a transaction. In the unit of a produced batch, its header is transactional and has the producer;
//! the commands wait for the commit, and their offsets count from the frame. Before the commit marker, the broker appends them again in units
//! `[HOLD][CANCEL][COMMANDS]` without a producer: the CANCEL drops the records that they name, and each held successor gets its key.
//! A command outside transactions has such a settled entry in its own unit if it overtakes undecided commands, or if the unit would not show it otherwise.
//! ```text
//!  4  count             u32
//!  8  entries: offset i64 | named schedule_id i64 (-1) | its due i64 (-1, also if a cancel has not found that record)
//!       | successor u8 (0 none, 1 stored at once, cancelled, or held outside transactions, 2 held once, 3 an upsert, 4 a schedule that begins anew,
//!         5 the next record of the HOLD of this unit) | its due i64 (-1) | only of an upsert: its first planned time i64
//!       | length u16, the schedule key (empty: a cancel by id)
//! ```

mod block;
mod cancel;
mod commands;
mod forget;
mod hold;
mod holds;
#[cfg(test)]
mod tests;

use bytes::{Buf, BufMut, Bytes};
use common::units::TimestampMs;
use thiserror::Error;

pub(crate) use self::{
    block::{BLOCK_HEAD_LEN, Block},
    hold::{
        ENTRY_LEN, HOLD_HEAD_LEN, HoldHead, NEVER, TABLE_ENTRY_LEN, answer, has_block_table,
        read_entry,
    },
};
pub use self::{
    cancel::{CancelAction, CancelEntry, CancelFrame},
    commands::{CancelTarget, Command, CommandsFrame, HeldKind, Successor},
    forget::ForgetFrame,
    hold::{HoldEntry, HoldFrame},
    holds::{Hold, Holds},
};
use crate::batch::{ATTR_HIDDEN, BatchHeader, seal_header};

/// The request id of a CANCEL that drops records after their deadline. No client has it, since it is not UTF-8.
pub const EXPIRED: &[u8] = b"\xffexpired";

const KIND_HOLD: u8 = 1;
const KIND_CANCEL: u8 = 2;
const KIND_FORGET: u8 = 3;
const KIND_COMMANDS: u8 = 4;

/// The kind and the version of a hidden frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameFormat {
    /// HOLD, version 1.
    Hold1,
    /// HOLD, version 2. It has the layout of version 1, and an occurrence of a schedule. An earlier release would end the schedule.
    Hold2,
    /// HOLD, version 3. It has the layout of version 1, and a compressed block. An earlier release would take that block for damage.
    Hold3,
    /// CANCEL, version 1: without due times.
    Cancel1,
    /// CANCEL, version 2.
    Cancel2,
    /// FORGET, version 1.
    Forget1,
    /// COMMANDS, version 1.
    Commands1,
}

impl FrameFormat {
    /// The formats that this release reads.
    pub const ALL: [Self; 7] = [
        Self::Hold1,
        Self::Hold2,
        Self::Hold3,
        Self::Cancel1,
        Self::Cancel2,
        Self::Forget1,
        Self::Commands1,
    ];

    const fn kind_and_version(self) -> (u8, u8) {
        match self {
            Self::Hold1 => (KIND_HOLD, 1),
            Self::Hold2 => (KIND_HOLD, 2),
            Self::Hold3 => (KIND_HOLD, 3),
            Self::Cancel1 => (KIND_CANCEL, 1),
            Self::Cancel2 => (KIND_CANCEL, 2),
            Self::Forget1 => (KIND_FORGET, 1),
            Self::Commands1 => (KIND_COMMANDS, 1),
        }
    }
}

/// Why a hidden frame cannot be read.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum FrameError {
    /// The body is cut off.
    #[error("hidden frame is cut off")]
    Cut,
    /// The frame has a kind or version of a later release.
    #[error("hidden frame of kind {kind} version {version} is unknown to this release")]
    Unknown {
        /// The kind byte.
        kind: u8,
        /// The version byte.
        version: u8,
    },
    /// A block has a wrong checksum, or a codec that this release does not write.
    #[error("block {0} of a HOLD frame is damaged")]
    Block(u32),
    /// An entry points outside its block, or has an unknown action.
    #[error("entry {0} of a hidden frame is damaged")]
    Entry(usize),
}

/// The fields of a HOLD that recovery needs to find the end of the unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnitHead {
    /// Bytes of the frames behind the HOLD.
    pub following_bytes: u32,
    /// Number of frames behind the HOLD.
    pub following_frames: u16,
}

impl UnitHead {
    /// Number of bytes of the body that [`UnitHead::parse`] reads.
    pub const LEN: usize = 10;

    /// Parses the head of a unit from its first frame; `None` if the frame is no HOLD, and thus the only frame of its unit.
    pub fn parse(header: &BatchHeader, body: &[u8]) -> Result<Option<Self>, FrameError> {
        if !header.is_hidden() {
            return Ok(None);
        }
        let mut b = body;
        if kind(&mut b)? != KIND_HOLD {
            return Ok(None);
        }
        if b.remaining() < 6 {
            return Err(FrameError::Cut);
        }
        Ok(Some(Self {
            following_bytes: b.get_u32(),
            following_frames: b.get_u16(),
        }))
    }
}

impl UnitHead {
    /// Writes the size and number of the following frames into the body of a HOLD.
    pub(crate) fn replace_in(self, body: &mut [u8]) {
        if let Some(mut place) = body.get_mut(4..Self::LEN) {
            place.put_u32(self.following_bytes);
            place.put_u16(self.following_frames);
        }
    }
}

/// Reads the kind of a hidden frame's body. Returns whether it is a HOLD.
pub(crate) fn is_hold(b: &mut impl Buf) -> Result<bool, FrameError> {
    Ok(kind(b)? == KIND_HOLD)
}

fn kind(b: &mut impl Buf) -> Result<u8, FrameError> {
    Ok(read_format(b)?.kind_and_version().0)
}

fn read_format(b: &mut impl Buf) -> Result<FrameFormat, FrameError> {
    if b.remaining() < 4 {
        return Err(FrameError::Cut);
    }
    let kind = b.get_u8();
    let version = b.get_u8();
    b.advance(2);
    let mut known = FrameFormat::ALL.into_iter();
    let format = known.find(|format| format.kind_and_version() == (kind, version));
    format.ok_or(FrameError::Unknown { kind, version })
}

fn put_format(body: &mut Vec<u8>, format: FrameFormat) {
    let (kind, version) = format.kind_and_version();
    body.put_u8(kind);
    body.put_u8(version);
    body.put_u16(0);
}

/// Reads bytes behind their length of 16 bits.
fn sized(b: &mut Bytes) -> Result<Bytes, FrameError> {
    if b.remaining() < 2 {
        return Err(FrameError::Cut);
    }
    let len = usize::from(b.get_u16());
    if b.remaining() < len {
        return Err(FrameError::Cut);
    }
    Ok(b.split_to(len))
}

fn put_sized(body: &mut Vec<u8>, bytes: &[u8]) {
    let len = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    body.put_u16(len);
    body.put_slice(bytes.get(..usize::from(len)).unwrap_or(bytes));
}

/// Returns the header of a hidden frame without a produced batch. The frame takes one offset.
fn alone(body: &[u8], entries: usize, now: TimestampMs) -> BatchHeader {
    let header = BatchHeader {
        attributes: ATTR_HIDDEN,
        last_offset_delta: 0,
        ..BatchHeader::plain(i32::try_from(entries).unwrap_or(i32::MAX), now.0)
    };
    seal_header(header, body)
}

/// Converts a size in a frame. It fits into 32 bits, like the length of a batch.
fn narrow(n: usize) -> u32 {
    u32::try_from(n).unwrap_or(u32::MAX)
}
