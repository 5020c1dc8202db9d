//! Plans how the replicas of existing partitions move. [`placement`](crate::placement) decides about new partitions.
//!
//! Each copy of a replica costs time and traffic, so a plan moves as few replicas as possible, and spreads them over racks and nodes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap},
};

use common::units::{NodeId, TopicId};
pub use metadata::REPLICAS;
use metadata::{Image, PartitionState, Topic};

use crate::{controller::decisions::PartitionId, space::Space};

/// Partitions, each with the nodes that will have its replicas. The first one leads.
pub type Moves = Vec<(PartitionId, Vec<NodeId>)>;

/// Returns the replicas that a partition has after the change under way.
pub fn planned_replicas(partition: &PartitionState) -> &[NodeId] {
    let moved = partition.reassignment.as_ref();
    moved.map_or(&partition.replicas, |moved| &moved.to)
}

/// Returns how many replicas a partition can have: three, or as many as there are nodes that can take one.
pub fn replicas_max(image: &Image) -> usize {
    image.open_brokers().count().min(REPLICAS)
}

/// Returns the partitions of these topics that have fewer replicas than they can have, with more.
pub fn replicate<'a>(image: &Image, topics: impl Iterator<Item = &'a Topic>) -> Moves {
    let mut layout = Layout::new(image);
    let wanted = replicas_max(image);
    let mut moves = Moves::new();
    for topic in topics {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let mut replicas = planned_replicas(partition).to_vec();
            if replicas.len() >= wanted {
                continue;
            }
            while replicas.len() < wanted {
                let Some(node) = layout.best_for(topic.id, &replicas) else {
                    break;
                };
                layout.add(topic.id, node);
                replicas.push(node);
            }
            layout.choose_leader(topic.id, &mut replicas);
            moves.push(((topic.id, index), replicas));
        }
    }
    moves
}

/// Returns the partitions of a node, each with another node in its place. An error names a partition for which there is none.
pub fn without_node(image: &Image, node: NodeId) -> Result<Moves, String> {
    let mut layout = Layout::new(image);
    layout.nodes.remove(&node);
    let mut moves = Moves::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let mut replicas = planned_replicas(partition).to_vec();
            let Some(place) = replicas.iter().position(|replica| *replica == node) else {
                continue;
            };
            replicas.remove(place);
            let Some(other) = layout.best_for(topic.id, &replicas) else {
                let count = replicas.len() + 1;
                return Err(format!(
                    "{}-{index} has {count} replicas, and there are only {} other nodes that can have one; {}",
                    topic.name,
                    layout.nodes.len(),
                    advice_on_nodes(image, Some(node))
                ));
            };
            layout.add(topic.id, other);
            replicas.insert(place, other);
            moves.push(((topic.id, index), replicas));
        }
    }
    Ok(moves)
}

/// Returns how the operator gets one more node that can take replicas, other than `except`.
pub fn advice_on_nodes(image: &Image, except: Option<NodeId>) -> String {
    match image.drained_nodes().find(|node| Some(*node) != except) {
        Some(node) => format!("end the drain of node {node} first"),
        None => "start another node first".to_owned(),
    }
}

/// Returns a partition of a node that cannot be copied, because it has no leader.
pub fn first_without_leader(image: &Image, node: NodeId) -> Option<String> {
    image.topics.values().find_map(|topic| {
        let mut partitions = topic.partitions.iter();
        let index = partitions.position(|p| p.leader.is_none() && p.replicas.contains(&node))?;
        Some(format!("{}-{index}", topic.name))
    })
}

/// Returns the partitions that are not being moved, with their replicas. Leaves out those with a lost replica, whose move would not end.
fn not_moving(image: &Image) -> Moves {
    let mut partitions = Moves::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            if partition.reassignment.is_none()
                && partition.replicas.iter().all(|node| image.is_live(*node))
            {
                partitions.push(((topic.id, index), partition.replicas.clone()));
            }
        }
    }
    partitions
}

/// Returns the partitions that have two replicas in one rack, and none in another rack that could take one.
pub fn in_too_few_racks(image: &Image) -> Vec<PartitionId> {
    if image.brokers.values().all(|broker| broker.rack.is_none()) {
        return Vec::new();
    }
    let (layout, mut partitions) = (Layout::new(image), not_moving(image));
    partitions.retain(|(_, replicas)| layout.to_other_racks(replicas).is_some());
    partitions.into_iter().map(|(id, _)| id).collect()
}

