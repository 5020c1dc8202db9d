//! Logs what a decision of the controller has changed, and why. Partitions with the same change share a line.

use std::collections::BTreeMap;

use common::units::NodeId;
use metadata::{ClusterChange, Image, PartitionState};
use tracing::{debug, info, warn};

/// The event that a decision answers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cause<'a> {
    /// Leaders have proposed ISRs.
    Progress,
    /// The text says what has happened.
    Event(&'a str),
}

/// One difference between two states of a partition. They are logged in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Damaged(NodeId),
    Offline(NodeId),
    Online(NodeId),
    LeftIsr(NodeId),
    JoinedIsr(NodeId),
    Replicas { from: Vec<NodeId>, to: Vec<NodeId> },
    Leader { from: NodeId, to: NodeId },
}

/// The changes of a decision, each with the names and leader epochs of its partitions.
#[derive(Debug)]
pub(super) struct Changes<'a>(BTreeMap<Change, Vec<(&'a str, i32, i32)>>);

impl<'a> Changes<'a> {
    /// Compares a decision with the image from which it was made.
    pub(super) fn of(image: &'a Image, decided: &ClusterChange) -> Self {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for one in &decided.partitions {
            if let Some(topic) = image.topic_by_id(one.topic_id)
                && let Some(before) = image.partition((one.topic_id, one.partition))
            {
                for change in differences(before, &one.state) {
                    let partition = (topic.name.as_str(), one.partition, one.state.leader_epoch);
                    all.entry(change).or_default().push(partition);
                }
            }
        }
        Self(all)
    }

    /// Writes the lines, after the metadata has the decision.
    pub(super) fn log(&self, cause: Cause<'_>) {
        for (change, all) in &self.0 {
            let why = change.why(cause);
            for (topic, partition, leader_epoch) in all {
                debug!(
                    topic,
                    partition,
                    leader_epoch,
                    ?change,
                    why,
                    "a partition has changed"
                );
            }
            let named = all
                .iter()
                .map(|(topic, index, epoch)| format!("{topic}-{index} (epoch {epoch})"));
            let (count, partitions) = (all.len(), telemetry::first_few(named));
            match change {
                Change::Damaged(node) => {
                    warn!(node = node.0, why, count, partitions, "replica is damaged");
                }
                Change::Offline(node) => {
                    warn!(node = node.0, why, count, partitions, "replica is offline");
                }
                Change::Online(node) => {
                    info!(node = node.0, why, count, partitions, "replica is online");
                }
                Change::LeftIsr(node) => {
                    info!(
                        node = node.0,
                        why, count, partitions, "replica left the ISR"
                    );
                }
                Change::JoinedIsr(node) => {
                    info!(
                        node = node.0,
                        why, count, partitions, "replica joined the ISR"
                    );
                }
                Change::Replicas { from, to } => {
                    info!(?from, ?to, why, count, partitions, "replicas changed");
                }
                Change::Leader {
                    from,
                    to: NodeId::NONE,
                } => {
                    warn!(
                        from = from.0,
                        why, count, partitions, "no leader: no replica in sync is available"
                    );
                }
                Change::Leader { from, to } => {
                    info!(
                        from = from.0,
                        to = to.0,
                        why,
                        count,
                        partitions,
                        "leader changed"
                    );
                }
            }
        }
    }
}

impl Change {
    fn why<'a>(&self, cause: Cause<'a>) -> &'a str {
        match (cause, self) {
            (Cause::Event(why), _) => why,
            (Cause::Progress, Self::JoinedIsr(_)) => "it has caught up with the leader",
            (Cause::Progress, Self::LeftIsr(_)) => {
                "it is lost, restarted, offline, damaged, or behind the leader for longer than replica.lag.time.max.ms"
            }
            (Cause::Progress, _) => "the new replicas of a move are in sync",
        }
    }
}

fn differences(before: &PartitionState, after: &PartitionState) -> Vec<Change> {
    // A replica that a move removes has no lines of its own.
    let only_in = |these: &[NodeId], others: &[NodeId]| {
        let is_listed = |node: &NodeId| !others.contains(node) && after.replicas.contains(node);
        these.iter().copied().filter(is_listed).collect::<Vec<_>>()
    };
    let mut changes = Vec::new();
    for (these, others, change) in [
        (
            &after.offline,
            &before.offline,
            Change::Offline as fn(_) -> _,
        ),
        (&before.offline, &after.offline, Change::Online),
        (&after.damaged, &before.damaged, Change::Damaged),
        (&before.isr, &after.isr, Change::LeftIsr),
        (&after.isr, &before.isr, Change::JoinedIsr),
    ] {
        changes.extend(only_in(these, others).into_iter().map(change));
    }
    if before.replicas != after.replicas {
        let (from, to) = (before.replicas.clone(), after.replicas.clone());
        changes.push(Change::Replicas { from, to });
    }
    if before.leader != after.leader {
        let (from, to) = (before.leader_id(), after.leader_id());
        changes.push(Change::Leader { from, to });
    }
    changes
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use common::units::TopicId;
    use metadata::Command;

    use super::*;
    use crate::controller::decisions::Draft;

    #[test]
    fn the_loss_of_a_node_has_a_line_for_each_kind_of_change() {
        let mut image = Image::of_three_nodes(&[]);
        let kinds = [
            vec![NodeId(1), NodeId(2), NodeId(3)],
            vec![NodeId(1), NodeId(3), NodeId(2)],
            vec![NodeId(2), NodeId(3), NodeId(1)],
            vec![NodeId(1)],
        ];
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "orders".into(),
            topic_id: TopicId::from_u128(1),
            assignments: kinds.iter().cycle().take(4_000).cloned().collect(),
            configs: BTreeMap::new(),
        });
        let mut draft = Draft::new(&image, &[]);
        draft.set_fenced(NodeId(1), true);
        draft.resign_leaderships(&BTreeSet::from([NodeId(1)]));
        let Changes(changes) = Changes::of(&image, &draft.finish());
        let counts: Vec<_> = changes.into_iter().map(|(c, all)| (c, all.len())).collect();
        let leader = |to| {
            (
                Change::Leader {
                    from: NodeId(1),
                    to,
                },
                1_000,
            )
        };
        assert_eq!(
            counts,
            [
                (Change::LeftIsr(NodeId(1)), 3_000),
                leader(NodeId::NONE),
                leader(NodeId(2)),
                leader(NodeId(3))
            ]
        );
    }

    #[test]
    fn the_end_of_a_move_is_not_a_replica_that_has_fallen_behind() {
        let mut before = PartitionState::new(vec![NodeId(1), NodeId(2)]);
        before.isr = vec![NodeId(1)];
        let changes = differences(&before, &PartitionState::new(vec![NodeId(2)]));
        let from = vec![NodeId(1), NodeId(2)];
        let to = vec![NodeId(2)];
        let leader = Change::Leader {
            from: NodeId(1),
            to: NodeId(2),
        };
        assert_eq!(
            changes,
            [
                Change::JoinedIsr(NodeId(2)),
                Change::Replicas { from, to },
                leader
            ]
        );
    }
}
