//! `chronosctl pull`: produces the records of another Kafka cluster's topic in this one.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use common::Retry;
use output::Format;
use proto::admin::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use tokio::time::Instant;

use super::{
    Client,
    Direction::Pull,
    client, describe, get, jobs, pull_options,
    start::{has_old_report, wait_while},
    worker::{self, Work},
};
use crate::{
    address::{self, KAFKA_PORT},
    grpc,
    job::ClientSettings,
    kafka,
    key_value::key_value,
    pull,
    stop_requests::StopRequests,
    target::Target,
    time::{When, now_ms},
    wire::{EARLIEST, LATEST},
};

/// How long a new job may take to start, and how long it may have a problem meanwhile.
const START_TIMEOUT: Duration = Duration::from_mins(1);
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the status waits for the health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// A command about pulling.
#[derive(Debug, Subcommand)]
pub enum PullCommand {
    /// Start a job: each record of a topic of another Kafka cluster takes effect here once
    Start(StartArgs),
    /// Show how far jobs are, and their problems
    Status {
        /// The job's name; shows its partitions, too [default: all jobs]
        job: Option<String>,
    },
    /// Pause a job; if it waits for its inbox, no held record of its topic is delivered meanwhile
    Pause {
        /// The job's name [default: the only job]
        job: Option<String>,
    },
    /// Resume a paused job, or partitions that wait for a decision
    Resume {
        /// The job's name [default: the only job]
        job: Option<String>,
        /// Read records again although their message ids may have expired
        #[arg(long)]
        accept_duplicates: bool,
        /// Continue behind unread records that the inbox has removed
        #[arg(long)]
        skip_lost: bool,
    },
    /// Stop a job and delete it; `start` with the same topics continues where it was. Held records are then delivered without waiting for cancels
    Stop {
        /// The job's name [default: the only job]
        job: Option<String>,
    },
    /// Run the worker of a job in this process, until stopped
    Run {
        /// Name of the job
        #[arg(long, value_name = "NAME")]
        job: String,
        /// Stop when the standard input ends
        #[arg(long, hide = true)]
        until_input_ends: bool,
    },
}

/// The options of `chronosctl pull start`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags")]
pub struct StartArgs {
    /// The topic of the other cluster
    inbox: String,
    /// Address of the other Kafka cluster
    #[arg(long, value_name = "HOST:PORT")]
    from: String,
    /// The topic here; it is created with as many partitions as the inbox [default: the name of the inbox]
    #[arg(long, value_name = "TOPIC")]
    into: Option<String>,
    /// Write the records to the topic of that name in the other cluster when they are due, by the forward job TOPIC.back
    #[arg(long)]
    back: bool,
    /// Where a job without progress begins: latest, earliest, epoch milliseconds, RFC 3339 with offset, or -10m from now [default: latest]
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true, value_parser = position)]
    start: Option<i64>,
    /// The treatment of records that were due before the job; required unless it begins at the end
    #[arg(long, value_name = "ACTION", value_parser = ["deliver", "drop"])]
    overdue: Option<String>,
    /// The record key is the schedule key, a tombstone cancels, and scheduler-epoch is a delivery time
    #[arg(long)]
    key_is_schedule_key: bool,
    /// Deliver a record only when the job has read the inbox up to its due time, so that a cancel there wins [default: true for a new job]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait_for_inbox: Option<bool>,
    /// Name of the job [default: the name of the inbox]
    #[arg(long, value_name = "NAME")]
    job: Option<String>,
    /// A setting of the other cluster's client, as for `forward start`; may be given several times
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Change the options of an existing job
    #[arg(long)]
    replace: bool,
    /// Start no worker on the node; run `chronosctl pull run --job NAME` where both clusters can be reached
    #[arg(long)]
    external_worker: bool,
}

fn position(text: &str) -> anyhow::Result<i64> {
    Ok(match text {
        "latest" => LATEST,
        "earliest" => EARLIEST,
        _ => {
            let (when, now) = (
                text.parse::<When>()
                    .map_err(|why| anyhow::anyhow!("{why}; or write latest or earliest"))?,
                now_ms(),
            );
            anyhow::ensure!(
                when.ms_from(now) <= now,
                "the time is in the future; for one in the past, write for example -10m"
            );
            when.ms_from(now).max(0)
        }
    })
}

