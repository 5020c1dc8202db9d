//! Finds schedule keys that are held in two partitions. Clients with different partitioners cause that for most keys, so a sample shows it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use common::{
    key_use::KeyUse,
    partitioner::Partitioners,
    units::{TimestampMs, TopicId},
};
use data_plane::key_placements::refuses;
use metadata::Image;
use partition::{Partition, held::read::Loader};
use twox_hash::XxHash3_64;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// The first keys of a partition that are compared.
const KEYS_PER_PARTITION: usize = 64;
/// The most keys that a node reads for a report.
const KEYS_MAX: usize = 4_096;

/// The topic, the partition, and a hash of the keys of a held record.
pub type KeySample = (TopicId, i32, u64);

/// Returns the first keys of the partitions that a node leads, and the partitioners that agree with those of each topic. Blocks on the disk.
pub fn sample_keys(
    image: &Image,
    partitions: &[Arc<Partition>],
    now: TimestampMs,
) -> (Vec<KeySample>, BTreeMap<TopicId, Partitioners>) {
    let count_of = |partition: &Partition| {
        let topic = image.topic_by_id(partition.key.topic);
        topic.map_or(0, |topic| topic.partitions.len())
    };
    let keyed = partitions
        .iter()
        .filter(|p| count_of(p) > 1 && p.held().has_keys());
    let keyed: Vec<_> = keyed.take(KEYS_MAX).collect();
    let each = KEYS_PER_PARTITION.min(KEYS_MAX / keyed.len().max(1));
    let mut samples = Vec::new();
    let mut agreeing = BTreeMap::new();
    for partition in keyed {
        let mut loader = Loader::new(partition.held());
        let topic = image.topic_by_id(partition.key.topic);
        let has_unique_keys = topic.is_some_and(|topic| refuses(image, topic));
        // Requests for the records report errors of the disk.
        let keys = partition.held().first_undelivered_keys(now, each);
        for key in keys.unwrap_or_default() {
            if let Ok(Some(held)) = loader.load_by_key(&key) {
                let index = partition.key.index.unsigned_abs() as usize;
                let used =
                    KeyUse::of_held(held.record.key.as_deref(), &key, index, count_of(partition));
                let of_topic = agreeing
                    .entry(partition.key.topic)
                    .or_insert(Partitioners::ALL);
                *of_topic = *of_topic & used.partitioners;
                // In other topics, an application may use one schedule key for the one-time records of several record keys.
                let of_record = held.record.key.as_deref().map_or(0, XxHash3_64::oneshot);
                for seed in [
                    Some(of_record),
                    (has_unique_keys || held.repeats()).then_some(0),
                ]
                .into_iter()
                .flatten()
                {
                    let hash = XxHash3_64::oneshot_with_seed(seed, &key);
                    samples.push((partition.key.topic, partition.key.index, hash));
                }
            }
        }
    }
    (samples, agreeing)
}

/// Returns a problem for each topic of which two partitions hold the same key.
pub(super) fn problems(image: &Image, reports: &Reports) -> Vec<Problem> {
    let (mut partitions, mut topics) = (HashMap::new(), BTreeSet::new());
    for (topic, index, hash) in reports
        .values()
        .flatten()
        .flat_map(|report| &report.key_samples)
    {
        if *partitions.entry((topic, hash)).or_insert(index) != index {
            topics.extend(image.topic_by_id(*topic).map(|topic| &topic.name));
        }
    }
    let problems = topics.into_iter().map(|name| {
        let why = format!(
            "schedule keys are held in two partitions, and are delivered twice; give all records of a schedule key the same record key and partitioner, and find the keys with chronosctl schedule list -t {name} --held-twice"
        );
        problem(Reason::HeldTwice, name, why)
    });
    problems.collect()
}
