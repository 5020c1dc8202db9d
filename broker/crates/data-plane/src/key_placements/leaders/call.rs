//! Defines the calls to the leaders of a topic's partitions, and their answers.

use std::time::Duration;

use common::{
    record_defaults::schedule_key_of,
    units::{ScheduleId, TopicId},
};
use kafka_compat::records::Cancel;
use partition::held::KeysInUse;
use serde::{Deserialize, Serialize};
use storage::frame::CancelTarget;

/// How long a cancel waits for the other partitions.
pub(super) const FIND_TIMEOUT: Duration = Duration::from_secs(1);

/// Schedule keys. Nodes of release 0.4.0 send and require a `null` after each.
pub(super) type SoughtKeys = Vec<(Vec<u8>, ())>;
/// Schedule keys, each with the partition that has its recurring schedule; in a topic that refuses misplaced records, any record.
pub(super) type FoundKeys = Vec<(Vec<u8>, i32)>;

/// A call about some partitions of a topic. A node of release 0.4.0 knows only the first two.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    /// Asks whether a partition has a recurring schedule.
    HasSchedules(TopicId, Vec<i32>),
    /// Asks for the [`FoundKeys`], and for a partition that is not open.
    FindKeys(TopicId, Vec<i32>, SoughtKeys),
    /// Asks for the keys and ids that are [`InUse`], once the node has this version of the metadata.
    InUse {
        topic: TopicId,
        partitions: Vec<i32>,
        version: u64,
    },
    /// Asks for the [`FoundRecord`]s.
    FindCancelled {
        topic: TopicId,
        partitions: Vec<i32>,
        sought: Vec<Sought>,
    },
    /// Asks for the number of held records, once the node has this version of the metadata.
    CountHeld {
        topic: TopicId,
        partitions: Vec<i32>,
        version: u64,
    },
    /// Asks for the readers that need a record.
    Protectors(TopicId, Vec<i32>),
}

/// The schedule keys and message ids of some partitions.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct InUse {
    /// The schedule keys.
    pub keys: KeysInUse,
    /// Whether message ids are remembered, in a topic to which producers have sent some.
    pub has_message_ids: bool,
}

impl InUse {
    pub(super) const NONE: Self = Self {
        keys: KeysInUse::NONE,
        has_message_ids: false,
    };

    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            keys: self.keys.merge(other.keys),
            has_message_ids: self.has_message_ids || other.has_message_ids,
        }
    }
}

/// The record that a cancel names.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Sought {
    /// The record with this schedule key.
    Key(Vec<u8>),
    /// The record with this schedule id, if [`schedule_key_of`] its record key is this. That limits the size.
    Id(ScheduleId, Vec<u8>),
}

impl Sought {
    /// Returns the record of a cancel; `None` for a cancel by schedule id without a record key, which names a record only in its own partition.
    pub(crate) fn of(cancel: &Cancel) -> Option<Self> {
        Some(match &cancel.target {
            CancelTarget::Key(key) => Self::Key(key.to_vec()),
            CancelTarget::Id(id) => Self::Id(
                *id,
                schedule_key_of(cancel.record_key.as_ref()?)?.into_owned(),
            ),
        })
    }
}

/// A held record that was sought.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FoundRecord {
    /// The index of its cancel among the sought ones.
    pub(crate) place: usize,
    pub(crate) partition: i32,
    /// Tells the record from a later one; `None` in an open transaction. Unlike the schedule id, it stays the same for all occurrences of a schedule.
    pub(super) created_ms: Option<i64>,
}
