//! The progress of pull jobs. It outlasts its job, and a backup has it as it was before the logs were cut (ADR 33).

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;

/// The state of the job for an inbox and a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullState {
    /// The number of changes.
    pub version: u64,
    /// The progress, which only workers read.
    pub value: String,
    /// Whether an operator lets the worker repeat records whose message ids may have expired.
    pub accepts_duplicates: bool,
    /// Whether an operator lets the worker skip records that the inbox has lost.
    pub skips_lost: bool,
    /// The number of the inbox's partitions. A state that release 0.3.0 has stored lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inbox_partitions: Option<i32>,
    /// With `--overdue deliver`, the time at which the progress has begun. Records that were due before it are not held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delivers_before_ms: Option<i64>,
}

impl PullState {
    /// Replaces the state that has the version before this one.
    pub(super) fn apply(self, key: String, all: &mut BTreeMap<String, Arc<Self>>) -> Outcome {
        if all.get(&key).map_or(0, |known| known.version) + 1 != self.version {
            return Outcome::WrongState;
        }
        all.insert(key, Arc::new(self));
        Outcome::Done
    }
}
