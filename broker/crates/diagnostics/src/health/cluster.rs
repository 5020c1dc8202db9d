//! Finds the problems that concern several nodes.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use cluster::{
    ComparisonNeeded, UnjoinedNode,
    layout::{first_without_leader, without_node},
};
use common::units::{NodeId, TopicId};
use metadata::{Image, PartitionState, Topic};
use replication::partition::{ConfiguredPartition, Nodes};

use super::{
    Problem, Reason, agreement, certificates, few_replicas, header_faults, held_twice,
    misplaced_keys, placement, problem, problems_of_links, refills, truncate, waiting_work,
};
use crate::report::{ClockDoubt, NoReport, NodeReport, Reports};

/// If more replicas of a node are not in sync, only their number is shown.
const REPLICAS_SHOWN_MAX: usize = 5;

/// How many records replicas lack, by topic, partition and node.
type Behind = BTreeMap<(TopicId, i32, NodeId), i64>;

/// Returns the problems of the whole cluster, the most severe first.
pub fn problems_of_cluster(
    image: &Image,
    mut reports: Reports,
    unjoined_nodes: Vec<UnjoinedNode>,
    lagging: &BTreeSet<NodeId>,
) -> Vec<Problem> {
    let mut behind = Behind::new();
    for replica in reports.values().flatten().flat_map(|r| &r.behind) {
        let id = (replica.topic, replica.partition, replica.node);
        behind.insert(id, replica.records);
    }
    let stalled = reports
        .values()
        .flatten()
        .flat_map(|r| r.stalled.iter().copied());
    let stalled = stalled.collect();
    let needed_comparisons = reports
        .values()
        .flatten()
        .flat_map(|r| r.needed_comparisons.iter().copied())
        .collect();
    let mut found = lost_nodes(image, &reports);
    // The cause is more useful than the fact that the node does not respond.
    found.retain(|lost| {
        unjoined_nodes
            .iter()
            .all(|outsider| outsider.node != lost.node)
    });
    for cause in problems_of_links(image, &reports, lagging, None) {
        if unjoined_nodes
            .iter()
            .any(|outsider| outsider.node == cause.node)
        {
            continue;
        }
        let is_blocked = cause.reason == Reason::LinkBlocked;
        match found.iter_mut().find(|known| {
            is_blocked && known.reason == Reason::NodeLost && known.node == cause.node
        }) {
            Some(lost) => lost.message = cause.message,
            None => found.push(cause),
        }
    }
    found.extend(
        unjoined_nodes
            .into_iter()
            .map(|UnjoinedNode { node, why }| Problem {
                node,
                ..problem(Reason::NodeLost, "", why)
            }),
    );
    let nodes = image.nodes();
    for topic in image.topics.values() {
        found.extend(few_replicas::problem_of(image, &reports, topic));
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let cluster = Cluster {
                needed_comparisons: &needed_comparisons,
                nodes: &nodes,
                behind: &behind,
                stalled: &stalled,
                image,
            };
            found.extend(cluster.problems(topic, index, partition));
        }
    }
    count_replicas(&mut found);
    found.extend(agreement::problems(image, &reports));
    found.extend(held_twice::problems(image, &reports));
    found.extend(misplaced_keys::problems(image, &reports));
    found.extend(header_faults::problems(image, &reports));
    found.extend(placement::problems(image));
    found.extend(certificates::problems(&reports));
    found.extend(refills::throttled(image, &reports));
    found.extend(paused_deliveries(&reports));
    found.extend(waiting_work::problems(&reports));
    waiting_work::explain_low_disks(&mut reports);
    found.extend(of_single_nodes(reports, &found));
    found.sort_by_key(|problem| Reverse(problem.reason.gravity()));
    truncate(&mut found);
    found
}

fn paused_deliveries(reports: &Reports) -> Option<Problem> {
    let answers = reports
        .iter()
        .filter_map(|(node, report)| Some((*node, report.as_ref().ok()?)));
    let paused = answers
        .clone()
        .filter(|(_, report)| report.deliveries_paused);
    let paused: Vec<NodeId> = paused.map(|(node, _)| node).collect();
    let why = match paused.len() {
        0 => return None,
        count if count == answers.count() => {
            "held records are not delivered; run chronosctl cluster resume-deliveries, or remove schedule.deliveries.paused from the settings".to_owned()
        }
        _ => format!(
            "node {} delivers no held records; remove schedule.deliveries.paused from its settings",
            list(&paused)
        ),
    };
    Some(problem(Reason::DeliveriesPaused, "", why))
}

