//! Decides whether the settings of a cluster allow a higher level. `finish-upgrade` and the [`migration`] of an old cluster make the same checks.

pub(crate) mod migration;

use std::collections::BTreeMap;

use common::units::NodeId;
use metadata::Image;
use serde::{Deserialize, Serialize};
use settings::{LiveConfig, OF_CONTROLLER, SettingValues};

/// The settings of a node that should be the same on all nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ComparedSettings {
    /// The defaults of topics in the node's settings file.
    #[serde(rename = "shared_settings")]
    pub shared: SettingValues,
    /// The settings that each node uses by itself.
    #[serde(rename = "own_settings")]
    pub own: SettingValues,
}

impl ComparedSettings {
    /// Returns the settings of this node.
    pub fn of(config: &LiveConfig) -> Self {
        let file = config.of_file();
        let mut own = file.own_values();
        let zones = config.get().zones.version().to_owned();
        own.insert("time zone data".to_owned(), zones);
        Self {
            shared: file.shared_values(),
            own,
        }
    }
}

/// The settings of several nodes.
pub type SettingsOfNodes = BTreeMap<NodeId, ComparedSettings>;

/// Returns the shared settings of these nodes, or all reasons why the level must not rise.
pub fn check_settings(
    image: &Image,
    nodes: &SettingsOfNodes,
) -> Result<SettingValues, Vec<String>> {
    let mut reasons = Vec::from_iter(image.share_topic_conflict());
    for node in nodes.keys() {
        let of_node = image.broker_configs.get(&node.to_string());
        for name in OF_CONTROLLER {
            if of_node.is_some_and(|set| set.contains_key(name)) {
                reasons.push(format!(
                    "{name} is set for node {node} alone; with kafka-configs, delete it there, and set it for all brokers"
                ));
            }
        }
    }
    reasons.extend(differences(nodes).into_iter().map(|(name, values)| {
        format!("{name}: it is {values}; give all nodes the same value, and restart them")
    }));
    if reasons.is_empty() {
        Ok(nodes
            .values()
            .next()
            .map_or_default(|node| node.shared.clone()))
    } else {
        Err(reasons)
    }
}

/// Returns each setting of which the nodes have different values, with these values in words.
pub fn differences(nodes: &SettingsOfNodes) -> BTreeMap<&str, String> {
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<NodeId>>> = BTreeMap::new();
    for (node, of_node) in nodes {
        for (name, value) in of_node.shared.iter().chain(&of_node.own) {
            let values = settings.entry(name).or_default();
            values.entry(value).or_default().push(*node);
        }
    }
    settings.retain(|_, values| values.len() > 1);
    let described = settings.into_iter().map(|(name, values)| {
        let values = values
            .iter()
            .map(|(value, nodes)| value_on_nodes(value, nodes));
        (name, values.collect::<Vec<_>>().join(", and "))
    });
    described.collect()
}

/// Returns words such as "5 on nodes 1, 2".
pub fn value_on_nodes(value: &str, nodes: &[NodeId]) -> String {
    let value = if value.is_empty() { "not set" } else { value };
    let noun = if nodes.len() == 1 { "node" } else { "nodes" };
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!("{value} on {noun} {}", nodes.join(", "))
}
