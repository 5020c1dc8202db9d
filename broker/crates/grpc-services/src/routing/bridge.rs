//! Forward jobs. The controller knows their workers, and the leader of each partition knows what is not forwarded yet.

use std::{collections::BTreeSet, time::Duration};

use common::units::NodeId;
use futures::future::join_all;
use prost::Message;
use proto::admin::v1 as pb;
use tokio::time::timeout;
use tonic::{Status, codegen::http};

use super::{Cluster, call::Call, divided::all_leaders, response};
use crate::data::Body;

const GET: &str = "/chronos.admin.v1.ForwardService/GetForwardJob";
/// How long a leader may take to answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// A response that describes jobs.
pub(super) trait WithJobs: Message + Default + 'static {
    /// The request.
    type Request: Message + Default + Clone + 'static;

    /// Returns the jobs.
    fn jobs(&mut self) -> &mut [pb::ForwardJob];
}

macro_rules! with_jobs {
    ($($request:ident => $response:ident.$field:ident),*) => {$(
        impl WithJobs for pb::$response {
            type Request = pb::$request;

            fn jobs(&mut self) -> &mut [pb::ForwardJob] {
                self.$field.as_mut_slice()
            }
        }
    )*};
}

with_jobs!(
    CreateForwardJobRequest => CreateForwardJobResponse.job,
    GetForwardJobRequest => GetForwardJobResponse.job,
    ListForwardJobsRequest => ListForwardJobsResponse.jobs,
    PauseForwardJobRequest => PauseForwardJobResponse.job,
    ResumeForwardJobRequest => ResumeForwardJobResponse.job,
    SeekForwardJobRequest => SeekForwardJobResponse.job,
    RedriveForwardJobRequest => RedriveForwardJobResponse.job,
    ReportForwardProgressRequest => ReportForwardProgressResponse.job
);

impl Cluster {
    /// Returns the id of the controller, and its response.
    async fn ask_controller<A: WithJobs>(
        &self,
        path: &str,
        request: &A::Request,
    ) -> Result<(NodeId, A), Status> {
        self.until_led(|image| async move {
            let controller = self.nodes.broker.controller(&image);
            let answer = self.ask(controller, path, request.clone()).await?;
            Ok::<_, Status>((controller, answer))
        })
        .await
    }

    /// Lets the controller respond, and adds what the other leaders know.
    pub(super) async fn bridge_jobs<A: WithJobs>(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<A::Request>() else {
            return self.respond_here(call).await;
        };
        let (controller, mut answer) = match self.ask_controller::<A>(call.path(), &request).await {
            Ok(answer) => answer,
            Err(status) => return status.into_http(),
        };
        join_all(
            answer
                .jobs()
                .iter_mut()
                .map(|job| self.add_leaders(job, controller)),
        )
        .await;
        response(Ok(answer))
    }

    async fn add_leaders(&self, job: &mut pb::ForwardJob, controller: NodeId) {
        let pull = job
            .options
            .as_ref()
            .and_then(|options| options.pull.as_ref());
        match pull.map(pb::PullOptions::wait_for_inbox) {
            None => self.add_counts(job, controller).await,
            Some(true) if !job.deliveries_wait => {
                let parts = self.ask_leaders(&job.job_id, controller).await;
                job.deliveries_wait = parts.iter().any(|part| part.deliveries_wait);
            }
            Some(_) => {}
        }
    }

