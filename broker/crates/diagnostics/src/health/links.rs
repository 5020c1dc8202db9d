//! Finds blocked and slow links between nodes, and disks that are too slow for an election.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{Impairment, LinkReport};
use common::units::NodeId;
use metadata::Image;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// The advice for slow links and disks.
const RAISE_TIMEOUT: &str =
    "no controller may be elected; raise cluster.election.timeout.ms on all nodes";

/// Returns the problems of the links between all nodes but `without`. `lagging` are the voters that do not confirm the controller's entries.
pub fn problems_of_links(
    image: &Image,
    reports: &Reports,
    lagging: &BTreeSet<NodeId>,
    without: Option<NodeId>,
) -> Vec<Problem> {
    let counts = |node: &NodeId| Some(*node) != without;
    let links: BTreeMap<NodeId, &LinkReport> = reports
        .iter()
        .filter_map(|(node, report)| Some((*node, &report.as_ref().ok()?.links)))
        .filter(|(node, _)| counts(node))
        .collect();
    // A node that has stopped is reported as lost.
    let heard = links.values().flat_map(|links| &links.heard);
    let running: BTreeSet<NodeId> = heard.chain(links.keys()).copied().filter(counts).collect();
    let mut found = blocked(image, &links, &running);
    for (node, links) in &links {
        let slow = links.slow_links.iter().filter(|(other, _)| counts(other));
        if let Some((other, time)) = slow.max_by_key(|(_, time)| **time) {
            let ms = time.as_millis();
            let why =
                format!("a round trip to node {other} takes {ms} ms, so that {RAISE_TIMEOUT}");
            found.push(of_node(Reason::TooSlow, *node, why));
        } else if let Some(ms) = links.slow_vote.map(|time| time.as_millis()) {
            let why = format!(
                "a round trip and the syncs of a vote take {ms} ms, so that {RAISE_TIMEOUT}"
            );
            found.push(of_node(Reason::TooSlow, *node, why));
        }
        if let Some(seconds) = links.hanging_write.map(|time| time.as_secs()) {
            let why = format!(
                "its disk has not finished a write for {seconds} s, so other nodes lead if they can; check the disk"
            );
            found.push(of_node(Reason::TooSlow, *node, why));
        }
    }
    let impaired: BTreeMap<_, _> = links.values().flat_map(|links| &links.impaired).collect();
    for (node, why) in impaired.into_iter().filter(|(node, _)| counts(node)) {
        let (reason, advice) = match why {
            Impairment::LargePacketsLost => (Reason::LinkBlocked, "check the MTU of its network"),
            Impairment::SlowDisk(_) => (Reason::TooSlow, "check the disk"),
            // The report of the caller has this link.
            Impairment::NotCallableBy(_) => continue,
        };
        let why = format!("{why}, so other nodes lead if they can; {advice}");
        found.push(of_node(reason, *node, why));
    }
    for node in lagging.iter().filter(|node| counts(node)) {
        let is_unexplained = found.iter().all(|problem| problem.node != Some(*node));
        if is_unexplained && links.contains_key(node) {
            let why = "it does not confirm changes of the metadata in time, and does not count for a majority; check its link to the controller, and its disk";
            found.push(of_node(Reason::TooSlow, *node, why.into()));
        }
    }
    found
}

/// Returns the calls that do not arrive although their target runs. A node that reaches none of several others is the cause; otherwise the target is.
fn blocked(
    image: &Image,
    links: &BTreeMap<NodeId, &LinkReport>,
    running: &BTreeSet<NodeId>,
) -> Vec<Problem> {
    let address = |node: &NodeId| {
        let member = image.brokers.get(node).and_then(|b| b.member.as_ref());
        member.map_or("", |member| member.address.as_str())
    };
    let mut found = Vec::new();
    let mut callers: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (node, links) in links {
        let targets: Vec<&NodeId> = links.unanswered.intersection(running).collect();
        if targets.len() > 1 && targets.len() + 1 == running.len() {
            let addresses: Vec<&str> = targets.into_iter().map(address).collect();
            let why = format!(
                "it runs, but its calls to {} get no answer; check the firewall and the names on its machine",
                addresses.join(" and ")
            );
            found.push(of_node(Reason::LinkBlocked, *node, why));
            continue;
        }
        for target in targets {
            callers.entry(*target).or_default().push(node.to_string());
        }
    }
    for (node, callers) in callers {
        let why = format!(
            "it runs, but calls of node {} to {} get no answer; check the firewall for this port, and that the nodes share a cluster.secret",
            callers.join(" and "),
            address(&node)
        );
        found.push(of_node(Reason::LinkBlocked, node, why));
    }
    found
}

