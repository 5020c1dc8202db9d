//! Adds up the expired records that retention keeps, by topic and reader.

use std::{collections::BTreeMap, sync::Arc};

use partition::{Partition, Protector};
use serde::{Deserialize, Serialize};

/// The most readers that a node reports.
const REPORTED_MAX: usize = 100;

/// The expired records of a topic that a node keeps for a reader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldBackTopic {
    /// The name of the topic.
    pub topic: String,
    /// The reader.
    pub by: Protector,
    /// The size of the segments. Other readers can need the same ones.
    pub bytes: u64,
}

impl HeldBackTopic {
    /// Returns the readers that hold the retention of these partitions back.
    pub fn all(partitions: &[Arc<Partition>]) -> Vec<Self> {
        let mut all = Self::sum(partitions.iter().flat_map(|partition| {
            let held_back = partition.held_back();
            held_back.by.into_iter().map(move |by| Self {
                topic: partition.topic.to_string(),
                by,
                bytes: held_back.bytes,
            })
        }));
        all.truncate(REPORTED_MAX);
        all
    }

    /// Adds up the parts of each topic and reader. The largest sum comes first.
    pub(super) fn sum(parts: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut sums = BTreeMap::<_, u64>::new();
        for Self { topic, by, bytes } in parts {
            *sums.entry((topic, by)).or_default() += bytes;
        }
        let sums = sums
            .into_iter()
            .map(|((topic, by), bytes)| Self { topic, by, bytes });
        let mut sums: Vec<_> = sums.collect();
        sums.sort_by_key(|sum| std::cmp::Reverse(sum.bytes));
        sums
    }

    /// Returns the command that ends the protection, and discards the work.
    pub fn command(&self) -> String {
        match &self.by {
            Protector::ForwardJob(id) => format!("chronosctl forward stop {id} --force"),
            Protector::ShareGroup(id) if !id.is_empty() => {
                format!("chronosctl group delete {}", id.escape_debug())
            }
            Protector::DeadLetters => format!("chronosctl dlq purge {}", self.topic),
            _ => format!("chronosctl topic trim {}", self.topic),
        }
    }

    pub(super) fn describe(&self) -> String {
        format!(
            "retention keeps {} expired bytes of {} for {}; finish that work, or discard it with {}",
            self.bytes,
            self.topic,
            self.by,
            self.command()
        )
    }
}
