//! Runs replay jobs. A job appends a range of a topic to another topic in the background, each record exactly once. See
//! `docs/using/replay.md`.
//!
//! The metadata stores the parameters and the progress of a job ([`metadata::ReplayJob`]). One node owns the job
//! and runs it, but any node can lead its partitions:
//! ```text
//! running ──▶ runner ──▶ partitions ─┬─▶ read, append (on this node)
//!                                    └─▶ calls ──▶ read, append (on the leader)
//! ```
//! After a crash, the runner finds in the target what was appended after the progress was last saved.

mod append;
mod calls;
mod error;
mod expiry;
mod paced;
mod partitions;
mod read;
mod republish;
mod runner;
mod running;

use std::{
    collections::{BTreeSet, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use common::units::PartitionKey;
use futures::future::{join_all, try_join_all};
use metadata::{Command, JobCommand, JobProgress, JobSpan, JobSpec, JobState, Outcome, ReplayJob};
use parking_lot::Mutex;
use partition::Partition;
use peers::Payload;
use tokio::{sync::Notify, time::timeout};

use self::{
    calls::{BeginRequest, Call, LiveProgress, Request, Response, decode, encode},
    partitions::Partitions,
};
pub use self::{error::JobError, partitions::JobContext};
use super::{
    Wanted,
    cursor::Cursor,
    error::ReplayError,
    plan::{Plan, Span},
};

/// The highest number of jobs, including those that have ended.
pub const JOBS_MAX: usize = 1_000;

/// All replay jobs. All clones share the same state.
#[derive(Clone, Debug)]
pub struct ReplayJobs {
    partitions: Partitions,
    /// The progress of the jobs that this node runs. It is newer than the one in the metadata.
    live: Arc<Mutex<HashMap<String, JobProgress>>>,
    /// Notified when a job of this node made progress or ended.
    progress_changed: Arc<Notify>,
}

impl ReplayJobs {
    /// Creates the list of jobs. They run only after [`ReplayJobs::run`] is called.
    pub fn new(context: JobContext) -> Self {
        Self {
            partitions: Partitions::new(context),
            live: Arc::default(),
            progress_changed: Arc::default(),
        }
    }

    /// Returns all jobs, ordered by id. The progress of jobs that other nodes run is a few seconds old.
    pub fn list(&self) -> Vec<ReplayJob> {
        let jobs = self.partitions.context.metadata.image();
        jobs.replay_jobs
            .values()
            .map(|job| self.with_live_progress(job))
            .collect()
    }

    /// Returns all jobs, ordered by id, with the progress that their nodes report.
    pub async fn list_live(&self) -> Vec<ReplayJob> {
        self.with_reports(self.list()).await
    }

    /// Returns the job with this id, with the progress that its node reports.
    pub async fn get(&self, id: &str) -> Result<ReplayJob, JobError> {
        let image = self.partitions.context.metadata.image();
        let job = image.replay_jobs.get(id).ok_or(JobError::NotFound)?;
        let reported = self.with_reports(vec![self.with_live_progress(job)]).await;
        reported.into_iter().next().ok_or(JobError::NotFound)
    }

    /// Waits until a job is in another state than `job`, or makes progress on this node, but at most for `patience`.
    pub async fn changed(&self, job: &ReplayJob, patience: Duration) {
        let mut images = self.partitions.context.metadata.watch();
        let changed = images.wait_for(|image| {
            let now = image.replay_jobs.get(&job.id);
            now.is_none_or(|now| now.state != job.state)
        });
        let either = async {
            tokio::select! {
                _ = changed => {}
                () = self.progress_changed.notified() => {}
            }
        };
        // After the timeout the caller looks anyway.
        let _ = timeout(patience, either).await;
    }

    fn with_live_progress(&self, job: &ReplayJob) -> ReplayJob {
        let live = self.live.lock().get(&job.id).cloned();
        ReplayJob {
            progress: live.unwrap_or_else(|| job.progress.clone()),
            ..job.clone()
        }
    }

    /// Asks other nodes for the progress of the jobs that they run. Without a response, the progress stays as it is.
    async fn with_reports(&self, mut jobs: Vec<ReplayJob>) -> Vec<ReplayJob> {
        let image = self.partitions.context.metadata.image();
        let running = jobs.iter().filter(|job| job.state == JobState::Running);
        let others = running.filter(|job| !self.partitions.owns(&image, job));
        let nodes: BTreeSet<_> = others
            .map(|job| self.partitions.owner(&image, job))
            .collect();
        let reports = nodes.into_iter().map(|node| self.partitions.progress(node));
        let reports = join_all(reports).await.into_iter().flatten().flatten();
        for LiveProgress {
            job,
            progress,
            waits_for,
        } in reports
        {
            if let Ok(at) = jobs.binary_search_by(|known| known.id.cmp(&job))
                && let Some(known) = jobs.get_mut(at)
                && known.state == JobState::Running
            {
                known.progress = JobProgress {
                    waits_for,
                    ..progress
                };
            }
        }
        jobs
    }

    /// Responds to another node of the cluster.
    pub async fn answer(&self, payload: Bytes) -> Result<Payload, String> {
        let ((key, request), records) = decode::<Call>(payload)?;
        let response = match key {
            Some(key) => self.partitions.respond(key, request, records).await,
            None if request == Request::Progress => {
                let live = self.live.lock();
                let all = live.iter().map(|(job, progress)| LiveProgress {
                    job: job.clone(),
                    progress: progress.clone(),
                    waits_for: progress.waits_for.clone(),
                });
                Ok((Response::Progress(all.collect()), Vec::new()))
            }
            None => return Err("the request names no partition".into()),
        };
        let (response, records) = response.unwrap_or_else(|error| {
            let failed = Response::Failed {
                why: error.to_string(),
                is_passing: error.is_passing(),
            };
            (failed, Vec::new())
        });
        encode(&response, &records).map_err(|error| error.to_string())
    }

    /// Returns the job that the same request has created. Fails if another request has created a job with this id.
    pub async fn find(&self, id: &str, request: &[u8]) -> Result<Option<ReplayJob>, JobError> {
        match self.get(id).await {
            Ok(job) if job.fingerprint == fingerprint(request) => Ok(Some(job)),
            Ok(_) => Err(JobError::Exists),
            Err(_unknown) => Ok(None),
        }
    }

    /// Creates a job. If the same request has already created it, returns that one.
    pub async fn create(
        &self,
        id: &str,
        user: String,
        spec: JobSpec,
        request: &[u8],
    ) -> Result<ReplayJob, JobError> {
        if let Some(job) = self.find(id, request).await? {
            return Ok(job);
        }
        let context = &self.partitions.context;
        if context.metadata.image().replay_jobs.len() >= JOBS_MAX {
            return Err(JobError::TooMany);
        }
        self.partitions.check_first_ages(&spec).await?;
        let mut producers = Vec::with_capacity(spec.spans.len());
        for _ in &spec.spans {
            producers.push(context.producer_ids.next(&context.metadata).await?);
        }
        let now = context.clock.wall().0;
        let job = ReplayJob {
            id: id.to_owned(),
            user,
            fingerprint: fingerprint(request),
            producers,
            created_ms: now,
            state: JobState::Running,
            progress: JobProgress {
                next: spec.spans.iter().map(|span| span.start).collect(),
                target_ends: self.target_ends(id, &spec).await?,
                at_ms: now,
                ..JobProgress::default()
            },
            spec,
        };
        let create = Command::ReplayJob(JobCommand::Create {
            job: Box::new(job.clone()),
        });
        match context.metadata.propose(create).await? {
            Outcome::Done => Ok(job),
            // Another request was faster.
            _ => self.find(id, request).await?.ok_or(JobError::NotFound),
        }
    }

    /// Returns the ends of all target partitions.
    async fn target_ends(&self, id: &str, spec: &JobSpec) -> Result<Vec<i64>, JobError> {
        let count = self
            .partitions
            .count(&spec.target, spec.target_id, "target")?;
        let ends = (0..count).map(async |index| {
            let key = PartitionKey {
                topic: spec.target_id,
                index,
            };
            let request = BeginRequest {
                job: id.to_owned(),
                remembers: true,
                ..BeginRequest::default()
            };
            let begun = self.partitions.begin(key, request).await?;
            Ok::<_, JobError>(begun.end)
        });
        try_join_all(ends).await
    }

    /// Pauses, resumes or cancels a job.
    pub async fn set_state(&self, id: &str, state: JobState) -> Result<ReplayJob, JobError> {
        let set = Command::ReplayJob(JobCommand::SetState {
            id: id.to_owned(),
            state,
        });
        match self.partitions.context.metadata.propose(set).await? {
            Outcome::Done => self.get(id).await,
            Outcome::WrongState => Err(JobError::Ended),
            _ => Err(JobError::NotFound),
        }
    }

    /// Deletes a job that has ended.
    pub async fn remove(&self, id: &str) -> Result<(), JobError> {
        let remove = Command::ReplayJob(JobCommand::Remove { id: id.to_owned() });
        match self.partitions.context.metadata.propose(remove).await? {
            Outcome::Done => Ok(()),
            Outcome::WrongState => Err(JobError::NotEnded),
            _ => Err(JobError::NotFound),
        }
    }
}

/// Returns a hash of the request that creates a job.
fn fingerprint(request: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    request.hash(&mut hasher);
    hasher.finish()
}

/// Returns the offsets that a job reads from partitions of this node, each with the requested offsets. Blocks on the disk.
pub fn spans(
    sources: Vec<(Arc<Partition>, Option<Span>)>,
    spec: &JobSpec,
) -> Result<Vec<JobSpan>, ReplayError> {
    let plan = Plan {
        wanted: wanted(spec),
        ..Plan::default()
    };
    let spans = sources.into_iter().map(|(partition, span)| {
        let index = partition.key.index;
        let place = Cursor::begin(partition, span, &plan)?.place();
        Ok(job_span(index, place))
    });
    spans.collect()
}

/// Returns the offsets that a job reads from a partition.
pub fn job_span(partition: i32, Span { start, end }: Span) -> JobSpan {
    let start = start.0;
    JobSpan {
        partition,
        start,
        end: end.map_or(start, |end| end.0.max(start)),
    }
}

fn wanted(spec: &JobSpec) -> Wanted {
    Wanted {
        start_ms: spec.start_ms,
        end_ms: spec.end_ms,
        key: spec.key.clone(),
        header: spec.header.clone(),
        message_id: spec.message_id.clone(),
    }
}