/// Replaces many replicas of a node that are not in sync by one problem: the node has just started.
fn count_replicas(found: &mut Vec<Problem>) {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    let is_behind = |problem: &Problem| problem.reason == Reason::NotInSync;
    for node in found.iter().filter(|p| is_behind(p)).filter_map(|p| p.node) {
        *counts.entry(node).or_default() += 1;
    }
    counts.retain(|_, count| *count > REPLICAS_SHOWN_MAX);
    found.retain(|p| !is_behind(p) || p.node.is_none_or(|node| !counts.contains_key(&node)));
    found.extend(counts.into_iter().map(|(node, count)| Problem {
        node: Some(node),
        ..problem(
            Reason::NotInSync,
            "",
            format!("{count} of its replicas are not in sync yet"),
        )
    }));
}

/// Returns what is wrong with the time of a node.
fn clock_problem(report: &NodeReport) -> Option<&'static str> {
    match report.clock_doubt {
        Some(ClockDoubt::Disputed) => Some(
            "the clocks that it knows disagree, and none has a majority, so it refuses relative delays and append times, and lets nothing expire; synchronize all clocks, and start or remove a node that is down",
        ),
        Some(ClockDoubt::Unconfirmed) => Some(
            "no other node has confirmed its clock, so retention by time and compaction wait; start the other node, or give it up with chronosctl cluster remove",
        ),
        Some(ClockDoubt::Jumped) => Some(
            "its clock has jumped by over an hour, so for five minutes it delivers by the earlier time, refuses relative delays and append times, and lets nothing expire; if the new time is wrong, correct it now",
        ),
        None => report.clock_is_off.then_some(
            "its clock differs from those of the other nodes, which lead its partitions if they can; synchronize it, for example with chrony",
        ),
    }
}

/// Returns the problems that nodes report about themselves, without those that are already `known`.
fn of_single_nodes(reports: Reports, known: &[Problem]) -> Vec<Problem> {
    let mut seen: BTreeSet<(Reason, String)> = known
        .iter()
        .filter(|problem| !problem.subject.is_empty())
        .map(|problem| (problem.reason, problem.subject.clone()))
        .collect();
    let mut found = Vec::new();
    for (node, report) in reports {
        let Ok(report) = report else { continue };
        if let Some(why) = clock_problem(&report) {
            found.push(Problem {
                node: Some(node),
                ..problem(Reason::ClockDiffers, "", why)
            });
        }
        for problem in report.problems {
            // Every node reports a job that has failed. Damage is of its own replica.
            let id = (problem.reason, problem.subject.clone());
            if problem.subject.is_empty() || problem.reason == Reason::Damaged || seen.insert(id) {
                found.push(Problem {
                    node: Some(node),
                    ..problem
                });
            }
        }
    }
    found
}

/// Returns whether a leader waits for message ids of this node.
fn has_awaited_ids(image: &Image, node: NodeId) -> bool {
    image.topics.values().any(|topic| {
        let mut marked = topic
            .partitions
            .iter()
            .filter(|p| !p.lacking_ids.is_empty());
        marked.any(|p| {
            image
                .rules(topic, p)
                .id_sources(p.leader_id())
                .any(|source| source == node)
        })
    })
}

fn lost_nodes(image: &Image, reports: &Reports) -> Vec<Problem> {
    let can_be_removed = |node| {
        without_node(image, node).is_ok()
            && first_without_leader(image, node).is_none()
            && !has_awaited_ids(image, node)
    };
    let problem = |(id, broker): (&NodeId, &metadata::Broker)| {
        let is_fenced = broker.member.as_ref().is_some_and(|member| member.fenced);
        let address = format!("{}:{}", broker.host, broker.port);
        let why = match reports.get(id) {
            Some(Err(NoReport::Silent)) if can_be_removed(*id) => format!(
                "{address} does not respond; start the node again, or give up its replicas with chronosctl cluster remove {id}"
            ),
            Some(Err(NoReport::Silent)) => format!(
                "{address} does not respond; start the node again, with an empty data folder if its disk is lost"
            ),
            _ if is_fenced => {
                format!("{address} does not serve clients yet; its /readyz says why")
            }
            _ => return None,
        };
        Some(Problem {
            node: Some(*id),
            ..problem(Reason::NodeLost, "", why)
        })
    };
    image.brokers.iter().filter_map(problem).collect()
}

