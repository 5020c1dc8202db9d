//! Finds the partitions that a request names.

use std::sync::Arc;

use common::units::{NodeId, PartitionKey};
use data_plane::Broker;
use partition::{Partition, Slot};
use tonic::{Code, Status};

use super::errors::{invalid, not_leader, status, topic_not_found};

/// Returns a partition of a topic.
pub(super) fn partition(
    broker: &Broker,
    topic: &str,
    index: i32,
) -> Result<Arc<Partition>, Status> {
    let found = partitions(broker, topic, &[index])?;
    found.into_iter().next().ok_or_else(|| {
        let why = format!("there is no partition {topic}-{index}");
        topic_not_found(why)
    })
}

/// Returns the partitions `only` of a topic, or all if `only` is empty. For an empty topic, returns those of all topics that this node leads and that are
/// online, and the number of offline ones.
pub(super) fn partitions_or_all(
    broker: &Broker,
    topic: &str,
    only: &[i32],
) -> Result<(Vec<Arc<Partition>>, i32), Status> {
    check_lease(broker)?;
    if !topic.is_empty() {
        return Ok((partitions(broker, topic, only)?, 0));
    }
    if !only.is_empty() {
        return Err(invalid("partitions", "name the topic of these partitions"));
    }
    let (mut online, mut offline) = (Vec::new(), 0);
    for key in led(broker) {
        match broker.registry.get(key) {
            Some(Slot::Online(partition)) => {
                offline += i32::from(partition.log().is_poisoned().is_some());
                online.push(partition);
            }
            _ => offline += 1,
        }
    }
    Ok((online, offline))
}

/// Returns the partitions that this node leads according to its metadata. A node that runs alone leads all.
fn led(broker: &Broker) -> Vec<PartitionKey> {
    let image = broker.metadata.image();
    let led = image.topics.values().flat_map(|topic| {
        let partitions = (0i32..).zip(&topic.partitions);
        let led = partitions
            .filter(|(_, state)| broker.member.is_none() || state.leader == Some(broker.node_id));
        led.map(|(index, _)| PartitionKey {
            topic: topic.id,
            index,
        })
    });
    led.collect()
}

/// Returns the numbers of the partitions `only` of a topic, or of all if `only` is empty. In a cluster, other nodes may lead them.
pub(super) fn indexes(broker: &Broker, topic: &str, only: &[i32]) -> Result<Vec<i32>, Status> {
    let image = broker.metadata.image();
    let topic_found = image.topics.get(topic).filter(|_| broker.member.is_some());
    let count = topic_found.map(|topic| i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
    match count {
        Some(count) if only.is_empty() => Ok((0..count).collect()),
        Some(count) if only.iter().all(|index| (0..count).contains(index)) => Ok(only.to_vec()),
        _ => {
            let found = partitions(broker, topic, only)?;
            Ok(found.iter().map(|partition| partition.key.index).collect())
        }
    }
}

/// Returns the partitions `only` of a topic, or all if `only` is empty, sorted by number.
pub(super) fn partitions(
    broker: &Broker,
    topic: &str,
    only: &[i32],
) -> Result<Vec<Arc<Partition>>, Status> {
    let image = broker.metadata.image();
    let Some(found) = image.topics.get(topic) else {
        let why = format!("there is no topic '{topic}'");
        return Err(topic_not_found(why));
    };
    check_lease(broker)?;
    let count = i32::try_from(found.partitions.len()).unwrap_or(i32::MAX);
    let mut wanted = if only.is_empty() {
        (0..count).collect()
    } else {
        only.to_vec()
    };
    wanted.sort_unstable();
    wanted.dedup();
    let leader = |index: i32| {
        // A node that runs alone leads all partitions.
        broker.member.as_ref()?;
        let state = found.partitions.get(usize::try_from(index).ok()?);
        state.map(metadata::PartitionState::leader_id)
    };
    let open = |index: i32| {
        let key = PartitionKey {
            topic: found.id,
            index,
        };
        match broker.registry.get(key) {
            Some(Slot::Online(partition)) => Ok(partition),
            _ if leader(index).is_some_and(|leader| leader == NodeId::NONE) => {
                let why = "has no leader: none of its in-sync replicas is alive";
                Err(not_leader(format!("{topic}-{index} {why}")))
            }
            _ if leader(index).is_some_and(|leader| leader != broker.node_id) => {
                let why = "another node leads this partition";
                Err(not_leader(format!("{topic}-{index}: {why}")))
            }
            Some(Slot::Following(_)) => {
                let why = "this node begins to lead the partition";
                Err(not_leader(format!("{topic}-{index}: {why}")))
            }
            Some(Slot::Offline { why, .. }) => {
                let why = format!("{topic}-{index}: {why}");
                Err(status(Code::Unavailable, "PARTITION_OFFLINE", why))
            }
            None if (0..count).contains(&index) => {
                Err(not_leader(format!("{topic}-{index} is being opened")))
            }
            None => {
                let why = format!("topic '{topic}' has no partition {index}");
                Err(topic_not_found(why))
            }
        }
    };
    wanted.into_iter().map(open).collect()
}

/// Returns partitions as [`partitions`] does, if it is known where they end. A new leader would show fewer records than are committed.
pub(super) fn partitions_with_ends(
    broker: &Broker,
    topic: &str,
    only: &[i32],
) -> Result<Vec<Arc<Partition>>, Status> {
    let found = partitions(broker, topic, only)?;
    found
        .iter()
        .try_for_each(|partition| check_end(partition))?;
    Ok(found)
}

/// Fails if it is not known where a partition ends.
pub(super) fn check_end(partition: &Partition) -> Result<(), Status> {
    if partition.knows_committed() {
        return Ok(());
    }
    let (topic, index) = (&partition.topic, partition.key.index);
    Err(not_leader(format!(
        "{topic}-{index}: the new leader does not know yet which records are committed; chronosctl cluster health shows whether replicas are missing"
    )))
}

/// Fails if other nodes may lead the partitions of this one.
pub(super) fn check_lease(broker: &Broker) -> Result<(), Status> {
    if broker.registry.lease().is_valid() {
        return Ok(());
    }
    let node = broker.node_id;
    let why = format!(
        "node {node} is cut off from its cluster; ask another node, or run chronosctl cluster health"
    );
    Err(not_leader(why))
}
