//! Finds the moves that would delete whole replicas of a partition, and keep one that may not be whole. A lost or damaged replica can stay in
//! sync, so the controller would not copy it again.

use metadata::{Image, Topic};

use super::report::{Reports, is_damaged};

/// Returns why a partition must not move to the nodes `to`: they are fewer than it has, and one that keeps its replica is lost or damaged.
pub fn refusal(
    image: &Image,
    reports: &Reports,
    (topic, index): (&Topic, i32),
    to: &[i32],
) -> Option<String> {
    let (name, partition) = (&topic.name, image.partition((topic.id, index))?);
    if to.len() >= partition.replica_count() {
        return None;
    }
    let mut kept = to.iter().filter(|node| partition.replicas.contains(node));
    kept.find_map(|node| {
        let fault = if !image.is_live(*node) {
            "is lost"
        } else if partition.offline.contains(node) || is_damaged(reports, *node, name, index) {
            "has a damaged log"
        } else {
            return None;
        };
        Some(format!(
            "node {node} {fault}, so {name}-{index} may need its other replicas; keep another node"
        ))
    })
}