impl StartArgs {
    fn into_request(self) -> anyhow::Result<pb::CreateForwardJobRequest> {
        ClientSettings::check(&self.config)?;
        let overdue = match self.overdue.as_deref() {
            None => pb::OverdueAction::Unspecified,
            Some("drop") => pb::OverdueAction::Drop,
            Some(_) => pb::OverdueAction::Deliver,
        };
        Ok(pb::CreateForwardJobRequest {
            job_id: self.job.unwrap_or_else(|| self.inbox.clone()),
            options: Some(pb::ForwardJobOptions {
                bootstrap_servers: address::complete_list(&self.from, KAFKA_PORT)
                    .context("--from")?,
                client_settings: self.config.into_iter().collect(),
                external_worker: self.external_worker,
                pull: Some(pb::PullOptions {
                    topic: self.into.unwrap_or_else(|| self.inbox.clone()),
                    inbox: self.inbox,
                    back: self.back,
                    start: self.start,
                    overdue: overdue.into(),
                    key_is_schedule_key: self.key_is_schedule_key,
                    wait_for_inbox: self.wait_for_inbox,
                }),
                ..Default::default()
            }),
            replace: self.replace,
        })
    }
}

pub(in crate::commands) async fn run(
    target: &Target,
    format: Format,
    command: PullCommand,
) -> anyhow::Result<ExitCode> {
    let connect = async || client(&target.admin().await?).await;
    let job = match command {
        PullCommand::Run {
            job,
            until_input_ends,
        } => return work(target, &job, until_input_ends).await,
        PullCommand::Status { job } => {
            let misplaced = misplaced_keys(target).await;
            return jobs::status(connect().await?, format, (Pull, &misplaced), job).await;
        }
        PullCommand::Stop { job } => return jobs::stop(connect().await?, format, Pull, job).await,
        PullCommand::Start(args) => start(args.into_request()?, &mut connect().await?).await?,
        PullCommand::Pause { job } => {
            let mut client = connect().await?;
            let job = jobs::pause(&mut client, Pull, job).await?;
            wait_while(&mut client, job, |job| {
                job.worker.is_some() && job.pull.as_ref().is_some_and(|pull| !pull.paused)
            })
            .await?
        }
        PullCommand::Resume {
            job,
            accept_duplicates,
            skip_lost,
        } => {
            let mut client = connect().await?;
            let job = jobs::resume(
                &mut client,
                Pull,
                job,
                pb::ResumeForwardJobRequest {
                    job_id: String::new(),
                    accept_duplicates,
                    skip_lost,
                },
            )
            .await?;
            let is_old = |job: &pb::ForwardJob| {
                job.pull.as_ref().is_some_and(|pull| pull.paused)
                    || (accept_duplicates || skip_lost) && !describe::problems(job).is_empty()
            };
            wait_while(&mut client, job, is_old).await?
        }
    };
    output::row(format, &describe::describe(&job), &text(&job))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the problems of the health check about schedule keys in wrong partitions; none if the check fails, or the user may not ask for it.
async fn misplaced_keys(target: &Target) -> Vec<pb::HealthProblem> {
    let check = async {
        let channel = grpc::connect(&target.admin().await.ok()?, Some(HEALTH_TIMEOUT)).await;
        let health = ClusterServiceClient::new(channel.ok()?)
            .get_health(pb::GetHealthRequest {})
            .await;
        Some(health.ok()?.into_inner().problems)
    };
    let mut problems = Box::pin(check).await.unwrap_or_default();
    problems.retain(|problem| problem.reason == "KEYS_MISPLACED");
    problems
}

/// Fails if a job would begin at the end of its inbox with these options, behind records that it has not read.
fn check_change(old: &pb::ForwardJob, new: &pb::ForwardJobOptions) -> anyhow::Result<()> {
    let Some((before, after)) = pull_options(old)
        .zip(new.pull.as_ref())
        .filter(|(_, after)| after.start.is_none())
    else {
        return Ok(());
    };
    anyhow::ensure!(
        (&before.inbox, &before.topic) == (&after.inbox, &after.topic),
        "the progress of the job is for other topics; say with --start where to begin"
    );

    Ok(())
}

/// Creates a job, and waits until its start is stored. Undoes that if the job cannot start.
async fn start(
    request: pb::CreateForwardJobRequest,
    client: &mut Client,
) -> anyhow::Result<pb::ForwardJob> {
    let old = get(client, &request.job_id).await.ok();
    if let Some(old) = old.as_ref().filter(|_| request.replace) {
        check_change(old, &request.options.clone().unwrap_or_default())?;
    }
    let is_external = request
        .options
        .as_ref()
        .is_some_and(|options| options.external_worker);
    let created =
        client
            .create_forward_job(request)
            .await
            .map_err(|status| match status.message() {
                why if why.contains("options.topics") => {
                    anyhow::anyhow!("the release of the node has no pull jobs; upgrade it")
                }
                _ => grpc::to_error(status),
            });
    let mut stop = StopRequests::new(false)?;
    let mut job = created?.into_inner().job.unwrap_or_default();
    let (mut retry, mut well_at) = (
        Retry::every(Duration::from_millis(100)).within(START_TIMEOUT),
        Instant::now(),
    );
    loop {
        let is_old = old.as_ref().is_some_and(|old| has_old_report(&job, old));
        if is_external || !is_old && job.worker.is_some() && job.pull.is_some() {
            return Ok(job);
        }
        if is_old || job.problem.is_empty() {
            well_at = Instant::now();
        }
        if well_at.elapsed() > PROBLEM_TIMEOUT
            || tokio::select! { has_time = retry.pause() => !has_time, () = stop.next() => true }
        {
            break;
        }
        job = get(client, &job.job_id).await?;
    }
    let why = describe::problem(&job)
        .unwrap_or_else(|| "its worker has not reported yet; see the log of the node".into());
    if let Some(mut old) = old {
        // Without a value, the job would keep the new one.
        if let Some(pull) = old
            .options
            .as_mut()
            .and_then(|options| options.pull.as_mut())
        {
            pull.wait_for_inbox = Some(pull.wait_for_inbox());
        }
        let request = pb::CreateForwardJobRequest {
            job_id: old.job_id,
            options: old.options,
            replace: true,
        };
        client
            .create_forward_job(request)
            .await
            .map_err(grpc::to_error)?;
        bail!("the job keeps its earlier options: {why}");
    }
    jobs::delete(client, &job).await?;
    bail!("the job is not started: {why}")
}

/// Returns what a job does after it was started, paused or resumed.
fn text(job: &pb::ForwardJob) -> String {
    let (id, options) = (&job.job_id, job.options.clone().unwrap_or_default());
    let pb::PullOptions {
        inbox, topic, back, ..
    } = options.pull.unwrap_or_default();
    if job.state() == pb::ForwardJobState::Paused {
        let effect = if job.deliveries_wait {
            "deliveries wait"
        } else {
            "cancels do not act"
        };
        return format!(
            "the job {id} is paused, so {effect}; resume it with `chronosctl pull resume {id}`"
        );
    }
    let mut lines = vec![format!(
        "pulling {inbox} from {} into {topic} (job {id})",
        options.bootstrap_servers
    )];
    lines.extend(back.then(|| format!("the forward job {topic}.back writes the records to the topic {topic} there when they are due")));
    lines.extend(describe::problems(job));
    lines.extend((back && options.external_worker).then(|| {
        format!("when that worker runs, also start `chronosctl forward run --job {topic}.back`")
    }));
    lines.join("\n")
}

async fn work(target: &Target, name: &str, until_input_ends: bool) -> anyhow::Result<ExitCode> {
    let bootstrap = kafka::checked(target).await?;
    let admin = worker::admin(target, &bootstrap).await?;
    let work_of = |job: &pb::ForwardJob| -> anyhow::Result<Work> {
        let options = job.options.clone().unwrap_or_default();
        let settings = pull::Settings {
            bootstrap: bootstrap.clone(),
            admin: admin.clone(),
            job: job.clone(),
            pull: pull_options(job).cloned().unwrap_or_default(),
            from: address::complete_list(&options.bootstrap_servers, KAFKA_PORT)?,
            client: ClientSettings::read(&Vec::from_iter(options.client_settings), |name| {
                std::env::var(name).ok()
            })?,
        };
        Ok(Box::new(move |control, runtime| {
            runtime.block_on(pull::run(&settings, control));
            Ok(())
        }))
    };
    worker::run_job(
        &admin,
        (Pull, name),
        &mut StopRequests::new(until_input_ends)?,
        &work_of,
    )
    .await
}
