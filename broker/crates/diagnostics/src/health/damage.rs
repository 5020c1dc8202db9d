//! Finds the damaged replicas of a node, and says what happens to them.

use common::units::{NodeId, PartitionKey};
use data_plane::Broker;
use metadata::{Image, PartitionState};
use replication::lacking_ids::Lack;
use settings::topic_config::LOST_IDS;

use super::{Problem, Reason, problem};

/// Returns whether a replica is damaged, while another node leads its partition.
pub(super) fn is_served_elsewhere(broker: &Broker, image: &Image, key: PartitionKey) -> bool {
    let slot = broker.registry.get(key);
    slot.is_some_and(|slot| slot.damage().is_some())
        && image
            .leader_of(key)
            .is_some_and(|leader| leader != broker.node_id)
}

/// Returns the replicas that are damaged or being repaired, and whether the disk keeps failing.
pub(super) fn problems(broker: &Broker) -> Vec<Problem> {
    let (registry, image) = (&broker.registry, broker.metadata.image());
    let damaged = registry.conditions().into_keys().filter_map(|key| {
        let slot = registry.get(key)?;
        // Otherwise the partition is reported as offline.
        let is_offline = slot.log().is_none_or(|log| log.offsets().poisoned);
        if is_offline && !is_served_elsewhere(broker, &image, key) {
            return None;
        }
        let next = next_step(image.partition((key.topic, key.index))?, broker.node_id);
        Some((
            key,
            format!("the log is damaged: {}; {next}", slot.damage()?),
        ))
    });
    let repairs = registry.repairs().into_iter().map(|(key, why)| {
        (
            key,
            format!(
                "the replica is being copied again from the leader, because it was damaged: {why}"
            ),
        )
    });
    let named = damaged.chain(repairs).filter_map(|(key, why)| {
        let name = format!("{}-{}", image.topic_by_id(key.topic)?.name, key.index);
        Some(problem(Reason::Damaged, name, why))
    });
    let failing = registry.keeps_failing().then(|| {
        let why = "logs on this disk were damaged three times within a week; replace the disk, and start the node with an empty data folder";
        problem(Reason::Damaged, "", why)
    });
    let cuts = suspicious_cuts(broker, &image);
    named.chain(cuts).chain(failing).collect()
}

/// Returns the only replicas of partitions from which a start has cut what looks like damage. Blocks on the disk.
fn suspicious_cuts(broker: &Broker, image: &Image) -> impl Iterator<Item = Problem> {
    let online = broker.registry.online().into_iter();
    let alone = online.filter(|partition| {
        let state = image.partition((partition.key.topic, partition.key.index));
        state.is_some_and(|state| state.replicas.len() == 1)
    });
    alone.filter_map(|partition| {
        let mark = partition.log().suspicious_cuts().pop()?;
        let why = format!(
            "a start has cut an end off the log that looks damaged, so acked records may be lost; a power loss can look the same. Restore them from a backup, or accept the loss. Then remove the file {}",
            mark.display()
        );
        let name = format!("{}-{}", partition.topic, partition.key.index);
        Some(problem(Reason::Damaged, name, why))
    })
}

/// Returns the partitions that refuse records because no replica has all their message ids.
pub(super) fn lost_ids(broker: &Broker) -> impl Iterator<Item = Problem> {
    let online = broker.registry.online().into_iter();
    online.filter(|p| p.lack_of_ids() == Some(Lack::Lost)).map(|partition| {
        let topic = &partition.topic;
        let why = format!(
            "the message ids of removed records are lost, so records with an id are refused for up to chronos.dedup.window.ms. To accept them, and possibly store some twice, run: chronosctl topic alter {topic} -c {LOST_IDS}=free"
        );
        problem(Reason::IdsLost, format!("{topic}-{}", partition.key.index), why)
    })
}

fn next_step(partition: &PartitionState, node: NodeId) -> &'static str {
    let mut replicas = partition
        .replicas_before_move()
        .iter()
        .chain(&partition.isr);
    if replicas.all(|other| *other == node || partition.damaged.contains(other)) {
        "there is no other replica to copy from"
    } else {
        "it is copied again as soon as enough intact replicas are in sync"
    }
}
