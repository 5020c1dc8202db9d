//! The settings as they were given: the value of each source.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::PathBuf,
};

use security::client_settings::HIDDEN;
use thiserror::Error;

use crate::{
    earlier::earlier_value,
    forward::{client_part, client_part_of_env, has_plain_secret, hide_refused, refused_settings},
    keys::{find_key, keys, listener_key_of_env, split_listener},
    kind::Kind,
    of_kafka,
    shared_names::{DEFAULT_REPLICAS, MIN_INSYNC, VARIABLES_ENABLE},
    suggest::{ignored_variable, nearest, replacement},
};

pub(super) const ENV_PREFIX: &str = "CHRONOS_";

/// The source of a value. If several have one, the last in this order is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Layer {
    /// The built-in default.
    Default,
    /// The settings file.
    File,
    /// The environment.
    Env,
    /// The command line.
    Flag,
    /// A change by a client, for all nodes.
    DynamicDefault,
    /// A change by a client, for this node.
    DynamicBroker,
}

impl fmt::Display for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default",
            Self::File => "file",
            Self::Env => "environment",
            Self::Flag => "--set",
            Self::DynamicDefault => "changed for all brokers",
            Self::DynamicBroker => "changed for this broker",
        })
    }
}

/// An error in the settings. The node does not start with it.
#[derive(Debug, Error)]
pub enum ConfigError {
    /// No setting has this name.
    #[error("unknown setting {key} (from {layer}); {}", hint(*suggestion))]
    Unknown {
        /// The name that was given.
        key: String,
        /// The source that has it.
        layer: Layer,
        /// A known setting with a similar name.
        suggestion: Option<&'static str>,
    },
    /// A value is not allowed.
    #[error("{key}={value} (from {layer}): {why}")]
    Invalid {
        /// The name of the setting.
        key: String,
        /// The value that was given.
        value: String,
        /// The source that has it.
        layer: Layer,
        /// What is allowed instead.
        why: String,
    },
    /// An argument of `--set` is not KEY=VALUE.
    #[error("--set {0}: write KEY=VALUE")]
    Set(String),
    /// The settings file cannot be read.
    #[error("{path}: {why}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// Why it cannot be read.
        why: String,
    },
}

pub(super) fn hint(suggestion: Option<&str>) -> String {
    suggestion.map_or_else(
        || "`chronosdb config print` lists all settings".to_owned(),
        |key| format!("did you mean {key}?"),
    )
}

/// A setting whose value differs after a reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The name of the setting.
    pub name: String,
    /// The value before the reload.
    pub before: String,
    /// The value that was read.
    pub after: String,
    /// Whether the new value takes effect only after a restart.
    pub needs_restart: bool,
    /// Whether a client changed the setting, so that the client's value stays in force.
    pub overridden: bool,
}

/// The values of all settings, by source. The last value is in force; the first is that of [`Layer::Default`], except for settings of one listener.
#[derive(Clone)]
pub struct Loaded {
    values: BTreeMap<String, Vec<(String, Layer)>>,
    /// A warning for each variable that is left out because of its value.
    pub(super) ignored_variables: Vec<String>,
}

/// Returns the setting that an environment variable is for, such as `node.id` for `CHRONOS_NODE_ID`. Variables with the prefix that name no
/// setting belong to other programs.
pub(super) fn env_key(name: &str) -> Option<String> {
    let rest = name.strip_prefix(ENV_PREFIX)?;
    let key = keys().find(|key| key.name.replace('.', "_").eq_ignore_ascii_case(rest));
    key.map(|key| key.name.to_owned())
        .or_else(|| listener_key_of_env(rest))
}

fn variable_names() -> Vec<String> {
    std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .collect()
}

/// Logs a warning for each environment variable that looks like a setting, but is none. The node would run without it.
pub fn warn_of_unknown_variables() {
    for name in &variable_names() {
        if let Some(hint) = ignored_variable(name) {
            tracing::warn!(
                name,
                "an environment variable names no setting, and is ignored; {hint}"
            );
        }
    }
}

/// Returns whether a setting is a secret, or its value has one in it: a private key, or an address with a password.
pub fn has_secret(key: &str, value: &str) -> bool {
    find_key(key).is_some_and(|key| matches!(key.kind, Kind::Secret))
        || value.contains("PRIVATE KEY")
        || value.contains("jaas")
        || ["forward.client", "pull.client"].contains(&key) && has_plain_secret(value)
        || (value.contains("://") && value.contains('@'))
}

impl Loaded {
    pub(super) fn defaults() -> Self {
        Self {
            ignored_variables: Vec::new(),
            values: keys()
                .map(|k| {
                    (
                        k.name.to_owned(),
                        vec![(k.default.to_owned(), Layer::Default)],
                    )
                })
                .collect(),
        }
    }

