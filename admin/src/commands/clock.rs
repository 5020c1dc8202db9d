//! `chronosctl clock show|advance`: shows the clock of a node, and moves that of a node for tests.

use std::process::ExitCode;

use admin_client::{endpoint::Endpoint, grpc};
use anyhow::Context;
use clap::Subcommand;
use output::{
    Format,
    time::{self, ClockStep},
};
use proto::admin::v1::{self as pb, maintenance_service_client::MaintenanceServiceClient};
use serde::Serialize;

/// A command about the clock.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum ClockCommand {
    /// Show the time of the node, and how far it is ahead of the machine's clock
    Show,
    /// Advance the clock of a node that runs with --for-tests, and wait until consumers can read all records that have become due
    Advance {
        /// A span of time, such as 3d or 1h30m, or a time, such as 2027-03-28T00:00:00+01:00
        #[arg(value_name = "SPAN|TIME", value_parser = step, allow_hyphen_values = true)]
        step: ClockStep,
    },
}

#[derive(Serialize)]
struct Row {
    now_ms: i64,
    ahead_ms: i64,
}

fn step(text: &str) -> Result<ClockStep, String> {
    text.parse::<ClockStep>().map_err(|error| error.to_string())
}

/// Runs a command.
pub(super) async fn run(
    admin: &Endpoint,
    format: Format,
    command: ClockCommand,
) -> anyhow::Result<ExitCode> {
    let mut client = MaintenanceServiceClient::new(grpc::connect(admin, None).await?);
    let clock = match command {
        ClockCommand::Show => {
            let response = client.get_clock(pb::GetClockRequest {}).await;
            response.map_err(grpc::to_error)?.into_inner().clock
        }
        ClockCommand::Advance { step } => {
            let mut request = pb::AdvanceClockRequest::default();
            match step {
                ClockStep::By(span) => {
                    request.span = Some(span.try_into().context("the span is too long")?);
                }
                ClockStep::To(at) => request.time = Some(proto::time::timestamp(at)),
            }
            let response = client.advance_clock(request).await;
            response.map_err(grpc::to_error)?.into_inner().clock
        }
    };
    let pb::Clock { time: now, ahead } = clock.unwrap_or_default();
    let row = Row {
        now_ms: proto::time::millis(now.as_ref()),
        ahead_ms: ahead.as_ref().map_or(0, proto::time::duration_ms),
    };
    let text = match (output::local_time(row.now_ms), row.ahead_ms) {
        (now, 0) => now,
        (now, ahead_ms) => format!("{now}, {} ahead", time::spoken(ahead_ms)),
    };
    output::row(format, &row, &text)?;
    Ok(ExitCode::SUCCESS)
}
