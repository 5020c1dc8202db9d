//! `chronosctl topic`: uses Kafka's protocol for requests that any broker supports, and the admin API for the others.

mod args;
mod change;
mod lifecycle;
mod restore;

use std::{collections::BTreeMap, process::ExitCode};

use admin_client::{
    endpoint::Endpoint,
    kafka::{self, TIMEOUT},
    key_value::refuse_repeated,
    target::Target,
    wire::{self, Cluster},
};
use anyhow::ensure;
pub use args::TopicCommand;
pub use change::TopicChange;
pub(super) use change::Trimmed;
use output::Format;
use rdkafka::consumer::Consumer;
pub use restore::RestoreArgs as TopicRestoreArgs;
use serde::Serialize;

use super::{settings, unknown};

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
            ..
        } => change::would_delete(&target.admin().await?, format, names).await,
        TopicCommand::Delete {
            names,
            with_held: true,
            ..
        } => change::delete_with_held(&target.admin().await?, format, names).await,
        TopicCommand::Delete { names, .. } => {
            for name in &names {
                ensure!(
                    !STATE_TOPICS.contains(&name.as_str()),
                    "{name} has the state of groups or transactions: it cannot be deleted"
                );
            }
            lifecycle::delete(&target.bootstrap().await?, format, &names).await
        }
        TopicCommand::Restore(args) => Box::pin(restore::run(target, format, args)).await,
        TopicCommand::Change(command) => change::run(&target.admin().await?, format, command).await,
    }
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
struct Described {
    topic: String,
    partitions: Vec<PartitionRow>,
    settings: BTreeMap<String, Option<String>>,
}

async fn describe(bootstrap: &Endpoint, format: Format, name: &str) -> anyhow::Result<ExitCode> {
    let mut retry = unknown::retry();
    let partitions = loop {
        let partitions = partitions(bootstrap, name)?;
        // The metadata names a leader before that knows where its partition ends.
        let is_early = |row: &PartitionRow| row.leader >= 0 && row.offline.is_some();
        if !partitions.iter().any(is_early) || !retry.pause().await {
            break partitions;
        }
    };
    let offline = partitions.iter().filter(|row| row.offline.is_some());
    let offline: Vec<_> = offline
        .map(|row| format!("{name}-{}", row.partition))
        .collect();
    let lacking = (!offline.is_empty()).then(|| {
        format!(
            "the offsets of {} are not known",
            output::first_of(&offline)
        )
    });
    let mut cluster = Cluster::connect(bootstrap).await?;
    let settings = settings::read(&mut cluster, wire::TOPIC, name).await?;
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
    unknown::report(lacking)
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
            let offsets = if p.leader() < 0 {
                Err("it has no leader; chronosctl cluster health says why".to_owned())
            } else {
                let offsets = reader.fetch_watermarks(name, p.id(), TIMEOUT);
                offsets.map_err(|error| error.to_string())
            };
            let offline = offsets.as_ref().err().cloned();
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
