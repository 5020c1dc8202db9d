//! `chronosctl cluster health`.

use std::process::ExitCode;

use admin_client::grpc;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::client::Client;

/// The reason with which a node refuses calls while it waits for the other nodes.
const STARTING: &str = "NODE_STARTING";

#[derive(Serialize)]
struct ProblemRow {
    reason: String,
    subject: String,
    node: Option<i32>,
    message: String,
}

#[derive(Serialize)]
struct HealthRow {
    status: &'static str,
    problems: Vec<ProblemRow>,
    suggestions: Vec<String>,
}

pub(super) async fn run(client: &mut Client, format: Format) -> anyhow::Result<ExitCode> {
    let response = client.get_health(pb::GetHealthRequest {}).await;
    let health = match response {
        Ok(response) => response.into_inner(),
        Err(status) if grpc::reason(&status).as_deref() == Some(STARTING) => {
            starting(status.message())
        }
        Err(status) => return Err(grpc::to_error(status)),
    };
    let status = match health.status() {
        pb::HealthStatus::Unspecified => "unknown",
        pb::HealthStatus::Healthy => "healthy",
        pb::HealthStatus::Degraded => "degraded",
        pb::HealthStatus::Unhealthy => "unhealthy",
    };
    let is_well = health.problems.is_empty();
    let problems = health.problems.into_iter().map(|problem| ProblemRow {
        reason: problem.reason,
        subject: problem.subject,
        node: problem.node_id,
        message: problem.message,
    });
    let problems: Vec<ProblemRow> = problems.collect();
    if format.is_for_people() {
        output::note(format, status);
        if !is_well {
            output::rows(format, &problems)?;
        }
        for suggestion in &health.suggestions {
            output::note(format, &format!("suggestion: {suggestion}"));
        }
    } else {
        let suggestions = health.suggestions;
        output::rows(
            format,
            &[HealthRow {
                status,
                problems,
                suggestions,
            }],
        )?;
    }
    Ok(if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns the health of a node that does not serve clients yet.
fn starting(why: &str) -> pb::GetHealthResponse {
    pb::GetHealthResponse {
        status: pb::HealthStatus::Unhealthy.into(),
        problems: vec![pb::HealthProblem {
            reason: STARTING.into(),
            message: why.into(),
            ..pb::HealthProblem::default()
        }],
        suggestions: Vec::new(),
    }
}
