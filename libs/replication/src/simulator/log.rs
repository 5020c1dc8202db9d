//! The operations of a partition's log that a simulated node needs.

use std::fmt::Debug;
use std::rc::Rc;

use crate::epochs::EpochHistory;
use crate::log::Offsets;
use crate::{LeaderEpoch, Millis, Offset};

/// The source of appends to a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node appends new records.
    Leader,
    /// Only units of the leader are appended.
    Follower,
}

impl Offsets {
    /// Returns the end of what is committed and synced here. What is derived from the log and written to disk describes only this, and retention removes only what is
    /// settled here.
    pub(super) fn durable_end(&self) -> Offset {
        self.high_watermark.min(self.synced_end)
    }
}

/// A frame of the log format, as far as replication knows it. Each one takes one offset here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// An ordinary record with its message id.
    Data {
        /// The message id.
        message: u64,
    },
    /// A held record. Its offset is its schedule id.
    Hold {
        /// The message id.
        message: u64,
        /// When the record is delivered.
        due: Millis,
    },
    /// Delivers a held record.
    Fire {
        /// The held record.
        schedule: Offset,
    },
    /// Cancels a held record.
    Cancel {
        /// The held record.
        schedule: Offset,
    },
}

/// All frames of one append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// The offset of the first frame.
    pub base: Offset,
    /// The epoch of the leader that appended it.
    pub epoch: LeaderEpoch,
    /// The frames.
    pub frames: Vec<Frame>,
}

impl Unit {
    /// Returns the offset after the last frame.
    pub fn end(&self) -> Offset {
        self.offsets().end
    }

    /// Returns each frame with its offset.
    pub fn frames(&self) -> impl Iterator<Item = (Offset, &Frame)> {
        self.offsets().zip(&self.frames)
    }

    fn offsets(&self) -> std::ops::Range<Offset> {
        self.base..self.base.saturating_add_unsigned(self.frames.len() as u64)
    }
}

/// Why an append is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendError {
    /// The log is in another epoch, or in another role.
    Fenced,
    /// The units do not begin at the log end, or one is not whole.
    NotContiguous,
    /// A unit has a later epoch than the leader.
    NewerEpoch,
}

/// The offset is not within the log, or below what may be truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfRange;

/// How far a read goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadUpTo {
    /// Up to the high watermark.
    HighWatermark,
    /// Up to the log end, for replicas.
    Replica,
}

/// A log that can be copied and truncated, and runs step by step.
pub trait Log: Debug {
    /// Units as they are stored.
    type Slice: Clone + Debug;
    /// A sync under way.
    type Sync: Debug;

    /// Returns how far the log has come.
    fn offsets(&self) -> Offsets;
    /// Returns where each leader epoch begins.
    fn epochs(&self) -> &EpochHistory;
    /// Enters a leader epoch. Appends of other epochs and for the other role are refused from here on.
    fn begin_epoch(&mut self, epoch: LeaderEpoch, role: Role);
    /// Appends new frames as one unit. Returns its first offset.
    fn append(&mut self, frames: Vec<Frame>, epoch: LeaderEpoch) -> Result<Offset, AppendError>;
    /// Appends units as the leader has them.
    fn append_copied(&mut self, slice: &Self::Slice, epoch: LeaderEpoch)
    -> Result<(), AppendError>;
    /// Reads whole units from `from` on: at least one, if there is one, and otherwise not more than `frames_max` frames.
    fn read(
        &self,
        from: Offset,
        up_to: ReadUpTo,
        frames_max: usize,
    ) -> Result<Self::Slice, OutOfRange>;
    /// Returns the units of a slice.
    fn decode(slice: &Self::Slice) -> Vec<Rc<Unit>>;
    /// Lets the high watermark rise to `end`, as far as the log is synced. A limit of another epoch is ignored.
    fn limit_commit(&mut self, epoch: LeaderEpoch, end: Offset);
    /// Removes everything from `to` on, which is not below the high watermark.
    fn truncate(&mut self, to: Offset) -> Result<(), OutOfRange>;
    /// Removes everything. The next unit begins at `first`.
    fn start_anew(&mut self, first: Offset);
    /// Removes units that end at `first_kept` or below.
    fn remove_before(&mut self, first_kept: Offset);
    /// Begins to sync what is appended, if there is something new.
    fn start_sync(&mut self) -> Option<Self::Sync>;
    /// Takes in the result of a sync.
    fn finish_sync(&mut self, sync: Self::Sync);
}