    /// Replaces all values of a setting, without a check.
    pub(super) fn replace(&mut self, key: &str, value: String) {
        self.values
            .insert(key.to_owned(), vec![(value, Layer::File)]);
    }

    /// Returns these settings with those of the environment, and then with the arguments of `--set`.
    pub(super) fn with_variables(
        mut self,
        env: &[(String, String)],
        set: &[String],
    ) -> Result<Self, ConfigError> {
        for (name, value) in env {
            // An empty variable means that the setting is not given: compose files have such variables.
            if value.trim().is_empty() {
                continue;
            }
            if let Some(key) = env_key(name) {
                self.put(&key, value.clone(), Layer::Env)?;
            } else if let Some((list, part)) = client_part_of_env(name, value.trim()) {
                self.add_client_part(list, &part, Layer::Env);
            }
        }
        for text in set {
            let (key, value) = text
                .split_once('=')
                .ok_or_else(|| ConfigError::Set(security::client_settings::name_only(text)))?;
            self.put(key.trim(), value.trim().to_owned(), Layer::Flag)?;
        }
        Ok(self)
    }

    /// Returns the probable mistakes in the settings. The node starts with them.
    pub fn warnings(&self) -> Vec<String> {
        let are_enabled = self.flag(VARIABLES_ENABLE).unwrap_or(false);
        let mut warnings = self.cluster_warnings();
        warnings.extend(refused_settings(self));
        warnings.extend(self.ignored_variables.iter().cloned());
        warnings.extend(of_kafka::warning(&variable_names(), are_enabled));
        warnings
    }

    /// Adds a part to a list such as `forward.client`. Each layer has the parts of the earlier ones, too, so that a secret from the environment
    /// completes the file.
    fn add_client_part(&mut self, list: &str, part: &str, layer: Layer) {
        let layers = self.values.entry(list.into()).or_default();
        let before = layers.last().map_or("", |(value, _)| value.as_str());
        let value = [before, part]
            .into_iter()
            .filter(|text| !text.is_empty())
            .collect::<Vec<_>>()
            .join(",");
        let value = if layer < Layer::DynamicDefault {
            hide_refused(list, &value)
        } else {
            value
        };
        layers.retain(|(_, there)| *there != layer);
        layers.push((value, layer));
    }

    /// Sets a value as a flag would, if no source has given one.
    pub(super) fn put_unless_given(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        if self.values.get(name).is_some_and(|layers| layers.len() > 1) {
            return Ok(());
        }
        self.put(name, value.to_owned(), Layer::Flag)
    }

    pub(super) fn put(
        &mut self,
        name: &str,
        value: String,
        layer: Layer,
    ) -> Result<(), ConfigError> {
        if let Some((list, part)) = client_part(name, &value) {
            self.add_client_part(list, &part, layer);
            return Ok(());
        }
        if let Some(why) = replacement(name) {
            let (key, value, why) = (name.to_owned(), HIDDEN.to_owned(), why.to_owned());
            return Err(ConfigError::Invalid {
                key,
                value,
                layer,
                why,
            });
        }
        let Some(key) = find_key(name) else {
            return Err(ConfigError::Unknown {
                key: security::client_settings::without_secret(name),
                layer,
                suggestion: nearest(name),
            });
        };
        if earlier_value(name, &value).is_none()
            && let Some(why) = key.refuse(&value)
        {
            return Err(ConfigError::Invalid {
                key: name.to_owned(),
                value,
                layer,
                why,
            });
        }
        // Names of listeners and mechanisms can be written in any case.
        let layers = self.values.entry(name.to_ascii_lowercase()).or_default();
        layers.retain(|(_, there)| *there != layer);
        layers.push((value, layer));
        Ok(())
    }

    /// Returns the value in force of a setting, and its source.
    pub fn get(&self, key: &str) -> (&str, Layer) {
        let last = self.values.get(key).and_then(|layers| layers.last());
        last.map_or(("", Layer::Default), |(value, layer)| {
            (earlier_value(key, value).unwrap_or(value.trim()), *layer)
        })
    }

    /// Logs a warning for each value of an earlier release that was replaced.
    pub fn warn_of_earlier(&self) {
        for (name, layers) in &self.values {
            let given = layers.last().map_or("", |(value, _)| value.as_str());
            if let Some(read_as) = earlier_value(name, given) {
                tracing::warn!(
                    name,
                    given,
                    read_as,
                    "a setting has a value of an earlier release; replace it with the value of read_as"
                );
            }
        }
    }