/// Returns the moves after which partitions are in as many racks as they can be, and each node has about as many replicas, and leads about as many
/// partitions, as each other. Leaves out moves for which there is no `space`.
pub fn balance(image: &Image, space: &mut Space) -> Moves {
    let (mut layout, mut partitions) = (Layout::new(image), not_moving(image));
    let before = partitions.clone();
    for partition in &mut partitions {
        while layout.move_to_other_rack(partition, space) {}
    }
    while layout.move_one_replica(&mut partitions, space) {}
    while layout.move_one_leader(&mut partitions) {}
    let changed = partitions.into_iter().zip(before);
    let changed = changed.filter(|(after, before)| after != before);
    changed.map(|(after, _)| after).collect()
}

/// How many replicas the nodes have.
struct Layout<'a> {
    /// The nodes that can take replicas.
    nodes: BTreeSet<NodeId>,
    /// The racks of all nodes that have one.
    racks: BTreeMap<NodeId, &'a str>,
    replicas: HashMap<NodeId, usize>,
    replicas_of_topic: HashMap<(TopicId, NodeId), usize>,
    /// The number of partitions whose first replica is on the node.
    leaders: HashMap<NodeId, usize>,
    leaders_of_topic: HashMap<(TopicId, NodeId), usize>,
}

impl<'a> Layout<'a> {
    fn new(image: &'a Image) -> Self {
        let racks = image
            .brokers
            .iter()
            .filter_map(|(id, b)| Some((*id, b.rack.as_deref()?)));
        let mut layout = Self {
            nodes: image.open_brokers().map(|(id, _)| id).collect(),
            racks: racks.collect(),
            replicas: HashMap::new(),
            replicas_of_topic: HashMap::new(),
            leaders: HashMap::new(),
            leaders_of_topic: HashMap::new(),
        };
        for topic in image.topics.values() {
            for partition in &topic.partitions {
                let replicas = planned_replicas(partition);
                for node in replicas {
                    layout.add(topic.id, *node);
                }
                // Partitions with one replica have no choice, so they do not count for their topic.
                if let Some(first) = replicas.first().filter(|_| replicas.len() > 1) {
                    layout.count_leader(topic.id, *first, 1);
                }
            }
        }
        layout
    }

    fn add(&mut self, topic: TopicId, node: NodeId) {
        *self.replicas.entry(node).or_default() += 1;
        *self.replicas_of_topic.entry((topic, node)).or_default() += 1;
    }

    fn remove(&mut self, topic: TopicId, node: NodeId) {
        let counts = [
            self.replicas.get_mut(&node),
            self.replicas_of_topic.get_mut(&(topic, node)),
        ];
        for count in counts.into_iter().flatten() {
            *count = count.saturating_sub(1);
        }
    }

    fn count_leader(&mut self, topic: TopicId, node: NodeId, change: isize) {
        let counts = [
            self.leaders.entry(node).or_default(),
            self.leaders_of_topic.entry((topic, node)).or_default(),
        ];
        for count in counts {
            *count = count.saturating_add_signed(change);
        }
    }

    /// Returns whether another replica is in the rack of `node`.
    fn shares_rack(&self, node: NodeId, others: &[NodeId]) -> bool {
        let rack = |node: &NodeId| self.racks.get(node).copied();
        let own = rack(&node);
        own.is_some()
            && others
                .iter()
                .any(|other| *other != node && rack(other) == own)
    }

    /// Returns the node that should get the next replica of a partition.
    fn best_for(&self, topic: TopicId, replicas: &[NodeId]) -> Option<NodeId> {
        let free = self.nodes.iter().filter(|node| !replicas.contains(node));
        let cost = |node: &&NodeId| {
            let of_topic = self.replicas_of_topic.get(&(topic, **node));
            let all = self.replicas.get(*node);
            (
                self.shares_rack(**node, replicas),
                of_topic.copied(),
                all.copied(),
            )
        };
        free.min_by_key(cost).copied()
    }

    /// Puts the node first that leads the fewest partitions of the topic.
    fn choose_leader(&mut self, topic: TopicId, replicas: &mut [NodeId]) {
        let cost = |(_, node): &(usize, &NodeId)| {
            let of_topic = self.leaders_of_topic.get(&(topic, **node));
            let all = self.leaders.get(*node);
            (!self.nodes.contains(*node), of_topic.copied(), all.copied())
        };
        let best = replicas.iter().enumerate().min_by_key(cost);
        if let Some((place, node)) = best.map(|(place, node)| (place, *node)) {
            replicas.swap(0, place);
            self.count_leader(topic, node, 1);
        }
    }

