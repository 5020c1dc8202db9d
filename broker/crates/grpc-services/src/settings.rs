//! Converts settings to messages.

use proto::admin::v1::{Setting, SettingSource};
use settings::{Config, ConfigEntry, Layer, source};

/// Returns all settings of the node.
pub(super) fn node_settings(config: &Config) -> Vec<Setting> {
    let entries = config.describe().into_iter();
    let settings = entries.map(|entry| {
        let from = of_layer(config.text(&entry.name).1);
        to_proto(entry, from)
    });
    settings.collect()
}

/// Converts a setting of a topic.
pub(super) fn topic_setting(entry: ConfigEntry) -> Setting {
    let from = match entry.source {
        source::TOPIC => SettingSource::Topic,
        source::DEFAULT => SettingSource::Default,
        _ => SettingSource::NodeDefault,
    };
    to_proto(entry, from)
}

fn to_proto(entry: ConfigEntry, from: SettingSource) -> Setting {
    Setting {
        name: entry.name,
        value: entry.value,
        source: from.into(),
        read_only: entry.read_only,
        documentation: entry.doc,
    }
}

fn of_layer(layer: Layer) -> SettingSource {
    match layer {
        Layer::Default => SettingSource::Default,
        Layer::File => SettingSource::File,
        Layer::Env => SettingSource::Environment,
        Layer::Flag => SettingSource::Flag,
        Layer::DynamicDefault => SettingSource::AllNodes,
        Layer::DynamicBroker => SettingSource::Node,
    }
}
