//! Reads the settings of a topic or a group, over Kafka's protocol.

use admin_client::wire::{self, Cluster, Code};
use anyhow::Context;
use kafka_protocol::messages::DescribeConfigsResponse;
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
    let answer = ask(cluster, resource_type, name).await?;
    rows(answer, resource_type, name)
}

/// Returns the settings of a group; none if the broker refuses, as one without such settings does. Fails if it does not answer.
pub(super) async fn of_group(cluster: &mut Cluster, name: &str) -> anyhow::Result<Vec<SettingRow>> {
    let answer = ask(cluster, wire::GROUP, name).await?;
    Ok(rows(answer, wire::GROUP, name).unwrap_or_default())
}

async fn ask(
    cluster: &mut Cluster,
    resource_type: i8,
    name: &str,
) -> anyhow::Result<DescribeConfigsResponse> {
    let request = wire::settings_request(resource_type, name, None);
    cluster.controller().await?.ask(&request).await
}

fn rows(
    answer: DescribeConfigsResponse,
    resource_type: i8,
    name: &str,
) -> anyhow::Result<Vec<SettingRow>> {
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