    /// Returns pairs of a node with more and one with fewer, whose difference is larger than 1, the largest difference first.
    fn uneven(&self, counts: &HashMap<NodeId, usize>) -> Vec<(NodeId, NodeId)> {
        let count = |node: &NodeId| counts.get(node).copied().unwrap_or(0);
        let mut pairs = Vec::new();
        for more in &self.nodes {
            for fewer in &self.nodes {
                let difference = count(more).saturating_sub(count(fewer));
                if difference > 1 {
                    pairs.push((Reverse(difference), *more, *fewer));
                }
            }
        }
        pairs.sort_unstable();
        pairs
            .into_iter()
            .map(|(_, more, fewer)| (more, fewer))
            .collect()
    }

    /// Puts a node in the place of another one.
    fn replace(
        &mut self,
        (id, replicas): &mut (PartitionId, Vec<NodeId>),
        (old, new): (NodeId, NodeId),
        space: &mut Space,
    ) {
        if replicas.len() > 1 && replicas.first() == Some(&old) {
            self.count_leader(id.0, old, -1);
            self.count_leader(id.0, new, 1);
        }
        for node in replicas.iter_mut().filter(|node| **node == old) {
            *node = new;
        }
        self.remove(id.0, old);
        self.add(id.0, new);
        space.take(*id, new);
    }

    /// Returns the replica that should leave a rack with several, and the nodes in racks without one, those with the fewest replicas first.
    fn to_other_racks(&self, replicas: &[NodeId]) -> Option<(NodeId, Vec<NodeId>)> {
        let count = |node: &NodeId| self.replicas.get(node).copied().unwrap_or(0);
        let sharing = replicas
            .iter()
            .filter(|node| self.shares_rack(**node, replicas));
        let old = *sharing.max_by_key(|node| count(node))?;
        let is_elsewhere = |node: &NodeId| {
            self.racks.contains_key(node)
                && !replicas.contains(node)
                && !self.shares_rack(*node, replicas)
        };
        let mut others: Vec<NodeId> = self.nodes.iter().copied().filter(is_elsewhere).collect();
        others.sort_by_key(count);
        (!others.is_empty()).then_some((old, others))
    }

    /// Moves one replica of a partition to a rack that has none. Returns false if there is no such move.
    fn move_to_other_rack(
        &mut self,
        partition: &mut (PartitionId, Vec<NodeId>),
        space: &mut Space,
    ) -> bool {
        let Some((old, others)) = self.to_other_racks(&partition.1) else {
            return false;
        };
        let Some(new) = others.iter().find(|node| space.fits(partition.0, **node)) else {
            space.full_nodes.extend(others);
            return false;
        };
        self.replace(partition, (old, *new), space);
        true
    }

    /// Moves one replica to a node that has fewer. Returns false if that would make nothing more even.
    fn move_one_replica(&mut self, partitions: &mut Moves, space: &mut Space) -> bool {
        let mut full_nodes = Vec::new();
        for (more, fewer) in self.uneven(&self.replicas) {
            let can_move = |(_, replicas): &&mut (PartitionId, Vec<NodeId>)| {
                let keeps_racks = || {
                    let others: Vec<NodeId> = replicas
                        .iter()
                        .copied()
                        .filter(|node| *node != more)
                        .collect();
                    !self.shares_rack(fewer, &others) || self.shares_rack(more, &others)
                };
                replicas.contains(&more) && !replicas.contains(&fewer) && keeps_racks()
            };
            // Each topic keeps its partitions on many nodes. To move a leader costs clients a moment.
            let gain = |(id, replicas): &&mut (PartitionId, Vec<NodeId>)| {
                let of_topic = |node| self.replicas_of_topic.get(&(id.0, node)).copied();
                let of_topic = |node| of_topic(node).unwrap_or(0);
                let difference = of_topic(more).saturating_sub(of_topic(fewer));
                (
                    space.fits(*id, fewer),
                    difference,
                    replicas.first() != Some(&more),
                )
            };
            match partitions.iter_mut().filter(can_move).max_by_key(gain) {
                Some(best) if space.fits(best.0, fewer) => {
                    self.replace(best, (more, fewer), space);
                    return true;
                }
                Some(_) => full_nodes.push(fewer),
                None => {}
            }
        }
        space.full_nodes.extend(full_nodes);
        false
    }

    /// Lets a node that leads fewer partitions lead one more. Returns false if that would make nothing more even.
    fn move_one_leader(&mut self, partitions: &mut Moves) -> bool {
        for (more, fewer) in self.uneven(&self.leaders) {
            let found = partitions.iter_mut().find_map(|((topic, _), replicas)| {
                let place = replicas.iter().position(|node| *node == fewer)?;
                (replicas.first() == Some(&more)).then_some((*topic, replicas, place))
            });
            if let Some((topic, replicas, place)) = found {
                replicas.swap(0, place);
                self.count_leader(topic, more, -1);
                self.count_leader(topic, fewer, 1);
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests;
