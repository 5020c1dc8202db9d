//! Sums up how records use schedule keys and message ids, for the metadata of their topic (ADR 37).

use serde::{Deserialize, Serialize};

use crate::{headers::PULLED_ID_PREFIX, partitioner::Partitioners};

/// Returns whether a stored message id is that of a producer, and not one of an import, a copy or a pull job.
pub fn is_id_of_producer(id: &[u8]) -> bool {
    let own = ["import/", "copy/", PULLED_ID_PREFIX];
    !own.iter().any(|prefix| id.starts_with(prefix.as_bytes()))
}

/// The facts that the metadata must have before some records are appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUse {
    /// The partitioners that agree with all records and cancels with a schedule key.
    pub partitioners: Partitioners,
    /// Whether a record is held whose record key differs from its schedule key.
    pub keys_differ: bool,
    /// Whether a record has a producer's message id.
    pub has_message_ids: bool,
}

impl KeyUse {
    /// The facts of records that rule nothing out.
    pub const NEUTRAL: Self = Self {
        partitioners: Partitioners::ALL,
        keys_differ: false,
        has_message_ids: false,
    };

    /// Returns the facts of a held record in partition `index` of `count`. Our own writers place a record without a record key by its schedule key.
    pub fn of_held(
        record_key: Option<&[u8]>,
        schedule_key: &[u8],
        index: usize,
        count: usize,
    ) -> Self {
        let key = record_key.unwrap_or(schedule_key);
        Self {
            partitioners: Partitioners::agreeing(key, index, count),
            keys_differ: key != schedule_key,
            has_message_ids: false,
        }
    }

    /// Returns the facts of the records of both.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        Self {
            partitioners: self.partitioners & other.partitioners,
            keys_differ: self.keys_differ || other.keys_differ,
            has_message_ids: self.has_message_ids || other.has_message_ids,
        }
    }
}
