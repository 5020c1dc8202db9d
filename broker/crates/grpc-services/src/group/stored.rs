//! Reads one group, and its committed offsets, from the coordinator on this node.

use std::collections::BTreeMap;

use coordinators::{
    group::{Committed, Listed},
    node_of,
};
use data_plane::{Broker, api::error_code::Kafka};
use metadata::CONSUMER_OFFSETS;
use tonic::Status;

use super::partition_offsets::TopicPartition;
use crate::{
    errors::{invalid, not_leader},
    kafka,
};

/// Kafka's name of the state without members.
const EMPTY: &str = "Empty";

/// Fails if another node of the cluster manages the group.
fn check_coordinator(broker: &Broker, id: &str) -> Result<(), Status> {
    let image = broker.metadata.image();
    let is_alone = broker.member.is_none() || !image.topics.contains_key(CONSUMER_OFFSETS);
    if is_alone || node_of(&image, CONSUMER_OFFSETS, id) == Some(broker.node_id) {
        return Ok(());
    }
    Err(not_leader(format!(
        "another node coordinates the group '{id}'"
    )))
}

/// Returns a group; `None` only if its coordinator knows that it does not exist.
pub(super) fn find(broker: &Broker, id: &str) -> Result<Option<Listed>, Status> {
    check_coordinator(broker, id)?;
    broker.groups.find(id).map_err(|error| match error {
        Kafka::NotCoordinator if broker.member.is_some() => not_leader(format!(
            "the group '{id}' has no coordinator now; try again"
        )),
        error => kafka::error_status(error, None),
    })
}

/// Returns a group. Fails if it does not exist.
pub(super) fn require(broker: &Broker, id: &str) -> Result<Listed, Status> {
    if id.is_empty() {
        return Err(invalid("group_id", "this field is required"));
    }
    let found = find(broker, id)?;
    found.ok_or_else(|| kafka::error_status(Kafka::GroupIdNotFound, None))
}

/// Returns the committed offsets of a group; none if no group has ever committed any.
pub(super) fn committed(
    broker: &Broker,
    id: &str,
) -> Result<BTreeMap<TopicPartition, Committed>, Status> {
    if !broker
        .metadata
        .image()
        .topics
        .contains_key(CONSUMER_OFFSETS)
    {
        return Ok(BTreeMap::new());
    }
    let all = broker.groups.all_committed(id);
    let all = all.map_err(|e| kafka::error_status(e, None))?.into_iter();
    let places = all.flat_map(|(topic, partitions)| {
        let partitions = partitions.into_iter();
        partitions.map(move |(partition, committed)| ((topic.clone(), partition), committed))
    });
    Ok(places.collect())
}

/// Fails if a group has members.
pub(super) fn check_empty(group: &Listed) -> Result<(), Status> {
    if group.state == EMPTY {
        Ok(())
    } else {
        Err(kafka::error_status(Kafka::NonEmptyGroup, None))
    }
}
