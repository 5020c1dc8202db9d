//! Watches replicas that copy what they have missed. Those that a move adds do not count: their partitions have all earlier replicas.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use common::units::NodeId;
use metadata::Image;
use tracing::info;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// A throttle is reported if it makes a refill take longer than this.
const REFILL_S_MAX: u64 = 600;

/// Remembers whether the node has been in sync since its start. A later fault must not take all nodes out of a load balancer.
#[derive(Debug, Default)]
pub struct FirstSync(AtomicBool);

impl FirstSync {
    /// Returns a problem until all replicas of the node were in sync at one call. The node must be ready, so that its image is current.
    pub fn check(&self, image: &Image, node: NodeId) -> Option<Problem> {
        if self.0.load(Ordering::Relaxed) {
            return None;
        }
        let partitions = image.topics.values().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |partition| (topic, partition))
        });
        let own: Vec<_> = partitions
            .filter(|(_, partition)| partition.replicas_before_move().contains(&node))
            .collect();
        let behind = own
            .iter()
            .map(|(topic, partition)| image.rules(topic, partition))
            .filter(|rules| {
                !rules.isr.contains(&node) && !rules.isr.is_empty()
                    || rules.leader.is_some()
                        && (rules.is_catching_up(node) || rules.must_copy_ids(node))
            });
        match behind.count() {
            // Only a leader can tell whether a member of the ISR has all records.
            0 if own.iter().any(|(_, partition)| partition.leader.is_none()) => None,
            0 => {
                info!("all replicas of this node are in sync");
                self.0.store(true, Ordering::Relaxed);
                None
            }
            count => Some(problem(
                Reason::NotInSync,
                "",
                format!("{count} replicas of this node are not in sync yet"),
            )),
        }
    }
}

/// Returns the nodes whose replicas stay out of sync for a long time because of a throttle.
pub(super) fn throttled(image: &Image, reports: &Reports) -> impl Iterator<Item = Problem> {
    let mut bytes = BTreeMap::<(NodeId, u64), u64>::new();
    for replica in reports.values().flatten().flat_map(|report| &report.behind) {
        let partition = image.partition((replica.topic, replica.partition));
        if let Some(rate) = replica.throttle
            && image.is_live(replica.node)
            && partition
                .is_some_and(|partition| partition.replicas_before_move().contains(&replica.node))
        {
            *bytes.entry((replica.node, rate)).or_default() += replica.bytes.unsigned_abs();
        }
    }
    bytes.into_iter().filter_map(|((node, rate), bytes)| {
        let seconds = bytes / rate.max(1);
        let why = format!(
            "a throttle of {rate} bytes per second keeps its replicas out of sync for about {} minutes, and longer while producers write; run chronosctl cluster throttle off, or kafka-reassign-partitions --verify if that tool has set it",
            seconds / 60
        );
        (seconds > REFILL_S_MAX).then(|| Problem { node: Some(node), ..problem(Reason::RefillThrottled, "", why) })
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_partition_without_a_leader_proves_nothing() {
        let (mut image, first_sync) = (Image::of_three_nodes(&[]), FirstSync::default());
        image.apply(metadata::Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: common::units::TopicId::from_u128(1),
            assignments: vec![vec![NodeId(1), NodeId(2), NodeId(3)]],
            configs: BTreeMap::new(),
        });
        for (leader, isr, is_ready) in [
            (None, vec![NodeId(1), NodeId(2)], false),
            (None, vec![NodeId(1), NodeId(3)], true),
            (Some(NodeId(1)), vec![NodeId(1), NodeId(2)], false),
            (Some(NodeId(1)), vec![NodeId(1), NodeId(3)], true),
            (Some(NodeId(1)), vec![NodeId(1), NodeId(2)], true),
        ] {
            for partition in image
                .topics
                .values_mut()
                .flat_map(|topic| &mut Arc::make_mut(topic).partitions)
            {
                (partition.leader, partition.isr) = (leader, isr.clone());
            }
            assert_eq!(
                first_sync.check(&image, NodeId(3)).is_none(),
                is_ready,
                "{leader:?} {isr:?}"
            );
        }
    }
}
