//! `chronosctl topic`: uses Kafka's protocol for requests that any broker supports, and the admin API for the others.

mod change;
mod lifecycle;

pub use change::TopicChange;
pub(super) use lifecycle::create_topic;

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use anyhow::{Context, ensure};
use kafka_protocol::messages::{
    DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource,
};
use output::Format;
use rdkafka::consumer::Consumer;
use security::acl::{Operation, Resource};
use serde::Serialize;

use crate::{
    cli::TopicCommand,
    endpoint::Endpoint,
    kafka::{self, TIMEOUT},
    target::Target,
    wire::{self, Cluster, Code},
};

pub(super) async fn run(
    target: &Target,
    format: Format,
    command: TopicCommand,
) -> anyhow::Result<ExitCode> {
    match command {
        TopicCommand::Create {
            name,
            partitions,
            replication_factor,
            config,
        } => {
            refuse_repeated(config.iter().map(|(setting, _)| setting))?;
            let bootstrap = target.bootstrap().await?;
            let counts = (partitions, replication_factor);
            lifecycle::create(&bootstrap, format, &name, counts, &config).await
        }
        TopicCommand::List { internal } => {
            let bootstrap = kafka::checked(target).await?;
            list(&bootstrap, format, internal)
        }
        TopicCommand::Describe { name } => {
            let bootstrap = kafka::checked_for_topic(target, &name).await?;
            describe(&bootstrap, format, &name).await
        }
        TopicCommand::Delete {
            names,
            dry_run: true,
        } => change::would_delete(&target.admin().await?, format, names).await,
        TopicCommand::Delete { names, .. } => {
            for name in &names {
                ensure!(
                    !STATE_TOPICS.contains(&name.as_str()),
                    "{name} has the state of groups or transactions: it cannot be deleted"
                );
            }
            lifecycle::delete(&target.bootstrap().await?, format, &names).await
        }
        TopicCommand::Change(command) => change::run(&target.admin().await?, format, command).await,
    }
}

/// Refuses a setting that is given twice: only one of the values could take effect.
pub(super) fn refuse_repeated<'a>(
    settings: impl IntoIterator<Item = &'a String>,
) -> anyhow::Result<()> {
    let mut named = BTreeSet::new();
    for setting in settings {
        ensure!(
            named.insert(setting),
            "{setting} is given twice: remove one"
        );
    }
    Ok(())
}

#[derive(Serialize)]
struct Listed {
    topic: String,
    partitions: usize,
}

/// The topics in which a broker keeps groups and transactions. Brokers allow clients to delete them.
const STATE_TOPICS: [&str; 3] = [
    "__consumer_offsets",
    "__share_group_state",
    "__transaction_state",
];

/// The type of a topic in DescribeConfigs.
const TOPIC_RESOURCE: i8 = 2;

/// The prefix of Kafka's internal topics. librdkafka does not return which topics are internal.
const INTERNAL_PREFIX: &str = "__";

fn list(bootstrap: &Endpoint, format: Format, internal: bool) -> anyhow::Result<ExitCode> {
    let metadata = kafka::metadata(&kafka::reader(bootstrap)?, bootstrap)?;
    let mut rows: Vec<Listed> = metadata
        .topics()
        .iter()
        .filter(|topic| internal || !topic.name().starts_with(INTERNAL_PREFIX))
        .map(|topic| Listed {
            topic: topic.name().to_owned(),
            partitions: topic.partitions().len(),
        })
        .collect();
    rows.sort_by(|a, b| a.topic.cmp(&b.topic));
    output::rows(format, &rows)?;
    Ok(ExitCode::SUCCESS)
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i32,
    leader: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    start_offset: Option<i64>,
    /// One past the last record that a consumer can read. Held records can have larger offsets.
    end_offset: Option<i64>,
    /// Why the offsets are not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    offline: Option<String>,
}

#[derive(Serialize)]
struct SettingRow {
    setting: String,
    value: Option<String>,
    source: String,
}

#[derive(Serialize)]
struct Described {
    topic: String,
    partitions: Vec<PartitionRow>,
    settings: BTreeMap<String, Option<String>>,
}

async fn describe(bootstrap: &Endpoint, format: Format, name: &str) -> anyhow::Result<ExitCode> {
    let partitions = partitions(bootstrap, name)?;
    let mut settings = settings(bootstrap, name).await?;
    settings.sort_by(|a, b| a.setting.cmp(&b.setting));
    match format {
        Format::Table | Format::Wide => {
            output::rows(format, &partitions)?;
            output::rows(format, &settings)?;
        }
        Format::Json | Format::Yaml => {
            let settings = settings.into_iter().map(|s| (s.setting, s.value)).collect();
            let described = Described {
                topic: name.to_owned(),
                partitions,
                settings,
            };
            output::rows(format, &[described])?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn partitions(bootstrap: &Endpoint, name: &str) -> anyhow::Result<Vec<PartitionRow>> {
    let reader = kafka::reader(bootstrap)?;
    let metadata = kafka::metadata(&reader, bootstrap)?;
    let topic = kafka::find(&metadata, name)?;
    let rows = topic
        .partitions()
        .iter()
        .map(|p| {
            // An offline partition must not hide the others.
            let offsets = reader.fetch_watermarks(name, p.id(), TIMEOUT);
            let offline = offsets.as_ref().err().map(ToString::to_string);
            let (start_offset, end_offset) = offsets.ok().unzip();
            PartitionRow {
                partition: p.id(),
                leader: p.leader(),
                replicas: p.replicas().to_vec(),
                isr: p.isr().to_vec(),
                start_offset,
                end_offset,
                offline,
            }
        })
        .collect();
    Ok(rows)
}

async fn settings(bootstrap: &Endpoint, name: &str) -> anyhow::Result<Vec<SettingRow>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(wire::text(name))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let mut cluster = Cluster::connect(bootstrap).await?;
    let answer = cluster.controller().await?.ask(&request).await?;
    let mut settings = Vec::new();
    for result in answer.results {
        Code(result.error_code)
            .check(
                result.error_message.as_ref(),
                Operation::DescribeConfigs,
                Resource::topic(name),
            )
            .with_context(|| format!("cannot read the settings of {name}"))?;
        settings.extend(result.configs.into_iter().map(|entry| SettingRow {
            setting: entry.name.to_string(),
            value: entry.value.map(|value| value.to_string()),
            source: source(entry.config_source),
        }));
    }
    Ok(settings)
}

/// Returns the origin of a setting. Source: Apache Kafka, `DescribeConfigsResponse.ConfigSource`.
fn source(code: i8) -> String {
    match code {
        1 => "topic",
        2 | 3 => "broker",
        4 => "broker file",
        5 => "default",
        _ => "unknown",
    }
    .into()
}
