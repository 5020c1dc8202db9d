//! Counts the records that groups without a dead-letter topic have given up in the partitions of this node, for `health`.

use std::{collections::BTreeMap, time::Duration};

use common::units::TopicId;
use metadata::Image;
use serde::{Deserialize, Serialize};
use settings::share_groups::DEAD_LETTER_TOPIC;
use tokio::time::Instant;

/// A group is reported for this long after its last such record.
const REPORTED_FOR: Duration = Duration::from_hours(24);
/// The most pairs of a group and a topic that are counted.
const COUNTED_MAX: usize = 1_000;

/// The records that a group has given up without dead letters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GivenUp {
    /// The id of the group.
    pub group: String,
    /// The name of the topic.
    pub topic: String,
    /// The number of records.
    pub count: u64,
}

#[derive(Debug)]
struct Count {
    records: u64,
    last_at: Instant,
}

/// The counts by group and topic.
#[derive(Debug, Default)]
pub struct GivenUpCounts(BTreeMap<(String, TopicId), Count>);

impl GivenUpCounts {
    pub(crate) fn add(&mut self, group: &str, topic: TopicId, records: u64) {
        let key = (group.to_owned(), topic);
        let last_at = Instant::now();
        if self.0.len() < COUNTED_MAX || self.0.contains_key(&key) {
            let records = records + self.0.get(&key).map_or(0, |count| count.records);
            self.0.insert(key, Count { records, last_at });
        }
    }

    /// Returns the recent counts. Leaves out the groups whose operator has named a dead-letter topic since, or has chosen none with an empty name.
    pub fn recent(&mut self, image: &Image) -> Vec<GivenUp> {
        self.0.retain(|(group, _), count| {
            let own = image.group_configs.get(group);
            count.last_at.elapsed() < REPORTED_FOR
                && own.is_none_or(|own| !own.contains_key(DEAD_LETTER_TOPIC))
        });
        let all = self.0.iter().filter_map(|((group, topic), count)| {
            Some(GivenUp {
                group: group.clone(),
                topic: image.topic_by_id(*topic)?.name.clone(),
                count: count.records,
            })
        });
        all.collect()
    }
}
