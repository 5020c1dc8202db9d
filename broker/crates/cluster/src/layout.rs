//! Plans how the replicas of existing partitions move. [`placement`](crate::placement) decides about new partitions.
//!
//! Each copy of a replica costs time and traffic, so a plan moves as few replicas as possible, and spreads them over racks and nodes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
};

use storage::units::TopicId;

use crate::controller::decisions::PartitionId;
pub use metadata::REPLICAS;
use metadata::{Image, PartitionState, Topic};

/// Partitions, each with the nodes that will have its replicas. The first one leads.
pub type Moves = Vec<(PartitionId, Vec<i32>)>;

/// Returns the replicas that a partition has after the change under way.
pub fn planned_replicas(partition: &PartitionState) -> &[i32] {
    let moved = partition.reassignment.as_ref();
    moved.map_or(&partition.replicas, |(_, to)| to)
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
pub fn without_node(image: &Image, node: i32) -> Result<Moves, String> {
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
                    "{}-{index} has {count} replicas, and there are only {} other nodes that can have one; start another node first",
                    topic.name,
                    layout.nodes.len()
                ));
            };
            layout.add(topic.id, other);
            replicas.insert(place, other);
            moves.push(((topic.id, index), replicas));
        }
    }
    Ok(moves)
}

/// Returns the moves after which each node has about as many replicas, and leads about as many partitions, as each other.
pub fn balance(image: &Image) -> Moves {
    let mut layout = Layout::new(image);
    let mut partitions = Moves::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            // Partitions that are being moved stay as they are.
            if partition.reassignment.is_none() {
                partitions.push(((topic.id, index), partition.replicas.clone()));
            }
        }
    }
    let before = partitions.clone();
    while layout.move_one_replica(&mut partitions) {}
    while layout.move_one_leader(&mut partitions) {}
    let changed = partitions.into_iter().zip(before);
    let changed = changed.filter(|(after, before)| after != before);
    changed.map(|(after, _)| after).collect()
}

/// How many replicas the nodes have.
struct Layout<'a> {
    /// The nodes that can take replicas, with their racks.
    nodes: BTreeMap<i32, Option<&'a str>>,
    replicas: HashMap<i32, usize>,
    replicas_of_topic: HashMap<(TopicId, i32), usize>,
    /// The number of partitions whose first replica is on the node.
    leaders: HashMap<i32, usize>,
    leaders_of_topic: HashMap<(TopicId, i32), usize>,
}

