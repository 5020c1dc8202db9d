//! `chronosctl replay estimate`: estimates the number of records and bytes of a range.

use std::{process::ExitCode, time::Duration};

use admin_client::{endpoint::Endpoint, grpc};
use anyhow::ensure;
use output::Format;
use proto::admin::v1::{self as pb, replay_service_client::ReplayServiceClient};
use serde::Serialize;

use super::range::Range;

const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Serialize)]
struct Row {
    records: i64,
    bytes: i64,
    /// Offset ranges in the format of `--offsets`.
    offsets: Vec<String>,
}

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    range: Range,
) -> anyhow::Result<ExitCode> {
    ensure!(
        range.filter() == pb::ReplayFilter::default(),
        "an estimate does not read records: leave out --key, --header and --message-id"
    );
    let request = pb::EstimateReplayRequest {
        range: Some(range.range()),
        partitions: range.partitions(),
        topic: range.topic,
    };
    let mut client = ReplayServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    let estimated = client.estimate_replay(request).await;
    let estimated = estimated.map_err(grpc::to_error)?.into_inner();
    let row = Row {
        records: estimated.records,
        bytes: estimated.bytes,
        offsets: estimated.offsets.iter().map(offsets).collect(),
    };
    output::rows(format, &[row])?;
    Ok(ExitCode::SUCCESS)
}

fn offsets(range: &pb::OffsetRange) -> String {
    let end = range.end_offset.map(|end| end.to_string());
    let end = end.unwrap_or_default();
    format!("{}:{}..{end}", range.partition, range.start_offset)
}
