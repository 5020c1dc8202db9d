//! Reads the settings of a topic or a group, over Kafka's protocol.

use admin_client::wire::{self, Cluster, Code};
use anyhow::Context;
use security::acl::{Operation, Resource};
use serde::Serialize;

/// The setting that allows groups to write dead letters to a topic.
pub(super) const DEAD_LETTER_ENABLE: &str = "errors.deadletterqueue.group.enable";

#[derive(Serialize)]
pub(super) struct SettingRow {
    pub(super) setting: String,
    pub(super) value: Option<String>,
    pub(super) source: &'static str,
}

/// Returns all settings of a topic or a group, sorted by name.
pub(super) async fn read(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
) -> anyhow::Result<Vec<SettingRow>> {
    let request = wire::settings_request(resource_type, name, None);
    let answer = cluster.controller().await?.ask(&request).await?;
    let mut settings = Vec::new();
    for result in answer.results {
        let resource = match resource_type {
            wire::GROUP => Resource::group(name),
            _ => Resource::topic(name),
        };
        Code(result.error_code)
            .check(
                result.error_message.as_ref(),
                Operation::DescribeConfigs,
                resource,
            )
            .with_context(|| format!("cannot read the settings of {name}"))?;
        settings.extend(result.configs.into_iter().map(|entry| SettingRow {
            setting: entry.name.to_string(),
            value: entry.value.map(|value| value.to_string()),
            source: source(entry.config_source),
        }));
    }
    settings.sort_by(|a, b| a.setting.cmp(&b.setting));
    Ok(settings)
}

/// Returns the origin of a setting. Source: Apache Kafka, `DescribeConfigsResponse.ConfigSource`.
fn source(code: i8) -> &'static str {
    match code {
        1 => "topic",
        2 | 3 => "broker",
        4 => "broker file",
        5 => "default",
        8 => "group",
        _ => "unknown",
    }
}