/// Returns why a partition has no leader, and what gives it one.
pub fn why_no_leader(
    partition: &PartitionState,
    nodes: &Nodes,
    needed: Option<ComparisonNeeded>,
) -> String {
    match list(&partition.isr) {
        _ if let Some(node) = partition.survivor => format!(
            "it has no leader, and since the recovery only node {node} has its records. Start that node. If its log is too short, allow unclean elections until it leads, which keeps the rest. Only if the log does not open, also start the node without the folder of the partition, which gives up all records"
        ),
        _ if let [node] = partition.live_isr(nodes)[..] => {
            let others: Vec<_> = partition.isr.iter().copied().filter(|other| *other != node).collect();
            why_not_compared(node, &list(&others), needed)
        }
        isr if isr.is_empty() => "it has no leader, and no replica has all records. Start the nodes of its replicas. If a recovery has found none of them, move it to live nodes".into(),
        isr => format!(
            "it has no leader until node {isr} is alive and has its log; /readyz of a running node says what it lacks"
        ),
    }
}

/// Returns why the only live replica in sync does not lead. `others` are those that are away.
fn why_not_compared(node: NodeId, others: &str, needed: Option<ComparisonNeeded>) -> String {
    let next = match needed {
        Some(ComparisonNeeded::Starting(other)) => {
            format!(
                "Node {other} runs, but is not ready yet; its /readyz says why. If it never gets ready, stop it for 30 s"
            )
        }
        Some(ComparisonNeeded::ShowsLoss) => format!(
            "The log of node {node} may have lost its end, so it does not lead alone. Start another one, with an empty data folder if its disk is lost. If none can start, allow unclean elections until it has a leader"
        ),
        None => format!(
            "Start one. If none runs for 30 s, node {node} leads without that, unless chronosctl cluster health says that its log has lost its end"
        ),
    };
    format!(
        "it has no leader until the log of node {node} was compared with that of another replica in sync ({others}). {next}"
    )
}

/// The state of a partition, from which its problems follow.
struct Cluster<'a> {
    needed_comparisons: &'a BTreeMap<(TopicId, i32), ComparisonNeeded>,
    nodes: &'a Nodes,
    behind: &'a Behind,
    stalled: &'a BTreeSet<(TopicId, i32)>,
    image: &'a Image,
}

impl Cluster<'_> {
    fn problems(&self, topic: &Topic, index: i32, partition: &PartitionState) -> Vec<Problem> {
        let rules = self.image.rules(topic, partition);
        let live = rules.in_sync(self.nodes);
        let name = format!("{}-{index}", topic.name);
        if !live.contains(&partition.leader_id()) {
            let why = why_no_leader(
                partition,
                self.nodes,
                self.needed_comparisons.get(&(topic.id, index)).copied(),
            );
            return vec![problem(Reason::PartitionOffline, name, why)];
        }
        let mut found = Vec::new();
        if partition.unproven.contains(&partition.leader_id()) {
            let why = "it leads with a log that was not compared after its start, because no other replica in sync has returned";
            found.push(Problem {
                node: partition.leader,
                ..problem(Reason::NotInSync, name.as_str(), why)
            });
        }
        if live.len() < rules.min_isr() {
            let why = format!(
                "{} in sync, but min.insync.replicas is {}: producers with acks=all are refused, and held records wait",
                replicas(live.len()),
                rules.min_isr()
            );
            found.push(problem(Reason::UnderMinIsr, name.as_str(), why));
        } else if self.stalled.contains(&(topic.id, index)) {
            let why = format!(
                "fewer than {} replicas keep up with node {}, which is min.insync.replicas: producers with acks=all and held records wait; check the disks and links of the others",
                rules.min_isr(),
                partition.leader_id()
            );
            found.push(problem(Reason::UnderMinIsr, name.as_str(), why));
        }
        found.extend(lacking_ids(&rules, &live, &name));
        let lacks =
            |node: &NodeId| !live.contains(node) && partition.replicas_before_move().contains(node);
        // The replicas of lost nodes are reported with their node.
        let is_live = |node: &NodeId| self.nodes.get(node).is_some_and(|node| !node.fenced);
        for node in &partition.replicas {
            if lacks(node) && is_live(node) {
                let records = self.behind.get(&(topic.id, index, *node));
                let why = match records {
                    Some(records) => {
                        format!("its replica is not in sync: it lacks {records} records")
                    }
                    None => "its replica is not in sync yet".to_owned(),
                };
                found.push(Problem {
                    node: Some(*node),
                    ..problem(Reason::NotInSync, name.as_str(), why)
                });
            }
        }
        found
    }
}

