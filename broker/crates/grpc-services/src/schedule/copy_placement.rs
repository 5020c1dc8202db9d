//! Compares the partition of copies, which keep it, with the partitioners of their topic.

use std::collections::HashSet;

use bytes::Bytes;
use common::{
    key_use::KeyUse,
    partitioner::{Partitioner, PartitionerSetting},
    units::TopicId,
};
use data_plane::{
    Broker,
    api::error_code,
    key_placements::{CopiedKeys, leaders::held_elsewhere},
};
use metadata::MetadataError;
use partition::{Partition, undo::Originals};
use tonic::{Code, Status};

use crate::{
    errors::{invalid, status, unavailable},
    kafka,
};

/// So many schedule keys are sought in the other partitions with one call.
const KEYS_PER_SEARCH: usize = 200;

/// Adds the facts of copies to the metadata.
pub(super) async fn note(broker: &Broker, keys: Option<CopiedKeys>) -> Result<(), Status> {
    match keys {
        Some(keys) => keys.note(broker).await.map_err(|error| not_noted(&error)),
        None => Ok(()),
    }
}

fn not_noted(error: &MetadataError) -> Status {
    kafka::error_status(error_code::of_metadata(error), Some(&error.to_string()))
}

/// Teaches a topic the partitioner that an import has chosen. Fails if the topic has learned another one since.
pub(super) async fn claim_partitioner(
    broker: &Broker,
    topic: TopicId,
    name: &str,
) -> Result<(), Status> {
    let partitioner = Partitioner::named(name)
        .ok_or_else(|| invalid("imported.partitioner", "must be java, librdkafka or sarama"))?;
    let check = || {
        let image = broker.metadata.image();
        let topic = image
            .topic_by_id(topic)
            .filter(|topic| topic.partitions.len() > 1);
        match topic.filter(|topic| topic.partitioner_setting() != PartitionerSetting::Any) {
            Some(topic) if !topic.partitioners().contains(partitioner) => {
                let why = format!(
                    "the keys are placed by the partitioner {name}, but the topic has the partitioner {}",
                    topic.partitioners()
                );
                Err(status(Code::FailedPrecondition, "OTHER_PARTITIONER", why))
            }
            topic => Ok(topic.map(|topic| topic.partitions.len())),
        }
    };
    if let Some(count) = check()? {
        let used = KeyUse {
            partitioners: partitioner.into(),
            ..KeyUse::NEUTRAL
        };
        let noted = broker.metadata.note_key_use((topic, count), used).await;
        noted.map_err(|error| not_noted(&error))?;
    }
    check().map(drop)
}

/// Returns the schedule keys of copies that newer records have in other partitions. Only schedules are sought, unless the copies are `misplaced`.
pub(super) async fn keys_held_elsewhere(
    broker: &Broker,
    partition: &Partition,
    originals: &Originals,
    misplaced: bool,
) -> Result<HashSet<Bytes>, Status> {
    let image = broker.metadata.image();
    let mut found = HashSet::new();
    let topic = image.topic_by_id(partition.key.topic);
    if let Some(topic) = topic.filter(|_| misplaced || partition.config().checks_partition) {
        for keys in originals.schedule_keys(!misplaced).chunks(KEYS_PER_SEARCH) {
            let elsewhere = held_elsewhere(broker, topic, partition, keys).await;
            found.extend(elsewhere.map_err(|why| {
                let why =
                    format!("cannot look for the schedule keys in the other partitions: {why}");
                unavailable("PARTITION_OFFLINE", why)
            })?);
        }
    }
    Ok(found)
}
