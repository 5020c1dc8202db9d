//! Describes the partitions whose replicas change.

use std::{collections::HashMap, sync::Arc};

use cluster::{PartitionId, ReplicaBehind};
use common::units::NodeId;
use data_plane::Broker;
use diagnostics::report::{self, NodeReport, Reports, is_damaged};
use metadata::{Image, PartitionState};
use proto::admin::v1 as pb;
use storage::disk::DiskSpace;

use crate::conversions::node_numbers;

/// The most partitions of a response.
const LISTED_MAX: usize = 1_000;

/// Returns the partitions whose replicas change, and how far the new replicas are.
pub(super) async fn list(broker: &Arc<Broker>) -> pb::ListReassignmentsResponse {
    let image = broker.metadata.image();
    let reports = report::of_nodes(broker, &image, None).await;
    let mut reassignments = under_way(&image, &reports, |_| true);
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
    reports: &Reports,
    wanted: impl Fn(PartitionId) -> bool,
) -> Vec<pb::Reassignment> {
    let behind = reports.values().flatten().flat_map(|report| &report.behind);
    let behind: HashMap<_, &ReplicaBehind> = behind
        .map(|b| ((b.topic, b.partition, b.node), b))
        .collect();
    let mut found = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let Some(metadata::Reassignment { from, to }) = partition
                .reassignment
                .as_ref()
                .filter(|_| wanted((topic.id, index)))
            else {
                continue;
            };
            let in_sync = image.live_isr(partition);
            let rules = image.rules(topic, partition);
            let missing = to
                .iter()
                .copied()
                .filter(|node| !in_sync.contains(node) || rules.awaits_ids(*node));
            let lacks = |node: NodeId| behind.get(&(topic.id, index, node));
            let copy = |node: NodeId| pb::ReplicaCopy {
                node_id: node.0,
                records_behind: lacks(node)
                    .map(|replica| replica.records)
                    .or(in_sync.contains(&node).then_some(0)),
                waits_for: if in_sync.contains(&node) {
                    let source = rules.id_sources(partition.leader_id()).next();
                    source.map_or_default(|source| format!("only node {source} has the message ids of removed records; chronosctl cluster health says more"))
                } else if is_damaged(reports, partition.leader_id(), &topic.name, index) {
                    format!(
                        "the log on node {} is damaged, and cannot be copied; chronosctl cluster health says more",
                        partition.leader_id()
                    )
                } else {
                    waits_for(image, reports, partition, node)
                },
            };
            found.push(pb::Reassignment {
                topic: topic.name.clone(),
                partition: index,
                replicas: node_numbers(to),
                previous_replicas: node_numbers(from),
                bytes_to_copy: missing
                    .clone()
                    .filter_map(lacks)
                    .map(|replica| replica.bytes)
                    .sum(),
                copies: missing.map(copy).collect(),
            });
        }
    }
    found
}

/// Returns why the replica of a node cannot copy; empty if it can.
pub(super) fn waits_for(
    image: &Image,
    reports: &Reports,
    partition: &PartitionState,
    node: NodeId,
) -> String {
    let is_full = |report: &NodeReport| {
        let (total, free) = (
            report.disk_bytes.unsigned_abs(),
            report.disk_free_bytes.unsigned_abs(),
        );
        !DiskSpace { total, free }.keeps(1, 0)
    };
    if !image.is_live(node) {
        format!("node {node} is lost")
    } else if partition.leader.is_none() {
        "the partition has no leader".to_owned()
    } else if reports
        .get(&node)
        .is_some_and(|report| report.as_ref().is_ok_and(is_full))
    {
        format!("the disk of node {node} is full")
    } else if partition.offline.contains(&node) {
        format!("the log on node {node} has failed")
    } else {
        String::new()
    }
}