/// Returns the replicas that are `in_sync`, and wait for message ids. A move reports the followers that it adds.
fn lacking_ids(partition: &ConfiguredPartition, in_sync: &[NodeId], name: &str) -> Vec<Problem> {
    let waiting = in_sync.iter().filter(|node| partition.awaits_ids(**node));
    let problem_of = |node: &NodeId| {
        let (reason, why) = if partition.leader == Some(*node) {
            let sources = list(&partition.id_sources(*node).collect::<Vec<_>>());
            let why = format!(
                "records with message ids are refused, and retention waits, until node {sources} is in sync: the leader lacks the ids of removed records. Start that node. If it is lost for good, stop the producers, and set chronos.dedup.window.ms=0 for the topic until this problem is gone"
            );
            (Reason::UnderMinIsr, why)
        } else if partition.replicas_before_move().contains(node) {
            let why = "its replica has not copied the message ids of removed records yet";
            (Reason::NotInSync, why.to_owned())
        } else {
            return None;
        };
        Some(Problem {
            node: Some(*node),
            ..problem(reason, name, why)
        })
    };
    waiting.filter_map(problem_of).collect()
}

fn replicas(count: usize) -> String {
    match count {
        1 => "1 replica is".into(),
        _ => format!("{count} replicas are"),
    }
}

fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    nodes.join(" or ")
}

#[cfg(test)]
mod tests {
    use cluster::ReplicaBehind;
    use metadata::Command;

    use super::*;

    /// Returns three nodes, of which the last is lost, and topics with these replicas.
    fn image(topics: &[(&str, Vec<NodeId>)]) -> Image {
        let mut image = Image::of_three_nodes(&[NodeId(3)]);
        for ((name, replicas), id) in topics.iter().zip(1..) {
            image.apply(Command::CreateTopic {
                header_version: metadata::HeaderVersion::FIRST,
                name: (*name).into(),
                topic_id: TopicId::from_u128(id),
                assignments: vec![replicas.clone()],
                configs: BTreeMap::from([("min.insync.replicas".into(), "2".into())]),
            });
        }
        image
    }

    fn found(image: &Image, reports: Reports) -> Vec<(Reason, String)> {
        let problems =
            problems_of_cluster(image, reports, Vec::new(), &BTreeSet::new()).into_iter();
        problems.map(|p| (p.reason, p.subject)).collect()
    }

    #[test]
    fn a_lost_node_and_what_follows_from_it_are_reported() {
        let image = image(&[
            ("alone", vec![NodeId(3)]),
            ("one", vec![NodeId(1)]),
            ("three", vec![NodeId(1), NodeId(2), NodeId(3)]),
            ("two", vec![NodeId(2), NodeId(3)]),
        ]);
        let subject = |reason, name: &str| (reason, name.to_owned());
        let expected = [
            subject(Reason::PartitionOffline, "alone-0"),
            subject(Reason::UnderMinIsr, "two-0"),
            subject(Reason::NodeLost, ""),
            subject(Reason::OneReplica, "alone"),
            subject(Reason::OneReplica, "one"),
        ];
        assert_eq!(found(&image, Reports::new()), expected);
    }

    #[test]
    fn members_that_do_not_keep_up_do_not_count_as_in_sync() {
        let image = image(&[("t", vec![NodeId(1), NodeId(2)])]);
        let report = NodeReport {
            stalled: [(image.topics["t"].id, 0)].into(),
            ..NodeReport::default()
        };
        let stalled = (Reason::UnderMinIsr, "t-0".to_owned());
        assert!(!found(&image, Reports::new()).contains(&stalled));
        assert!(found(&image, Reports::from([(NodeId(1), Ok(report))])).contains(&stalled));
    }

    #[test]
    fn a_replica_that_lacks_records_is_reported_with_their_number() {
        let mut image = image(&[("t", vec![NodeId(1), NodeId(2)])]);
        let topic = std::sync::Arc::make_mut(image.topics.get_mut("t").unwrap());
        topic.partitions[0].isr = vec![NodeId(1)];
        topic.configs.clear();
        let report = NodeReport {
            behind: vec![ReplicaBehind {
                throttle: None,
                topic: topic.id,
                partition: 0,
                node: NodeId(2),
                records: 7,
                bytes: 0,
            }],
            clock_is_off: true,
            ..NodeReport::default()
        };
        let problems = problems_of_cluster(
            &image,
            Reports::from([(NodeId(1), Ok(report))]),
            Vec::new(),
            &BTreeSet::new(),
        );
        let lacks = problems.iter().find(|p| p.reason == Reason::NotInSync);
        let lacks = lacks.unwrap();
        assert_eq!(
            (lacks.node, lacks.subject.as_str()),
            (Some(NodeId(2)), "t-0")
        );
        assert!(lacks.message.contains("7 records"), "{}", lacks.message);
        let clock = problems.iter().find(|p| p.reason == Reason::ClockDiffers);
        assert_eq!(clock.unwrap().node, Some(NodeId(1)));
    }
}
