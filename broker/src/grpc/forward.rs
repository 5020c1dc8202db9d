//! `ForwardService` and `PullService`: checks requests, and converts jobs to messages. [`jobs::forward`] manages the jobs.

use std::{collections::BTreeMap, sync::Arc};

use data_plane::Broker;
use jobs::forward::{ForwardError, JobStatus, PartitionReport, Report, Worker};
use metadata::MetadataError;
use partition::Slot;
use proto::admin::v1 as pb;
use settings::{ForwardOptions, PullOptions};
use storage::units::{PartitionKey, TimestampMs, TopicId};
use tonic::{Code, Request, Response, Status};

use super::{
    access::caller_of,
    conversions,
    errors::{self, invalid, status},
    pages, run_blocking,
};

#[derive(Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }

    async fn job(&self, id: String) -> Result<Option<pb::ForwardJob>, Status> {
        let jobs = self.broker.forward_jobs.clone();
        let job = run_blocking(move || jobs.get(&id)).await?;
        Ok(Some(to_proto(&job.map_err(|error| to_status(&error))?)))
    }

    async fn set_paused(&self, id: String, paused: bool) -> Result<Option<pb::ForwardJob>, Status> {
        let set = self.broker.forward_jobs.set_paused(&id, paused).await;
        set.map_err(|error| to_status(&error))?;
        self.job(id).await
    }
}

impl pb::forward_service_server::ForwardService for Service {
    async fn create_forward_job(
        &self,
        request: Request<pb::CreateForwardJobRequest>,
    ) -> Result<Response<pb::CreateForwardJobResponse>, Status> {
        let caller = caller_of(&request);
        let pb::CreateForwardJobRequest {
            job_id,
            options,
            replace,
        } = request.into_inner();
        if !ForwardOptions::is_job_id(&job_id) {
            let why = "must have 1 to 100 characters of a-z, A-Z, 0-9, '.', '_' and '-'";
            return Err(invalid("job_id", why));
        }
        let options = read_options(options.unwrap_or_default());
        options
            .check()
            .map_err(|wrong| invalid(&format!("options.{}", wrong.field), wrong.why))?;
        let ForwardOptions {
            topics,
            bootstrap_servers,
            client_settings,
            all_records,
            ..
        } = &options;
        let job = match &options.pull {
            Some(pull) => format!("pull job {job_id} from {bootstrap_servers}, {pull:?}"),
            None => format!(
                "forward job {job_id} of {topics:?} to {bootstrap_servers}, all_records={all_records}"
            ),
        };
        caller.audit(&format!(
            "requested the {job}, with the settings {:?}",
            client_settings.keys()
        ));
        let created = self
            .broker
            .forward_jobs
            .create(&job_id, options, replace)
            .await;
        created.map_err(|error| to_status(&error))?;
        let job = self.job(job_id).await?;
        Ok(Response::new(pb::CreateForwardJobResponse { job }))
    }

    async fn get_forward_job(
        &self,
        request: Request<pb::GetForwardJobRequest>,
    ) -> Result<Response<pb::GetForwardJobResponse>, Status> {
        let job = self.job(request.into_inner().job_id).await?;
        Ok(Response::new(pb::GetForwardJobResponse { job }))
    }

    async fn list_forward_jobs(
        &self,
        request: Request<pb::ListForwardJobsRequest>,
    ) -> Result<Response<pb::ListForwardJobsResponse>, Status> {
        let request = request.into_inner();
        let jobs = self.broker.forward_jobs.clone();
        let jobs = run_blocking(move || jobs.list()).await?;
        let (jobs, next_page_token) = pages::page(
            jobs.iter()
                .filter(|status| status.job.options.pull.is_some() == request.pull),
            |status| status.job.id.clone(),
            to_proto,
            (request.page_size, &request.page_token),
            b"",
        )?;
        Ok(Response::new(pb::ListForwardJobsResponse {
            jobs,
            next_page_token,
        }))
    }

    async fn pause_forward_job(
        &self,
        request: Request<pb::PauseForwardJobRequest>,
    ) -> Result<Response<pb::PauseForwardJobResponse>, Status> {
        let job = self.set_paused(request.into_inner().job_id, true).await?;
        Ok(Response::new(pb::PauseForwardJobResponse { job }))
    }

    async fn resume_forward_job(
        &self,
        request: Request<pb::ResumeForwardJobRequest>,
    ) -> Result<Response<pb::ResumeForwardJobResponse>, Status> {
        let pb::ResumeForwardJobRequest {
            job_id,
            accept_duplicates,
            skip_lost,
        } = request.into_inner();
        if accept_duplicates || skip_lost {
            let allowed = self
                .broker
                .forward_jobs
                .let_pull_continue(&job_id, accept_duplicates, skip_lost)
                .await;
            allowed.map_err(|error| to_status(&error))?;
        }
        let job = self.set_paused(job_id, false).await?;
        Ok(Response::new(pb::ResumeForwardJobResponse { job }))
    }

