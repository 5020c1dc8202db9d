//! Describes the settings of a topic, with the values that the leader and the controller use.

use std::collections::BTreeMap;

use common::{
    partitioner::{LEARNED_SETTING, PARTITIONER_SETTING, PartitionerSetting},
    record_defaults::TOMBSTONES_SETTING,
};
use data_plane::Broker;
use metadata::{PartitionState, Topic};
use settings::{ConfigEntry, MIN_INSYNC, source, topic_config};

/// Returns all settings of a topic. If its partitions have different numbers of replicas, the smallest counts.
pub fn describe_topic(broker: &Broker, topic: &Topic) -> Vec<ConfigEntry> {
    let replicas = topic.partitions.iter().map(PartitionState::replica_count);
    let mut entries = describe(broker, &topic.configs, replicas.min().unwrap_or(1));
    // These defaults depend on the topic. As values of its own, tools would copy them to other clusters, or remove them.
    let forgets_ended = !topic.remembers_ended();
    let takes_any = topic.partitioner_setting() == PartitionerSetting::Any;
    let learned = topic.key_placement.learned.join(",");
    for (name, applies, value) in [
        (
            topic_config::COPIED_HEADERS,
            topic.header_rules().obeys_copies,
            "obey",
        ),
        (topic_config::ENDED_SCHEDULES, forgets_ended, "forget"),
        (PARTITIONER_SETTING, takes_any, "any"),
        (
            TOMBSTONES_SETTING,
            !topic.header_rules().stores_tombstones,
            "drop",
        ),
        (LEARNED_SETTING, true, &learned),
    ] {
        if let Some(entry) = entries
            .iter_mut()
            .find(|entry| applies && entry.name == name)
        {
            entry.value = Some(value.to_owned());
        }
    }
    entries
}

/// Returns all settings of a topic that has these settings of its own, and so many replicas.
pub(super) fn describe(
    broker: &Broker,
    own: &BTreeMap<String, String>,
    replicas: usize,
) -> Vec<ConfigEntry> {
    let mut entries = topic_config::describe(own, &broker.config.get());
    let image = broker.metadata.image();
    let entry = entries.iter_mut().find(|entry| entry.name == MIN_INSYNC);
    if let Some(entry) = entry.filter(|_| image.shares_settings()) {
        entry.value = Some(image.min_insync_replicas(own, replicas).to_string());
        if let Some(default) = entry
            .synonyms
            .first_mut()
            .filter(|first| first.source == source::DEFAULT)
        {
            default.value.clone_from(&entry.value);
        }
    }
    entries
}
