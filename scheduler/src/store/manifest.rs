//! Reads and writes `timers/manifest`: the list of all runs, and how far into the log they go. It is always replaced as
//! a whole.
//!
//! ```text
//! magic "CTMR" | version u32 (2; 3 with bookkeeping timers; 4 with runs of moved records; files of version 1 have no sizes, and the timers are built again)
//! replay_from i64: holds below this offset are in the runs | settled_to i64: fires and cancels below it are | pending u64 | pending bytes u64
//! from version 3 on: how many of the pending are bookkeeping timers u64 | their bytes u64
//! moved records that no run has yet: count u32, each id i64 | due i64
//! runs: count u32, each bucket start i64 | width i64 | file number u64 | position u64 | blocks u32 | min 16 | max 16 | ids i64, i64
//!       | oldest hold i64 (-1) | floor 16 (zero: none)
//! CRC32C of all before, u32
//! ```
//! If anything does not fit, the timers are built again from the log.

use bytes::{Buf, BufMut};
use common::units::{DueTime, Offset, ScheduleId};

use super::{
    run::{BLOCK_LEN, RunInfo},
    span::{FileName, Span},
};
use crate::timer_key::TimerKey;

/// The file's name.
pub(super) const MANIFEST: &str = "manifest";
const MAGIC: &[u8; 4] = b"CTMR";
const VERSION: u32 = 2;
const VERSION_WITH_BOOKKEEPING: u32 = 3;
const VERSION_WITH_MOVED_RUNS: u32 = 4;
const RUN_LEN: usize = 8 + 8 + 8 + 8 + 4 + 16 + 16 + 16 + 8 + 16;

/// A larger number is a sign of damage: no log has so many held records.
const COUNT_MAX: u64 = u64::MAX >> 8;

/// How far into the log a state of the store goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Marks {
    /// The state has all HOLD frames below this offset.
    pub replay_from: Offset,
    /// The state has all FIRE and CANCEL frames below this offset. It must not be written to the disk before the log is
    /// synced up to here.
    pub settled_to: Offset,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) marks: Marks,
    pub(super) pending: u64,
    pub(super) pending_bytes: u64,
    pub(super) bookkeeping: (u64, u64),
    pub(super) moved: Vec<(ScheduleId, DueTime)>,
    pub(super) runs: Vec<RunInfo>,
}

impl Manifest {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64 + self.runs.len() * RUN_LEN + self.moved.len() * 16);
        out.put_slice(MAGIC);
        let version = if self.runs.iter().any(|run| run.file.span.is_of_moved()) {
            VERSION_WITH_MOVED_RUNS
        } else if self.bookkeeping.0 > 0 {
            VERSION_WITH_BOOKKEEPING
        } else {
            VERSION
        };
        out.put_u32(version);
        out.put_i64(self.marks.replay_from.0);
        out.put_i64(self.marks.settled_to.0);
        out.put_u64(self.pending);
        out.put_u64(self.pending_bytes);
        if version >= VERSION_WITH_BOOKKEEPING {
            out.put_u64(self.bookkeeping.0);
            out.put_u64(self.bookkeeping.1);
        }
        out.put_u32(u32::try_from(self.moved.len()).unwrap_or(u32::MAX));
        for (id, due) in &self.moved {
            out.put_i64(id.0);
            out.put_i64(due.0);
        }
        out.put_u32(u32::try_from(self.runs.len()).unwrap_or(u32::MAX));
        for run in &self.runs {
            out.put_i64(run.file.span.start);
            out.put_i64(run.file.span.width);
            out.put_u64(run.file.number);
            out.put_u64(run.position);
            out.put_u32(run.blocks);
            out.put_slice(&run.min.to_bytes());
            out.put_slice(&run.max.to_bytes());
            out.put_i64(run.ids.0.0);
            out.put_i64(run.ids.1.0);
            out.put_i64(run.oldest_hold.map_or(-1, |hold| hold.0));
            out.put_slice(&run.floor.map_or([0; 16], TimerKey::to_bytes));
        }
        out.put_u32(0);
        seal_manifest(&mut out);
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*crc) {
            return None;
        }
        let mut b = body;
        if b.remaining() < 44 || b.copy_to_bytes(4) != MAGIC.as_slice() {
            return None;
        }
        let version = b.get_u32();
        let marks = Marks {
            replay_from: Offset(b.get_i64()),
            settled_to: Offset(b.get_i64()),
        };
        let pending = b.get_u64();
        let pending_bytes = b.get_u64();
        let bookkeeping = match version {
            VERSION => (0, 0),
            VERSION_WITH_BOOKKEEPING | VERSION_WITH_MOVED_RUNS if b.remaining() >= 20 => {
                (b.get_u64(), b.get_u64())
            }
            _ => return None,
        };
        if pending
            .max(pending_bytes)
            .max(bookkeeping.0)
            .max(bookkeeping.1)
            > COUNT_MAX
        {
            return None;
        }
        let moved = b.get_u32() as usize;
        if b.remaining() < moved.checked_mul(16)?.checked_add(4)? {
            return None;
        }
        let moved = (0..moved)
            .map(|_| (ScheduleId(b.get_i64()), DueTime(b.get_i64())))
            .collect();
        let count = b.get_u32() as usize;
        if b.remaining() != count.checked_mul(RUN_LEN)? {
            return None;
        }
        let runs = (0..count).map(|_| run(&mut b)).collect::<Option<_>>()?;
        Some(Self {
            marks,
            pending,
            pending_bytes,
            bookkeeping,
            moved,
            runs,
        })
    }
}

/// Reads the entry of a run. Returns `None` if its position is impossible.
fn run(b: &mut &[u8]) -> Option<RunInfo> {
    let key = |b: &mut &[u8]| {
        let mut bytes = [0; 16];
        b.copy_to_slice(&mut bytes);
        bytes
    };
    let run = RunInfo {
        file: FileName {
            span: Span {
                start: b.get_i64(),
                width: b.get_i64(),
            },
            number: b.get_u64(),
        },
        position: b.get_u64(),
        blocks: b.get_u32(),
        min: TimerKey::from_bytes(key(b)),
        max: TimerKey::from_bytes(key(b)),
        ids: (ScheduleId(b.get_i64()), ScheduleId(b.get_i64())),
        oldest_hold: Some(Offset(b.get_i64())).filter(|hold| hold.0 >= 0),
        floor: Some(key(b))
            .filter(|bytes| *bytes != [0; 16])
            .map(TimerKey::from_bytes),
    };
    let len = u64::from(run.blocks) * BLOCK_LEN as u64;
    run.position.checked_add(len).map(|_| run)
}

/// Writes the checksum at the end of a manifest.
pub fn seal_manifest(file: &mut [u8]) {
    if let Some((body, crc)) = file.split_last_chunk_mut() {
        *crc = crc32c::crc32c(body).to_be_bytes();
    }
}
