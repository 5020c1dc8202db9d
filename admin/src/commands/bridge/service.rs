//! Connects to the node's service for the jobs of both directions.

use std::time::Duration;

use admin_client::{
    endpoint::Endpoint,
    grpc::{self, Channel},
};
use proto::admin::v1::{self as pb, forward_service_client::ForwardServiceClient};

use super::describe::pull_options;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Client = ForwardServiceClient<Channel>;

/// The kind of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Pull,
}

impl Direction {
    pub(crate) const fn command(self) -> &'static str {
        match self {
            Self::Forward => "forward",
            Self::Pull => "pull",
        }
    }

    /// Fails if a job is of the other kind.
    pub(crate) fn check(self, job: pb::ForwardJob) -> anyhow::Result<pb::ForwardJob> {
        let own = if pull_options(&job).is_some() {
            Self::Pull
        } else {
            Self::Forward
        };
        anyhow::ensure!(
            own == self,
            "{} is a job of `chronosctl {}`",
            job.job_id,
            own.command()
        );
        Ok(job)
    }
}

pub(crate) async fn client(admin: &Endpoint) -> anyhow::Result<Client> {
    let channel = grpc::connect(admin, Some(TIMEOUT)).await?;
    Ok(Client::new(channel))
}

/// Returns the job with this name; `None` if there is none.
pub(crate) async fn get_if_any(
    client: &mut Client,
    job: &str,
) -> anyhow::Result<Option<pb::ForwardJob>> {
    let request = pb::GetForwardJobRequest { job_id: job.into() };
    match client.get_forward_job(request).await {
        Ok(answer) => Ok(answer.into_inner().job),
        Err(status) if status.code() == tonic::Code::NotFound => Ok(None),
        Err(status) => Err(grpc::to_error(status)),
    }
}

/// Asks the node for a job.
pub(crate) async fn get(client: &mut Client, job: &str) -> anyhow::Result<pb::ForwardJob> {
    let request = pb::GetForwardJobRequest { job_id: job.into() };
    let answer = client.get_forward_job(request).await;
    Ok(answer
        .map_err(grpc::to_error)?
        .into_inner()
        .job
        .unwrap_or_default())
}
