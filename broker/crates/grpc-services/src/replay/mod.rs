//! `ReplayService`: checks its requests, and passes them to streams, estimates and jobs.

mod estimate;
pub(super) mod job_calls;
mod range;
pub(super) mod status;
mod streaming;

use std::{sync::Arc, time::Duration};

use common::{MemoryBudget, units::TopicId};
use data_plane::{Broker, capacity::Capacity};
use futures::stream;
use jobs::replay::{Form, plan::Plan};
use metadata::JobState;
use prost::Message;
use proto::admin::v1::{self as pb, replay_service_server::ReplayService};
use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use self::range::wanted;
use super::{errors::invalid, throttle::ReplayThrottle};

/// Marks a request of a node that merges the streams of several leaders. The first response then has no records, only the position at which the stream
/// begins.
pub(super) const PART: &str = "chronos-replay-part";

/// The longest time without a response. After a longer silence, a client could not distinguish a filter without matches from a broken connection.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(5);

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
    stopped: CancellationToken,
    /// Streams read in turns, on half of the cores. More at the same time would not be faster, and would evict data of producers from the CPU caches.
    turns: Arc<Semaphore>,
    throttle: Arc<ReplayThrottle>,
    memory: MemoryBudget,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>, port: Handle, stopped: CancellationToken) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            broker,
            stopped,
            turns: Arc::new(Semaphore::new((cores / 2).max(1))),
            throttle: Arc::new(ReplayThrottle::new(port)),
            memory: MemoryBudget::new(Capacity::of_process().replay_bytes()),
        }
    }
}

/// Returns what the resume tokens of a request are valid for. They are not valid for a later topic with the same name.
pub(super) fn sealed(request: &pb::StreamReplayRequest, topic: TopicId) -> Vec<u8> {
    let mut sealed = request.encode_to_vec();
    sealed.extend_from_slice(topic.as_bytes());
    sealed
}

/// Checks a request.
pub(super) fn check(request: &pb::StreamReplayRequest) -> Result<Plan, Status> {
    if request.topic.is_empty() {
        return Err(invalid("topic", "this field is required"));
    }
    if !request.speed.is_finite() || request.speed < 0.0 {
        return Err(invalid("speed", "must be 0 or a positive number"));
    }
    let limit =
        u64::try_from(request.limit).map_err(|_| invalid("limit", "must not be negative"))?;
    let order = pb::ReplayOrder::try_from(request.order);
    let order = order.map_err(|_| invalid("order", "is not a value of ReplayOrder"))?;
    if request.include_pending && request.wait {
        let why = "cannot be combined with wait, which sends held records when they are delivered";
        return Err(invalid("include_pending", why));
    }
    let format = pb::ReplayFormat::try_from(request.format);
    let format = format.map_err(|_| invalid("format", "is not a value of ReplayFormat"))?;
    let plan = Plan {
        wanted: wanted(request.range.as_ref(), request.filter.as_ref())?,
        merged: order == pb::ReplayOrder::MergedByTime || request.speed > 0.0,
        limit: (limit > 0).then_some(limit),
        waits: request.wait,
        future: request.include_pending,
        form: match format {
            pb::ReplayFormat::Batches => Form::Batches,
            pb::ReplayFormat::Unspecified | pb::ReplayFormat::Records => Form::Records,
        },
        singly: false,
    };
    if plan.form == Form::Batches && plan.looks_into_batches() {
        let why = "batches are sent as they are stored: filter, limit, speed, order by time and include_pending cannot be used";
        return Err(invalid("format", why));
    }
    Ok(plan)
}

impl ReplayService for Service {
    type StreamReplayStream = stream::Empty<Result<pb::StreamReplayResponse, Status>>;

    /// Never called: [`STREAM`] is routed to [`Service::stream`].
    async fn stream_replay(
        &self,
        _request: Request<pb::StreamReplayRequest>,
    ) -> Result<Response<Self::StreamReplayStream>, Status> {
        Err(Status::unimplemented(
            "this method is served by another handler",
        ))
    }

    async fn estimate_replay(
        &self,
        request: Request<pb::EstimateReplayRequest>,
    ) -> Result<Response<pb::EstimateReplayResponse>, Status> {
        let estimated = estimate::estimate(&self.broker, request.into_inner()).await?;
        Ok(Response::new(estimated))
    }

    async fn create_replay_job(
        &self,
        request: Request<pb::CreateReplayJobRequest>,
    ) -> Result<Response<pb::CreateReplayJobResponse>, Status> {
        let caller = super::access::caller_of(&request);
        let job = job_calls::create(&self.broker, &caller, request.into_inner(), None).await?;
        let job = Some(job);
        Ok(Response::new(pb::CreateReplayJobResponse { job }))
    }

    async fn get_replay_job(
        &self,
        request: Request<pb::GetReplayJobRequest>,
    ) -> Result<Response<pb::GetReplayJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let job = Some(job_calls::get(&self.broker, &id).await?);
        Ok(Response::new(pb::GetReplayJobResponse { job }))
    }

    async fn list_replay_jobs(
        &self,
        request: Request<pb::ListReplayJobsRequest>,
    ) -> Result<Response<pb::ListReplayJobsResponse>, Status> {
        let caller = super::access::caller_of(&request);
        let mut jobs = self.broker.replay_jobs.list_live().await;
        jobs.retain(|job| {
            caller.sees_topic(&job.spec.source) && caller.sees_topic(&job.spec.target)
        });
        job_calls::list(&jobs, &request.into_inner()).map(Response::new)
    }

    type WatchReplayJobStream = job_calls::Watched;

    async fn watch_replay_job(
        &self,
        request: Request<pb::WatchReplayJobRequest>,
    ) -> Result<Response<Self::WatchReplayJobStream>, Status> {
        let id = request.into_inner().job_id;
        let watched = job_calls::watch(&self.broker, id, self.stopped.clone()).await?;
        Ok(Response::new(watched))
    }

    async fn pause_replay_job(
        &self,
        request: Request<pb::PauseReplayJobRequest>,
    ) -> Result<Response<pb::PauseReplayJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let job = job_calls::set_state(&self.broker, &id, JobState::Paused).await?;
        let job = Some(job);
        Ok(Response::new(pb::PauseReplayJobResponse { job }))
    }

    async fn resume_replay_job(
        &self,
        request: Request<pb::ResumeReplayJobRequest>,
    ) -> Result<Response<pb::ResumeReplayJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let job = job_calls::set_state(&self.broker, &id, JobState::Running).await?;
        let job = Some(job);
        Ok(Response::new(pb::ResumeReplayJobResponse { job }))
    }

    async fn cancel_replay_job(
        &self,
        request: Request<pb::CancelReplayJobRequest>,
    ) -> Result<Response<pb::CancelReplayJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let job = job_calls::set_state(&self.broker, &id, JobState::Cancelled).await?;
        let job = Some(job);
        Ok(Response::new(pb::CancelReplayJobResponse { job }))
    }

    async fn delete_replay_job(
        &self,
        request: Request<pb::DeleteReplayJobRequest>,
    ) -> Result<Response<pb::DeleteReplayJobResponse>, Status> {
        job_calls::remove(&self.broker, &request.into_inner().job_id).await?;
        Ok(Response::new(pb::DeleteReplayJobResponse {}))
    }
}
