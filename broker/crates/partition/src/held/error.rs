//! Why requests about held records fail, and why held records cannot be recovered.

use common::units::Offset;
use scheduler::StoreError;
use storage::{
    frame::FrameError,
    kv::KvError,
    log::{AppendError, ReadError},
};
use thiserror::Error;

use crate::request_ids::Reused;

/// Why the held records of a partition cannot be read from its log. The partition stays offline then: a guess would lose a record or deliver it
/// twice.
#[derive(Debug, Error)]
pub enum RecoveryError {
    /// The log could not be read.
    #[error("reading hidden and FIRE frames: {0}")]
    Read(#[from] ReadError),
    /// A hidden frame could not be decoded.
    #[error("frame at offset {0}: {1}")]
    Frame(Offset, FrameError),
    /// The records of a FIRE frame do not name the held records that they deliver.
    #[error("FIRE frame at offset {0} does not name what it settles")]
    Fire(Offset),
    /// The index of schedule keys could not be written.
    #[error("schedule keys: {0}")]
    Keys(KvError),
    /// The timer files could not be written or read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RecoveryError {
    /// Returns whether a later attempt may succeed: the file system failed.
    pub fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Read(ReadError::Io(_))
                | Self::Store(StoreError::Io(_))
                | Self::Keys(KvError::Store { .. } | KvError::Io { .. })
        )
    }
}

/// Why a request about held records failed.
#[derive(Debug, Error)]
pub enum HeldError {
    /// The topic was deleted, or the node stops.
    #[error("the partition is closed")]
    Closed,
    /// The log could not be read.
    #[error("reading: {0}")]
    Read(#[from] ReadError),
    /// A frame could not be decoded.
    #[error("the frame at offset {0}: {1}")]
    Frame(Offset, FrameError),
    /// This replica is damaged, and an intact one is about to lead.
    #[error("{0}; another replica takes over")]
    DamagedReplica(Box<Self>),
    /// The timer files could not be read.
    #[error("the timer store: {0}")]
    Store(String),
    /// The CANCEL frame could not be appended.
    #[error("appending: {0}")]
    Append(AppendError),
    /// The replicas or the disk have not confirmed a change in time.
    #[error(
        "the change is not committed, and may still take effect: too few replicas answer, or a disk hangs; run chronosctl cluster health"
    )]
    NotCommitted,
    /// The result depends on the end of this record's transaction.
    #[error("the transaction of the record {} has not ended; try again afterwards", .0.0)]
    Undecided(common::units::ScheduleId),
    /// The result depends on the end of a transaction that has a command for the record or its schedule key.
    #[error(
        "an open transaction cancels or replaces the record; try again after its end, or see chronosctl txn list"
    )]
    KeyUndecided,
    /// Another request had the same id.
    #[error("the request id was used for another request")]
    RequestIdReused,
    /// The change is for schedules, and the key has a one-time record.
    #[error("the schedule key has a one-time record, and no recurring schedule")]
    NotRecurring,
    /// The rule of a stored schedule cannot be parsed, for example because this node lacks its zone.
    #[error("{0}")]
    Rule(String),
    /// Message ids cannot be taken at the moment.
    #[error("{0}; try again")]
    Busy(String),
    /// Copies would exceed the limit of the topic that the text names.
    #[error("{0}")]
    Limit(String),
}

impl HeldError {
    /// Returns whether the log is damaged at the record's place, and no other replica takes over.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Read(ReadError::Corrupt { .. }) | Self::Frame(..)
        )
    }
}

impl From<Reused> for HeldError {
    fn from(_: Reused) -> Self {
        Self::RequestIdReused
    }
}

impl From<KvError> for HeldError {
    fn from(error: KvError) -> Self {
        RecoveryError::Keys(error).into()
    }
}

impl From<StoreError> for HeldError {
    fn from(error: StoreError) -> Self {
        Self::Store(error.to_string())
    }
}

impl From<RecoveryError> for HeldError {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::Read(error) => Self::Read(error),
            RecoveryError::Frame(at, error) => Self::Frame(at, error),
            error => Self::Store(error.to_string()),
        }
    }
}
