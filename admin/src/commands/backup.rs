//! `chronosctl backup status|now`.

use std::process::ExitCode;

use admin_client::{endpoint::Endpoint, grpc};
use clap::Subcommand;
use output::Format;
use proto::admin::v1::{self as pb, maintenance_service_client::MaintenanceServiceClient};
use serde::Serialize;

/// A command about the backup.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum BackupCommand {
    /// Show the newest complete restore point, and why there is no later one; exits with 1 if the backup is late
    Status,
    /// Back up now, and wait for a complete restore point
    Now {
        /// Copy all data again, which begins a new generation of the backup
        #[arg(long)]
        full: bool,
    },
}

#[derive(Serialize)]
struct Row {
    url: String,
    point_ms: Option<i64>,
    late: bool,
    problem: String,
    generations: Vec<String>,
    earlier_generations: Vec<String>,
}

/// Runs a command.
pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: BackupCommand,
) -> anyhow::Result<ExitCode> {
    let mut client = MaintenanceServiceClient::new(grpc::connect(admin, None).await?);
    let backup = match command {
        BackupCommand::Status => client
            .get_backup(pb::GetBackupRequest {})
            .await
            .map(|response| response.into_inner().backup),
        BackupCommand::Now { full } => client
            .create_backup_point(pb::CreateBackupPointRequest { full })
            .await
            .map(|response| response.into_inner().backup),
    };
    let pb::Backup {
        url,
        point_time,
        late,
        problem,
        generations,
        earlier_generations,
    } = backup.map_err(grpc::to_error)?.unwrap_or_default();
    let point_ms = point_time.map(|at| proto::time::millis(Some(&at)));
    let point = point_time.map_or_else(|| "none yet".into(), |at| at.to_string());
    let lines = [
        ("backup", url.clone()),
        (
            "newest complete point",
            point + if late { " (late)" } else { "" },
        ),
        ("problem", problem.clone()),
        ("generations", generations.join(", ")),
        (
            "from before a restore, kept until you delete them",
            earlier_generations.join(", "),
        ),
    ];
    let lines: Vec<_> = lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    output::row(
        format,
        &Row {
            url,
            point_ms,
            late,
            problem,
            generations,
            earlier_generations,
        },
        &lines.join("\n"),
    )?;
    Ok(ExitCode::from(u8::from(late)))
}
