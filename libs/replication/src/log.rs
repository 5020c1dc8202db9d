//! The offsets of a partition's log, as the rules see them.

use crate::{LeaderEpoch, Offset};

/// How far a log has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// The epoch that the log follows or leads. Waits are for (epoch, offset).
    pub epoch: LeaderEpoch,
    /// The first offset of the first kept segment. Pending records keep segments below the log start.
    pub first_kept: Offset,
    /// Everything below is committed.
    pub high_watermark: Offset,
    /// Everything below is synced on this node.
    pub synced_end: Offset,
    /// Everything below counts for the high watermark: the synced end with `flush.policy=ack`, otherwise the log end.
    pub acked_end: Offset,
    /// The offset after the last record.
    pub log_end: Offset,
}
