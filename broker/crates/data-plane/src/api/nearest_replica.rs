//! Lets consumers read from a replica in their rack (KIP-392).
//!
//! A follower commits only what its leader has committed, and a leader commits a FIRE frame when it is due. So a follower shows no record
//! earlier than the leader.

use std::sync::Arc;

use common::units::{NodeId, PartitionKey};
use metadata::{Image, PartitionState};
use partition::{Replica, Slot};

use crate::Broker;

/// Returns whether a follower has all committed records, as far as the metadata says, and is not drained.
fn may_serve(image: &Image, partition: &PartitionState, node: NodeId) -> bool {
    let is_open = image.open_brokers().any(|(id, _)| id == node);
    is_open && partition.is_intact(node) && !partition.offline.contains(&node)
}

/// Returns the follower to which the leader sends a consumer of this rack and listener; `None` if the leader is as near.
pub(super) fn preferred(
    image: &Image,
    partition: &PartitionState,
    rack: &str,
    listener: &str,
) -> Option<NodeId> {
    let in_rack = |node: NodeId| {
        image
            .brokers
            .get(&node)
            .filter(|broker| broker.rack.as_deref() == Some(rack))
    };
    if in_rack(partition.leader_id()).is_some() {
        return None;
    }
    let can_serve = |node: &NodeId| {
        in_rack(*node).is_some_and(|broker| broker.address(listener).is_some())
            && may_serve(image, partition, *node)
    };
    partition.replicas.iter().copied().find(can_serve)
}

/// Returns the leader, if this follower must send its consumers back. After an error without a new leader epoch, franz-go would stay here.
pub(super) fn back_to_leader(
    image: &Image,
    partition: &PartitionState,
    node: NodeId,
) -> Option<NodeId> {
    (!may_serve(image, partition, node)).then_some(partition.leader_id())
}

/// Returns the replica of this node, if it follows the current leader. As in Kafka, its rack does not matter: if the replica in its rack
/// becomes the leader, librdkafka can return to the last leader, and does not leave it after an error.
pub(super) fn follower(broker: &Broker, image: &Image, key: PartitionKey) -> Option<Arc<Replica>> {
    let partition = image.partition((key.topic, key.index))?;
    let Some(Slot::Following(replica)) = broker.registry.get(key) else {
        return None;
    };
    let follows = partition.leader.is_some() && replica.epoch.0 == partition.leader_epoch;
    (follows && broker.registry.lease().is_valid()).then_some(replica)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_is_sent_to_a_live_follower_in_sync_in_its_rack() {
        let mut image = Image::of_three_nodes(&[NodeId(3)]);
        for (id, broker) in &mut image.brokers {
            broker.rack = Some(format!("r{id}"));
        }
        let mut partition = PartitionState::new(vec![NodeId(1), NodeId(2), NodeId(3)]);
        let chosen =
            ["r1", "r2", "r3", "r4"].map(|rack| preferred(&image, &partition, rack, "PLAINTEXT"));
        assert_eq!(chosen, [None, Some(NodeId(2)), None, None]);
        assert_eq!(preferred(&image, &partition, "r2", "SSL"), None);
        assert_eq!(back_to_leader(&image, &partition, NodeId(2)), None);
        partition.isr = vec![NodeId(1), NodeId(3)];
        assert_eq!(
            back_to_leader(&image, &partition, NodeId(2)),
            Some(NodeId(1))
        );
        assert_eq!(preferred(&image, &partition, "r2", "PLAINTEXT"), None);
    }
}
