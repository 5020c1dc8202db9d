//! Decides whether a node with an empty data folder may join.

use crate::metadata::Image;

/// Returns why the node may not join yet.
pub(super) fn check(image: &Image, node: i32) -> Result<(), String> {
    let known = image.brokers.get(&node).and_then(|b| b.member.as_ref());
    if let Some(alive) = known.filter(|member| !member.fenced) {
        return Err(format!(
            "node {node} is alive at {}; give each node its own node.id",
            alive.address
        ));
    }
    // The disk may only not be mounted. After the node has joined, its real folder would be refused as an old copy.
    let topics = image.topics.values().filter(|topic| !topic.internal);
    let mut only_here =
        topics.filter(|topic| topic.partitions.iter().any(|p| p.replicas == [node]));
    let Some(first) = only_here.next() else {
        return Ok(());
    };
    let others = match only_here.count() {
        0 => String::new(),
        count => format!(" and of {count} more"),
    };
    Err(format!(
        "the data folder is empty, and node {node} has the only replica of topic {}{others}; start the node with its data folder, or delete such topics if its disk is lost",
        first.name
    ))
}
