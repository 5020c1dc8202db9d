//! Decides about the partitions for which a group has no stored state.
//!
//! With its first state in a topic, a group gets one for each partition. So a partition behind the last stored one was added later, and the
//! group has it from its first record on, before anything is stored.

use std::collections::BTreeMap;

use common::units::{PartitionKey, TopicId};

use super::{
    shard::States,
    snapshot::{Progress, Snapshot},
};

/// Returns the number of partitions of a topic.
pub(super) type PartitionCount<'a> = &'a dyn Fn(TopicId) -> i32;

/// Returns one more than the highest index in each topic.
fn ends(keys: impl Iterator<Item = PartitionKey>) -> BTreeMap<TopicId, i32> {
    let mut ends = BTreeMap::new();
    for PartitionKey { topic, index } in keys {
        let end = ends.entry(topic).or_insert(0);
        *end = (index + 1).max(*end);
    }
    ends
}

/// Returns the states that are not stored, of all partitions in the topics of `keys`.
pub(super) fn of_topics(
    stored: &States,
    keys: impl Iterator<Item = PartitionKey>,
    count: PartitionCount<'_>,
) -> States {
    let (known, mut missing) = (ends(stored.keys().copied()), States::new());
    for (topic, end) in ends(keys) {
        // The metadata of the caller can be newer.
        let all = (0..count(topic).max(end)).map(|index| PartitionKey { topic, index });
        for key in all.filter(|key| !stored.contains_key(key)) {
            let is_added = known.get(&topic).is_some_and(|end| key.index >= *end);
            missing.insert(
                key,
                Snapshot {
                    progress: is_added.then(|| Progress::at(0)),
                    ..Snapshot::default()
                },
            );
        }
    }
    missing
}

/// Returns the states that are not stored, in the topics of a group.
pub(super) fn of_group(stored: &States, count: PartitionCount<'_>) -> States {
    of_topics(stored, stored.keys().copied(), count)
}