    /// Returns a job as each of the other leaders knows it. Leaves out those that do not respond.
    async fn ask_leaders(&self, job_id: &str, controller: NodeId) -> Vec<pb::ForwardJob> {
        let (leaders, _) = all_leaders(&self.image());
        let request = pb::GetForwardJobRequest {
            job_id: job_id.to_owned(),
        };
        let parts = leaders
            .into_iter()
            .filter(|node| *node != controller)
            .map(|node| {
                let part = self.ask::<_, pb::GetForwardJobResponse>(node, GET, request.clone());
                async move { timeout(LEADER_TIMEOUT, part).await.ok()?.ok()?.job }
            });
        join_all(parts.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    async fn add_counts(&self, job: &mut pb::ForwardJob, controller: NodeId) {
        for part in self.ask_leaders(&job.job_id, controller).await {
            add(job, &part);
        }
        let uncounted = job
            .partitions
            .iter_mut()
            .filter(|partition| partition.leader_id.is_none());
        for partition in uncounted.filter(|partition| partition.problem.is_empty()) {
            partition.problem = "its leader has not answered, so its records do not count as behind; see chronosctl cluster health".into();
        }
    }

    /// Gives the report of a worker to the controller, and then to the other nodes. They get the progress in all partitions, since they may have
    /// missed earlier reports. The worker does not wait for them.
    pub(super) async fn report_forward_progress(&self, call: &Call) -> http::Response<Body> {
        let Some(mut report) = call.decode::<pb::ReportForwardProgressRequest>() else {
            return self.respond_here(call).await;
        };
        let (controller, answer) = match self
            .ask_controller::<pb::ReportForwardProgressResponse>(call.path(), &report)
            .await
        {
            Ok(answer) => answer,
            Err(status) => return status.into_http(),
        };
        report.earlier_records = answer
            .job
            .as_ref()
            .map(|job| job.records.saturating_sub(report.records));
        let known = answer.job.iter().flat_map(|job| &job.partitions);
        let known = known.map(|partition| pb::ForwardPartition {
            problem: String::new(),
            ..partition.clone()
        });
        report.partitions = known
            .chain(std::mem::take(&mut report.partitions))
            .collect();
        for (node, _) in self.image().live_brokers() {
            if node != controller {
                let (cluster, path, report) =
                    (self.clone(), call.path().to_owned(), report.clone());
                tokio::spawn(async move {
                    let sent =
                        cluster.ask::<_, pb::ReportForwardProgressResponse>(node, &path, report);
                    // The next report follows in a second.
                    let _ = timeout(LEADER_TIMEOUT, sent).await;
                });
            }
        }
        response(Ok(answer))
    }

    /// Gives the report of a pull worker to the leaders of its partitions. The worker does not wait for the other nodes: a lost one must not delay the
    /// deliveries of all.
    pub(super) async fn report_inbox_read(&self, call: &Call) -> http::Response<Body> {
        let report = call
            .decode::<pb::ReportInboxReadRequest>()
            .unwrap_or_default();
        if let Ok(Some(topic)) = self.nodes.broker.bridge_jobs.pulled_topic(&report.job_id) {
            let leader = |read: &pb::InboxRead| {
                topic
                    .partitions
                    .get(usize::try_from(read.partition).ok()?)?
                    .leader
            };
            let leaders: BTreeSet<NodeId> = report.partitions.iter().filter_map(leader).collect();
            for node in leaders.into_iter().filter(|node| *node != self.own_id()) {
                let (cluster, path, report) =
                    (self.clone(), call.path().to_owned(), report.clone());
                tokio::spawn(async move {
                    let sent = cluster.ask::<_, pb::ReportInboxReadResponse>(node, &path, report);
                    // The next report follows at once.
                    let _ = timeout(LEADER_TIMEOUT, sent).await;
                });
            }
        }
        self.respond_here(call).await
    }
}

/// Adds the partitions that another node leads to a job.
fn add(job: &mut pb::ForwardJob, part: &pb::ForwardJob) {
    if part.create_time != job.create_time {
        return;
    }
    job.behind += part.behind;
    job.retained_bytes += part.retained_bytes;
    job.lag = job
        .lag
        .into_iter()
        .chain(part.lag)
        .max_by_key(|lag| (lag.seconds, lag.nanos));
    for theirs in &part.partitions {
        let place = (&theirs.topic, theirs.partition);
        let at = job
            .partitions
            .binary_search_by(|known| (&known.topic, known.partition).cmp(&place));
        let Some(known) = at.ok().and_then(|at| job.partitions.get_mut(at)) else {
            continue;
        };
        if theirs.leader_id.is_some() {
            known.leader_id = theirs.leader_id;
            known.end_offset = theirs.end_offset;
            known.next_offset = known.next_offset.max(theirs.next_offset);
            if known.problem.is_empty() {
                known.problem.clone_from(&theirs.problem);
            }
        }
    }
}
