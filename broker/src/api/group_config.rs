//! Settings of a consumer group (resource type 32), which override the broker's `group.consumer.…`. Source: Apache Kafka, `GroupConfig`,
//! `GroupConfigManager`.
//!
//! Not done: settings of share groups and streams groups.

use std::collections::BTreeMap;

use settings::{
    Config, ConfigEntry, Synonym,
    consumer_groups::{ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT},
    source,
};

use super::{auto_create::Refused, error_code::Kafka};

/// The names of all settings, sorted.
const NAMES: [&str; 3] = [ASSIGNMENT_INTERVAL, HEARTBEAT_INTERVAL, SESSION_TIMEOUT];

/// Returns the name of the broker's setting for a setting of a group: `group.consumer.x` for `consumer.x`. `which` is `min.` or `max.` for
/// the setting that limits it.
fn of_broker(name: &str, which: &str) -> String {
    let what = name.strip_prefix("consumer.").unwrap_or(name);
    format!("group.consumer.{which}{what}")
}

/// Returns all settings of a group, with their sources.
pub(super) fn describe(own: &BTreeMap<String, String>, config: &Config) -> Vec<ConfigEntry> {
    let of_brokers = config.describe();
    let entries = NAMES.iter().filter_map(|name| {
        let broker = of_broker(name, "");
        let mut entry = of_brokers.iter().find(|e| e.name == broker)?.clone();
        (*name).clone_into(&mut entry.name);
        entry.read_only = false;
        if let Some(value) = own.get(*name) {
            let synonym = Synonym {
                name: (*name).to_owned(),
                value: Some(value.clone()),
                source: source::GROUP,
            };
            entry.synonyms.insert(0, synonym);
            entry.value = Some(value.clone());
            entry.source = source::GROUP;
        }
        Some(entry)
    });
    entries.collect()
}

/// Checks the settings of a group.
pub(super) fn check(own: &BTreeMap<String, String>, config: &Config) -> Result<(), Refused> {
    let invalid = |why: String| Err((Kafka::InvalidConfig, why));
    let mut numbers = BTreeMap::new();
    for (name, value) in own {
        if !NAMES.contains(&name.as_str()) {
            return invalid(format!("Unknown group config name: {name}"));
        }
        let Ok(number) = value.trim().parse::<i32>() else {
            return invalid(format!(
                "Invalid value {value} for configuration {name}: Not a number of type INT"
            ));
        };
        let limit = |which: &str| config.text(&of_broker(name, which)).0.parse::<i32>().ok();
        let words = |how: &str, which: &str| {
            let limit = of_broker(name, which);
            format!("{name} must be {how} than or equal to {limit}")
        };
        if limit("min.").is_some_and(|min| number < min) {
            return invalid(words("greater", "min."));
        }
        if limit("max.").is_some_and(|max| number > max) {
            return invalid(words("less", "max."));
        }
        numbers.insert(name.as_str(), number);
    }
    let of = |name: &str| {
        let of_broker = || config.text(&of_broker(name, "")).0.parse().unwrap_or(0);
        numbers.get(name).copied().unwrap_or_else(of_broker)
    };
    if of(SESSION_TIMEOUT) <= of(HEARTBEAT_INTERVAL) {
        return invalid(format!(
            "{SESSION_TIMEOUT} must be greater than {HEARTBEAT_INTERVAL}"
        ));
    }
    Ok(())
}
