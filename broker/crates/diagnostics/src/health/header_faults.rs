//! Reports topics in which headers keep records from consumers: records that are set aside, and copies that are dropped.

use std::{collections::BTreeMap, sync::Arc};

use metadata::Image;
use partition::Partition;
use serde::{Deserialize, Serialize};
use settings::topic_config::COPIED_HEADERS;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// The numbers of records in the partitions that a node leads, by topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HeaderFaults {
    set_aside: BTreeMap<String, u64>,
    dropped_copies: BTreeMap<String, u64>,
}

/// Returns the number of records of a partition that are set aside. Blocks on the disk.
pub fn count_set_aside(image: &Image, partition: &Partition) -> u64 {
    let topic = image.topic_by_id(partition.key.topic);
    partition.set_aside(topic.is_some_and(|topic| topic.header_rules().sets_aside))
}

impl HeaderFaults {
    /// Counts the records of these partitions that were set aside or dropped. Blocks on the disk.
    pub fn of(image: &Image, partitions: &[Arc<Partition>]) -> Self {
        let mut faults = Self::default();
        for partition in partitions {
            add(
                &mut faults.set_aside,
                &partition.topic,
                count_set_aside(image, partition),
            );
            add(
                &mut faults.dropped_copies,
                &partition.topic,
                partition.dropped_copies(),
            );
        }
        faults
    }
}

fn add(counts: &mut BTreeMap<String, u64>, topic: &str, count: u64) {
    if count > 0 {
        *counts.entry(topic.to_owned()).or_default() += count;
    }
}

/// Returns a problem for each such topic. Dropped copies are none if the operator has chosen the topic's setting.
pub(super) fn problems(image: &Image, reports: &Reports) -> Vec<Problem> {
    let total = |of: fn(&HeaderFaults) -> &BTreeMap<String, u64>| {
        let mut total = BTreeMap::new();
        for (topic, count) in reports
            .values()
            .flatten()
            .flat_map(|report| of(&report.header_faults))
        {
            add(&mut total, topic, *count);
        }
        total.into_iter()
    };
    let set_aside = total(|faults| &faults.set_aside).map(|(topic, count)| {
        let why = format!("records with invalid headers are set aside: {count}; see chronosctl schedule list -t {topic} --set-aside");
        problem(Reason::SetAside, topic, why)
    });
    let is_default = |name: &String| {
        image
            .topics
            .get(name)
            .is_some_and(|topic| !topic.configs.contains_key(COPIED_HEADERS))
    };
    let dropped = total(|faults| &faults.dropped_copies).filter(|(topic, _)| is_default(topic));
    let dropped = dropped.map(|(topic, count)| {
        let why = format!(
            "records were dropped because of message ids or deadlines that a consumer has copied: {count}; set {COPIED_HEADERS} of the topic to ignore, or to obey if that is intended"
        );
        problem(Reason::CopiesDropped, topic, why)
    });
    set_aside.chain(dropped).collect()
}
