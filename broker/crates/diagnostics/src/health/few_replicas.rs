//! Finds topics that have fewer replicas than the cluster could give them.

use cluster::layout::{REPLICAS, planned_replicas, replicas_max};
use metadata::{Image, PartitionState, Topic};
use settings::{DEFAULT_REPLICAS, MIN_INSYNC};

use super::{Problem, Reason, problem};
use crate::report::{NodeReport, Reports};

/// Reports a topic with one replica if there is another node, and a topic with two if there is a third.
///
/// Two replicas count as a choice if the topic has its own `min.insync.replicas`, or if `default.replication.factor` is 2.
pub(super) fn problem_of(image: &Image, reports: &Reports, topic: &Topic) -> Option<Problem> {
    // Internal topics get their replicas automatically.
    if topic.internal {
        return None;
    }
    let not_moving = topic.partitions.iter().filter(|p| p.reassignment.is_none());
    let name = topic.name.as_str();
    let defaults_to_two = |report: &NodeReport| {
        let value = report.settings.shared.get(DEFAULT_REPLICAS);
        value.is_some_and(|value| value == "2")
    };
    let is_chosen = || {
        topic.configs.contains_key(MIN_INSYNC) || reports.values().flatten().any(defaults_to_two)
    };
    let awaits_copy = |p: &PartitionState| {
        p.isr.len() == 1 && p.replica_count() == 1 && planned_replicas(p).len() > 1
    };
    if topic.partitions.iter().any(awaits_copy) {
        let why = "it is on one node only until a copy is in sync; see chronosctl cluster moves";
        return Some(problem(Reason::OneReplica, name, why));
    }
    match not_moving.map(|partition| partition.replicas.len()).min()? {
        1 if image.live_brokers().nth(1).is_some() => {
            let why = format!("it is on one node only; run chronosctl cluster replicate {name}");
            Some(problem(Reason::OneReplica, name, why))
        }
        2 if replicas_max(image) == REPLICAS && !is_chosen() => {
            let why = format!(
                "it has two replicas, so while a node is lost, records are on one disk only or are refused; run chronosctl cluster replicate {name}, or keep two by setting min.insync.replicas for the topic"
            );
            Some(problem(Reason::TwoReplicas, name, why))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use std::collections::BTreeMap;

    use common::units::TopicId;
    use metadata::Command;

    use super::*;

    fn reason(lost: &[NodeId], own: &[(&str, &str)], default_replicas: &str) -> Option<Reason> {
        let mut image = Image::of_three_nodes(lost);
        image.apply(Command::CreateTopic {
            header_version: metadata::HeaderVersion::FIRST,
            name: "t".into(),
            topic_id: TopicId::from_u128(1),
            assignments: vec![
                vec![NodeId(1), NodeId(2), NodeId(3)],
                vec![NodeId(1), NodeId(2)],
            ],
            configs: own
                .iter()
                .map(|(k, v)| ((*k).into(), (*v).into()))
                .collect(),
        });
        let mut report = NodeReport::default();
        report.settings.shared =
            BTreeMap::from([(DEFAULT_REPLICAS.into(), default_replicas.into())]);
        let reports = Reports::from([(NodeId(1), Ok(report))]);
        problem_of(&image, &reports, &image.topics["t"]).map(|problem| problem.reason)
    }

    #[test]
    fn two_replicas_on_three_live_nodes_are_reported_unless_they_are_chosen() {
        assert_eq!(reason(&[], &[], ""), Some(Reason::TwoReplicas));
        assert_eq!(reason(&[NodeId(3)], &[], ""), None);
        assert_eq!(reason(&[], &[(MIN_INSYNC, "1")], ""), None);
        assert_eq!(reason(&[], &[], "2"), None);
    }
}
