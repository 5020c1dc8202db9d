//! `chronosctl forward`: the jobs that write records to another Kafka cluster.

mod run;
mod start;

use std::process::ExitCode;

use admin_client::target::Target;
use clap::Subcommand;
use output::Format;
use proto::admin::v1 as pb;

pub use self::{run::RunArgs, start::StartArgs};
use crate::commands::bridge::{
    jobs,
    request::{self, RedriveArgs, SeekArgs},
    service::{Direction, client},
};

/// A command about forwarding.
#[derive(Debug, Subcommand)]
pub enum ForwardCommand {
    /// Start a job: the node writes the delivered records of topics to another Kafka cluster, each exactly once
    Start(StartArgs),
    /// Show the progress and the problems of jobs
    Status {
        /// The job's name; shows its partitions, too [default: all jobs]
        job: Option<String>,
    },
    /// Pause a job; the node keeps the records that are not forwarded yet
    Pause {
        /// The job's name [default: the job named default, or the only job]
        job: Option<String>,
    },
    /// Resume a paused job
    Resume {
        /// The job's name [default: the job named default, or the only job]
        job: Option<String>,
    },
    /// Let a job continue at another time: it skips records, or forwards them again
    Seek(SeekArgs),
    /// Send the open dead letters of a job again
    Redrive(RedriveArgs),
    /// Stop a job and delete it; `start` with the same name and target continues where it was
    Stop {
        /// The job's name [default: the job named default, or the only job]
        job: Option<String>,
        /// Stop the job although it has not forwarded all records; retention can then remove them
        #[arg(long)]
        force: bool,
    },
    /// Run a worker in this process: write the delivered records of topics to another Kafka cluster until stopped
    Run(RunArgs),
}

pub(super) async fn run(
    target: &Target,
    format: Format,
    command: ForwardCommand,
) -> anyhow::Result<ExitCode> {
    let connect = async || client(&target.admin().await?).await;
    let direction = Direction::Forward;
    match command {
        ForwardCommand::Run(args) => run::run(target, format, args).await,
        ForwardCommand::Start(args) => start::run(&target.admin().await?, format, args).await,
        ForwardCommand::Status { job } => {
            jobs::status(connect().await?, format, (direction, &[]), job).await
        }
        ForwardCommand::Pause { job } => {
            let mut client = connect().await?;
            let job = jobs::pause(&mut client, direction, job).await?;
            start::print(&mut client, format, job).await
        }
        ForwardCommand::Resume { job } => {
            let mut client = connect().await?;
            let job = jobs::resume(
                &mut client,
                direction,
                job,
                pb::ResumeForwardJobRequest::default(),
            )
            .await?;
            start::print(&mut client, format, job).await
        }
        ForwardCommand::Seek(args) => {
            request::seek(connect().await?, format, direction, args).await
        }
        ForwardCommand::Redrive(args) => {
            request::redrive(connect().await?, format, direction, args).await
        }
        ForwardCommand::Stop { job, force } => {
            jobs::stop(connect().await?, format, direction, job, force).await
        }
    }
}