    async fn delete_forward_job(
        &self,
        request: Request<pb::DeleteForwardJobRequest>,
    ) -> Result<Response<pb::DeleteForwardJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let removed = self.broker.forward_jobs.remove(&id).await;
        removed.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::DeleteForwardJobResponse {}))
    }

    async fn report_forward_progress(
        &self,
        request: Request<pb::ReportForwardProgressRequest>,
    ) -> Result<Response<pb::ReportForwardProgressResponse>, Status> {
        let request = request.into_inner();
        let id = request.job_id.clone();
        let reported = self.broker.forward_jobs.report(&id, report(request)?);
        reported.map_err(|error| to_status(&error))?;
        let job = self.job(id).await?;
        Ok(Response::new(pb::ReportForwardProgressResponse { job }))
    }
}

impl pb::pull_service_server::PullService for Service {
    async fn get_pull_state(
        &self,
        request: Request<pb::GetPullStateRequest>,
    ) -> Result<Response<pb::GetPullStateResponse>, Status> {
        let pb::GetPullStateRequest { job_id, options } = request.into_inner();
        let options = read_pull(options.unwrap_or_default());
        let state = self.broker.forward_jobs.pull_state(&job_id, &options);
        let state = state.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::GetPullStateResponse {
            version: state.version,
            value: state.value.clone(),
            accept_duplicates: state.accepts_duplicates,
            skip_lost: state.skips_lost,
            has_back_job: self
                .broker
                .metadata
                .image()
                .forward_jobs
                .contains_key(&options.back_id()),
        }))
    }

    async fn save_pull_state(
        &self,
        request: Request<pb::SavePullStateRequest>,
    ) -> Result<Response<pb::SavePullStateResponse>, Status> {
        let request = request.into_inner();
        let options = read_pull(request.options.clone().unwrap_or_default());
        let saved = self
            .broker
            .forward_jobs
            .save_pull_state(&options, request)
            .await;
        saved.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::SavePullStateResponse {}))
    }

    async fn report_inbox_read(
        &self,
        request: Request<pb::ReportInboxReadRequest>,
    ) -> Result<Response<pb::ReportInboxReadResponse>, Status> {
        let (broker, request) = (&self.broker, request.into_inner());
        let created_ms = proto::time::millis(request.job_create_time.as_ref());
        let topic = broker.forward_jobs.pulled_topic(&request.job_id);
        let topic = topic.map_err(|error| to_status(&error))?;
        for read in &request.partitions {
            let key = topic.as_ref().map(|topic| PartitionKey {
                topic: topic.id,
                index: read.partition,
            });
            if let Some(Slot::Online(partition)) = key.and_then(|key| broker.registry.get(key))
                && partition.leader_epoch().0 == read.leader_epoch
                && partition.inbox_wait().note_read(
                    &request.job_id,
                    created_ms,
                    TimestampMs(read.time_ms),
                )
            {
                broker.fire.watch(&partition);
            }
        }
        Ok(Response::new(pb::ReportInboxReadResponse {
            // All leaders get this time, so it must have passed also if the clock of this node is fast.
            time_ms: broker.now().0,
        }))
    }
}

fn read_pull(options: pb::PullOptions) -> PullOptions {
    PullOptions {
        drops_overdue: (options.overdue() != pb::OverdueAction::Unspecified)
            .then(|| options.overdue() == pb::OverdueAction::Drop),
        inbox: options.inbox,
        topic: options.topic,
        back: options.back,
        start: options.start,
        waits_for_inbox: options.wait_for_inbox,
        key_is_schedule_key: options.key_is_schedule_key,
    }
}

fn pull_to_proto(options: PullOptions) -> pb::PullOptions {
    let overdue = match options.drops_overdue {
        None => pb::OverdueAction::Unspecified,
        Some(false) => pb::OverdueAction::Deliver,
        Some(true) => pb::OverdueAction::Drop,
    };
    pb::PullOptions {
        inbox: options.inbox,
        topic: options.topic,
        back: options.back,
        start: options.start,
        overdue: overdue.into(),
        wait_for_inbox: options.waits_for_inbox,
        key_is_schedule_key: options.key_is_schedule_key,
    }
}

