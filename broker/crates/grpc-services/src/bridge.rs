//! `ForwardService` and `PullService`: checks requests. [`jobs::bridge`] manages the jobs.

mod messages;

use std::sync::Arc;

use common::units::{PartitionKey, TimestampMs};
use data_plane::Broker;
use jobs::bridge::BridgeError;
use metadata::{JobAction, MetadataError};
use partition::Slot;
use proto::admin::v1 as pb;
use settings::ForwardOptions;
use tonic::{Code, Request, Response, Status};

use self::messages::{read_options, read_pull, report, to_proto};
use super::{
    access::caller_of,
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
        let jobs = self.broker.bridge_jobs.clone();
        let job = run_blocking(move || jobs.get(&id)).await?;
        let job = job.map_err(|error| to_status(&error))?;
        Ok(Some(to_proto(&job, self.header_aliases())))
    }

    /// Returns the names of the headers of other schedulers that set a due time.
    fn header_aliases(&self) -> Vec<String> {
        let config = self.broker.config.get();
        let aliases = config.schedule_header_aliases.iter();
        aliases.map(|alias| alias.name.clone()).collect()
    }

    /// Returns the job, and the id of its new request.
    async fn request(
        &self,
        id: String,
        action: JobAction,
    ) -> Result<(Option<pb::ForwardJob>, i64), Status> {
        let requested = self.broker.bridge_jobs.request(&id, action).await;
        let request_id = requested.map_err(|error| to_status(&error))?;
        Ok((self.job(id).await?, request_id))
    }

    async fn set_paused(&self, id: String, paused: bool) -> Result<Option<pb::ForwardJob>, Status> {
        let set = self.broker.bridge_jobs.set_paused(&id, paused).await;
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
            .bridge_jobs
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
        let jobs = self.broker.bridge_jobs.clone();
        let jobs = run_blocking(move || jobs.list()).await?;
        let (jobs, next_page_token) = pages::page(
            jobs.iter()
                .filter(|status| status.job.options.pull.is_some() == request.pull),
            |status| status.job.id.clone(),
            |status| to_proto(status, self.header_aliases()),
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
                .bridge_jobs
                .let_pull_continue(&job_id, accept_duplicates, skip_lost)
                .await;
            allowed.map_err(|error| to_status(&error))?;
        }
        let job = self.set_paused(job_id, false).await?;
        Ok(Response::new(pb::ResumeForwardJobResponse { job }))
    }

    async fn seek_forward_job(
        &self,
        request: Request<pb::SeekForwardJobRequest>,
    ) -> Result<Response<pb::SeekForwardJobResponse>, Status> {
        let pb::SeekForwardJobRequest { job_id, time } = request.into_inner();
        // A request without a time would go to the beginning.
        if time < -2 || time == 0 {
            let why = "must be -1 for the end, -2 for the beginning, or epoch milliseconds";
            return Err(invalid("time", why));
        }
        let (job, request_id) = self.request(job_id, JobAction::Seek(time)).await?;
        Ok(Response::new(pb::SeekForwardJobResponse {
            job,
            request_id,
        }))
    }

    async fn redrive_forward_job(
        &self,
        request: Request<pb::RedriveForwardJobRequest>,
    ) -> Result<Response<pb::RedriveForwardJobResponse>, Status> {
        let pb::RedriveForwardJobRequest { job_id, discard } = request.into_inner();
        let action = if discard {
            JobAction::Discard
        } else {
            JobAction::Redrive
        };
        let (job, request_id) = self.request(job_id, action).await?;
        Ok(Response::new(pb::RedriveForwardJobResponse {
            job,
            request_id,
        }))
    }

    async fn delete_forward_job(
        &self,
        request: Request<pb::DeleteForwardJobRequest>,
    ) -> Result<Response<pb::DeleteForwardJobResponse>, Status> {
        let id = request.into_inner().job_id;
        let removed = self.broker.bridge_jobs.remove(&id).await;
        removed.map_err(|error| to_status(&error))?;
        Ok(Response::new(pb::DeleteForwardJobResponse {}))
    }

    async fn report_forward_progress(
        &self,
        request: Request<pb::ReportForwardProgressRequest>,
    ) -> Result<Response<pb::ReportForwardProgressResponse>, Status> {
        let request = request.into_inner();
        let id = request.job_id.clone();
        let reported = self.broker.bridge_jobs.report(&id, report(request)?);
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
        let state = self.broker.bridge_jobs.pull_state(&job_id, &options);
        let state = state.map_err(|error| to_status(&error))?;
        let names = self.header_aliases();
        Ok(Response::new(pb::GetPullStateResponse {
            header_aliases: Some(pb::HeaderAliases { names }),
            version: state.version,
            value: state.value.clone(),
            accept_duplicates: state.accepts_duplicates,
            skip_lost: state.skips_lost,
            has_back_job: self
                .broker
                .metadata
                .image()
                .bridge_jobs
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
            .bridge_jobs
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
        let topic = broker.bridge_jobs.pulled_topic(&request.job_id);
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

fn to_status(error: &BridgeError) -> Status {
    let message = error.to_string();
    match error {
        BridgeError::Exists(_) => status(Code::AlreadyExists, "JOB_EXISTS", message),
        BridgeError::NotFound(_) => status(Code::NotFound, "JOB_NOT_FOUND", message),
        BridgeError::TooMany => status(Code::ResourceExhausted, "TOO_MANY_JOBS", message),
        BridgeError::Conflict(_) => status(Code::FailedPrecondition, "JOB_CONFLICT", message),
        BridgeError::StateChanged => status(Code::Aborted, "STATE_CHANGED", message),
        BridgeError::InSettings(..) => status(Code::FailedPrecondition, "JOB_IN_SETTINGS", message),
        BridgeError::Replaced(_) => status(Code::FailedPrecondition, "WORKER_REPLACED", message),
        BridgeError::Metadata(MetadataError::StorageFull) => {
            errors::unavailable("STORAGE", message)
        }
        BridgeError::Unsynced | BridgeError::Metadata(_) => {
            status(Code::Internal, "STORAGE", message)
        }
    }
}
