//! Runs the jobs that this node owns.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use metadata::{Command, JobCommand, JobProgress, JobState, ReplayJob};
use partition::background::pace;
use tokio::{task::JoinSet, time::sleep};
use tracing::{error, info, warn};

use super::{ReplayJobs, error::JobError, paced::Paced, runner::Runner};

/// The interval at which the progress of a job is saved in the metadata.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after an error that may pass.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// The interval at which a waiting job checks whether it may still run.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl ReplayJobs {
    /// Runs the jobs that are in the state `Running` and belong to this node, until the node stops.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let context = &self.partitions.context;
            let (mut images, stopped) = (context.metadata.watch(), context.stopped.clone());
            let mut tasks: JoinSet<String> = JoinSet::new();
            let mut running: HashMap<String, tokio::task::AbortHandle> = HashMap::new();
            loop {
                let image = images.borrow_and_update().clone();
                for job in image.replay_jobs.values() {
                    let is_own =
                        job.state == JobState::Running && self.partitions.owns(&image, job);
                    if is_own && !running.contains_key(&job.id) {
                        let task = self.clone().run_job(Arc::clone(job));
                        running.insert(job.id.clone(), tasks.spawn(task));
                    }
                }
                tokio::select! {
                    biased;
                    () = stopped.cancelled() => break,
                    Some(ended) = tasks.join_next(), if !tasks.is_empty() => match ended {
                        Ok(id) => {
                            running.remove(&id);
                        }
                        Err(error) => {
                            error!(%error, "a replay job's task failed");
                            running.retain(|_, task| !task.is_finished());
                        }
                    },
                    changed = images.changed() => if changed.is_err() {
                        break;
                    },
                }
            }
            while tasks.join_next().await.is_some() {}
        })
    }

    /// Returns the current state of a job if this node may still run it. A job that was deleted and created again with
    /// the same id has other producer ids.
    fn running_job(&self, job: &ReplayJob) -> Option<Arc<ReplayJob>> {
        let image = self.partitions.context.metadata.image();
        let now = image.replay_jobs.get(&job.id)?;
        let may_run = now.state == JobState::Running
            && now.producers == job.producers
            && self.partitions.owns(&image, now);
        may_run.then(|| Arc::clone(now))
    }

    fn may_run(&self, job: &ReplayJob) -> bool {
        self.running_job(job).is_some() && !self.partitions.is_stopping()
    }

    /// Runs one job until it ends, is paused, belongs to another node, or the node stops. Returns its id.
    async fn run_job(self, begun: Arc<ReplayJob>) -> String {
        let id = begun.id.clone();
        while let Some(job) = self.running_job(&begun)
            && !self.partitions.is_stopping()
        {
            match self.work(Arc::clone(&job)).await {
                Ok(()) => break,
                Err(error) if error.is_passing() => {
                    self.note_wait(&job, error.to_string());
                    self.wait(&job, RETRY_AFTER).await;
                }
                Err(error) => {
                    let why = error.to_string();
                    warn!(job = id, why, "a replay job failed");
                    if let Some(job) = self.running_job(&job) {
                        let progress = self.with_live_progress(&job).progress;
                        let failed = JobState::Failed { why };
                        // If the failure cannot be saved, the next start finds it again.
                        let _ = self.save_progress(&job, progress, Some(failed)).await;
                    }
                    break;
                }
            }
        }
        self.live.lock().remove(&id);
        self.progress_changed.notify_waiters();
        id
    }

    /// Notes why a job waits.
    fn note_wait(&self, job: &ReplayJob, why: String) {
        {
            let mut live = self.live.lock();
            let progress = live.entry(job.id.clone());
            let progress = progress.or_insert_with(|| job.progress.clone());
            if progress.waits_for == why {
                return;
            }
            warn!(job = job.id, why, "a replay job waits");
            progress.waits_for = why;
        }
        self.progress_changed.notify_waiters();
    }

    async fn save_progress(
        &self,
        job: &ReplayJob,
        progress: JobProgress,
        ended: Option<JobState>,
    ) -> Result<(), JobError> {
        let advance = Command::ReplayJob(JobCommand::Advance {
            id: job.id.clone(),
            producers: job.producers.clone(),
            progress,
            ended,
        });
        let context = &self.partitions.context;
        let too_late = async {
            context.stopped.cancelled().await;
            sleep(crate::LAST_SAVE_MAX).await;
        };
        tokio::select! {
            saved = context.metadata.propose(advance) => saved.map(|_| ())?,
            // The job continues from an earlier position, as after a crash.
            () = too_late => {}
        }
        self.progress_changed.notify_waiters();
        Ok(())
    }

    /// Does the work of a job from its last position on. Returns when the job is complete or may not run any more.
    async fn work(&self, job: Arc<ReplayJob>) -> Result<(), JobError> {
        self.partitions.check_lease()?;
        let mut runner = Runner::open(Arc::clone(&job), &self.partitions).await?;
        let begun = pace::now();
        let mut paced = Paced::new(&job.spec, begun);
        let ran_before = job.progress.ran_ms;
        let mut saved = begun;
        loop {
            if !self.may_run(&job) {
                let progress = self.progress(&runner, ran_before, begun);
                return self.save_progress(&job, progress, None).await;
            }
            self.partitions.check_lease()?;
            let round = runner.round(paced.limits(), paced.horizon()).await?;
            let progress = self.progress(&runner, ran_before, begun);
            self.live.lock().insert(job.id.clone(), progress.clone());
            if round.is_over {
                info!(
                    job = job.id,
                    records = progress.records,
                    "a replay job is complete"
                );
                return self
                    .save_progress(&job, progress, Some(JobState::Completed))
                    .await;
            }
            if round.needs_save || saved.elapsed() >= SAVE_INTERVAL {
                runner.set_saved(&progress.next);
                saved = pace::now();
                self.save_progress(&job, progress, None).await?;
            }
            self.wait(&job, paced.after(&round)).await;
        }
    }

    /// Waits for `span`. Returns earlier if the job may not run any more or the node stops.
    async fn wait(&self, job: &ReplayJob, span: Duration) {
        let begun = pace::now();
        loop {
            let left = span.saturating_sub(begun.elapsed());
            if left.is_zero() || !self.may_run(job) {
                return;
            }
            sleep(left.min(CHECK_INTERVAL)).await;
        }
    }

    fn progress(&self, runner: &Runner, ran_before: u64, begun: Instant) -> JobProgress {
        let ran = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        let now = self.partitions.context.clock.wall();
        JobProgress {
            ran_ms: ran_before.saturating_add(ran),
            ..runner.progress(now)
        }
    }
}
