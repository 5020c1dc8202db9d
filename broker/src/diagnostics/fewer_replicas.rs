//! Finds the moves that would delete whole replicas of a partition, and keep a damaged one. A damaged replica stays in sync, so the controller
//! would not wait for it.

use cluster::PartitionId;
use metadata::{Image, Topic};

use super::report::{Reports, is_damaged};

/// Returns the replicas that stay if a partition moves to the nodes `to`, and these are fewer than it has.
pub fn kept_of_fewer<'a>(
    image: &'a Image,
    id: PartitionId,
    to: &'a [i32],
) -> impl Iterator<Item = i32> + 'a {
    let partition = image.partition(id).filter(|p| to.len() < p.replica_count());
    let replicas = partition.map_or(&[][..], |p| &p.replicas);
    to.iter().copied().filter(|node| replicas.contains(node))
}

/// Returns why a partition must not move to the nodes `to`, if they are fewer, and one has a damaged log.
pub fn refuse_damaged(
    image: &Image,
    reports: &Reports,
    (topic, index): (&Topic, i32),
    to: &[i32],
) -> Option<String> {
    let offline = &image.partition((topic.id, index))?.offline;
    let node = kept_of_fewer(image, (topic.id, index), to)
        .find(|node| offline.contains(node) || is_damaged(reports, *node, &topic.name, index))?;
    Some(refusal(node, "has a damaged log", topic, index))
}

/// Returns the message for a node with a `fault` that was to keep its replica.
pub fn refusal(node: i32, fault: &str, topic: &Topic, index: i32) -> String {
    let name = &topic.name;
    format!("node {node} {fault}, so {name}-{index} may need its other replicas; keep another node")
}
