//! Settings of a client metrics subscription (resource type 16, KIP-714), stored and listed for tools that manage them. Source: Apache
//! Kafka, `ClientMetricsConfigs`.
//!
//! Not done: telemetry. The broker asks no client for metrics. Patterns in `match` have the syntax of RE2, in Kafka that of Java.

use std::collections::BTreeMap;

use coordinators::re2;
use data_plane::api::error_code::Kafka;
use settings::{ConfigEntry, Kind, Synonym, list_items, source};

use super::auto_create::Refused;

const INTERVAL: &str = "interval.ms";
const MATCH: &str = "match";
const METRICS: &str = "metrics";

/// Name, type, default and description of each setting.
const KEYS: [(&str, Kind, &str, &str); 3] = [
    (
        INTERVAL,
        Kind::Int(100, 3_600_000),
        "300000",
        "How often clients are to send metrics, in milliseconds.",
    ),
    (
        MATCH,
        Kind::ListOf(&[]),
        "",
        "Which clients: a property, =, and a pattern of its values; all where empty.",
    ),
    (
        METRICS,
        Kind::ListOf(&[]),
        "",
        "Which metrics: beginnings of names.",
    ),
];

/// The client properties that `match` can compare.
const PROPERTIES: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Returns all settings of a subscription, with their sources.
pub(super) fn describe(own: &BTreeMap<String, String>) -> Vec<ConfigEntry> {
    let entries = KEYS.iter().map(|(name, kind, default, doc)| {
        let set = own.get(*name).cloned();
        let synonym = set.clone().map(|value| Synonym {
            name: (*name).to_owned(),
            value: Some(value),
            source: source::CLIENT_METRICS,
        });
        ConfigEntry {
            name: (*name).to_owned(),
            source: synonym.as_ref().map_or(source::DEFAULT, |s| s.source),
            value: Some(set.unwrap_or_else(|| (*default).to_owned())),
            read_only: false,
            sensitive: false,
            synonyms: synonym.into_iter().collect(),
            kind: *kind,
            doc: (*doc).to_owned(),
        }
    });
    entries.collect()
}

/// Checks the settings of a subscription.
pub(super) fn check(own: &BTreeMap<String, String>) -> Result<(), Refused> {
    let invalid = |why: String| Err((Kafka::InvalidConfig, why));
    let is_known = |name: &str| KEYS.iter().any(|(key, ..)| *key == name);
    if let Some(name) = own.keys().find(|name| !is_known(name)) {
        let why = format!("Unknown client metrics configuration: {name}");
        return Err((Kafka::InvalidRequest, why));
    }
    for (name, value) in own {
        let items = list_items(value);
        match name.as_str() {
            INTERVAL => match value.trim().parse::<i32>() {
                Ok(100..=3_600_000) => {}
                Ok(_) => {
                    let why = format!(
                        "Invalid value {value} for {name}, interval must be between 100 and 3600000 (1 hour)"
                    );
                    return Err((Kafka::InvalidRequest, why));
                }
                Err(_) => {
                    return invalid(format!(
                        "Invalid value {value} for configuration {name}: Not a number of type INT"
                    ));
                }
            },
            MATCH | METRICS if items.contains(&"") => {
                return invalid(format!("Configuration '{name}' values must not be empty."));
            }
            MATCH => {
                if let Some(wrong) = items.iter().find(|item| !is_match(item)) {
                    return invalid(format!("Illegal client matching pattern: {wrong}"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks a `property=pattern` of `match`. A `=` at the end is ignored, since Kafka reads the item with Java's `split`.
fn is_match(item: &str) -> bool {
    let parts = item.trim_end_matches('=').split_once('=');
    parts.is_some_and(|(property, pattern)| {
        PROPERTIES.contains(&property.trim())
            && !pattern.contains('=')
            && re2::is_pattern(pattern.trim())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(name: &str, value: &str) -> Option<Kafka> {
        let own = BTreeMap::from([(name.to_owned(), value.to_owned())]);
        check(&own).err().map(|(code, _)| code)
    }

    #[test]
    fn what_kafka_refuses_is_refused_with_its_code() {
        for (name, value, code) in [
            (INTERVAL, " 100 ", None),
            (INTERVAL, "99", Some(Kafka::InvalidRequest)),
            (INTERVAL, "3600001", Some(Kafka::InvalidRequest)),
            (INTERVAL, "soon", Some(Kafka::InvalidConfig)),
            (INTERVAL, "", Some(Kafka::InvalidConfig)),
            (METRICS, "", None),
            (METRICS, "a, b,a", None),
            (METRICS, "a,,b", Some(Kafka::InvalidConfig)),
            (MATCH, "client_id=a.*, client_source_port = 1", None),
            (MATCH, "client_id=a=", None),
            (MATCH, "client_id=", Some(Kafka::InvalidConfig)),
            (MATCH, "client_id=a=b", Some(Kafka::InvalidConfig)),
            (MATCH, "client_id=[", Some(Kafka::InvalidConfig)),
            (MATCH, "someone=a", Some(Kafka::InvalidConfig)),
            ("interval", "100", Some(Kafka::InvalidRequest)),
        ] {
            assert_eq!(refused(name, value), code, "{name}={value}");
        }
    }

    #[test]
    fn what_is_not_set_is_shown_with_its_default() {
        let own = BTreeMap::from([(METRICS.to_owned(), "a,b".to_owned())]);
        let shown = describe(&own);
        let values: Vec<_> = shown
            .iter()
            .map(|entry| (entry.value.as_deref().unwrap(), entry.source))
            .collect();
        assert_eq!(values, [("300000", 5), ("", 5), ("a,b", 7)]);
    }
}
