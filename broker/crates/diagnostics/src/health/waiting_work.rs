//! Reports work that needs an operator: records that hold retention back, and records that were given up without dead letters.

use std::{collections::BTreeMap, sync::Arc};

use partition::{Partition, Protector};
use serde::{Deserialize, Serialize};

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// The most readers that a node reports.
const REPORTED_MAX: usize = 100;

/// The expired records of a topic that a node keeps for a reader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HeldBackTopic {
    /// The name of the topic.
    pub topic: String,
    /// The reader.
    pub by: Protector,
    /// The size of the segments. Other readers can need the same ones.
    pub bytes: u64,
}

impl HeldBackTopic {
    /// Returns the readers that hold the retention of these partitions back.
    pub fn all(partitions: &[Arc<Partition>]) -> Vec<Self> {
        let mut all = Self::sum(partitions.iter().flat_map(|partition| {
            let held_back = partition.held_back();
            held_back.by.into_iter().map(move |by| Self {
                topic: partition.topic.to_string(),
                by,
                bytes: held_back.bytes,
            })
        }));
        all.truncate(REPORTED_MAX);
        all
    }

    /// Adds up the parts of each topic and reader. The largest sum comes first.
    fn sum(parts: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut sums = BTreeMap::<_, u64>::new();
        for Self { topic, by, bytes } in parts {
            *sums.entry((topic, by)).or_default() += bytes;
        }
        let sums = sums
            .into_iter()
            .map(|((topic, by), bytes)| Self { topic, by, bytes });
        let mut sums: Vec<_> = sums.collect();
        sums.sort_by_key(|sum| std::cmp::Reverse(sum.bytes));
        sums
    }

    /// Returns the command that ends the protection, and discards the work.
    pub fn command(&self) -> String {
        match &self.by {
            Protector::ForwardJob(id) => format!("chronosctl forward stop {id} --force"),
            Protector::ShareGroup(id) if !id.is_empty() => {
                format!("chronosctl group delete {}", id.escape_debug())
            }
            Protector::DeadLetters => format!("chronosctl dlq purge {}", self.topic),
            _ => format!("chronosctl topic trim {}", self.topic),
        }
    }

    fn describe(&self) -> String {
        format!(
            "retention keeps {} expired bytes of {} for {}; finish that work, or discard it with {}",
            self.bytes,
            self.topic,
            self.by,
            self.command()
        )
    }
}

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
