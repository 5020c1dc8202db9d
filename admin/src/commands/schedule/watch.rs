//! `chronosctl schedule watch`: prints the number of held records at an interval.

use std::{process::ExitCode, time::Duration};

use admin_client::{grpc, time::millis};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;
use tonic::Streaming;

use super::{Client, shown::relative};
use crate::commands::unknown;

/// The pause between two attempts to reach a node that stopped.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Serialize)]
struct Counts {
    time: String,
    pending: i64,
    next_due: Option<String>,
    next_due_in: Option<String>,
    /// The number of partitions that are not counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    offline_partitions: Option<i32>,
}

/// Prints the counts, and reconnects after a restart of the node.
pub(super) async fn run(
    mut client: Client,
    format: Format,
    topic: Option<String>,
    interval: Duration,
    limit: Option<usize>,
) -> anyhow::Result<ExitCode> {
    let request = pb::WatchScheduleRequest {
        topic: topic.unwrap_or_default(),
        interval: prost_types::Duration::try_from(interval).ok(),
        ..pb::WatchScheduleRequest::default()
    };
    let answers = client.watch_schedule(request.clone()).await;
    let mut answers = answers.map_err(grpc::to_error)?.into_inner();
    let mut shown = 0;
    while limit.is_none_or(|limit| shown < limit) {
        match answers.message().await {
            Ok(Some(answer)) => {
                show(format, &answer)?;
                shown += 1;
            }
            Err(status) if !grpc::is_lost(&status) => return Err(grpc::to_error(status)),
            // A node that stops ends the stream as if it were complete.
            Ok(None) | Err(_) => {
                output::note(format, "the node stopped; waiting for it to start again");
                answers = reconnect(&mut client, &request).await?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks again until the node answers.
async fn reconnect(
    client: &mut Client,
    request: &pb::WatchScheduleRequest,
) -> anyhow::Result<Streaming<pb::WatchScheduleResponse>> {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        match client.watch_schedule(request.clone()).await {
            Ok(answers) => return Ok(answers.into_inner()),
            Err(status) if grpc::is_lost(&status) => {}
            Err(status) => return Err(grpc::to_error(status)),
        }
    }
}

fn show(format: Format, answer: &pb::WatchScheduleResponse) -> anyhow::Result<()> {
    let next = answer.next_deliver_time.as_ref().map(|at| millis(Some(at)));
    let row = Counts {
        time: output::local_time(millis(answer.time.as_ref())),
        pending: answer.pending,
        next_due: next.map(output::local_time),
        next_due_in: next.map(relative),
        offline_partitions: Some(answer.unavailable_partitions).filter(|count| *count > 0),
    };
    let next = row.next_due_in.as_deref().unwrap_or("-");
    let missing = unknown::not_counted(answer.unavailable_partitions)
        .map_or_default(|why| format!("  {why}"));
    let text = format!(
        "{}  held {}  next due in {next}{missing}",
        row.time, row.pending
    );
    output::row(format, &row, &text)
}
