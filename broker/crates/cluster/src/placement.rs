//! Decides which nodes get the replicas of new partitions.
//!
//! The nodes are on a ring, each at many places, and the replicas of a partition are on the nodes that follow its own place. So another node takes over
//! only a small part. A node that has its share of a topic is passed over: even a topic with three partitions has leaders on three nodes.

use common::units::{NodeId, TopicId};
use twox_hash::XxHash3_64;

/// The points of each node on the hash ring.
const VIRTUAL_NODES: u32 = 64;

/// A node that can have replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The id of the node.
    pub id: NodeId,
    /// Its rack.
    pub rack: Option<String>,
}

/// The new partitions of a topic.
#[derive(Clone, Copy, Debug)]
pub struct NewPartitions {
    /// The id of the topic.
    pub topic: TopicId,
    /// The index of the first new partition.
    pub first: usize,
    /// The number of new partitions.
    pub count: usize,
    /// The number of replicas of each one.
    pub replication_factor: usize,
}

/// Returns the replicas of each new partition. The first one leads. Replicas are in different racks as long as there are enough.
pub fn place(nodes: &[Candidate], new: NewPartitions) -> Vec<Vec<NodeId>> {
    let ring = ring(nodes);
    let factor = new.replication_factor.min(nodes.len());
    let mut leaders = vec![0usize; nodes.len()];
    let mut replicas = vec![0usize; nodes.len()];
    let partition = |at: usize| {
        let order = following(&ring, hash(new.topic.as_bytes(), at as u64), nodes.len());
        let share = |of: usize| of.div_ceil(nodes.len().max(1));
        let (leads, has) = (
            share(at + 1 - new.first),
            share((at + 1 - new.first) * factor),
        );
        let mut chosen: Vec<usize> = Vec::with_capacity(factor);
        while chosen.len() < factor {
            let is_free = |node: &usize| !chosen.contains(node);
            let rack = |node: usize| nodes.get(node).and_then(|n| n.rack.as_deref());
            let is_new_rack = |node: &usize| {
                let rack_of = rack(*node);
                rack_of.is_none() || chosen.iter().all(|other| rack(*other) != rack_of)
            };
            let has_space = |node: &usize| {
                let counted = if chosen.is_empty() {
                    &leaders
                } else {
                    &replicas
                };
                let limit = if chosen.is_empty() { leads } else { has };
                counted.get(*node).is_some_and(|count| *count < limit)
            };
            let free = || order.iter().copied().filter(is_free);
            let next = free()
                .find(|node| is_new_rack(node) && has_space(node))
                .or_else(|| free().find(is_new_rack))
                .or_else(|| free().find(has_space))
                .or_else(|| free().next());
            let Some(next) = next else { break };
            let counts = chosen.is_empty().then_some(&mut leaders);
            for count in [counts, Some(&mut replicas)].into_iter().flatten() {
                if let Some(count) = count.get_mut(next) {
                    *count += 1;
                }
            }
            chosen.push(next);
        }
        let ids = chosen.into_iter().filter_map(|node| nodes.get(node));
        ids.map(|node| node.id).collect()
    };
    (new.first..new.first + new.count).map(partition).collect()
}

/// Returns the places of all nodes in order, each with the index of its node.
fn ring(nodes: &[Candidate]) -> Vec<(u64, usize)> {
    let places = |(at, node): (usize, &Candidate)| {
        let id = node.id.0.to_be_bytes();
        (0..VIRTUAL_NODES).map(move |place| (hash(&id, place.into()), at))
    };
    let mut ring: Vec<_> = nodes.iter().enumerate().flat_map(places).collect();
    ring.sort_unstable();
    ring
}

/// Returns all nodes in the order in which they follow `place`.
fn following(ring: &[(u64, usize)], place: u64, nodes: usize) -> Vec<usize> {
    let (before, behind) = ring.split_at(ring.partition_point(|(at, _)| *at < place));
    let mut order = Vec::with_capacity(nodes);
    for (_, node) in behind.iter().chain(before) {
        if !order.contains(node) {
            order.push(*node);
            if order.len() == nodes {
                break;
            }
        }
    }
    order
}

fn hash(name: &[u8], number: u64) -> u64 {
    XxHash3_64::oneshot(&[name, &number.to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn nodes(racks: &[Option<&str>]) -> Vec<Candidate> {
        let node = |(id, rack): (i32, Option<&str>)| Candidate {
            id: NodeId(id),
            rack: rack.map(ToOwned::to_owned),
        };
        (1..).zip(racks.iter().copied()).map(node).collect()
    }

    fn new(topic: u128, count: usize, replication_factor: usize) -> NewPartitions {
        NewPartitions {
            topic: TopicId::from_u128(topic),
            first: 0,
            count,
            replication_factor,
        }
    }

    #[test]
    fn leaders_and_replicas_of_a_topic_are_spread_evenly() {
        let nodes = nodes(&[None; 5]);
        for topic in 0..50 {
            let placed = place(&nodes, new(topic, 20, 3));
            let mut leaders = BTreeMap::new();
            for replicas in &placed {
                let mut distinct = replicas.clone();
                distinct.sort_unstable();
                distinct.dedup();
                assert_eq!(distinct.len(), 3, "{replicas:?}");
                *leaders.entry(replicas[0]).or_insert(0) += 1;
            }
            assert!(leaders.values().all(|count| *count == 4), "{leaders:?}");
        }
    }

    #[test]
    fn replicas_are_in_different_racks() {
        let nodes = nodes(&[Some("a"), Some("a"), Some("b"), Some("b")]);
        for topic in 0..50 {
            for replicas in place(&nodes, new(topic, 6, 2)) {
                let racks: Vec<bool> = replicas.iter().map(|id| *id <= NodeId(2)).collect();
                assert_ne!(racks[0], racks[1], "{replicas:?}");
            }
            // There are only two racks.
            assert!(place(&nodes, new(topic, 6, 3)).iter().all(|r| r.len() == 3));
        }
    }

    #[test]
    fn another_node_takes_over_a_small_part() {
        let (four, five) = (nodes(&[None; 4]), nodes(&[None; 5]));
        let moved = (0..1_000u128)
            .filter(|topic| place(&four, new(*topic, 1, 1)) != place(&five, new(*topic, 1, 1)));
        let moved = moved.count();
        assert!((100..350).contains(&moved), "{moved} of 1000 moved");
    }

    #[test]
    fn a_cluster_without_enough_nodes_places_what_it_can() {
        assert_eq!(
            place(&nodes(&[None]), new(1, 2, 3)),
            [[NodeId(1)], [NodeId(1)]]
        );
        assert_eq!(place(&[], new(1, 1, 3)), [Vec::<NodeId>::new()]);
    }
}
