//! The errors of a replay.

use common::units::Offset;
use partition::held::HeldError;
use storage::log::ReadError;
use thiserror::Error;

/// The reason why a replay ends early.
#[derive(Debug, Error)]
pub enum ReplayError {
    /// The log does not have the next offset.
    #[error(
        "offset {offset} of partition {partition} is not in the log, which has {log_start} to {log_end}"
    )]
    OutOfRange {
        /// The number of the partition.
        partition: i32,
        /// The offset that was requested or comes next.
        offset: Offset,
        /// The first offset of the log.
        log_start: Offset,
        /// One past the last offset of the log.
        log_end: Offset,
    },
    /// The log cannot be read.
    #[error("partition {0}: {1}")]
    Read(i32, ReadError),
    /// This replica is damaged, and an intact one is about to lead.
    #[error("partition {0}: {1}; another replica takes over")]
    DamagedReplica(i32, ReadError),
    /// A batch of the log is damaged.
    #[error("the batch at {offset} of partition {partition} is damaged")]
    Damaged {
        /// The number of the partition.
        partition: i32,
        /// The base offset of the batch.
        offset: i64,
    },
    /// Held records cannot be read.
    #[error("held records: {0}")]
    Held(HeldError),
    /// The streams of this node have too many records in memory.
    #[error(
        "the replay streams of this node may have {0} bytes of records in memory; replay fewer partitions at a time, or end other streams"
    )]
    Memory(usize),
    /// Another node leads a partition, and knows its held records.
    #[error("a partition has another leader")]
    NotLeader,
    /// The topic was deleted.
    #[error("the topic was deleted")]
    Deleted,
    /// The resume token belongs to another request, is damaged, or lacks a part.
    #[error("it belongs to another request, or is damaged or too old; start a new stream")]
    Token,
}
