//! Waits for the first report of a worker that has started.

use std::time::Duration;

use common::Retry;
use proto::admin::v1 as pb;

use super::service::{Client, get};

/// How long the worker may take for its first report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);

/// Returns whether a job with new options still shows what the node's worker for the old ones has reported.
pub(crate) fn has_old_report(job: &pb::ForwardJob, old: &pb::ForwardJob) -> bool {
    let is_same = match &old.worker {
        Some(_) => job.worker == old.worker,
        None => !old.problem.is_empty() && job.problem == old.problem,
    };
    let is_external = job
        .options
        .as_ref()
        .is_some_and(|options| options.external_worker);
    is_same && job.options != old.options && !is_external
}

/// Asks for a job again while it lacks a report of its worker, for [`REPORT_TIMEOUT`] at most.
pub(crate) async fn wait_while(
    client: &mut Client,
    mut job: pb::ForwardJob,
    lacks_report: impl Fn(&pb::ForwardJob) -> bool,
) -> anyhow::Result<pb::ForwardJob> {
    let mut retry = Retry::every(PAUSE).within(REPORT_TIMEOUT);
    while lacks_report(&job) && retry.pause().await {
        job = get(client, &job.job_id).await?;
    }
    Ok(job)
}
