//! Finds the moves that would delete whole replicas of a partition, and keep one that may not be whole. A lost or damaged replica can stay in
//! sync, so the controller would not copy it again.

use metadata::{Image, Topic};

use super::report::{Reports, is_damaged};

/// Returns why a partition must not move to the nodes `to`; with `None`, why it must not return to its replicas before the move under way.
///
/// If it gets fewer replicas than before, all that stay must be whole. If it loses a replica and copies no new one, one whole replica in sync is enough.
pub fn refusal(
    image: &Image,
    reports: &Reports,
    (topic, index): (&Topic, i32),
    to: Option<&[i32]>,
) -> Option<String> {
    let (name, partition) = (&topic.name, image.partition((topic.id, index))?);
    let to = to.or(partition
        .reassignment
        .as_ref()
        .map(|(from, _)| from.as_slice()))?;
    let fault = |node: &i32| {
        let fault = if !image.is_live(*node) {
            "is lost"
        } else if !reports.get(node).is_some_and(Result::is_ok) {
            "does not respond"
        } else if partition.offline.contains(node) || is_damaged(reports, *node, name, index) {
            "has a damaged log"
        } else {
            return None;
        };
        Some(format!(
            "node {node} {fault}, so {name}-{index} may need its other replicas; keep another node"
        ))
    };
    let kept = || to.iter().filter(|node| partition.replicas.contains(node));
    let only_deletes = kept().count() == to.len() && to.len() < partition.replicas.len();
    let keeps_whole = kept().any(|node| partition.isr.contains(node) && fault(node).is_none());
    let is_at_risk = to.len() < partition.replica_count() || (only_deletes && !keeps_whole);
    kept().find_map(fault).filter(|_| is_at_risk)
}
