//! Reports topics in which a cancel or a replacement can reach another partition than the record of its schedule key.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use common::{
    partitioner::{PARTITIONER_SETTING, PartitionerSetting, Partitioners},
    units::{TimestampMs, TopicId},
};
use data_plane::{Broker, key_placements::refuses};
use metadata::{Image, Topic};
use partition::Partition;
use serde::{Deserialize, Serialize};
use settings::topic_config::PARTITION_CHECK;

use super::{Problem, Reason, problem};
use crate::report::Reports;

/// The most topics that get a suggestion.
const SUGGESTIONS_MAX: usize = 100;

/// What a node has noticed in the partitions that it leads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct MisplacedKeys {
    /// The last fault of each topic that has accepted a misplaced record.
    faults: Vec<(TopicId, String)>,
    /// The partitioners that agree with the sampled keys of each topic.
    sampled: BTreeMap<TopicId, Partitioners>,
    /// The topics that hold keyed records from before their last partitions were added.
    grown: BTreeSet<TopicId>,
}

impl MisplacedKeys {
    /// Returns the notes of this node. Blocks on the disk.
    pub fn of(
        broker: &Broker,
        partitions: &[Arc<Partition>],
        sampled: BTreeMap<TopicId, Partitioners>,
    ) -> Self {
        let image = broker.metadata.image();
        let mut grown = BTreeSet::new();
        for partition in partitions {
            let topic = partition.key.topic;
            // Requests for the records report errors of the disk.
            if let Some(grown_ms) = image.topic_by_id(topic).and_then(|topic| topic.grown_ms)
                && !grown.contains(&topic)
                && matches!(
                    partition.holds_key_from_before(TimestampMs(grown_ms)),
                    Ok(true)
                )
            {
                grown.insert(topic);
            }
        }
        Self {
            faults: broker.key_findings.messages(&image),
            sampled,
            grown,
        }
    }
}

fn of_nodes(reports: &Reports) -> impl Iterator<Item = &MisplacedKeys> {
    reports
        .values()
        .flatten()
        .map(|report| &report.misplaced_keys)
}

fn cancel_command(topic: &Topic) -> String {
    format!(
        "chronosctl schedule cancel -t {} -s KEY, which searches all partitions",
        topic.name
    )
}

fn describe_fault(image: &Image, topic: &Topic, fault: &str) -> String {
    let settings = if refuses(image, topic) || image.is_pulled(&topic.name) {
        String::new()
    } else {
        format!(
            "; then set {PARTITIONER_SETTING}=auto, or {PARTITION_CHECK}=false if producers choose partitions themselves"
        )
    };
    format!(
        "{fault}{settings}; cancel the records that were missed with {}",
        cancel_command(topic)
    )
}

/// Returns the problems of all topics.
pub(super) fn problems(image: &Image, reports: &Reports) -> Vec<Problem> {
    let faults = of_nodes(reports).flat_map(|of_node| &of_node.faults);
    let faults: BTreeMap<_, _> = faults.map(|(topic, fault)| (topic, fault)).collect();
    let of_faults = faults.into_iter().filter_map(|(id, fault)| {
        let topic = image.topic_by_id(*id)?;
        Some((topic, describe_fault(image, topic, fault)))
    });
    let grown: BTreeSet<_> = of_nodes(reports)
        .flat_map(|of_node| &of_node.grown)
        .collect();
    let of_growth = grown.into_iter().filter_map(|id| {
        let topic = image.topic_by_id(*id)?;
        let why = format!(
            "partitions were added while records with schedule keys were held, so their cancels and replacements can reach other partitions; until these records are gone, cancel with {}",
            cancel_command(topic)
        );
        Some((topic, why))
    });
    let all = of_faults.chain(of_growth);
    all.map(|(topic, why)| problem(Reason::KeysMisplaced, &topic.name, why))
        .collect()
}

/// Returns a suggestion for each topic from an earlier release that could refuse misplaced records without stopping its producers.
pub fn suggestions(image: &Image, reports: &Reports) -> Vec<String> {
    if !image.learns_partitioners() || reports.values().any(Result::is_err) {
        return Vec::new();
    }
    let mut agreeing = BTreeMap::new();
    for (topic, sampled) in of_nodes(reports).flat_map(|of_node| &of_node.sampled) {
        let of_topic = agreeing.entry(topic).or_insert(Partitioners::ALL);
        *of_topic = *of_topic & *sampled;
    }
    for (topic, _) in of_nodes(reports).flat_map(|of_node| &of_node.faults) {
        agreeing.remove(topic);
    }
    let suggestions = agreeing.into_iter().filter_map(|(id, sampled)| {
        let topic = image.topic_by_id(*id)?;
        let partitioners = sampled.non_empty()?;
        let name = &topic.name;
        let is_unprotected = topic.partitioner_setting() == PartitionerSetting::Any
            && !topic.configs.contains_key(PARTITIONER_SETTING)
            && !image.is_pulled(name);
        is_unprotected.then(|| format!(
            "{name}: the schedule keys fit the partitioner {partitioners}; to refuse cancels that would miss, run chronosctl topic alter {name} -c {PARTITIONER_SETTING}=auto"
        ))
    });
    suggestions.take(SUGGESTIONS_MAX).collect()
}
