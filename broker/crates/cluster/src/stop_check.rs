//! Finds what would not work while a node is stopped.

use std::collections::BTreeSet;

use common::units::NodeId;
use metadata::{Image, Members};

/// A reason not to stop a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The partition, such as "orders-3"; empty for the metadata.
    pub subject: String,
    /// The reason.
    pub message: String,
}

/// Returns the reasons not to stop a node. A partition that does not work already is none. `impaired` are the nodes that could not take over,
/// because a link is blocked or too slow, or a disk is too slow or full.
pub fn obstacles(
    image: &Image,
    members: &Members,
    impaired: &BTreeSet<NodeId>,
    node: NodeId,
) -> Vec<Obstacle> {
    let mut found: Vec<Obstacle> = of_metadata(image, members, impaired, node)
        .into_iter()
        .collect();
    let nodes = image.nodes();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let rules = image.rules(topic, partition);
            let mut live = rules.in_sync(&nodes);
            // Commits also wait for a member that is still catching up.
            if !live.contains(&node) && rules.live_isr(&nodes).contains(&node) {
                live.push(node);
            }
            let is_needed_after_move = partition.reassignment.as_ref().is_some_and(
                |metadata::Reassignment { to, .. }| {
                    to.contains(&node)
                        && to.len() <= image.min_insync_replicas(&topic.configs, to.len())
                },
            );
            if is_needed_after_move && image.is_live(node) {
                found.push(Obstacle {
                    subject: format!("{}-{index}", topic.name),
                    message: "it needs this node as soon as its move ends".to_owned(),
                });
                continue;
            }
            if !live.contains(&node) {
                continue;
            }
            let keeping_up = live.iter().filter(|n| **n != node && !impaired.contains(n));
            let (left, needed) = (keeping_up.count(), rules.min_isr());
            let name = &topic.name;
            let message = if partition.replicas.len() == 1 {
                format!(
                    "it is on this node only; run chronosctl cluster replicate {name}, if there are other nodes"
                )
            } else if live.len() == 1 {
                "no other replica is in sync".to_owned()
            } else if live
                .iter()
                .all(|other| *other == node || partition.damaged.contains(other))
            {
                "the other replicas in sync are damaged".to_owned()
            } else if live
                .iter()
                .all(|other| rules.awaits_ids(*other) == (*other != node))
            {
                "the other replicas in sync have not copied its message ids yet".to_owned()
            } else if left < needed && live.len() >= needed {
                let which = if left + 1 < live.len() {
                    "that keep up"
                } else {
                    "in sync"
                };
                format!("replicas {which} would be {left}, and min.insync.replicas is {needed}")
            } else {
                continue;
            };
            found.push(Obstacle {
                subject: format!("{name}-{index}"),
                message,
            });
        }
    }
    found
}

/// Returns a reason not to stop a node if the right clocks would lose their majority. A node that started then could not tell the time.
pub fn of_clocks(image: &Image, wrong_clocks: &BTreeSet<NodeId>, node: NodeId) -> Option<Obstacle> {
    let left = image.live_brokers().filter(|(id, _)| *id != node);
    let (wrong, right): (Vec<_>, Vec<_>) = left.partition(|(id, _)| wrong_clocks.contains(id));
    let (first, _) = wrong.first()?;
    (image.is_live(node) && right.len() <= wrong.len()).then(|| Obstacle {
        subject: String::new(),
        message: format!(
            "the clock of node {first} is wrong, and the right clocks would have no majority; synchronize it first"
        ),
    })
}

