//! Describes the partitions whose replicas change.

use std::sync::Arc;

use cluster::{PartitionId, ReplicaBehind};
use metadata::{Image, PartitionState, Topic};
use proto::admin::v1 as pb;

use crate::{Broker, diagnostics::report};

/// The most partitions of a response.
const LISTED_MAX: usize = 1_000;

/// Returns the partitions whose replicas change, and how far the new replicas are.
pub(super) async fn list(broker: &Arc<Broker>) -> pb::ListReassignmentsResponse {
    let image = broker.metadata.image();
    let reports = report::of_nodes(broker, &image, None).await;
    let reports = reports.into_values().flatten();
    let behind: Vec<ReplicaBehind> = reports.flat_map(|report| report.behind).collect();
    let mut reassignments = under_way(&image, &behind, |_| true);
    let total = i32::try_from(reassignments.len()).unwrap_or(i32::MAX);
    reassignments.truncate(LISTED_MAX);
    pb::ListReassignmentsResponse {
        reassignments,
        total,
    }
}

/// Returns those of the `wanted` partitions whose replicas change.
pub(super) fn under_way(
    image: &Image,
    behind: &[ReplicaBehind],
    wanted: impl Fn(PartitionId) -> bool,
) -> Vec<pb::Reassignment> {
    let mut found = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let Some((_, to)) = &partition.reassignment else {
                continue;
            };
            if wanted((topic.id, index)) {
                found.push(pb::Reassignment {
                    topic: topic.name.clone(),
                    partition: index,
                    replicas: to.clone(),
                    copies: copies(image, behind, topic, (index, partition), to),
                });
            }
        }
    }
    found
}

fn copies(
    image: &Image,
    behind: &[ReplicaBehind],
    topic: &Topic,
    (index, partition): (i32, &PartitionState),
    to: &[i32],
) -> Vec<pb::ReplicaCopy> {
    let in_sync = image.live_isr(partition);
    let is_live = |node: i32| image.is_live(node);
    let missing = to.iter().filter(|node| !in_sync.contains(node));
    let copy = |node: &i32| {
        let is_this = |replica: &&ReplicaBehind| {
            (replica.topic, replica.partition, replica.node) == (topic.id, index, *node)
        };
        let waits_for = if !is_live(*node) {
            format!("node {node} is lost")
        } else if partition.leader < 0 {
            "the partition has no leader".to_owned()
        } else {
            String::new()
        };
        pb::ReplicaCopy {
            node_id: *node,
            records_behind: behind.iter().find(is_this).map(|replica| replica.records),
            waits_for,
        }
    };
    missing.map(copy).collect()
}
