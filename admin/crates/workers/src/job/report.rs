//! Reports to the node how far the worker of a job is, and learns from the responses what to forward.

#[cfg(test)]
mod tests;

use std::{fs, sync::Arc, time::Duration};

use admin_client::{grpc::Channel, time};
use proto::admin::v1::{self as pb, forward_service_client::ForwardServiceClient};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::Code;
use tonic_types::StatusExt;
use uuid::Uuid;

use super::{assignment::Assignment, status::Status};

const INTERVAL: Duration = Duration::from_secs(1);
/// A node may learn of new users and ACLs a moment after the others.
const REFUSALS_MAX: u32 = 5;
/// How long the last report may delay the end of the worker.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the worker must not go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The job was deleted.
    Deleted,
    /// Another worker has started for the job.
    Replaced,
    /// The job has other options, or the node has other header aliases.
    Changed,
    /// The node refuses the login or the permissions of the worker, which would not learn of a pause or a stop.
    Refused,
}

/// Sends the reports of a worker.
#[derive(Debug)]
pub struct Reporter {
    client: ForwardServiceClient<Channel>,
    worker: pb::ForwardWorker,
    job: pb::ForwardJob,
    status: Arc<Status>,
    assignment: watch::Sender<Assignment>,
    /// The version of the status that the node knows.
    known_version: u64,
    /// The last error of the node, which is logged once.
    error: Option<String>,
    /// How many reports in a row the node has refused for their login or permissions.
    refusals: u32,
}

impl Reporter {
    /// Creates a reporter, and the channel that tells the worker what to forward.
    pub fn new(
        client: ForwardServiceClient<Channel>,
        job: pb::ForwardJob,
        status: Arc<Status>,
    ) -> (Self, watch::Receiver<Assignment>) {
        let (assignment, receiver) = watch::channel(Assignment::of_job(&job));
        let reporter = Self {
            client,
            worker: this_process(),
            job,
            status,
            assignment,
            known_version: 0,
            error: None,
            refusals: 0,
        };
        (reporter, receiver)
    }

    /// Reports each second, and when a problem begins or ends, until the worker must not go on.
    pub async fn run(&mut self) -> End {
        loop {
            if let Some(end) = self.report(String::new()).await {
                return end;
            }
            tokio::select! {
                () = sleep(INTERVAL) => {}
                () = self.status.problem_changed() => {}
            }
        }
    }

    /// Reports for the last time, with the reason why the worker has failed.
    pub async fn end(&mut self, failure: String) {
        // Without an answer, the node learns from the next worker how far the job is.
        let _ = timeout(LAST_TIMEOUT, self.report(failure)).await;
    }

    async fn report(&mut self, failure: String) -> Option<End> {
        let snapshot = self.status.changes_since(self.known_version);
        let snapshot = match snapshot {
            None if failure.is_empty() => return None,
            snapshot => snapshot.unwrap_or_default(),
        };
        let problem = if failure.is_empty() {
            snapshot.problem
        } else {
            failure
        };
        let request = pb::ReportForwardProgressRequest {
            job_id: self.job.job_id.clone(),
            worker: Some(self.worker.clone()),
            problem,
            records: snapshot.records,
            partitions: snapshot.partitions,
            job_create_time: self.job.create_time,
            earlier_records: None,
            pull: snapshot.pull,
            summary: snapshot.summary,
        };
        let error = match self.client.report_forward_progress(request).await {
            Ok(response) => {
                let job = response.into_inner().job?;
                // A new controller may have missed reports.
                let is_same_node =
                    std::mem::replace(&mut self.job.node_id, job.node_id) == job.node_id;
                self.known_version = if is_same_node { snapshot.version } else { 0 };
                (self.error, self.refusals) = (None, 0);
                return self.adopt(&job);
            }
            Err(error) => error,
        };
        // The node may have started again, and knows nothing then.
        self.known_version = 0;
        let details = error.get_error_details();
        // Without a reason, the node does not answer. The worker continues with what it knows.
        let reason = details.error_info()?.reason.as_str();
        self.refusals += u32::from(matches!(
            error.code(),
            Code::Unauthenticated | Code::PermissionDenied
        ));
        let end = end(reason).or((self.refusals > REFUSALS_MAX).then_some(End::Refused));
        if end.is_none() && self.error.as_deref() != Some(error.message()) {
            output::warn(&format!(
                "the node does not accept the progress of the job {}: {}",
                self.job.job_id,
                error.message()
            ));
            self.error = Some(error.message().to_owned());
        }
        end
    }

    /// Tells the worker what the node assigns to it.
    fn adopt(&self, job: &pb::ForwardJob) -> Option<End> {
        if job.options != self.job.options || job.header_aliases != self.job.header_aliases {
            return Some(End::Changed);
        }
        let assignment = Assignment::of_job(job);
        self.assignment.send_if_modified(|known| {
            let is_new = *known != assignment;
            *known = assignment;
            is_new
        });
        None
    }
}

/// Returns what an error of the node means for the worker.
fn end(reason: &str) -> Option<End> {
    match reason {
        "JOB_NOT_FOUND" => Some(End::Deleted),
        "WORKER_REPLACED" => Some(End::Replaced),
        _ => None,
    }
}

fn this_process() -> pb::ForwardWorker {
    let host = fs::read_to_string("/proc/sys/kernel/hostname");
    let host = host.or_else(|_| std::env::var("HOSTNAME"));
    pb::ForwardWorker {
        worker_id: Uuid::new_v4().to_string(),
        host: host.unwrap_or_default().trim().to_owned(),
        process_id: std::process::id().into(),
        start_time: Some(time::timestamp(time::now_ms())),
    }
}
