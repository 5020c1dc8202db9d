//! Decides whether a node with an empty data folder may join.

use std::collections::BTreeSet;

use common::units::NodeId;
use metadata::{Image, Topic};
use partition::{how_to_give_up, waits_for_replica};

use crate::controller::decisions::PartitionId;

/// The most topics that a refusal names.
const NAMED_MAX: usize = 10;

/// Returns why the node may not join yet.
pub(crate) fn check(image: &Image, node: NodeId) -> Result<(), String> {
    let known = image.brokers.get(&node).and_then(|b| b.member.as_ref());
    if let Some(alive) = known.filter(|member| !member.fenced) {
        return Err(format!(
            "node {node} is alive at {}; give each node its own node.id",
            alive.address
        ));
    }
    check_replicas(image, node)
}

/// Returns why the node may not replace its data folder by an empty one: partitions wait for its replicas.
///
/// The disk may only not be mounted. After the node has registered, its real folder would be refused as an old copy.
pub(crate) fn check_replicas(image: &Image, node: NodeId) -> Result<(), String> {
    let waits = |topic: &Topic| {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| waits_for_replica(image, topic, partition, node))
    };
    let waiting = image.topics.values().filter(|topic| waits(topic));
    let mut names = waiting.map(|topic| topic.name.as_str());
    let named: Vec<&str> = names.by_ref().take(NAMED_MAX).collect();
    let (topics, name) = match (named.as_slice(), names.count()) {
        ([], _) => return Ok(()),
        ([only], _) => (format!("topic {only}"), *only),
        (_, 0) => (format!("the topics {}", named.join(", ")), "TOPIC"),
        (_, more) => (
            format!("the topics {} and {more} more", named.join(", ")),
            "TOPIC",
        ),
    };
    Err(format!(
        "the data folder is empty, and node {node} has the only replica in sync of {topics}; start the node with its data folder; if its disk is lost, {}",
        how_to_give_up(name)
    ))
}

/// Returns those partitions of a node with lost folders that do not wait for its replica. Other replicas may have left the ISR since the node has looked.
pub(crate) fn may_leave_isr(
    image: &Image,
    node: NodeId,
    lost: &BTreeSet<PartitionId>,
) -> BTreeSet<PartitionId> {
    let may_leave = |id: &PartitionId| {
        let found = image.topic_by_id(id.0).zip(image.partition(*id));
        found.is_some_and(|(topic, partition)| !waits_for_replica(image, topic, partition, node))
    };
    lost.iter().copied().filter(may_leave).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use common::units::TopicId;
    use metadata::{CONSUMER_OFFSETS, Command};

    use super::*;
    use crate::controller::decisions::Draft;

    const UNCLEAN: &str = "unclean.leader.election.enable";

    /// Returns the metadata of topics with these replicas, after nodes were lost in this order.
    fn after_losing(lost: &[NodeId], names: &[&str], replicas: &[NodeId]) -> Image {
        let mut image = Image::of_three_nodes(&[]);
        for (id, name) in (1..).zip(names) {
            image.apply(Command::CreateTopic {
                header_version: metadata::HeaderVersion::FIRST,
                name: (*name).into(),
                topic_id: TopicId::from_u128(id),
                assignments: vec![replicas.to_vec()],
                configs: [].into(),
            });
        }
        for node in lost {
            let mut draft = Draft::new(&image, &[]);
            draft.set_fenced(*node, true);
            draft.resign_leaderships(&BTreeSet::from([*node]));
            let change = draft.finish();
            image.apply(Command::ChangeCluster(change));
        }
        image
    }

    fn allow_for_topic(image: &mut Image, name: &str) {
        let topic = Arc::make_mut(image.topics.get_mut(name).unwrap());
        topic.configs.insert(UNCLEAN.into(), "true".into());
    }

    #[test]
    fn a_node_joins_at_once_if_other_replicas_are_in_sync() {
        for replicas in [
            &[NodeId(2), NodeId(3)][..],
            &[NodeId(2), NodeId(3), NodeId(1)],
            &[NodeId(3)],
        ] {
            let image = after_losing(&[NodeId(2)], &["t", CONSUMER_OFFSETS], replicas);
            assert_eq!(check(&image, NodeId(2)), Ok(()), "{replicas:?}");
        }
        let alive = check(&after_losing(&[], &[], &[]), NodeId(2)).unwrap_err();
        assert!(alive.contains("node 2 is alive"), "{alive}");
    }

    #[test]
    fn the_last_replica_in_sync_waits_until_its_records_are_given_up() {
        for name in ["t", CONSUMER_OFFSETS] {
            for replicas in [&[NodeId(2), NodeId(3)][..], &[NodeId(2)]] {
                let mut image = after_losing(&[NodeId(3), NodeId(2)], &[name], replicas);
                let why = check(&image, NodeId(2)).unwrap_err();
                let advice = format!("topic alter {name} -c {UNCLEAN}=true");
                assert!(why.contains(&advice), "{why}");
                assert_eq!(check(&image, NodeId(3)), Ok(()));
                allow_for_topic(&mut image, name);
                assert_eq!(check(&image, NodeId(2)), Ok(()));
            }
        }
    }

    #[test]
    fn a_default_of_the_cluster_does_not_give_up_the_only_replica() {
        for (replicas, may_join) in [(&[NodeId(2), NodeId(3)][..], true), (&[NodeId(2)], false)] {
            let mut image = after_losing(&[NodeId(3), NodeId(2)], &["t"], replicas);
            image.apply(Command::AlterBrokerConfig {
                broker: String::new(),
                changes: [(UNCLEAN.into(), Some("true".into()))].into(),
            });
            assert_eq!(check(&image, NodeId(2)).is_ok(), may_join, "{replicas:?}");
        }
    }

    #[test]
    fn the_last_replica_in_sync_stays_in_the_isr_without_its_folder() {
        let lost = BTreeSet::from([(TopicId::from_u128(1), 0)]);
        let both_in_sync = after_losing(&[], &["t"], &[NodeId(2), NodeId(3)]);
        assert_eq!(may_leave_isr(&both_in_sync, NodeId(2), &lost), lost);
        let last = after_losing(&[NodeId(3)], &["t"], &[NodeId(2), NodeId(3)]);
        assert_eq!(may_leave_isr(&last, NodeId(2), &lost), BTreeSet::new());
    }

    #[test]
    fn a_refusal_names_the_first_topics() {
        let names: Vec<&str> = "a b c d e f g h i j k l".split(' ').collect();
        let why = |count| {
            check(
                &after_losing(&[NodeId(2)], &names[..count], &[NodeId(2)]),
                NodeId(2),
            )
            .unwrap_err()
        };
        assert!(why(2).contains("of the topics a, b; "), "{}", why(2));
        assert!(why(12).contains("i, j and 2 more; "), "{}", why(12));
    }
}
