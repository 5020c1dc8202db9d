//! The progress of a job in a partition of this cluster.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// How far a partition is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first offset that is not forwarded.
    pub(crate) next_offset: i64,
    /// The id of the source topic. A topic that was deleted and created again has another one.
    pub(crate) topic_id: Uuid,
    /// The leader epoch of the last record before `next_offset`, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader_epoch: Option<i32>,
    /// The value of `next_offset` before the first record of that epoch was read, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) epoch_start: Option<i64>,
    /// The timestamp of the last record before `next_offset`, if it is known. A restored log can have another record there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_timestamp: Option<i64>,
}

impl Progress {
    /// Returns whether this is older than `other`. After an unclean election, a later epoch can have lower offsets.
    pub(crate) fn is_before(&self, other: &Self) -> bool {
        match (self.leader_epoch, other.leader_epoch) {
            (Some(own), Some(theirs)) if own != theirs => own < theirs,
            _ => self.next_offset < other.next_offset,
        }
    }
}
