//! `chronosctl replay`: reads records of a topic again, prints them or appends them to a topic.

mod estimate;
mod job;
mod range;
mod stream;

use std::process::ExitCode;

use admin_client::endpoint::Endpoint;
use clap::Subcommand;
use output::Format;

pub use self::{job::StartArgs, range::Range, stream::StreamArgs};

/// A command about replays.
#[derive(Debug, Subcommand)]
pub enum ReplayCommand {
    /// Print the records of a range, without a consumer group
    Stream(StreamArgs),
    /// Estimate the size of a range without reading it
    Estimate(Range),
    /// Start a job that appends the records of a range to a topic, each exactly once
    Start(StartArgs),
    /// List replay jobs
    List,
    /// Show the progress of a job
    Get {
        /// The job's id
        job: String,
    },
    /// Show the progress of a job until it ends
    Watch {
        /// The job's id
        job: String,
    },
    /// Pause a job
    Pause {
        /// The job's id
        job: String,
    },
    /// Resume a paused job
    Resume {
        /// The job's id
        job: String,
    },
    /// Cancel a job; the records that it has appended stay
    Cancel {
        /// The job's id
        job: String,
    },
    /// Delete a job that has ended; the records that it has appended stay
    Delete {
        /// The job's id
        job: String,
    },
}

pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: ReplayCommand,
) -> anyhow::Result<ExitCode> {
    match command {
        ReplayCommand::Stream(args) => stream::run(admin, format, args).await,
        ReplayCommand::Estimate(range) => estimate::run(admin, format, range).await,
        other => job::run(admin, format, other).await,
    }
}