    /// Returns all values of a setting as they were given. The first one is in force.
    pub fn layers(&self, key: &str) -> impl Iterator<Item = (&str, Layer)> {
        let layers = self.values.get(key).map_or(&[][..], Vec::as_slice);
        layers
            .iter()
            .rev()
            .map(|(value, layer)| (value.as_str(), *layer))
    }

    /// Returns these settings with the changes by clients, for `all` nodes and for `this` one. Leaves out changes that this release does not
    /// allow any more.
    #[must_use]
    pub fn with_dynamic(
        &self,
        all: &BTreeMap<String, String>,
        this: &BTreeMap<String, String>,
    ) -> Self {
        let mut with = self.clone();
        for layers in with.values.values_mut() {
            layers.retain(|(_, layer)| *layer < Layer::DynamicDefault);
        }
        let all = all.iter().map(|change| (change, Layer::DynamicDefault));
        let this = this.iter().map(|change| (change, Layer::DynamicBroker));
        for ((key, value), layer) in all.chain(this) {
            if let Err(error) = with.put(key, value.clone(), layer) {
                tracing::warn!(%error, "ignoring a changed setting that is not valid");
            }
        }
        with
    }

    /// Returns the settings with those values of `fresh` that can change while the node runs, and what differs. The settings `left_out` keep
    /// their values until a restart. Changes by clients are ignored.
    #[must_use]
    pub fn reloaded(&self, fresh: &Self, left_out: &[String]) -> (Self, Vec<Change>) {
        let mut with = self.clone();
        let mut changes = Vec::new();
        let names: BTreeSet<&String> = self.values.keys().chain(fresh.values.keys()).collect();
        for name in names {
            let can_change =
                find_key(name).is_some_and(|key| key.dynamic) && !left_out.contains(name);
            let compared = |of: &Self| (of.text(name).to_owned(), of.follows_cluster(name));
            if compared(self) != compared(fresh) {
                let is_same_text = self.text(name) == fresh.text(name);
                let shown = |of: &Self| {
                    let is_unset = of.follows_cluster(name) && is_same_text;
                    if is_unset { "" } else { of.shown(name) }.to_owned()
                };
                changes.push(Change {
                    name: name.clone(),
                    before: shown(self),
                    after: shown(fresh),
                    needs_restart: !can_change,
                    overridden: false,
                });
            }
            if let (true, Some(layers)) = (can_change, fresh.values.get(name)) {
                with.values.insert(name.clone(), layers.clone());
            }
        }
        (with, changes)
    }

    /// Returns whether a setting is not given, and so depends on the number of nodes or replicas. Its default is that of a single node.
    pub(super) fn follows_cluster(&self, name: &str) -> bool {
        matches!(name, MIN_INSYNC | DEFAULT_REPLICAS) && self.get(name).1 == Layer::Default
    }

    /// Returns the name, value and source of all settings, sorted by name. Secrets are not shown.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, Layer)> {
        self.values
            .keys()
            .map(|key| (key.as_str(), self.shown(key), self.get(key).1))
    }

    /// Returns whether a setting is a secret, or has one in any of its values.
    pub(super) fn is_secret(&self, key: &str) -> bool {
        has_secret(key, "") || self.layers(key).any(|(value, _)| has_secret(key, value))
    }

    /// Returns the value in force of a setting, or [`HIDDEN`] if it is a secret.
    fn shown(&self, key: &str) -> &str {
        let value = self.text(key);
        if self.is_secret(key) && !value.is_empty() {
            HIDDEN
        } else {
            value
        }
    }

    pub(super) fn text(&self, key: &str) -> &str {
        self.get(key).0
    }

    /// Returns a value; `None` if it is empty.
    pub(super) fn given(&self, key: &str) -> Option<&str> {
        Some(self.text(key)).filter(|text| !text.is_empty())
    }

    /// Returns the names of the settings that are given for one listener, each with the part that names the listener and the mechanism.
    pub(super) fn of_listeners(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = self.values.keys();
        names.filter_map(|name| Some((name.as_str(), split_listener(name)?.0)))
    }

    pub(super) fn invalid(&self, key: &str, why: &str) -> ConfigError {
        ConfigError::Invalid {
            key: key.to_owned(),
            value: self.shown(key).to_owned(),
            layer: self.get(key).1,
            why: why.to_owned(),
        }
    }

    /// Returns the error for a value that may have a secret.
    pub(super) fn invalid_hidden(&self, key: &str, why: &str) -> ConfigError {
        ConfigError::Invalid {
            key: key.to_owned(),
            value: HIDDEN.to_owned(),
            layer: self.get(key).1,
            why: why.to_owned(),
        }
    }
}

/// Hides secrets.
impl fmt::Debug for Loaded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
