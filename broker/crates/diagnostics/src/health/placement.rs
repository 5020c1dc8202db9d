//! Finds nodes that clients cannot tell apart, and partitions that the loss of one rack would harm more than it must.

use std::collections::BTreeMap;

use cluster::layout::in_too_few_racks;
use metadata::Image;
use settings::join_address;

use super::{Problem, Reason, problem};

pub(super) fn problems(image: &Image) -> Vec<Problem> {
    let mut found = same_addresses(image);
    let crowded = in_too_few_racks(image);
    let first = crowded
        .first()
        .and_then(|(topic, index)| Some((image.topic_by_id(*topic)?, index)));
    found.extend(first.map(|(topic, index)| {
        let why = format!(
            "{} partitions, such as {}-{index}, have two replicas in one rack and none in another; run chronosctl cluster rebalance",
            crowded.len(),
            topic.name
        );
        problem(Reason::SameRack, "", why)
    }));
    found
}

/// Compares the first listeners. A further one may be meant only for clients on the node's own machine.
fn same_addresses(image: &Image) -> Vec<Problem> {
    let mut owners = BTreeMap::new();
    let problems = image.live_brokers().filter_map(|(id, broker)| {
        let address = join_address(&broker.host, broker.port);
        let other = owners.insert(address.to_ascii_lowercase(), id)?;
        let why = format!("it advertises {address}, as node {other} does; give each node its own advertised.listeners");
        Some(Problem { node: Some(id), ..problem(Reason::SameAddress, "", why) })
    });
    problems.collect()
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use super::*;

    #[test]
    fn live_nodes_with_one_address_are_reported() {
        let mut image = Image::of_three_nodes(&[NodeId(3)]);
        assert_eq!(problems(&image), []);
        for broker in image.brokers.values_mut() {
            (broker.host, broker.port) = ("localhost".into(), 9092);
        }
        let found: Vec<_> = problems(&image)
            .iter()
            .map(|p| (p.reason, p.node))
            .collect();
        assert_eq!(found, [(Reason::SameAddress, Some(NodeId(2)))]);
    }
}
