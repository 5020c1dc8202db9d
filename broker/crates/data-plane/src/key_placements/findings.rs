//! Keeps the faults of records that were accepted, in the memory of their leader.

use std::{collections::HashMap, time::Duration};

use common::{
    partitioner::{PARTITION_CHECK, PARTITIONER_SETTING},
    units::{PartitionKey, TopicId},
};
use kafka_compat::records::Cancel;
use metadata::{Image, Topic};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::leaders::Sought;

/// The most cancels of a topic, and of all topics, whose records are sought in one round.
const UNFOUND_OF_TOPIC_MAX: usize = 96;
const UNFOUND_MAX: usize = 4_096;
/// A fault is reported for this long after the last one.
const REPORTED_FOR: Duration = Duration::from_hours(1);

/// A cancel that has found nothing in its partition.
#[derive(Debug)]
pub(super) struct Unfound {
    pub(super) partition: i32,
    pub(super) sought: Sought,
    pub(super) sender: String,
}

#[derive(Debug)]
struct Finding {
    message: String,
    /// A change of the [`settings`] ends the report.
    settings: [Option<String>; 2],
    at: Instant,
}

/// Returns the settings of a topic that the report advises to change.
fn settings(topic: &Topic) -> [Option<String>; 2] {
    [PARTITIONER_SETTING, PARTITION_CHECK].map(|name| topic.configs.get(name).cloned())
}

impl Finding {
    fn holds(&self, topic: &Topic) -> bool {
        self.settings == settings(topic) && self.at.elapsed() < REPORTED_FOR
    }
}

/// The findings of a node in the partitions that it leads.
#[derive(Debug, Default)]
pub struct Findings {
    /// The last fault of each topic.
    faults: Mutex<HashMap<TopicId, Finding>>,
    /// The cancels for the next round of the search, and their number.
    unfound: Mutex<(HashMap<TopicId, Vec<Unfound>>, usize)>,
}

impl Findings {
    /// Notes a fault. Logs it if the topic has none that is reported.
    pub(super) fn add(&self, topic: &Topic, message: String) {
        let mut faults = self.faults.lock();
        if !faults.get(&topic.id).is_some_and(|last| last.holds(topic)) {
            tracing::warn!(topic = %topic.name, why = message, "a misplaced record is accepted; see chronosctl cluster health");
        }
        let finding = Finding {
            message,
            settings: settings(topic),
            at: Instant::now(),
        };
        faults.insert(topic.id, finding);
    }

    /// Notes as many cancels as the next round takes.
    pub(super) fn add_unfound(
        &self,
        partition: PartitionKey,
        sender: impl Fn() -> String,
        cancels: &[Cancel],
    ) {
        for sought in cancels.iter().filter_map(Sought::of) {
            let (by_topic, count) = &mut *self.unfound.lock();
            let of_topic = by_topic.get(&partition.topic).map_or(0, Vec::len);
            if *count >= UNFOUND_MAX || of_topic >= UNFOUND_OF_TOPIC_MAX {
                return;
            }
            *count += 1;
            by_topic.entry(partition.topic).or_default().push(Unfound {
                partition: partition.index,
                sought,
                sender: sender(),
            });
        }
    }

    /// Takes the cancels that have found nothing since the last call.
    pub(super) fn take_unfound(&self) -> HashMap<TopicId, Vec<Unfound>> {
        std::mem::take(&mut *self.unfound.lock()).0
    }

    /// Returns the message of each topic with a fault that is still reported, and forgets the others.
    pub fn messages(&self, image: &Image) -> Vec<(TopicId, String)> {
        let mut faults = self.faults.lock();
        faults.retain(|topic, last| {
            image
                .topic_by_id(*topic)
                .is_some_and(|topic| last.holds(topic))
        });
        let messages = faults
            .iter()
            .map(|(topic, last)| (*topic, last.message.clone()));
        messages.collect()
    }
}
