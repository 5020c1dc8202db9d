//! Settings of a group (resource type 32). Most override the node's `group.consumer.…` or `group.share.…`. Source: Apache Kafka,
//! `GroupConfig`, `GroupConfigManager`.
//!
//! Not done: settings of streams groups.

use std::collections::BTreeMap;

use data_plane::api::error_code::Kafka;
use settings::{
    Config, ConfigEntry, Synonym,
    consumer_groups::{ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT},
    node_setting_of, share_groups, source,
};

use super::auto_create::Refused;

/// Returns the names of the settings that override one of the node.
fn overrides() -> impl Iterator<Item = &'static str> {
    let of_consumers = [ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT];
    of_consumers.into_iter().chain(share_groups::OVERRIDES)
}

/// Returns all settings of a group, with their sources.
pub(super) fn describe(own: &BTreeMap<String, String>, config: &Config) -> Vec<ConfigEntry> {
    let of_node = config.describe();
    let inherited = overrides().filter_map(|name| {
        let setting = node_setting_of(name, "");
        Some(ConfigEntry {
            name: name.to_owned(),
            read_only: false,
            ..of_node.iter().find(|e| e.name == setting)?.clone()
        })
    });
    let only_of_groups = share_groups::KEYS.map(|key| ConfigEntry {
        name: key.name.to_owned(),
        value: Some(key.default.to_owned()),
        read_only: false,
        source: source::DEFAULT,
        sensitive: false,
        synonyms: vec![Synonym {
            name: key.name.to_owned(),
            value: Some(key.default.to_owned()),
            source: source::DEFAULT,
        }],
        kind: key.kind,
        doc: key.doc.to_owned(),
    });
    let mut entries: Vec<_> = inherited.chain(only_of_groups).collect();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    for entry in &mut entries {
        if let Some(value) = own.get(&entry.name) {
            let synonym = Synonym {
                name: entry.name.clone(),
                value: Some(value.clone()),
                source: source::GROUP,
            };
            entry.synonyms.insert(0, synonym);
            entry.value = Some(value.clone());
            entry.source = source::GROUP;
        }
    }
    entries
}

/// Checks the settings of a group.
pub(super) fn check(own: &BTreeMap<String, String>, config: &Config) -> Result<(), Refused> {
    let invalid = |why: String| (Kafka::InvalidConfig, why);
    for (name, value) in own.iter().filter(|(name, _)| {
        ![delivery::DEAD_LETTER_OWNER, share_groups::DELETED].contains(&name.as_str())
    }) {
        check_value(name, value, config).map_err(invalid)?;
    }
    let number = |name: &str| {
        let own = own.get(name).map(|value| value.trim());
        own.unwrap_or_else(|| config.text(&node_setting_of(name, "")).0)
            .parse::<i32>()
            .ok()
    };
    for kind in ["consumer", "share"] {
        let (session, heartbeat) = (
            format!("{kind}.session.timeout.ms"),
            format!("{kind}.heartbeat.interval.ms"),
        );
        if number(&session) <= number(&heartbeat) {
            return Err(invalid(format!(
                "{session} must be greater than {heartbeat}"
            )));
        }
    }
    Ok(())
}

fn check_value(name: &str, value: &str, config: &Config) -> Result<(), String> {
    let invalid = |why: &str| {
        Err(format!(
            "Invalid value {value} for configuration {name}: {why}"
        ))
    };
    if let Some(key) = share_groups::KEYS.iter().find(|key| key.name == name) {
        return share_groups::refuse(key, value).map_or(Ok(()), |why| invalid(&why));
    }
    if !overrides().any(|known| known == name) {
        return Err(format!("Unknown group config name: {name}"));
    }
    let Ok(number) = value.trim().parse::<i32>() else {
        return invalid("Not a number of type INT");
    };
    let (min, max) = (node_setting_of(name, "min."), node_setting_of(name, "max."));
    let limit = |setting: &str| config.text(setting).0.parse::<i32>().ok();
    if let Some(limit) = limit(&min).filter(|min| number < *min) {
        return Err(format!(
            "{name} must be greater than or equal to {min}, which is {limit}"
        ));
    }
    if let Some(limit) = limit(&max).filter(|max| number > *max) {
        return Err(format!(
            "{name} must be less than or equal to {max}, which is {limit}"
        ));
    }
    Ok(())
}
