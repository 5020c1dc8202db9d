//! Metrics of partitions that lack replicas or a leader.

use std::collections::BTreeSet;

use common::units::{NodeId, TopicId};
use metadata::Image;
use prometheus::IntGauge;

use crate::register::Register;

#[derive(Debug)]
pub(super) struct ReplicaMetrics {
    under_replicated: IntGauge,
    under_min_isr: IntGauge,
    without_leader: IntGauge,
    lacking_ids: IntGauge,
}

impl ReplicaMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            under_replicated: r.gauge(
                "chronos_cluster_under_replicated_partitions",
                "Partitions that this node leads, and of which a replica is not in sync. Replicas that are being added do not count.",
            )?,
            under_min_isr: r.gauge(
                "chronos_cluster_under_min_isr_partitions",
                "Partitions that this node leads, and of which fewer replicas keep up than min.insync.replicas.",
            )?,
            without_leader: r.gauge(
                "chronos_cluster_leaderless_partitions",
                "Partitions of the whole cluster that have no leader.",
            )?,
            lacking_ids: r.gauge(
                "chronos_cluster_replicas_lacking_message_ids",
                "Replicas of this node that lack message ids of records that were removed. They copy them from the leader, and until then lead only if no other can.",
            )?,
        })
    }

    pub(super) fn update(&self, image: &Image, node: NodeId, stalled: &BTreeSet<(TopicId, i32)>) {
        let counts = Counts::of(image, node, stalled);
        self.under_replicated.set(counts.under_replicated);
        self.under_min_isr.set(counts.under_min_isr);
        self.without_leader.set(counts.without_leader);
        self.lacking_ids.set(counts.lacking_ids);
    }
}

/// The values of [`ReplicaMetrics`].
#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    under_replicated: i64,
    under_min_isr: i64,
    without_leader: i64,
    lacking_ids: i64,
}

impl Counts {
    fn of(image: &Image, node: NodeId, stalled: &BTreeSet<(TopicId, i32)>) -> Self {
        let nodes = image.nodes();
        let mut counts = Self::default();
        for topic in image.topics.values() {
            for (index, partition) in (0i32..).zip(&topic.partitions) {
                counts.lacking_ids +=
                    i64::from(partition.replicas_lacking_ids().any(|id| id == node));
                let rules = image.rules(topic, partition);
                let in_sync = rules.in_sync(&nodes);
                if !in_sync.contains(&partition.leader_id()) {
                    counts.without_leader += 1;
                } else if partition.leader == Some(node) {
                    let is_stalled = stalled.contains(&(topic.id, index));
                    counts.under_replicated +=
                        i64::from(is_stalled || in_sync.len() < partition.replica_count());
                    counts.under_min_isr +=
                        i64::from(is_stalled || in_sync.len() < rules.min_isr());
                }
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use metadata::Command;

    use super::*;

    #[test]
    fn each_node_counts_what_it_leads_and_what_nobody_leads() {
        let mut image = Image::of_three_nodes(&[NodeId(3)]);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![
                vec![NodeId(1), NodeId(2)],
                vec![NodeId(1), NodeId(2), NodeId(3)],
                vec![NodeId(1), NodeId(3)],
                vec![NodeId(3)],
            ],
            configs: BTreeMap::from([("min.insync.replicas".into(), "2".into())]),
        });
        let counts = |under_replicated, under_min_isr| Counts {
            under_replicated,
            under_min_isr,
            without_leader: 1,
            lacking_ids: 0,
        };
        assert_eq!(Counts::of(&image, NodeId(1), &[].into()), counts(2, 1));
        assert_eq!(Counts::of(&image, NodeId(2), &[].into()), counts(0, 0));
        let stalled = [(TopicId::from_u128(1), 0)].into();
        assert_eq!(Counts::of(&image, NodeId(1), &stalled), counts(3, 2));
    }
}
