use common::units::NodeId;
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
fn image(racks: &[Option<&str>], assignments: Vec<Vec<NodeId>>) -> Image {
    let mut image = Image::default();
    let brokers = (1..)
        .map(NodeId)
        .zip(racks.iter().map(|rack| broker(*rack)));
    image.apply(Command::ChangeCluster(ClusterChange {
        brokers: brokers.collect(),
        ..ClusterChange::default()
    }));
    image.apply(Command::CreateTopic {
        header_version: metadata::HeaderVersion::FIRST,
        name: "t".into(),
        topic_id: TopicId::from_u128(1),
        assignments,
        configs: BTreeMap::new(),
    });
    image
}

fn counts(replicas: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in replicas {
        *counts.entry(node).or_default() += 1;
    }
    counts
}

#[test]
fn a_topic_of_one_node_gets_three_replicas_and_leaders_everywhere() {
    let image = image(&[None; 3], vec![vec![NodeId(1)]; 6]);
    let moves = replicate(&image, image.topics.values().map(|t| &**t));
    assert_eq!(moves.len(), 6);
    assert!(moves.iter().all(|(_, replicas)| replicas.len() == 3));
    let leaders = counts(moves.iter().map(|(_, replicas)| replicas[0]));
    assert_eq!(
        leaders,
        BTreeMap::from([(NodeId(1), 2), (NodeId(2), 2), (NodeId(3), 2)])
    );
}

#[test]
fn new_replicas_are_in_other_racks() {
    let racks = [Some("a"), Some("a"), Some("b"), Some("c")];
    let image = image(
        &racks,
        vec![
            vec![NodeId(1)],
            vec![NodeId(1), NodeId(2)],
            vec![NodeId(1), NodeId(3), NodeId(4)],
        ],
    );
    let moves = replicate(&image, image.topics.values().map(|t| &**t));
    let sorted = moves.iter().map(|(_, replicas)| {
        let mut replicas = replicas.clone();
        replicas.sort_unstable();
        replicas
    });
    let sorted: Vec<_> = sorted.collect();
    assert_eq!(sorted[0], [NodeId(1), NodeId(3), NodeId(4)]);
    assert!(
        sorted[1] == [NodeId(1), NodeId(2), NodeId(3)]
            || sorted[1] == [NodeId(1), NodeId(2), NodeId(4)]
    );
    assert_eq!(sorted.len(), 2);
}

#[test]
fn a_node_is_replaced_where_it_has_replicas_or_the_reason_is_named() {
    let four = image(
        &[None; 4],
        vec![
            vec![NodeId(1), NodeId(2), NodeId(3)],
            vec![NodeId(2), NodeId(3), NodeId(4)],
        ],
    );
    let moves = without_node(&four, NodeId(1)).unwrap();
    assert_eq!(
        moves,
        [(
            (TopicId::from_u128(1), 0),
            vec![NodeId(4), NodeId(2), NodeId(3)]
        )]
    );
    let three = image(&[None; 3], vec![vec![NodeId(1), NodeId(2), NodeId(3)]]);
    let why = without_node(&three, NodeId(1)).unwrap_err();
    assert!(why.contains("t-0 has 3 replicas"), "{why}");
}

#[test]
fn a_new_node_gets_its_share_with_few_moves() {
    let placed = [[1, 2, 3], [2, 3, 1], [3, 1, 2]].map(|r| r.map(NodeId).to_vec());
    let image = image(
        &[None; 4],
        [placed.clone(), placed.clone(), placed.clone(), placed].concat(),
    );
    let moves = balance(&image, &mut Space::default());
    let after = |index: usize| {
        let moved = moves
            .iter()
            .find(|((_, at), _)| *at == i32::try_from(index).unwrap());
        moved.map_or_else(
            || image.topics["t"].partitions[index].replicas.clone(),
            |(_, replicas)| replicas.clone(),
        )
    };
    let all: Vec<Vec<NodeId>> = (0..12).map(after).collect();
    let replicas = counts(all.iter().flatten().copied());
    assert!(replicas.values().all(|count| *count == 9), "{replicas:?}");
    let leaders = counts(all.iter().map(|replicas| replicas[0]));
    assert!(leaders.values().all(|count| *count == 3), "{leaders:?}");
    let copies = all
        .iter()
        .flatten()
        .filter(|node| **node == NodeId(4))
        .count();
    assert_eq!(copies, 9, "no replica moves between the old nodes");
    assert!(balance(&image, &mut Space::default()).len() <= 12);
}

/// Returns the metadata after the moves of `balance` are complete.
fn balanced(mut image: Image, space: &mut Space) -> Image {
    for ((_, index), to) in balance(&image, space) {
        let topic = std::sync::Arc::make_mut(image.topics.get_mut("t").unwrap());
        topic.partitions[usize::try_from(index).unwrap()] = PartitionState::new(to);
    }
    image
}

#[test]
fn racks_come_before_even_counts() {
    let (a, b, c) = (Some("a"), Some("b"), Some("c"));
    for (racks, replicas, crowded) in [
        (&[a, a, b, c][..], vec![NodeId(1), NodeId(2), NodeId(3)], 12),
        (&[a, a, b, b], vec![NodeId(1), NodeId(2)], 12),
        (&[a, a, b, b], vec![NodeId(1), NodeId(2), NodeId(3)], 0),
        (&[a, a, None], vec![NodeId(1), NodeId(2)], 0),
    ] {
        let before = image(racks, vec![replicas; 12]);
        assert_eq!(in_too_few_racks(&before).len(), crowded, "{racks:?}");
        let after = balanced(before, &mut Space::default());
        assert_eq!(in_too_few_racks(&after), [], "{racks:?}");
        assert_eq!(balance(&after, &mut Space::default()), [], "{racks:?}");
        let partitions = after.topics["t"].partitions.iter();
        assert_eq!(
            counts(partitions.flat_map(|p| p.replicas.clone())).len(),
            racks.len()
        );
    }
}

#[test]
fn a_node_gets_only_the_replicas_that_fit() {
    let before = image(&[None; 4], vec![vec![NodeId(1), NodeId(2), NodeId(3)]; 8]);
    let ids = (0..8).map(|index| (TopicId::from_u128(1), index));
    let mut space = Space {
        sizes: ids.map(|id| (id, 10)).collect(),
        free: [(NodeId(4), 25)].into(),
        ..Space::default()
    };
    let all = balance(&before, &mut Space::default());
    assert_eq!(space.first_lack(&before, &all), Some((NodeId(4), 60, 25)));
    let after = balanced(before, &mut space);
    let partitions = after.topics["t"].partitions.iter();
    assert_eq!(
        partitions
            .filter(|p| p.replicas.contains(&NodeId(4)))
            .count(),
        2
    );
    assert_eq!(space.full_nodes, BTreeSet::from([NodeId(4)]));
}

#[test]
fn an_even_cluster_stays_as_it_is() {
    let image = image(
        &[None; 3],
        vec![
            vec![NodeId(1), NodeId(2), NodeId(3)],
            vec![NodeId(2), NodeId(3), NodeId(1)],
            vec![NodeId(3), NodeId(1), NodeId(2)],
        ],
    );
    assert_eq!(balance(&image, &mut Space::default()), []);
}
