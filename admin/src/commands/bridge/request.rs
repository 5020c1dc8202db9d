//! The commands `seek` and `redrive` of forward jobs and pull jobs. The worker does the work, and the command waits for the outcome.

use std::{process::ExitCode, time::Duration};

use admin_client::{
    grpc,
    time::{When, now_ms},
    wire::{EARLIEST, LATEST},
};
use anyhow::bail;
use clap::Args;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{
    describe, jobs,
    service::{Client, Direction, get},
};

const POLL_EVERY: Duration = Duration::from_millis(200);
/// The command ends when the job has had a problem, or the node has not answered, for so long.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(20);
/// After this time, the command says that it waits.
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// The options of `seek`.
#[derive(Debug, Args)]
pub struct SeekArgs {
    /// The job's name [default: the only job]
    job: Option<String>,
    /// Where the job continues: earliest, latest, epoch milliseconds, RFC 3339 with offset, or -10m from now
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    to: i64,
}

/// The options of `redrive`.
#[derive(Debug, Args)]
pub struct RedriveArgs {
    /// The job's name [default: the only job]
    job: Option<String>,
    /// Give the dead letters up instead: they stay in their topic, and do not count as open
    #[arg(long)]
    discard: bool,
}

#[derive(Serialize)]
struct Row<'a> {
    job: &'a str,
    done: bool,
    message: &'a str,
    open_dead_letters: u64,
}

/// Returns the timestamp of ListOffsets for a position in a log.
pub(crate) fn position(text: &str) -> anyhow::Result<i64> {
    Ok(match text {
        "latest" => LATEST,
        "earliest" => EARLIEST,
        _ => {
            let when = text
                .parse::<When>()
                .map_err(|why| anyhow::anyhow!("{why}; or write latest or earliest"))?;
            let now = now_ms();
            anyhow::ensure!(
                when.ms_from(now) <= now,
                "the time is in the future; for one in the past, write for example -10m"
            );
            when.ms_from(now).max(0)
        }
    })
}

pub(crate) async fn seek(
    mut client: Client,
    format: Format,
    direction: Direction,
    args: SeekArgs,
) -> anyhow::Result<ExitCode> {
    let job_id = jobs::find(&mut client, direction, args.job).await?.job_id;
    let time = if args.to == 0 { EARLIEST } else { args.to };
    let answer = client
        .seek_forward_job(pb::SeekForwardJobRequest { job_id, time })
        .await;
    let pb::SeekForwardJobResponse { job, request_id } =
        answer.map_err(grpc::to_error)?.into_inner();
    wait(client, format, direction, job, request_id).await
}

pub(crate) async fn redrive(
    mut client: Client,
    format: Format,
    direction: Direction,
    RedriveArgs { job, discard }: RedriveArgs,
) -> anyhow::Result<ExitCode> {
    let job_id = jobs::find(&mut client, direction, job).await?.job_id;
    let answer = client
        .redrive_forward_job(pb::RedriveForwardJobRequest { job_id, discard })
        .await;
    let pb::RedriveForwardJobResponse { job, request_id } =
        answer.map_err(grpc::to_error)?.into_inner();
    wait(client, format, direction, job, request_id).await
}

/// Waits for the outcome of a request, and prints it.
async fn wait(
    mut client: Client,
    format: Format,
    direction: Direction,
    job: Option<pb::ForwardJob>,
    request_id: i64,
) -> anyhow::Result<ExitCode> {
    let mut job = job.unwrap_or_default();
    let id = job.job_id.clone();
    let command = direction.command();
    let began = Instant::now();
    let mut well_at = Instant::now();
    let mut has_noted = false;
    let mut problem = None;
    loop {
        let summary = job.summary.clone().unwrap_or_default();
        let print = |done, message: &str| {
            let row = Row {
                job: &id,
                done,
                message,
                open_dead_letters: summary.open_dead_letters,
            };
            output::row(format, &row, &format!("job {id}: {message}")).map(|()| ExitCode::SUCCESS)
        };
        match summary
            .outcome
            .as_ref()
            .filter(|outcome| outcome.request_id == request_id)
        {
            Some(outcome) if outcome.failed => bail!("job {id}: {}", outcome.message),
            Some(outcome) => return print(true, &outcome.message),
            None if job
                .request
                .is_none_or(|request| request.request_id != request_id) =>
            {
                bail!(
                    "another request or a change of the job {id} has replaced this one; see chronosctl {command} status {id}"
                );
            }
            None if direction == Direction::Forward
                && job.state() == pb::ForwardJobState::Paused =>
            {
                return print(
                    false,
                    &format!(
                        "it is paused, and does this first after `chronosctl forward resume {id}`"
                    ),
                );
            }
            None => {}
        }
        match problem.take().or_else(|| describe::problem(&job)) {
            None => well_at = Instant::now(),
            Some(why) if well_at.elapsed() > PROBLEM_TIMEOUT => {
                bail!(
                    "the job {id} has not done this yet: {why}. It will when it can; chronosctl {command} status shows the outcome"
                );
            }
            Some(_) => {}
        }
        if began.elapsed() > NOTE_AFTER && !std::mem::replace(&mut has_noted, true) {
            output::warn("waiting for the worker, which continues also after Ctrl-C");
        }
        sleep(POLL_EVERY).await;
        match get(&mut client, &id).await {
            Ok(known) => job = known,
            Err(error) if grpc::has_reason(&error, "JOB_NOT_FOUND") => return Err(error),
            Err(error) => problem = Some(format!("{error:#}")),
        }
    }
}
