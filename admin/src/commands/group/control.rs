//! `chronosctl group pause|resume|records|retry`: controls a running share group.

use std::process::ExitCode;

use admin_client::{
    grpc,
    target::Target,
    time::millis,
    wire::{Cluster, TopicPartition},
};
use anyhow::ensure;
use clap::{Args, builder::PossibleValuesParser};
use output::{Format, escape};
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{admin_api, described, setup, start_offsets};
use crate::commands::dlq::Position;

/// The options of `chronosctl group records`.
#[derive(Debug, Args)]
pub struct RecordsArgs {
    /// The share group
    pub group: String,
    /// Only records in this state; may be given several times
    #[arg(long, value_parser = PossibleValuesParser::new(["ready", "running", "waiting", "blocked", "unsent"]))]
    pub state: Vec<String>,
    /// Stop after this many records
    #[arg(short = 'n', long, default_value_t = 100)]
    pub limit: usize,
}

#[derive(Serialize)]
struct Row {
    topic: String,
    position: String,
    state: String,
    failed_tries: i32,
    /// The end of the lock or of the wait.
    until: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until_ms: Option<i64>,
}

fn row(format: Format, place: &TopicPartition, record: &pb::UnfinishedRecord) -> Row {
    let until_ms = record.end_time.as_ref().map(|at| millis(Some(at)));
    Row {
        topic: place.topic.clone(),
        position: Position {
            partition: place.partition,
            offset: record.offset,
        }
        .to_string(),
        state: record
            .state()
            .as_str_name()
            .trim_start_matches("RECORD_STATE_")
            .to_lowercase(),
        failed_tries: record.failed_tries,
        until: until_ms.map(output::local_time),
        until_ms: until_ms.filter(|_| !format.is_for_people()),
    }
}

/// Fails unless a share group exists or is set up.
async fn check(cluster: &mut Cluster, group: &str) -> anyhow::Result<()> {
    let found = described::one(cluster, group).await?;
    ensure!(
        setup::is_share_group(cluster, group, found.as_ref()).await?,
        "there is no share group {}; see chronosctl group list",
        escape::line(group)
    );
    Ok(())
}

pub(super) async fn pause(
    cluster: &mut Cluster,
    format: Format,
    group: &str,
    is_paused: bool,
) -> anyhow::Result<ExitCode> {
    check(cluster, group).await?;
    let change = (
        setup::PAUSED.to_owned(),
        is_paused.then(|| "true".to_owned()),
    );
    setup::apply(cluster, format, group, &[change]).await?;
    let state = if is_paused {
        "is paused; its members can finish the records that they have"
    } else {
        "gets records again"
    };
    output::note(format, &format!("{} {state}", escape::line(group)));
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn records(
    target: &Target,
    cluster: &mut Cluster,
    format: Format,
    args: &RecordsArgs,
) -> anyhow::Result<ExitCode> {
    check(cluster, &args.group).await?;
    let (mut client, mut rows) = (admin_api::connect(target, cluster.id()).await?, Vec::new());
    for place in start_offsets::read(cluster, &args.group).await?.keys() {
        let mut next = Some(0);
        while let Some(from_offset) = next.filter(|_| rows.len() <= args.limit) {
            let request = pb::ListUnfinishedRecordsRequest {
                group_id: args.group.clone(),
                topic: place.topic.clone(),
                partition: place.partition,
                from_offset,
            };
            let records = client
                .list_unfinished_records(request)
                .await
                .map_err(grpc::to_error)?
                .into_inner()
                .records;
            next = records.last().map(|last| last.offset + 1);
            let all = records.iter().map(|record| row(format, place, record));
            rows.extend(all.filter(|row| args.state.is_empty() || args.state.contains(&row.state)));
        }
    }
    output::rows(format, rows.get(..args.limit).unwrap_or(&rows))?;
    if rows.len() > args.limit {
        output::warn("there are more records; raise --limit to list them");
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn retry(
    target: &Target,
    cluster: &Cluster,
    format: Format,
    group_id: String,
    (topic, Position { partition, offset }): (String, Position),
) -> anyhow::Result<ExitCode> {
    let mut client = admin_api::connect(target, cluster.id()).await?;
    client
        .retry_record(pb::RetryRecordRequest {
            group_id,
            topic,
            partition,
            offset,
        })
        .await
        .map_err(grpc::to_error)?;
    output::note(format, "the next try of the record is due");
    Ok(ExitCode::SUCCESS)
}