impl<'a> Layout<'a> {
    fn new(image: &'a Image) -> Self {
        let nodes = image.open_brokers();
        let mut layout = Self {
            nodes: nodes.map(|(id, b)| (id, b.rack.as_deref())).collect(),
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

    fn add(&mut self, topic: TopicId, node: i32) {
        *self.replicas.entry(node).or_default() += 1;
        *self.replicas_of_topic.entry((topic, node)).or_default() += 1;
    }

    fn remove(&mut self, topic: TopicId, node: i32) {
        let counts = [
            self.replicas.get_mut(&node),
            self.replicas_of_topic.get_mut(&(topic, node)),
        ];
        for count in counts.into_iter().flatten() {
            *count = count.saturating_sub(1);
        }
    }

    fn count_leader(&mut self, topic: TopicId, node: i32, change: isize) {
        let counts = [
            self.leaders.entry(node).or_default(),
            self.leaders_of_topic.entry((topic, node)).or_default(),
        ];
        for count in counts {
            *count = count.saturating_add_signed(change);
        }
    }

    /// Returns whether another replica is in the rack of `node`.
    fn shares_rack(&self, node: i32, others: &[i32]) -> bool {
        let rack = |node: &i32| self.nodes.get(node).copied().flatten();
        let own = rack(&node);
        own.is_some()
            && others
                .iter()
                .any(|other| *other != node && rack(other) == own)
    }

    /// Returns the node that should get the next replica of a partition.
    fn best_for(&self, topic: TopicId, replicas: &[i32]) -> Option<i32> {
        let free = self.nodes.keys().filter(|node| !replicas.contains(node));
        let cost = |node: &&i32| {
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
    fn choose_leader(&mut self, topic: TopicId, replicas: &mut [i32]) {
        let cost = |(_, node): &(usize, &i32)| {
            let of_topic = self.leaders_of_topic.get(&(topic, **node));
            let all = self.leaders.get(*node);
            (
                !self.nodes.contains_key(*node),
                of_topic.copied(),
                all.copied(),
            )
        };
        let best = replicas.iter().enumerate().min_by_key(cost);
        if let Some((place, node)) = best.map(|(place, node)| (place, *node)) {
            replicas.swap(0, place);
            self.count_leader(topic, node, 1);
        }
    }

    /// Returns pairs of a node with more and one with fewer, whose difference is larger than 1, the largest difference first.
    fn uneven(&self, counts: &HashMap<i32, usize>) -> Vec<(i32, i32)> {
        let count = |node: &i32| counts.get(node).copied().unwrap_or(0);
        let mut pairs = Vec::new();
        for more in self.nodes.keys() {
            for fewer in self.nodes.keys() {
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

    /// Moves one replica to a node that has fewer. Returns false if that would make nothing more even.
    fn move_one_replica(&mut self, partitions: &mut Moves) -> bool {
        for (more, fewer) in self.uneven(&self.replicas) {
            let can_move = |(_, replicas): &&mut (PartitionId, Vec<i32>)| {
                let others = || replicas.iter().copied().filter(|node| *node != more);
                replicas.contains(&more)
                    && !replicas.contains(&fewer)
                    && !self.shares_rack(fewer, &others().collect::<Vec<_>>())
            };
            // Each topic keeps its partitions on many nodes. To move a leader costs clients a moment.
            let gain = |((topic, _), replicas): &&mut (PartitionId, Vec<i32>)| {
                let of_topic = |node| self.replicas_of_topic.get(&(*topic, node)).copied();
                let of_topic = |node| of_topic(node).unwrap_or(0);
                let difference = of_topic(more).saturating_sub(of_topic(fewer));
                (difference, replicas.first() != Some(&more))
            };
            let best = partitions.iter_mut().filter(can_move).max_by_key(gain);
            let Some(((topic, _), replicas)) = best else {
                continue;
            };
            let topic = *topic;
            if replicas.first() == Some(&more) {
                self.count_leader(topic, more, -1);
                self.count_leader(topic, fewer, 1);
            }
            for node in replicas.iter_mut().filter(|node| **node == more) {
                *node = fewer;
            }
            self.remove(topic, more);
            self.add(topic, fewer);
            return true;
        }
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
mod tests {
    use metadata::{Broker, ClusterChange, Command, Member};

    use super::*;

    fn broker(rack: Option<&str>) -> Broker {
        Broker {
            listeners: BTreeMap::new(),
            host: "h".into(),
            port: 9092,
            rack: rack.map(Into::into),
            member: Some(Member {
                address: String::new(),
                raft_id: 1,
                start: 1,
                broker_epoch: 1,
                fenced: false,
                drained: false,
            }),
        }
    }

    /// Returns nodes from 1 on in these racks, and a topic with these replicas.
    fn image(racks: &[Option<&str>], assignments: Vec<Vec<i32>>) -> Image {
        let mut image = Image::default();
        let brokers = (1..).zip(racks.iter().map(|rack| broker(*rack)));
        image.apply(Command::ChangeCluster(ClusterChange {
            brokers: brokers.collect(),
            ..ClusterChange::default()
        }));
        image.apply(Command::CreateTopic {
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments,
            configs: BTreeMap::new(),
        });
        image
    }

    fn counts(replicas: impl Iterator<Item = i32>) -> BTreeMap<i32, usize> {
        let mut counts = BTreeMap::new();
        for node in replicas {
            *counts.entry(node).or_default() += 1;
        }
        counts
    }

    #[test]
    fn a_topic_of_one_node_gets_three_replicas_and_leaders_everywhere() {
        let image = image(&[None; 3], vec![vec![1]; 6]);
        let moves = replicate(&image, image.topics.values().map(|t| &**t));
        assert_eq!(moves.len(), 6);
        assert!(moves.iter().all(|(_, replicas)| replicas.len() == 3));
        let leaders = counts(moves.iter().map(|(_, replicas)| replicas[0]));
        assert_eq!(leaders, BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    }

    #[test]
    fn new_replicas_are_in_other_racks() {
        let racks = [Some("a"), Some("a"), Some("b"), Some("c")];
        let image = image(&racks, vec![vec![1], vec![1, 2], vec![1, 3, 4]]);
        let moves = replicate(&image, image.topics.values().map(|t| &**t));
        let sorted = moves.iter().map(|(_, replicas)| {
            let mut replicas = replicas.clone();
            replicas.sort_unstable();
            replicas
        });
        let sorted: Vec<_> = sorted.collect();
        assert_eq!(sorted[0], [1, 3, 4]);
        assert!(sorted[1] == [1, 2, 3] || sorted[1] == [1, 2, 4]);
        assert_eq!(sorted.len(), 2);
    }

    #[test]
    fn a_node_is_replaced_where_it_has_replicas_or_the_reason_is_named() {
        let four = image(&[None; 4], vec![vec![1, 2, 3], vec![2, 3, 4]]);
        let moves = without_node(&four, 1).unwrap();
        assert_eq!(moves, [((TopicId::from_u128(1), 0), vec![4, 2, 3])]);
        let three = image(&[None; 3], vec![vec![1, 2, 3]]);
        let why = without_node(&three, 1).unwrap_err();
        assert!(why.contains("t-0 has 3 replicas"), "{why}");
    }

    #[test]
    fn a_new_node_gets_its_share_with_few_moves() {
        let placed = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|r| r.to_vec());
        let image = image(
            &[None; 4],
            [placed.clone(), placed.clone(), placed.clone(), placed].concat(),
        );
        let moves = balance(&image);
        let after = |index: usize| {
            let moved = moves
                .iter()
                .find(|((_, at), _)| *at == i32::try_from(index).unwrap());
            moved.map_or_else(
                || image.topics["t"].partitions[index].replicas.clone(),
                |(_, replicas)| replicas.clone(),
            )
        };
        let all: Vec<Vec<i32>> = (0..12).map(after).collect();
        let replicas = counts(all.iter().flatten().copied());
        assert!(replicas.values().all(|count| *count == 9), "{replicas:?}");
        let leaders = counts(all.iter().map(|replicas| replicas[0]));
        assert!(leaders.values().all(|count| *count == 3), "{leaders:?}");
        let copies = all.iter().flatten().filter(|node| **node == 4).count();
        assert_eq!(copies, 9, "no replica moves between the old nodes");
        assert!(balance(&image).len() <= 12);
    }

    #[test]
    fn an_even_cluster_stays_as_it_is() {
        let image = image(
            &[None; 3],
            vec![vec![1, 2, 3], vec![2, 3, 1], vec![3, 1, 2]],
        );
        assert_eq!(balance(&image), []);
    }
}
