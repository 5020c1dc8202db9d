//! Manages bridge jobs. A forward job writes records of this cluster to another Kafka cluster, the target; a pull job reads that cluster. See `docs/using/beside-kafka.md`.
//!
//! ```text
//! settings, gRPC ──> metadata: the jobs ──> supervisor ──starts──> worker process (`chronosctl forward run`) ──> target
//!                                                                      │ each second
//!                    retention <── progress <── BridgeJobs::report <──┘
//! ```
//! The node does not link a Kafka client: only the worker writes to the target, where it also finds its progress. The node knows the progress
//! from the worker's reports. It needs it to keep records that are not forwarded yet. In a cluster, the controller runs the workers and saves the
//! progress, and each node gets the reports.
//!
//! `pull.rs` stores the progress of pull jobs. `requests.rs` passes seeks and redrives to workers.

mod conflicts;
mod in_settings;
mod process;
mod progress;
mod pull;
mod requests;
mod stalls;
mod status;
mod supervisor;
mod unforwarded;

use std::{collections::HashMap, sync::Arc, time::Duration};

use common::topic_patterns::matches_any;
use parking_lot::Mutex;
use scheduler::Clock;
use storage::log::NeededRecords;
use thiserror::Error;

use self::{progress::Live, stalls::Stalls, status::PartitionProblems};
pub use self::{
    progress::{PartitionReport, Report, Worker},
    pull::STATES_MAX,
    status::{JobStatus, PartitionStatus},
    supervisor::NodeAddresses,
};
use metadata::{
    BridgeCommand, BridgeJob, BridgeProgress, Command, Metadata, MetadataError, Outcome,
};
use partition::{Partition, Protection, Protector, Registry};
use settings::{ForwardOptions, LiveConfig};

/// The highest number of jobs.
pub const JOBS_MAX: usize = 100;

