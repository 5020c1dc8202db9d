//! `chronosctl dedup check|lookup|forget|stats`: looks up, forgets and counts message ids.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
    time::{duration_ms, millis, spoken},
};
use bytes::Bytes;
use clap::{Args, Subcommand};
use output::Format;
use proto::admin::v1::{
    self as pb, dedup_service_client::DedupServiceClient, topic_service_client::TopicServiceClient,
};
use serde::Serialize;

use super::unknown;

const TIMEOUT: Duration = Duration::from_mins(1);

/// A command about message ids.
#[derive(Debug, Subcommand)]
pub enum DedupCommand {
    /// Show whether a topic has records with these message ids
    Check {
        /// The topic and the ids
        #[command(flatten)]
        ids: Ids,
    },
    /// Find the records of a topic that have a message id
    Lookup {
        /// The topic
        topic: String,
        /// The message id
        id: String,
        /// A partition; may be given several times [default: all]
        #[arg(short, long)]
        partition: Vec<i32>,
    },
    /// Forget message ids: the next record with one of them is stored
    Forget {
        /// The topic and the ids
        #[command(flatten)]
        ids: Ids,
        /// Show the state of the ids, and forget nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Estimate the number of message ids, and count duplicates
    Stats {
        /// The topic [default: all with message ids]
        #[arg(short, long)]
        topic: Option<String>,
    },
}

/// The options that choose message ids of a topic.
#[derive(Debug, Args)]
pub struct Ids {
    /// The topic
    topic: String,
    /// The message ids
    #[arg(required = true, value_name = "ID")]
    named: Vec<String>,
    /// Only this partition [default: all]
    #[arg(short, long)]
    partition: Option<i32>,
}

#[derive(Serialize)]
struct UseRow {
    message_id: String,
    state: &'static str,
    /// `None` if the id is free in all partitions.
    partition: Option<i32>,
    offset: Option<i64>,
    accepted: Option<String>,
    accepted_ms: Option<i64>,
    expires_ms: Option<i64>,
}

fn row(found: &pb::MessageIdUse) -> UseRow {
    let state = match found.state() {
        pb::MessageIdState::Unspecified => "unknown",
        pb::MessageIdState::Free => "free",
        pb::MessageIdState::Taken => "taken",
        pb::MessageIdState::InTransaction => "in transaction",
    };
    let accepted_ms = found.accept_time.as_ref().map(|at| millis(Some(at)));
    UseRow {
        message_id: String::from_utf8_lossy(&found.message_id).into_owned(),
        state,
        partition: Some(found.partition),
        offset: found.offset,
        accepted: accepted_ms.map(output::local_time),
        accepted_ms,
        expires_ms: found.expire_time.as_ref().map(|at| millis(Some(at))),
    }
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    window: String,
    window_fill: String,
    entries: i64,
    bytes: i64,
    copies: i64,
    new: i64,
    expired: i64,
}

#[derive(Serialize)]
struct IndexRow {
    entries: i64,
    bytes: i64,
    files: i64,
    in_memory: i64,
    filter_bytes: i64,
    filter_ready: bool,
    cache_bytes: i64,
}

/// Runs a command.
pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: DedupCommand,
) -> anyhow::Result<ExitCode> {
    let channel = grpc::connect(admin, Some(TIMEOUT)).await?;
    let mut client = DedupServiceClient::new(channel.clone());
    match command {
        DedupCommand::Check { ref ids }
        | DedupCommand::Forget {
            ref ids,
            dry_run: true,
        } => {
            let rows = in_partitions(&channel, ids, IdRequest::Check).await?;
            output::rows(format, &rows)?;
            if matches!(command, DedupCommand::Forget { .. }) {
                output::note(
                    format,
                    "a dry run shows only ids of records; forget also frees those of cancels, and of records that are set aside",
                );
            }
        }
        DedupCommand::Forget { ids, .. } => {
            return forgotten(
                format,
                in_partitions(&channel, &ids, IdRequest::Forget).await?,
            );
        }
        DedupCommand::Lookup {
            topic,
            id,
            partition,
        } => {
            let uses = lookup(&mut client, &topic, &id, partition).await?;
            output::rows(format, &uses.iter().map(row).collect::<Vec<_>>())?;
        }
        DedupCommand::Stats { topic } => {
            let request = pb::GetDedupStatsRequest {
                topic: topic.unwrap_or_default(),
                ..pb::GetDedupStatsRequest::default()
            };
            let mut retry = unknown::retry();
            loop {
                let stats = client.get_dedup_stats(request.clone()).await;
                let stats = stats.map_err(grpc::to_error)?.into_inner();
                if stats.unavailable_partitions == 0 || !retry.pause().await {
                    return print_stats(format, &stats);
                }
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A request about message ids.
#[derive(Clone, Copy)]
enum IdRequest {
    /// Returns the records that have the ids.
    Check,
    /// Frees the ids.
    Forget,
}

/// Sends the request to the named partition, or to each partition that has one of the ids. An id that is free everywhere gets one row.
async fn in_partitions(
    channel: &Channel,
    ids: &Ids,
    request: IdRequest,
) -> anyhow::Result<Vec<UseRow>> {
    let mut client = DedupServiceClient::new(channel.clone());
    let partition = match ids.partition {
        Some(partition) => Some(partition),
        None => only_partition(channel, &ids.topic).await?,
    };
    if let Some(partition) = partition {
        let place = (ids.topic.as_str(), partition);
        return in_partition(&mut client, place, &ids.named, request).await;
    }
    let mut unknown = Vec::new();
    if let IdRequest::Forget = request {
        // A lookup does not find ids that only other replicas have.
        unknown = super::cluster::led_without_ids(channel, &ids.topic).await;
    }
    let mut rows = Vec::new();
    for id in &ids.named {
        let uses = lookup(&mut client, &ids.topic, id, Vec::new()).await?;
        for partition in unknown
            .iter()
            .filter(|p| uses.iter().all(|found| found.partition != **p))
        {
            let place = (ids.topic.as_str(), *partition);
            in_partition(&mut client, place, std::slice::from_ref(id), request).await?;
        }
        if uses.is_empty() {
            rows.push(UseRow {
                partition: None,
                ..row(&pb::MessageIdUse {
                    message_id: id.clone().into(),
                    state: pb::MessageIdState::Free.into(),
                    ..pb::MessageIdUse::default()
                })
            });
        }
        for found in uses {
            let place = (ids.topic.as_str(), found.partition);
            let id = std::slice::from_ref(id);
            rows.extend(in_partition(&mut client, place, id, request).await?);
        }
    }
    Ok(rows)
}

/// Returns partition 0 if the topic has no other partition.
async fn only_partition(channel: &Channel, topic: &str) -> anyhow::Result<Option<i32>> {
    let request = pb::GetTopicRequest {
        topic: topic.to_owned(),
    };
    let mut client = TopicServiceClient::new(channel.clone());
    let answer = client.get_topic(request).await;
    let topic = answer.map_err(grpc::to_error)?.into_inner().topic;
    Ok((topic.unwrap_or_default().partition_count == 1).then_some(0))
}

async fn in_partition(
    client: &mut DedupServiceClient<Channel>,
    (topic, partition): (&str, i32),
    ids: &[String],
    request: IdRequest,
) -> anyhow::Result<Vec<UseRow>> {
    let topic = topic.to_owned();
    let message_ids = ids.iter().cloned().map(Bytes::from).collect();
    let uses = match request {
        IdRequest::Check => {
            let request = pb::CheckMessageIdsRequest {
                topic,
                partition,
                message_ids,
            };
            let answer = client.check_message_ids(request).await;
            answer.map_err(grpc::to_error)?.into_inner().uses
        }
        IdRequest::Forget => {
            let request = pb::ForgetMessageIdsRequest {
                topic,
                partition,
                message_ids,
                request_id: String::new(),
            };
            let answer = client.forget_message_ids(request).await;
            answer.map_err(grpc::to_error)?.into_inner().uses
        }
    };
    Ok(uses.iter().map(row).collect())
}

/// Returns the records that have an id, in the given partitions or, if none is given, in all.
async fn lookup(
    client: &mut DedupServiceClient<Channel>,
    topic: &str,
    id: &str,
    partitions: Vec<i32>,
) -> anyhow::Result<Vec<pb::MessageIdUse>> {
    let request = pb::LookupMessageIdRequest {
        topic: topic.to_owned(),
        partitions,
        message_id: id.to_owned().into(),
    };
    let answer = client.lookup_message_id(request).await;
    Ok(answer.map_err(grpc::to_error)?.into_inner().uses)
}

fn forgotten(format: Format, uses: Vec<UseRow>) -> anyhow::Result<ExitCode> {
    let rows: Vec<UseRow> = uses
        .into_iter()
        .map(|was| {
            let state = match was.state {
                "taken" => "forgotten",
                "free" => "was free",
                other => other,
            };
            UseRow { state, ..was }
        })
        .collect();
    output::rows(format, &rows)?;
    let open = rows.iter().any(|row| row.state == "in transaction");
    Ok(if open {
        output::note(
            format,
            "ids in an open transaction were not forgotten: try again when the transaction has ended",
        );
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

fn print_stats(format: Format, stats: &pb::GetDedupStatsResponse) -> anyhow::Result<ExitCode> {
    let topics = stats.topics.iter().map(|topic| {
        let window_ms = topic.window.as_ref().map_or(0, duration_ms);
        TopicRow {
            topic: topic.topic.clone(),
            window: match window_ms {
                0 => "off".to_owned(),
                ms => spoken(ms),
            },
            window_fill: format!("{:.1}%", topic.window_fill * 100.0),
            entries: topic.entries,
            bytes: topic.bytes,
            copies: topic.hits,
            new: topic.misses,
            expired: topic.expired,
        }
    });
    let topics: Vec<TopicRow> = topics.collect();
    output::rows(format, &topics)?;
    if let Some(index) = stats.index {
        output::note(format, "");
        let index = IndexRow {
            entries: index.entries,
            bytes: index.bytes,
            files: index.files,
            in_memory: index.in_memory,
            filter_bytes: index.filter_bytes,
            filter_ready: index.filter_ready,
            cache_bytes: index.cache_bytes,
        };
        output::rows(format, &[index])?;
    }
    unknown::report(unknown::not_counted(stats.unavailable_partitions))
}
