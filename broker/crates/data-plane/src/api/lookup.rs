//! Finds topics and partitions that requests name.

use std::sync::Arc;

use common::units::{PartitionKey, TopicId};
use kafka_compat::protocol::{messages::TopicName, protocol::StrBytes};
use metadata::{Image, Topic};
use partition::{Partition, Slot};
use security::acl::{Operation, Resource};
use storage::log::Log;

use super::error_code::Kafka;
use crate::{Broker, auth::Caller};

/// The epoch that a client sends if it does not know the leader epoch.
pub const NO_EPOCH: i32 = -1;

/// Returns the topic that a request names by its id (KIP-516), if `by_id` is set, or else by its name. Fails unless the client may use
/// the operation on it.
pub fn topic<'a>(
    image: &'a Image,
    (caller, operation): (&Caller, Operation),
    name: &TopicName,
    id: TopicId,
    by_id: bool,
) -> Result<&'a Topic, Kafka> {
    if !by_id {
        return topic_by_name(image, (caller, operation), name);
    }
    let topic = image.topic_by_id(id).ok_or(Kafka::UnknownTopicId)?;
    caller.check(operation, Resource::topic(&topic.name))?;
    Ok(topic)
}

/// Returns the topic that a request names. A client that may not use the operation does not learn whether the topic exists.
pub fn topic_by_name<'a>(
    image: &'a Image,
    (caller, operation): (&Caller, Operation),
    name: &str,
) -> Result<&'a Topic, Kafka> {
    caller.check(operation, Resource::topic(name))?;
    let topic = image.topics.get(name);
    topic
        .map(|topic| &**topic)
        .ok_or(Kafka::UnknownTopicOrPartition)
}

/// Checks that the topic has a partition.
pub fn is_there(topic: &Topic, index: i32) -> Result<(), Kafka> {
    let is_there = usize::try_from(index).is_ok_and(|i| i < topic.partitions.len());
    is_there.then_some(()).ok_or(Kafka::UnknownTopicOrPartition)
}

/// Returns an open partition. `epoch` is the leader epoch that the client knows, or -1.
pub fn partition(
    broker: &Broker,
    topic: &Topic,
    index: i32,
    epoch: i32,
) -> Result<Arc<Partition>, Kafka> {
    let known = usize::try_from(index)
        .ok()
        .and_then(|i| topic.partitions.get(i));
    let known = known.ok_or(Kafka::UnknownTopicOrPartition)?;
    if epoch != NO_EPOCH && epoch < known.leader_epoch {
        return Err(Kafka::FencedLeaderEpoch);
    }
    if epoch > known.leader_epoch {
        return Err(Kafka::UnknownLeaderEpoch);
    }
    if !broker.registry.lease().is_valid() {
        return Err(Kafka::NotLeaderOrFollower);
    }
    // The metadata changes first. While the node opens many partitions, this one stays in its earlier epoch for a long time.
    let is_current = |partition: &Partition| {
        let is_leader = known.leader == Some(broker.node_id)
            && known.leader_epoch <= partition.leader_epoch().0;
        partition.leads() && (is_leader || broker.member.is_none())
    };
    match broker.registry.get(PartitionKey {
        topic: topic.id,
        index,
    }) {
        Some(Slot::Online(partition)) if is_current(&partition) => Ok(partition),
        Some(Slot::Offline { .. }) => Err(Kafka::KafkaStorageError),
        Some(Slot::Online(_) | Slot::Following(_)) | None => Err(Kafka::NotLeaderOrFollower),
    }
}

/// Returns the log of this node's replica, whether it leads or follows.
pub fn replica_log(broker: &Broker, topic: &Topic, index: i32) -> Result<Arc<Log>, Kafka> {
    is_there(topic, index)?;
    let slot = broker.registry.get(PartitionKey {
        topic: topic.id,
        index,
    });
    slot.ok_or(Kafka::NotLeaderOrFollower)?
        .log()
        .cloned()
        .ok_or(Kafka::KafkaStorageError)
}

/// Converts a topic's name to the type of the codec.
pub fn name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
