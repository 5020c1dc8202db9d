//! `chronosctl replay start|list|get|watch|pause|resume|cancel|delete`: manages replay jobs.

use std::{
    io::{IsTerminal, stdout},
    process::ExitCode,
    time::Duration,
};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
    time::{self, When, duration_ms, millis, spoken},
};
use anyhow::bail;
use clap::Args;
use output::Format;
use proto::admin::v1::{self as pb, replay_service_client::ReplayServiceClient};
use serde::Serialize;

use super::{
    ReplayCommand,
    range::{Range, header},
};

const TIMEOUT: Duration = Duration::from_mins(1);
/// The length of a progress bar in characters.
const BAR: usize = 30;

/// The options of `chronosctl replay start`.
#[expect(clippy::struct_excessive_bools, reason = "flags of a command line")]
#[derive(Debug, Args)]
pub struct StartArgs {
    /// The range
    #[command(flatten)]
    range: Range,
    /// The topic to append to
    #[arg(long, value_name = "TOPIC")]
    into: String,
    /// The job's id [default: made of the topics and the time]
    #[arg(long, value_name = "ID")]
    job: Option<String>,
    /// Choose partitions by key, as Kafka's producers do, instead of keeping the partition numbers [default: if the topics have different numbers of partitions]
    #[arg(long)]
    by_key: bool,
    /// Keep the partition numbers, modulo the number of partitions of the target
    #[arg(long, conflicts_with = "by_key")]
    by_number: bool,
    /// Keep headers that begin with chronos-
    #[arg(long)]
    keep_chronos_headers: bool,
    /// Remove this header; may be given several times
    #[arg(long, value_name = "NAME")]
    remove_header: Vec<String>,
    /// Set this header; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    set_header: Vec<String>,
    /// Replace the records' timestamps by the time of the append
    #[arg(long)]
    new_timestamps: bool,
    /// Largest number of records per second; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = 0)]
    records_per_second: u32,
    /// Largest number of bytes per second; 0 is no limit
    #[arg(long, value_name = "N", default_value_t = 0)]
    bytes_per_second: u32,
    /// Speed relative to the records' timestamps: 1 is real time, 2 is twice as fast [default: no limit]
    #[arg(long, value_name = "TIMES")]
    speed: Option<f64>,
    /// Hold the records: a record with the timestamp --from is due at this time, and the other records follow at the distances of their timestamps
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    deliver_from: Option<When>,
    /// With --deliver-from: speed relative to the records' timestamps
    #[arg(long, value_name = "TIMES", requires = "deliver_from")]
    deliver_speed: Option<f64>,
    /// Show the progress until the job ends
    #[arg(short, long)]
    watch: bool,
}

impl StartArgs {
    fn into_request(self) -> pb::CreateReplayJobRequest {
        let named = || format!("{}-to-{}-{}", self.range.topic, self.into, time::now_ms());
        let job_id = self.job.clone().unwrap_or_else(named);
        let delivery = self.deliver_from.map(|at| pb::ReplayDelivery {
            start_time: Some(time::timestamp(at.ms())),
            speed: self.deliver_speed.unwrap_or_default(),
        });
        let partitioning = if self.by_key {
            pb::ReplayPartitioning::Key
        } else if self.by_number {
            pb::ReplayPartitioning::Same
        } else {
            pb::ReplayPartitioning::Unspecified
        };
        pb::CreateReplayJobRequest {
            job_id,
            range: Some(self.range.range()),
            filter: Some(self.range.filter()),
            partitions: self.range.partitions(),
            topic: self.range.topic,
            target_topic: self.into,
            partitioning: partitioning.into(),
            keep_chronos_headers: self.keep_chronos_headers,
            remove_headers: self.remove_header,
            set_headers: self.set_header.into_iter().map(header).collect(),
            new_timestamps: self.new_timestamps,
            records_per_second: self.records_per_second.into(),
            bytes_per_second: self.bytes_per_second.into(),
            speed: self.speed.unwrap_or_default(),
            delivery,
        }
    }
}

#[derive(Serialize)]
struct Row {
    job: String,
    topic: String,
    into: String,
    state: &'static str,
    done: String,
    remaining: Option<String>,
    records: i64,
    bytes: i64,
    created_ms: i64,
    failure: Option<String>,
    user: Option<String>,
}

fn row(job: &pb::ReplayJob) -> Row {
    let remaining = job.remaining.map(|span| spoken(duration_ms(&span)));
    Row {
        job: job.job_id.clone(),
        topic: job.topic.clone(),
        into: job.target_topic.clone(),
        state: match job.state() {
            pb::ReplayJobState::Unspecified => "unknown",
            pb::ReplayJobState::Running => "running",
            pb::ReplayJobState::Paused => "paused",
            pb::ReplayJobState::Completed => "completed",
            pb::ReplayJobState::Cancelled => "cancelled",
            pb::ReplayJobState::Failed => "failed",
        },
        done: format!("{:.1}%", job.progress * 100.0),
        remaining,
        records: job.records,
        bytes: job.bytes,
        created_ms: millis(job.create_time.as_ref()),
        failure: (!job.failure.is_empty()).then(|| job.failure.clone()),
        user: (!job.user.is_empty()).then(|| job.user.clone()),
    }
}

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: ReplayCommand,
) -> anyhow::Result<ExitCode> {
    let watches = matches!(&command, ReplayCommand::Watch { .. })
        || matches!(
            &command,
            ReplayCommand::Start(StartArgs { watch: true, .. })
        );
    let patience = (!watches).then_some(TIMEOUT);
    let mut client = ReplayServiceClient::new(grpc::connect(admin, patience).await?);
    let reported = call(&mut client, format, command).await;
    let job = match reported {
        Ok(JobOutput::One(job)) => job,
        Ok(JobOutput::Many(jobs)) => {
            let rows: Vec<Row> = jobs.iter().map(row).collect();
            output::rows(format, &rows)?;
            return Ok(ExitCode::SUCCESS);
        }
        Ok(JobOutput::Nothing) => return Ok(ExitCode::SUCCESS),
        Err(status) => return Err(grpc::to_error(status)),
    };
    if watches {
        return ended(&job);
    }
    output::rows(format, &[row(&job)])?;
    Ok(match job.state() {
        pb::ReplayJobState::Failed => ExitCode::FAILURE,
        _ => ExitCode::SUCCESS,
    })
}

