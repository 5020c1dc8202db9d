//! The log levels of this node, as Kafka's broker loggers (KIP-412). Changes last until the node stops.

use data_plane::api::error_code::Kafka;
use settings::{ConfigEntry, Kind, source};
use telemetry::{LEVELS, Loggers};

use super::{auto_create::Refused, config_change::Changes};

/// Returns all loggers with their levels.
pub(super) fn describe(loggers: &Loggers) -> Vec<ConfigEntry> {
    let levels = loggers.levels().into_iter();
    levels
        .map(|(name, level, _)| ConfigEntry {
            name: name.to_owned(),
            value: Some(level),
            read_only: false,
            source: source::BROKER_LOGGER,
            sensitive: false,
            synonyms: Vec::new(),
            kind: Kind::Text,
            doc: String::new(),
        })
        .collect()
}

/// Checks that the changes name existing loggers and levels.
pub(super) fn check(changes: &Changes) -> Result<(), Refused> {
    for (name, level) in changes {
        if !Loggers::is_one(name) {
            let why = format!("Logger {name} does not exist!");
            return Err((Kafka::InvalidConfig, why));
        }
        match level {
            Some(level) if !LEVELS.contains(&level.as_str()) => {
                let why = format!(
                    "Cannot set the log level of {name} to {level} as it is not a supported log level. Valid log levels are {}",
                    LEVELS.join(", ")
                );
                return Err((Kafka::InvalidConfig, why));
            }
            None if name == Loggers::ROOT => {
                let why = "Removing the log level of the ROOT logger is not allowed";
                return Err((Kafka::InvalidRequest, why.into()));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Applies changes that were checked.
pub(super) fn set(loggers: &Loggers, changes: &Changes) -> Result<(), Refused> {
    let set = loggers.set(changes.iter().map(|(k, v)| (k.as_str(), v.as_deref())));
    set.map_err(|why| (Kafka::InvalidConfig, why))
}
