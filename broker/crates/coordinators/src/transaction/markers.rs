//! Writes transaction markers into partitions: those of topics, and those of `__consumer_offsets`.

use std::{collections::BTreeMap, sync::Arc};

use common::units::{NodeId, PartitionKey, Producer};
use metadata::{CONSUMER_OFFSETS, Metadata};
use partition::{Partition, Registry, Slot, firing::fire_loop::FireHandle};
use serde::{Deserialize, Serialize};
use storage::{control::Marker, log::AppendError};

use super::calls::{TransactionCall, Written};
use crate::{CoordinatorError, group::Groups};

/// The reason why a marker was not written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Failed {
    /// The topic or the partition does not exist.
    NoSuchPartition,
    /// The partition has already seen a later epoch of the producer.
    Epoch(String),
    /// The partition has already seen a later epoch of the coordinator.
    Fenced(String),
    /// A temporary problem: the marker can be written later.
    NotNow(String),
}

/// The parts of the broker that writing markers needs.
#[derive(Clone, Copy, Debug)]
pub struct Node<'a> {
    /// The metadata, which has all topics.
    pub metadata: &'a Metadata,
    /// The partitions.
    pub registry: &'a Registry,
    /// The coordinator of groups, which has the committed offsets.
    pub groups: &'a Groups,
    /// Starts the delivery of records that a commit releases.
    pub fire: &'a FireHandle,
}

/// The name of a topic and the number of a partition.
pub type TopicPartition = (String, i32);

/// Writes a marker into each partition, wherever its leader is. A marker that succeeds is committed.
pub async fn write_all(
    node: &Node<'_>,
    producer: Producer,
    marker: Marker,
    places: Vec<TopicPartition>,
) -> Vec<Written> {
    let mut here = Vec::with_capacity(places.len());
    let mut elsewhere: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
    {
        let image = node.metadata.image();
        for place in places {
            let key = image
                .topics
                .get(place.0.as_str())
                .map(|topic| PartitionKey {
                    topic: topic.id,
                    index: place.1,
                });
            match key.and_then(|key| image.leader_of(key)) {
                Some(leader) if leader != node.registry.node_id() => {
                    elsewhere.entry(leader).or_default().push(place);
                }
                _ => here.push(place),
            }
        }
    }
    let others = elsewhere.into_iter().map(async |(leader, places)| {
        let call = TransactionCall::write_markers(producer, marker, places.clone());
        let written = call.call::<Vec<Written>>(node.metadata, leader).await;
        written.unwrap_or_else(|why| {
            let failed = places.into_iter();
            failed
                .map(|place| (place, Err(Failed::NotNow(why.clone()))))
                .collect()
        })
    });
    let (mut written, others) = futures::join!(
        write_here(node, producer, marker, here),
        futures::future::join_all(others)
    );
    written.extend(others.into_iter().flatten());
    written
}

/// Writes a marker into each partition, if this node leads it. The partitions are synced at the same time.
pub async fn write_here(
    node: &Node<'_>,
    producer: Producer,
    marker: Marker,
    places: Vec<TopicPartition>,
) -> Vec<Written> {
    let mut written = Vec::with_capacity(places.len());
    let mut waits = Vec::new();
    for place in places {
        let appended = find(node, &place).and_then(|partition| {
            if place.0 == CONSUMER_OFFSETS {
                let appended = node.groups.append_marker(place.1, producer, marker);
                return appended.map_err(|e| failed(&e));
            }
            let appended = partition.append_marker(producer, marker, node.registry.now());
            let appended = appended.map_err(|e| refused(&e))?;
            if appended.arms {
                node.fire.watch(&partition);
            }
            Ok((partition, appended.committed_at))
        });
        match appended {
            Ok((partition, end)) => waits.push((place, partition, end)),
            Err(failed) => written.push((place, Err(failed))),
        }
    }
    for (place, partition, end) in waits {
        let committed = partition.committed(end).await;
        written.push((place, committed.map_err(|error| refused(&error))));
    }
    written
}

fn find(node: &Node<'_>, (topic, index): &TopicPartition) -> Result<Arc<Partition>, Failed> {
    let image = node.metadata.image();
    let topic = image.topics.get(topic.as_str());
    let topic = topic.ok_or(Failed::NoSuchPartition)?;
    let has = usize::try_from(*index).is_ok_and(|index| index < topic.partitions.len());
    if !has {
        return Err(Failed::NoSuchPartition);
    }
    let key = PartitionKey {
        topic: topic.id,
        index: *index,
    };
    match node.registry.get(key) {
        Some(Slot::Online(partition)) if partition.leads() => Ok(partition),
        _ => Err(Failed::NotNow("the partition is not open".into())),
    }
}

fn refused(error: &AppendError) -> Failed {
    match error {
        AppendError::InvalidProducerEpoch { .. } => Failed::Epoch(error.to_string()),
        AppendError::CoordinatorFenced { .. } => Failed::Fenced(error.to_string()),
        _ => Failed::NotNow(error.to_string()),
    }
}

fn failed(error: &CoordinatorError) -> Failed {
    match error {
        CoordinatorError::Append(error) => refused(error),
        error => Failed::NotNow(error.to_string()),
    }
}