/// Returns the exit code for a watched job: only a completed job is a success.
fn ended(job: &pb::ReplayJob) -> anyhow::Result<ExitCode> {
    match job.state() {
        pb::ReplayJobState::Completed => Ok(ExitCode::SUCCESS),
        pb::ReplayJobState::Cancelled | pb::ReplayJobState::Failed => Ok(ExitCode::FAILURE),
        _ => bail!(
            "the node stopped; the job continues when it starts again: chronosctl replay watch {}",
            job.job_id
        ),
    }
}

enum JobOutput {
    One(Box<pb::ReplayJob>),
    Many(Vec<pb::ReplayJob>),
    Nothing,
}

impl From<Option<pb::ReplayJob>> for JobOutput {
    fn from(job: Option<pb::ReplayJob>) -> Self {
        Self::One(Box::new(job.unwrap_or_default()))
    }
}

async fn call(
    client: &mut ReplayServiceClient<Channel>,
    format: Format,
    command: ReplayCommand,
) -> Result<JobOutput, tonic::Status> {
    Ok(match command {
        ReplayCommand::Stream(_) | ReplayCommand::Estimate(_) => JobOutput::Nothing,
        ReplayCommand::Start(args) => {
            let watches = args.watch;
            let job = client
                .create_replay_job(args.into_request())
                .await?
                .into_inner()
                .job;
            let id = job
                .as_ref()
                .map_or_else(String::new, |job| job.job_id.clone());
            if watches {
                return watch(client, format, id).await;
            }
            job.into()
        }
        ReplayCommand::List => {
            let jobs = client
                .list_replay_jobs(pb::ListReplayJobsRequest::default())
                .await?;
            JobOutput::Many(jobs.into_inner().jobs)
        }
        ReplayCommand::Get { job: job_id } => {
            let request = pb::GetReplayJobRequest { job_id };
            client
                .get_replay_job(request)
                .await?
                .into_inner()
                .job
                .into()
        }
        ReplayCommand::Watch { job } => return watch(client, format, job).await,
        ReplayCommand::Pause { job: job_id } => {
            let request = pb::PauseReplayJobRequest { job_id };
            client
                .pause_replay_job(request)
                .await?
                .into_inner()
                .job
                .into()
        }
        ReplayCommand::Resume { job: job_id } => {
            let request = pb::ResumeReplayJobRequest { job_id };
            client
                .resume_replay_job(request)
                .await?
                .into_inner()
                .job
                .into()
        }
        ReplayCommand::Cancel { job: job_id } => {
            let request = pb::CancelReplayJobRequest { job_id };
            client
                .cancel_replay_job(request)
                .await?
                .into_inner()
                .job
                .into()
        }
        ReplayCommand::Delete { job: job_id } => {
            let request = pb::DeleteReplayJobRequest { job_id };
            client.delete_replay_job(request).await?;
            JobOutput::Nothing
        }
    })
}

/// Prints a line for each change of a job. On a terminal, each line replaces the one before.
async fn watch(
    client: &mut ReplayServiceClient<Channel>,
    format: Format,
    job_id: String,
) -> Result<JobOutput, tonic::Status> {
    let request = pb::WatchReplayJobRequest { job_id };
    let mut answers = client.watch_replay_job(request).await?.into_inner();
    let replaces_line = format.is_for_people() && stdout().is_terminal();
    let mut last = None;
    while let Some(answer) = answers.message().await? {
        let job = answer.job.unwrap_or_default();
        let reported = row(&job);
        let text = line(&reported, job.progress);
        if replaces_line {
            output::replace_line(&text);
        } else if let Err(error) = output::row(format, &reported, &text) {
            return Err(tonic::Status::internal(error.to_string()));
        }
        last = Some(job);
    }
    if replaces_line {
        output::bytes(b"\n");
    }
    Ok(last.into())
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "characters of a bar"
)]
fn line(row: &Row, progress: f64) -> String {
    let full = ((progress.clamp(0.0, 1.0) * BAR as f64) as usize).min(BAR);
    let bar = format!("{}{}", "█".repeat(full), "·".repeat(BAR - full));
    let remaining = row.remaining.as_ref().map(|span| format!(", {span} left"));
    let failure = row.failure.as_ref().map(|why| format!(": {why}"));
    format!(
        "{bar} {} {}, {} records{}{}",
        row.done,
        row.state,
        row.records,
        remaining.unwrap_or_default(),
        failure.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_job_is_a_success() {
        let of = |state: pb::ReplayJobState| {
            let job = pb::ReplayJob {
                job_id: "j".into(),
                state: state.into(),
                ..pb::ReplayJob::default()
            };
            ended(&job).map(|code| code == ExitCode::SUCCESS)
        };
        assert!(of(pb::ReplayJobState::Completed).unwrap());
        assert!(!of(pb::ReplayJobState::Cancelled).unwrap());
        assert!(!of(pb::ReplayJobState::Failed).unwrap());
        let stopped = of(pb::ReplayJobState::Running).unwrap_err().to_string();
        assert!(stopped.ends_with("replay watch j"), "{stopped}");
    }
}