fn of_node(reason: Reason, node: NodeId, why: String) -> Problem {
    Problem {
        node: Some(node),
        ..problem(reason, "", why)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::report::NodeReport;

    fn links(unanswered: &[NodeId], heard: &[NodeId]) -> LinkReport {
        LinkReport {
            unanswered: unanswered.iter().copied().collect(),
            heard: heard.iter().copied().collect(),
            ..LinkReport::default()
        }
    }

    /// Returns the kinds and nodes of the problems. The first report is that of node 1.
    fn found(
        all: &[LinkReport],
        lagging: &[NodeId],
        without: Option<NodeId>,
    ) -> Vec<(Reason, NodeId)> {
        let report = |links: &LinkReport| {
            Ok(NodeReport {
                links: links.clone(),
                ..NodeReport::default()
            })
        };
        let reports = (1..).map(NodeId).zip(all.iter().map(report)).collect();
        let lagging = lagging.iter().copied().collect();
        let problems = problems_of_links(&Image::of_three_nodes(&[]), &reports, &lagging, without);
        problems
            .iter()
            .map(|p| (p.reason, p.node.unwrap()))
            .collect()
    }

    #[test]
    fn the_node_behind_the_firewall_is_named_for_both_directions() {
        let inward = [
            links(&[NodeId(3)], &[NodeId(2), NodeId(3)]),
            links(&[NodeId(3)], &[NodeId(1), NodeId(3)]),
        ];
        assert_eq!(
            found(&inward, &[NodeId(3)], None),
            [(Reason::LinkBlocked, NodeId(3))]
        );
        let outward = [
            links(&[], &[NodeId(2)]),
            links(&[], &[NodeId(1)]),
            links(&[NodeId(1), NodeId(2)], &[NodeId(1), NodeId(2)]),
        ];
        assert_eq!(
            found(&outward, &[], None),
            [(Reason::LinkBlocked, NodeId(3))]
        );
        assert_eq!(found(&outward, &[], Some(NodeId(3))), []);
    }

    #[test]
    fn a_node_that_has_stopped_is_no_blocked_link() {
        assert_eq!(
            found(
                &[
                    links(&[NodeId(3)], &[NodeId(2)]),
                    links(&[NodeId(3)], &[NodeId(1)])
                ],
                &[NodeId(3)],
                None
            ),
            []
        );
    }

    #[test]
    fn a_cut_between_two_nodes_remains_without_the_third() {
        let pair = [
            links(&[], &[NodeId(2), NodeId(3)]),
            links(&[NodeId(3)], &[NodeId(1)]),
            links(&[NodeId(2)], &[NodeId(1)]),
        ];
        let both = [
            (Reason::LinkBlocked, NodeId(2)),
            (Reason::LinkBlocked, NodeId(3)),
        ];
        assert_eq!(found(&pair, &[], Some(NodeId(1))), both);
        assert_eq!(found(&pair, &[], Some(NodeId(2))), []);
    }

    #[test]
    fn slow_links_slow_disks_and_lagging_voters_are_reported() {
        let mut all = [
            links(&[], &[NodeId(2), NodeId(3)]),
            links(&[], &[NodeId(1), NodeId(3)]),
            links(&[], &[NodeId(1), NodeId(2)]),
        ];
        assert_eq!(found(&all, &[], None), []);
        all[0]
            .slow_links
            .insert(NodeId(2), Duration::from_millis(400));
        all[1].slow_vote = Some(Duration::from_millis(600));
        all[2].hanging_write = Some(Duration::from_secs(9));
        assert_eq!(found(&all, &[], None).len(), 3);
        all[2].hanging_write = None;
        let slow = [1, 2, 3].map(|node| (Reason::TooSlow, NodeId(node)));
        assert_eq!(found(&all, &[NodeId(2), NodeId(3)], None), slow);
    }
}