fn of_metadata(
    image: &Image,
    members: &Members,
    impaired: &BTreeSet<NodeId>,
    node: NodeId,
) -> Option<Obstacle> {
    let is_live = |id: &&NodeId| image.is_live(**id);
    let live = members.voters.values().filter(is_live);
    let others: Vec<&NodeId> = live.filter(|id| **id != node).collect();
    let left = others.iter().filter(|id| !impaired.contains(id)).count();
    let state = if left < others.len() {
        "work together; chronosctl cluster health says why"
    } else {
        "be alive"
    };
    let (all, votes) = (
        members.voters.len(),
        members.voters.values().any(|id| *id == node),
    );
    (votes && left <= all / 2).then(|| Obstacle {
        subject: String::new(),
        message: format!(
            "no topic could be created or get another leader: {left} of the {all} nodes that vote on the metadata would {state}"
        ),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use common::units::TopicId;
    use metadata::Command;

    use super::*;

    /// Returns nodes of which the `fenced` one is lost, and a topic with these replicas.
    fn image(fenced: NodeId, replicas: Vec<NodeId>) -> Image {
        let mut image = Image::of_three_nodes(&[fenced]);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![replicas],
            configs: BTreeMap::from([("min.insync.replicas".into(), "2".into())]),
        });
        image
    }

    fn subjects(image: &Image, node: NodeId) -> Vec<String> {
        subjects_with(image, &BTreeSet::new(), node)
    }

    fn subjects_with(image: &Image, impaired: &BTreeSet<NodeId>, node: NodeId) -> Vec<String> {
        let members = Members {
            voters: BTreeMap::from([(1, NodeId(1)), (2, NodeId(2)), (3, NodeId(3))]),
            ..Members::default()
        };
        let found = obstacles(image, &members, impaired, node).into_iter();
        found.map(|obstacle| obstacle.subject).collect()
    }

    #[test]
    fn one_of_three_nodes_can_stop() {
        assert_eq!(
            subjects(
                &image(NodeId(0), vec![NodeId(1), NodeId(2), NodeId(3)]),
                NodeId(1)
            ),
            [""; 0]
        );
        assert_eq!(
            subjects(&image(NodeId(0), vec![NodeId(1)]), NodeId(2)),
            [""; 0]
        );
    }

    #[test]
    fn a_node_that_lags_counts_neither_for_the_majority_nor_as_in_sync() {
        let image = image(NodeId(0), vec![NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(
            subjects_with(&image, &[NodeId(3)].into(), NodeId(2)),
            ["", "t-0"]
        );
        assert_eq!(
            subjects_with(&image, &[NodeId(3)].into(), NodeId(3)),
            [""; 0]
        );
    }

    #[test]
    fn only_the_node_with_the_wrong_clock_can_stop() {
        let image = image(NodeId(0), vec![NodeId(1)]);
        let objects = [NodeId(1), NodeId(2), NodeId(3)]
            .map(|node| of_clocks(&image, &[NodeId(2)].into(), node).is_some());
        assert_eq!(objects, [true, false, true]);
    }

    #[test]
    fn the_only_target_of_a_move_cannot_stop() {
        let mut image = image(NodeId(0), vec![NodeId(1)]);
        let topic = std::sync::Arc::make_mut(image.topics.get_mut("t").unwrap());
        topic.partitions[0].replicas = vec![NodeId(1), NodeId(3)];
        topic.partitions[0].reassignment = Some([vec![NodeId(1)], vec![NodeId(3)]].into());
        assert_eq!(subjects(&image, NodeId(3)), ["t-0"]);
        assert_eq!(subjects(&image, NodeId(2)), [""; 0]);
    }

    #[test]
    fn a_node_that_is_needed_cannot_stop() {
        assert_eq!(
            subjects(&image(NodeId(0), vec![NodeId(1)]), NodeId(1)),
            ["t-0"]
        );
        assert_eq!(
            subjects(&image(NodeId(0), vec![NodeId(1), NodeId(2)]), NodeId(1)),
            ["t-0"]
        );
        assert_eq!(
            subjects(
                &image(NodeId(3), vec![NodeId(1), NodeId(2), NodeId(3)]),
                NodeId(1)
            ),
            ["", "t-0"]
        );
        assert_eq!(
            subjects(
                &image(NodeId(3), vec![NodeId(1), NodeId(2), NodeId(3)]),
                NodeId(3)
            ),
            [""; 0],
            "it is lost"
        );
    }
}
