//! The errors of a log.

use std::{
    io,
    path::{Path, PathBuf},
};

use common::units::{LeaderEpoch, Offset};
use thiserror::Error;

use crate::disk::is_of_place;

/// Why a unit was not appended. Nothing of it is in the log.
#[derive(Debug, Error)]
pub enum AppendError {
    /// The producer's sequence does not follow its last one.
    #[error("producer {producer_id} sent sequence {sequence}, expected {expected}")]
    OutOfOrderSequence {
        /// Id of the producer.
        producer_id: i64,
        /// The sequence that it sent.
        sequence: i32,
        /// The sequence that would have followed.
        expected: i32,
    },
    /// A batch skips sequences whose batches can still arrive. The producer should send its batches again, in order.
    #[error(
        "producer {producer_id} sent sequence {sequence} to a leader that lacks the batches before it"
    )]
    SequenceGap {
        /// Id of the producer.
        producer_id: i64,
        /// The sequence that it sent.
        sequence: i32,
    },
    /// The producer's epoch is older than the one that the log knows.
    #[error("producer {producer_id} has epoch {current}, {epoch} is older")]
    InvalidProducerEpoch {
        /// Id of the producer.
        producer_id: i64,
        /// The epoch that it sent.
        epoch: i16,
        /// The epoch that the log knows.
        current: i16,
    },
    /// A batch of a transaction that was not verified with the coordinator, or a batch without one while the producer has an open transaction.
    #[error("producer {producer_id} is in another state of its transaction")]
    InvalidTxnState {
        /// Id of the producer.
        producer_id: i64,
    },
    /// A marker of a coordinator that a newer one replaced.
    #[error("the transaction's coordinator has epoch {current}, {epoch} is older")]
    CoordinatorFenced {
        /// The coordinator epoch of the marker.
        epoch: i32,
        /// The coordinator epoch of an earlier marker.
        current: i32,
    },
    /// The log is in another leader epoch, or in another role.
    #[error("the log is in leader epoch {current}, or this node does not lead in it")]
    Fenced {
        /// The epoch of the log.
        current: LeaderEpoch,
    },
    /// The leader cannot recognize duplicates, because it lacks the message ids of removed records.
    #[error(
        "the leader lacks the message ids of removed records; chronosctl cluster health says what to do"
    )]
    LacksMessageIds,
    /// Copied units do not follow the log end, or are damaged.
    #[error("the units of the leader do not fit the log: {0}")]
    Unfit(String),
    /// The disk is full. Appends work again when it has space.
    #[error("no space left on the disk")]
    StorageFull,
    /// A sync failed. It is not known what is on the disk, so nothing more is acked.
    #[error("the log is poisoned by a failed sync")]
    Poisoned,
    /// The unit is larger than a segment can be.
    #[error("the unit is larger than a segment")]
    TooLarge,
    /// The file system refused.
    #[error("appending: {0}")]
    Io(#[from] io::Error),
    /// The log is closed or its topic deleted.
    #[error("the log is closed")]
    Closed,
}

/// Why a read failed.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The offset is not in the log.
    #[error("offset is outside {log_start}..={log_end}")]
    OutOfRange {
        /// First offset of the log.
        log_start: Offset,
        /// One past its last offset.
        log_end: Offset,
    },
    /// The bytes are no batch, or their checksum is wrong.
    #[error("{segment} at {position}: {why}")]
    Corrupt {
        /// The file.
        segment: PathBuf,
        /// Where.
        position: u64,
        /// What is wrong.
        why: String,
    },
    /// The file system refused.
    #[error("reading: {0}")]
    Io(#[from] io::Error),
}

impl ReadError {
    /// Returns whether the bytes are damaged or unreadable for good, so that trying again does not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } => true,
            Self::Io(cause) => is_of_place(cause),
            Self::OutOfRange { .. } => false,
        }
    }
}

/// Why a log could not be opened. Nothing on the disk was changed.
#[derive(Debug, Error)]
pub enum OpenError {
    /// Damage before the tail. To cut the log there would lose acked records.
    #[error("{segment} is corrupt at {position}: {why}; nothing was changed")]
    Corrupt {
        /// The file.
        segment: PathBuf,
        /// Where.
        position: u64,
        /// What is wrong.
        why: String,
    },
    /// The file is not a segment, or has a format that this release does not know.
    #[error("{segment}: {why}; nothing was changed")]
    UnknownFormat {
        /// The file.
        segment: PathBuf,
        /// What is wrong with the file.
        why: String,
    },
    /// The segment belongs to another topic or partition.
    #[error("{segment} belongs to topic {topic_id} partition {partition}; nothing was changed")]
    WrongTopicId {
        /// The file.
        segment: PathBuf,
        /// The topic in its header.
        topic_id: uuid::Uuid,
        /// The partition in its header.
        partition: i32,
    },
    /// The file system refused.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl OpenError {
    /// Returns whether the files are damaged or unreadable for good, so that trying again does not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Corrupt { .. } | Self::UnknownFormat { .. } => true,
            Self::Io { source, .. } => is_of_place(source),
            Self::WrongTopicId { .. } => false,
        }
    }
}

/// Makes the error for damage in a segment.
pub(super) fn corrupt(segment: &Path, position: u64, why: String) -> OpenError {
    OpenError::Corrupt {
        segment: segment.to_path_buf(),
        position,
        why,
    }
}

/// Adds a path to errors of the file system.
pub(super) fn io_at(path: &Path) -> impl FnOnce(io::Error) -> OpenError {
    let path = path.to_path_buf();
    move |source| OpenError::Io { path, source }
}