fn report(request: pb::ReportForwardProgressRequest) -> Result<Report, Status> {
    let worker = request.worker.unwrap_or_default();
    if worker.worker_id.is_empty() {
        return Err(invalid("worker.worker_id", "this field is required"));
    }
    let started_ms = match &worker.start_time {
        Some(time) => conversions::to_wall_ms("worker.start_time", time)?,
        None => 0,
    };
    let created = request.job_create_time.as_ref();
    let created = created.ok_or_else(|| invalid("job_create_time", "this field is required"))?;
    let partitions = request.partitions.into_iter().map(|partition| {
        let topic: Result<TopicId, _> = partition.topic_id.parse();
        Ok(PartitionReport {
            topic: topic.map_err(|_| invalid("partitions.topic_id", "is not a UUID"))?,
            partition: partition.partition,
            next: partition.next_offset,
            leader_epoch: partition.leader_epoch,
            problem: partition.problem,
        })
    });
    Ok(Report {
        worker: Worker {
            id: worker.worker_id,
            host: worker.host,
            process_id: worker.process_id,
            started_ms,
        },
        job_created_ms: conversions::to_wall_ms("job_create_time", created)?,
        problem: request.problem,
        pull: request.pull,
        records: u64::try_from(request.records).unwrap_or(0),
        earlier_records: request
            .earlier_records
            .and_then(|records| u64::try_from(records).ok()),
        partitions: partitions.collect::<Result<_, Status>>()?,
    })
}

fn read_options(options: pb::ForwardJobOptions) -> ForwardOptions {
    ForwardOptions {
        topics: options.topics,
        bootstrap_servers: options.bootstrap_servers,
        topic_prefix: options.topic_prefix,
        all_records: options.all_records,
        dead_letter_topic: options.dead_letter_topic,
        client_settings: options.client_settings,
        pull: options.pull.map(read_pull),
        at_least_once: options.at_least_once,
        external_worker: options.external_worker,
    }
}

fn options_to_proto(options: &ForwardOptions) -> pb::ForwardJobOptions {
    let options = options.without_secrets();
    pb::ForwardJobOptions {
        topics: options.topics,
        bootstrap_servers: options.bootstrap_servers,
        topic_prefix: options.topic_prefix,
        all_records: options.all_records,
        dead_letter_topic: options.dead_letter_topic,
        client_settings: BTreeMap::from_iter(options.client_settings),
        pull: options.pull.map(pull_to_proto),
        at_least_once: options.at_least_once,
        external_worker: options.external_worker,
    }
}

fn to_proto(status: &JobStatus) -> pb::ForwardJob {
    let job = &status.job;
    let state = if job.is_paused {
        pb::ForwardJobState::Paused
    } else {
        pb::ForwardJobState::Running
    };
    let worker = status.worker.as_ref().map(|worker| pb::ForwardWorker {
        worker_id: worker.id.clone(),
        host: worker.host.clone(),
        process_id: worker.process_id,
        start_time: Some(conversions::timestamp(worker.started_ms)),
    });
    let partitions = status.partitions.iter();
    let partitions = partitions.map(|partition| pb::ForwardPartition {
        topic: partition.topic.clone(),
        topic_id: partition.key.topic.to_string(),
        partition: partition.key.index,
        next_offset: partition.next.map(|next| next.0),
        leader_epoch: partition.leader_epoch,
        end_offset: partition.end.0,
        leader_id: partition.is_counted.then_some(status.node),
        problem: partition.problem.clone(),
    });
    let lag = status.lag.map(|lag| {
        let ms = i64::try_from(lag.as_millis()).unwrap_or(i64::MAX);
        conversions::duration(ms)
    });
    pb::ForwardJob {
        job_id: job.id.clone(),
        options: Some(options_to_proto(&job.options)),
        state: state.into(),
        problem: status.problem.clone(),
        in_settings: job.in_settings,
        create_time: Some(conversions::timestamp(job.created_ms)),
        node_id: status.node,
        worker,
        records: conversions::to_i64(status.records),
        behind: status.behind,
        pull: status.pull.clone(),
        deliveries_wait: status.deliveries_wait,
        retained_bytes: conversions::to_i64(status.retained_bytes),
        partitions: partitions.collect(),
        lag,
    }
}

fn to_status(error: &ForwardError) -> Status {
    let message = error.to_string();
    match error {
        ForwardError::Exists(_) => status(Code::AlreadyExists, "JOB_EXISTS", message),
        ForwardError::NotFound(_) => status(Code::NotFound, "JOB_NOT_FOUND", message),
        ForwardError::TooMany => status(Code::ResourceExhausted, "TOO_MANY_JOBS", message),
        ForwardError::Conflict(_) => status(Code::FailedPrecondition, "JOB_CONFLICT", message),
        ForwardError::StateChanged => status(Code::Aborted, "STATE_CHANGED", message),
        ForwardError::InSettings(..) => {
            status(Code::FailedPrecondition, "JOB_IN_SETTINGS", message)
        }
        ForwardError::Replaced(_) => status(Code::FailedPrecondition, "WORKER_REPLACED", message),
        ForwardError::Metadata(MetadataError::StorageFull) => {
            errors::unavailable("STORAGE", message)
        }
        ForwardError::Unsynced | ForwardError::Metadata(_) => {
            status(Code::Internal, "STORAGE", message)
        }
    }
}