/// The reason why a job cannot be created or changed.
#[derive(Debug, Error)]
pub enum BridgeError {
    /// There is another job with this id.
    #[error(
        "there is a job {0} with other options; change it with --replace, or name another job with --job"
    )]
    Exists(String),
    /// There is no job with this id.
    #[error("there is no job {0}")]
    NotFound(String),
    /// The highest number of jobs is reached.
    #[error("there are {JOBS_MAX} forward jobs; stop some of them")]
    TooMany,
    /// The settings of the node define the job.
    #[error("the settings of the node define the job {0}; remove {1} there, or pause it")]
    InSettings(String, &'static str),
    /// The job does not fit the other jobs.
    #[error("{0}")]
    Conflict(String),
    /// The state of a pull job has another version.
    #[error("an operator or a worker has just changed the state of the job; try again")]
    StateChanged,
    /// Pulled records are not on the disk.
    #[error("a partition of the job cannot be synced; see chronosctl cluster health")]
    Unsynced,
    /// Another worker has started for the job.
    #[error("another worker has started for the job {0}")]
    Replaced(String),
    /// The metadata could not be changed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

/// Fails if the settings define a job.
fn check_changeable(job: &BridgeJob) -> Result<(), BridgeError> {
    let keys = match job.options.pull {
        _ if !job.in_settings => return Ok(()),
        Some(_) => "pull.inbox and pull.bootstrap.servers",
        None => "forward.topics and forward.bootstrap.servers",
    };
    Err(BridgeError::InSettings(job.id.clone(), keys))
}

/// All forward jobs and pull jobs of a node. All clones share the same state.
#[derive(Clone, Debug)]
pub struct BridgeJobs {
    metadata: Metadata,
    registry: Arc<Registry>,
    config: LiveConfig,
    clock: Arc<dyn Clock>,
    /// The last reports of the workers, by job.
    live: Arc<Mutex<HashMap<String, Live>>>,
    /// Since when partitions of this node wait, by job.
    stalls: Arc<Mutex<HashMap<String, Stalls>>>,
}

impl BridgeJobs {
    /// Creates the list of jobs. Their workers start only after [`Self::run`] is called.
    pub fn new(
        metadata: &Metadata,
        registry: &Arc<Registry>,
        config: &LiveConfig,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            metadata: metadata.clone(),
            registry: Arc::clone(registry),
            config: config.clone(),
            clock: Arc::clone(clock),
            live: Arc::default(),
            stalls: Arc::default(),
        }
    }

    /// Moves the progress back in logs that a power loss has shortened, and saves it. Must finish before anything is appended: once a log has
    /// grown again, the next start cannot see where it ended. In a cluster, the next leader epoch shows that.
    pub async fn recover(&self) {
        if self.registry.is_member() {
            return;
        }
        let (image, partitions) = (self.metadata.image(), self.registry.online());
        for job in image.bridge_jobs.values() {
            let mut live = self.live.lock();
            let saved = &mut Live::of(&mut live, job).progress;
            for partition in &partitions {
                progress::truncate(saved, partition.key, partition.began_at());
            }
        }
        self.save_progress().await;
    }

    fn job(&self, id: &str) -> Result<Arc<BridgeJob>, BridgeError> {
        let image = self.metadata.image();
        let job = image.bridge_jobs.get(id).cloned();
        job.ok_or_else(|| BridgeError::NotFound(id.to_owned()))
    }

    /// Returns the state of a job. Blocks on the disk.
    pub fn get(&self, id: &str) -> Result<JobStatus, BridgeError> {
        let job = self.job(id)?;
        Ok(self.status(&job))
    }

    /// Returns the state of all jobs, ordered by id. Blocks on the disk.
    pub fn list(&self) -> Vec<JobStatus> {
        let image = self.metadata.image();
        let jobs = image.bridge_jobs.values();
        jobs.map(|job| self.status(job)).collect()
    }

    fn status(&self, job: &Arc<BridgeJob>) -> JobStatus {
        let live = self.live(job);
        let (image, now) = (self.metadata.image(), self.clock.wall());
        let mut status = JobStatus::new(Arc::clone(job), &live, &image, &self.registry, now);
        if !self.runs_workers() {
            status.problem.clear();
            (status.summary, status.has_new_dead_letters) = (None, false);
        }
        if let Some(pull) = &live.pull
            && self.runs_workers()
        {
            status.add_pull(pull);
        }
        // Time in which the job is known to wait does not count.
        let is_explained = job.is_paused || live.worker().is_none() || !live.problem.is_empty();
        let mut stalls = self.stalls.lock();
        let stalls = stalls.entry(job.id.clone()).or_default();
        stalls.report(&mut status.partitions, is_explained, live.unmoved_for());
        status
    }

    /// Returns whether this node runs the workers. Two workers of one job would fence each other, and a controller that is cut off does not
    /// learn of the next one.
    fn runs_workers(&self) -> bool {
        !self.metadata.image().has_members()
            || (self.metadata.is_leader() && self.registry.lease().is_valid())
    }

    /// Returns what is known of a job's worker and progress.
    fn live(&self, job: &BridgeJob) -> Live {
        let live = self.live.lock().get(&job.id).cloned();
        let live = live.filter(|live| live.is_of(job) && (live.is_recent() || self.runs_workers()));
        live.unwrap_or_else(|| Live::new(job))
    }

    /// Creates a job. If there is one with the same options, returns that one; if they differ, changes them only with `replace`.
    pub async fn create(
        &self,
        id: &str,
        options: ForwardOptions,
        replace: bool,
    ) -> Result<Arc<BridgeJob>, BridgeError> {
        let options = self.with_defaults(id, options);
        self.check_fit(id, &options)?;
        let known = |job: Arc<BridgeJob>| {
            if job.options == options {
                Ok(job)
            } else {
                Err(BridgeError::Exists(id.to_owned()))
            }
        };
        if let Ok(job) = self.job(id) {
            if !replace || job.options == options {
                return known(job);
            }
            check_changeable(&job)?;
            let job = Box::new(self.new_job(id, options.clone(), false));
            self.propose(id, BridgeCommand::Define { job }).await?;
            return self.job(id).and_then(known);
        }
        if self.metadata.image().bridge_jobs.len() >= JOBS_MAX {
            return Err(BridgeError::TooMany);
        }
        let job = Box::new(self.new_job(id, options.clone(), false));
        self.propose(id, BridgeCommand::Create { job }).await?;
        // Another request may have been faster.
        self.job(id).and_then(known)
    }

    /// Fails if the settings or another job exclude a job.
    fn check_fit(&self, id: &str, options: &ForwardOptions) -> Result<(), BridgeError> {
        let image = self.metadata.image();
        if let Some(after_ms) = options.pull.as_ref().and_then(|pull| pull.after_ms) {
            common::record_defaults::check_delay(after_ms, self.config.get().schedule_max_delay_ms)
                .map_err(BridgeError::Conflict)?;
        }
        if (options.pull.as_ref()).is_some_and(|pull| pull.stores_tombstones.is_some())
            && !image.is_upgraded()
        {
            let why = "a job can store tombstones only after chronosctl cluster finish-upgrade";
            return Err(BridgeError::Conflict(why.into()));
        }
        let conflict = image
            .bridge_jobs
            .values()
            .find_map(|job| conflicts::between((id, options), (&job.id, &job.options)));
        conflict.map_or(Ok(()), |why| Err(BridgeError::Conflict(why)))
    }

    fn is_drill(&self) -> bool {
        self.metadata.image().restore == Some(peers::Restore::Drill)
    }

    fn new_job(&self, id: &str, options: ForwardOptions, in_settings: bool) -> BridgeJob {
        BridgeJob {
            id: id.to_owned(),
            in_settings,
            node: self.config.get().node_id,
            created_ms: self.clock.wall().0,
            // A drill with the settings of production must not take over its job.
            is_paused: in_settings
                && (self.is_drill()
                    || self.config.get().backup.restore_pending && options.pull.is_none()),
            options,
            progress: BridgeProgress::default(),
            request: None,
        }
    }

    /// Pauses or resumes a job.
    pub async fn set_paused(&self, id: &str, is_paused: bool) -> Result<(), BridgeError> {
        let id = id.to_owned();
        self.propose(&id.clone(), BridgeCommand::SetPaused { id, is_paused })
            .await
    }

    /// Deletes a job.
    pub async fn remove(&self, id: &str) -> Result<(), BridgeError> {
        check_changeable(&*self.job(id)?)?;
        let image = self.metadata.image();
        let mut jobs = image.bridge_jobs.values();
        if let Some(pull) =
            jobs.find(|job| job.options.back_job().is_some_and(|(back, _)| back == id))
        {
            return Err(BridgeError::Conflict(format!(
                "the pull job {} needs the job {id}; stop that one first",
                pull.id
            )));
        }
        self.propose(id, BridgeCommand::Remove { id: id.to_owned() })
            .await
    }

    async fn propose(&self, id: &str, command: BridgeCommand) -> Result<(), BridgeError> {
        let command = Command::BridgeJob(command);
        match self.metadata.propose(command).await? {
            Outcome::NoSuchJob => Err(BridgeError::NotFound(id.to_owned())),
            _ => Ok(()),
        }
    }

    /// Takes the report of a worker.
    pub fn report(&self, id: &str, mut report: Report) -> Result<(), BridgeError> {
        let job = self.job(id)?;
        if report.job_created_ms != job.created_ms {
            return Err(BridgeError::NotFound(id.to_owned()));
        }
        let (image, runs_workers) = (self.metadata.image(), self.runs_workers());
        report.partitions.retain(|reported| {
            let topic = image.topic_by_id(reported.topic);
            topic.is_some_and(|topic| {
                usize::try_from(reported.partition)
                    .is_ok_and(|index| index < topic.partitions.len())
            })
        });
        let mut all = self.live.lock();
        let live = Live::of(&mut all, &job);
        if !runs_workers {
            // The controller has accepted the report, and those of two workers can overtake each other on their way here.
            live.forget_replaced();
        }
        if live.take(report) {
            Ok(())
        } else {
            Err(BridgeError::Replaced(id.to_owned()))
        }
    }

    /// Returns a function that finds the records of a partition that a job has not forwarded yet. Retention keeps them up to the limits of
    /// the settings.
    pub fn protections(&self) -> impl Fn(&Partition) -> Vec<Protection> + Send + use<> {
        let image = self.metadata.image();
        let jobs = image.bridge_jobs.values();
        let jobs: Vec<_> = jobs
            .map(|job| (Arc::clone(job), self.live(job).progress))
            .collect();
        let config = self.config.get();
        move |partition| {
            let topic_name = &*partition.topic;
            if image.topics.get(topic_name).is_none_or(|t| t.internal) {
                return Vec::new();
            }
            let jobs = jobs.iter();
            let jobs = jobs.filter(|(job, _)| matches_any(&job.options.topics, topic_name));
            // Even a job that has forwarded everything needs the records of open transactions, and those that are appended from now on.
            let undecided = partition.offsets().last_stable;
            let protections = jobs.map(|(job, progress)| {
                let first = unforwarded::first(partition, progress::next_in(progress, partition));
                Protection {
                    by: Protector::ForwardJob(job.id.clone()),
                    records: NeededRecords {
                        from: first.map_or(undecided, |first| first.offset),
                        retention_ms: config.forward.retention_ms,
                        retention_bytes: config.forward.retention_bytes,
                    },
                }
            });
            protections.collect()
        }
    }

    /// Saves the progress of all jobs in the metadata, so that retention knows it after a restart.
    async fn save_progress(&self) {
        let image = self.metadata.image();
        for job in image.bridge_jobs.values() {
            let mut progress = self.live(job).progress;
            let exists = |topic| image.topic_by_id(topic).is_some();
            progress.next.retain(|topic, _| exists(*topic));
            progress.leader_epochs.retain(|topic, _| exists(*topic));
            if progress == job.progress {
                continue;
            }
            let advance = BridgeCommand::Advance {
                id: job.id.clone(),
                created_ms: job.created_ms,
                progress,
            };
            if let Err(error) = self.propose(&job.id, advance).await {
                // The next interval tries again. After a restart, the worker reports the progress anyway.
                tracing::debug!(job = job.id, %error, "cannot save the progress of a forward job");
            }
        }
    }
}

/// How long the report of a worker counts. Workers report every second.
const REPORT_VALID_FOR: Duration = Duration::from_secs(10);
