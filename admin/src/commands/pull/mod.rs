//! `chronosctl pull`: produces the records of another Kafka cluster's topic in this one.

mod start;

use std::{process::ExitCode, time::Duration};

use admin_client::{
    address::{self, KAFKA_PORT},
    grpc, kafka,
    target::Target,
};
use clap::Subcommand;
use output::Format;
use proto::admin::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use workers::{job::ClientSettings, pull};

pub use self::start::StartArgs;
use crate::{
    commands::bridge::{
        describe::{self, pull_options},
        first_report::wait_while,
        jobs,
        request::{self, RedriveArgs, SeekArgs},
        service::{Direction::Pull, client},
        worker::{self, Work},
    },
    stop_requests::StopRequests,
};

/// How long the status waits for the health check.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// A command about pulling.
#[derive(Debug, Subcommand)]
pub enum PullCommand {
    /// Start a job: the node copies each record of a topic of another Kafka cluster once, and acts on its chronos- headers
    Start(Box<StartArgs>),
    /// Show the progress and the problems of jobs
    Status {
        /// The job's name; shows its partitions, too [default: all jobs]
        job: Option<String>,
    },
    /// Pause a job; no held record of its topic is delivered meanwhile, unless the job has --wait-for-inbox=false
    Pause {
        /// The job's name [default: the only job]
        job: Option<String>,
    },
    /// Resume a paused job, or partitions that have stopped until you give one of the options below
    Resume {
        /// The job's name [default: the only job]
        job: Option<String>,
        /// Read records again although their message ids may have expired
        #[arg(long)]
        accept_duplicates: bool,
        /// Continue although the retention of the inbox has removed records that the job had not read, or a dead letter cannot have the content of its record
        #[arg(long)]
        skip_lost: bool,
    },
    /// Let a job skip records, or say where it continues after the other Kafka cluster was replaced
    Seek(SeekArgs),
    /// Send the open dead letters of a job to its topic again
    Redrive(RedriveArgs),
    /// Stop a job and delete it; `start` with the same topics continues where it was. Held records are then delivered without waiting for cancels
    Stop {
        /// The job's name [default: the only job]
        job: Option<String>,
        /// Stop the job although it has not read its whole inbox; unread cancels then miss their records
        #[arg(long)]
        force: bool,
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
        PullCommand::Stop { job, force } => {
            return jobs::stop(connect().await?, format, Pull, job, force).await;
        }
        PullCommand::Seek(args) => {
            return request::seek(connect().await?, format, Pull, args).await;
        }
        PullCommand::Redrive(args) => {
            return request::redrive(connect().await?, format, Pull, args).await;
        }
        PullCommand::Start(args) => {
            let from = args.check()?;
            let job = start::run(*args, from, &mut connect().await?, format).await?;
            job.pull
                .iter()
                .flat_map(|pull| &pull.warnings)
                .for_each(|warning| output::warn(warning));
            job
        }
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

/// Returns what a job does after it was started, paused or resumed.
fn text(job: &pb::ForwardJob) -> String {
    let (id, options) = (&job.job_id, job.options.clone().unwrap_or_default());
    let pb::PullOptions {
        inbox,
        topic,
        back,
        after_ms,
        ..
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
    if let Some(problem) = describe::problem(job) {
        return format!("the job {id} waits: {problem}");
    }
    let mut lines = vec![format!(
        "pulling {inbox} from {} into {topic} (job {id})",
        options.bootstrap_servers
    )];
    lines.extend((after_ms > 0).then(|| {
        format!(
            "records without a time of their own are held for {}",
            admin_client::time::spoken(after_ms)
        )
    }));
    lines.extend(back.then(|| format!("the forward job {topic}.back writes the records to the topic {}{topic} there when they are due", options.topic_prefix)));
    lines.extend(describe::problems(job));
    lines.extend((back && options.external_worker).then(|| {
        let file = if options.at_least_once {
            " --progress-file FILE"
        } else {
            ""
        };
        format!(
            "when that worker runs, also start `chronosctl forward run --job {topic}.back{file}`"
        )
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
