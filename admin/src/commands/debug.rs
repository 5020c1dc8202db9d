//! `chronosctl debug log-level|bundle`.

use std::{
    fs,
    io::{IsTerminal, stdout},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
    time::{millis, span},
};
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use output::Format;
use proto::admin::v1::{self as pb, maintenance_service_client::MaintenanceServiceClient};
use serde::Serialize;

const TIMEOUT: Duration = Duration::from_mins(5);

/// A command for finding faults.
#[derive(Debug, Subcommand)]
pub enum DebugCommand {
    /// Show the log levels of the node, or change one
    LogLevel(LogLevelArgs),
    /// Create a support bundle: settings, metadata, partitions, groups, metrics, the last log lines; no records
    Bundle {
        /// The file to write or replace; - writes to standard output
        #[arg(default_value = "chronosdb-support.tar.gz")]
        file: PathBuf,
    },
}

/// The options of `chronosctl debug log-level`.
#[derive(Debug, Args)]
pub struct LogLevelArgs {
    /// New level of a part of the node, for example storage=debug; storage= restores the default
    #[arg(value_name = "PART=LEVEL", value_parser = part)]
    change: Option<(String, String)>,
    /// Restore the previous level after this time, for example 5m; at most 24h
    #[arg(long = "for", value_name = "SPAN", allow_hyphen_values = true, requires = "change", value_parser = span)]
    stays: Option<Duration>,
}

fn part(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=');
    let parts =
        parts.ok_or_else(|| format!("'{text}' is not PART=LEVEL, for example storage=debug"))?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}

#[derive(Serialize)]
struct LevelRow {
    part: String,
    level: String,
    until: Option<String>,
}

fn row(level: pb::LogLevel) -> LevelRow {
    let until = level.expire_time.as_ref();
    LevelRow {
        until: until.map(|at| output::local_time(millis(Some(at)))),
        part: level.logger,
        level: level.level,
    }
}

#[derive(Serialize)]
struct BundleRow {
    file: String,
    bytes: usize,
}

/// Runs a command.
pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: DebugCommand,
) -> anyhow::Result<ExitCode> {
    let mut client = MaintenanceServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    match command {
        DebugCommand::LogLevel(args) => {
            let levels = levels(&mut client, args).await?;
            let rows: Vec<LevelRow> = levels.into_iter().map(row).collect();
            output::rows(format, &rows)?;
        }
        DebugCommand::Bundle { file } => {
            let to_stdout = file.as_os_str() == "-";
            ensure!(
                !(to_stdout && stdout().is_terminal()),
                "the bundle is compressed, and cannot be shown on a terminal; name a file, or use a pipe"
            );
            let request = pb::CreateSupportBundleRequest {};
            let answer = client.create_support_bundle(request).await;
            let mut chunks = answer.map_err(grpc::to_error)?.into_inner();
            // Reads the whole bundle before writing: a truncated file could pass for a complete one.
            let mut bundle = Vec::new();
            while let Some(next) = chunks.message().await.map_err(grpc::to_error)? {
                bundle.extend_from_slice(&next.chunk);
            }
            if to_stdout {
                output::bytes(&bundle);
                return Ok(ExitCode::SUCCESS);
            }
            let written = fs::write(&file, &bundle);
            written.with_context(|| format!("cannot write {}", file.display()))?;
            let bytes = bundle.len();
            let file = file.display().to_string();
            output::rows(format, &[BundleRow { file, bytes }])?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn levels(
    client: &mut MaintenanceServiceClient<Channel>,
    args: LogLevelArgs,
) -> anyhow::Result<Vec<pb::LogLevel>> {
    let Some((logger, level)) = args.change else {
        let answer = client.list_log_levels(pb::ListLogLevelsRequest {}).await;
        return Ok(answer.map_err(grpc::to_error)?.into_inner().levels);
    };
    let request = pb::SetLogLevelRequest {
        logger,
        level,
        expire_after: args
            .stays
            .map(prost_types::Duration::try_from)
            .transpose()?,
    };
    let answer = client
        .set_log_level(request)
        .await
        .map_err(grpc::to_error)?;
    Ok(answer.into_inner().level.into_iter().collect())
}
