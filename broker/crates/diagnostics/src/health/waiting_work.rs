//! Reports work that needs an operator: records that hold retention back, and records that were given up without dead letters.

use std::collections::BTreeMap;

use super::{HeldBackTopic, Problem, Reason, problem};
use crate::report::Reports;

/// Returns a problem for each reader that holds retention back, and for each group that has given records up.
pub(super) fn problems(reports: &Reports) -> Vec<Problem> {
    let reports = || reports.values().flatten();
    let held_back = HeldBackTopic::sum(reports().flat_map(|report| report.held_back.clone()));
    let held_back = (held_back.into_iter()).map(|sum| {
        problem(
            Reason::RetentionHeldBack,
            sum.topic.as_str(),
            sum.describe(),
        )
    });
    let mut given_up = BTreeMap::<_, u64>::new();
    for part in reports().flat_map(|report| &report.given_up) {
        *given_up.entry((&part.topic, &part.group)).or_default() += part.count;
    }
    let given_up = given_up.into_iter().map(|((topic, group), count)| {
        let group = group.escape_debug();
        let why = format!(
            "the share group {group} has given up {count} records without dead letters; run chronosctl group setup {group} with --backoff and --dead-letter-topic, and group seek to run the records again"
        );
        problem(Reason::RecordsGivenUp, topic.as_str(), why)
    });
    held_back.chain(given_up).collect()
}

/// Adds the reader that keeps the most bytes of the cluster to each problem of a low disk. Followers keep what their leaders do.
pub(super) fn explain_low_disks(reports: &mut Reports) {
    let parts = reports
        .values()
        .flatten()
        .flat_map(|report| report.held_back.clone());
    let Some(largest) = HeldBackTopic::sum(parts).into_iter().next() else {
        return;
    };
    let problems = reports
        .values_mut()
        .flatten()
        .flat_map(|report| &mut report.problems);
    for low in problems.filter(|problem| problem.reason == Reason::DiskLow) {
        low.message = format!("{}; {}", low.message, largest.describe());
    }
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;
    use partition::Protector;

    use super::*;
    use crate::report::NodeReport;

    #[test]
    fn a_low_disk_names_the_reader_that_keeps_the_most() {
        let report = |group_bytes| {
            let parts = [
                (Protector::ShareGroup("g".into()), group_bytes),
                (Protector::DeadLetters, 4),
            ];
            NodeReport {
                held_back: parts
                    .map(|(by, bytes)| HeldBackTopic {
                        topic: "t".into(),
                        by,
                        bytes,
                    })
                    .into(),
                problems: vec![problem(Reason::DiskLow, "", "low")],
                ..NodeReport::default()
            }
        };
        let mut reports = Reports::from([(NodeId(1), Ok(report(3))), (NodeId(2), Ok(report(6)))]);
        assert_eq!(problems(&reports).len(), 2);
        explain_low_disks(&mut reports);
        assert_eq!(
            reports[&NodeId(1)].as_ref().unwrap().problems[0].message,
            "low; retention keeps 9 expired bytes of t for records that the share group g has not finished; finish that work, or discard it with chronosctl group delete g"
        );
    }
}
