//! Stores the states of pull jobs, and starts the forward jobs that write their records back.

use std::sync::Arc;

use common::units::PartitionKey;
use metadata::{BridgeCommand, Command, Outcome, PullState, Topic};
use partition::Slot;
use proto::admin::v1::SavePullStateRequest;
use settings::{ForwardOptions, PullOptions};

use super::{BridgeError, BridgeJobs};

/// The most states, with those of stopped jobs.
pub const STATES_MAX: usize = 200;

impl BridgeJobs {
    /// Returns the options of a request as they are stored. Unless the user has decided, a new pull job waits for its inbox and stores tombstones, and
    /// an existing one stays as it is.
    pub(super) fn with_defaults(&self, id: &str, mut options: ForwardOptions) -> ForwardOptions {
        if let Some(pull) = &mut options.pull {
            let image = self.metadata.image();
            let known = (image.bridge_jobs.get(id)).and_then(|job| job.options.pull.as_ref());
            let default = known.is_none_or(PullOptions::waits);
            pull.waits_for_inbox = pull.waits_for_inbox.unwrap_or(default).then_some(true);
            let of_new_job =
                pull.key_is_schedule_key && !pull.has_scheduler_headers && image.is_upgraded();
            let known = known.filter(|known| known.key_is_schedule_key && pull.key_is_schedule_key);
            let default = known.map_or(of_new_job, |known| known.stores_tombstones.is_some());
            pull.stores_tombstones = pull.stores_tombstones.unwrap_or(default).then_some(true);
        }
        options
    }

    /// Returns the topic of a pull job.
    pub fn pulled_topic(&self, id: &str) -> Result<Option<Arc<Topic>>, BridgeError> {
        let (job, image) = (self.job(id)?, self.metadata.image());
        Ok((job.options.pull.as_ref()).and_then(|pull| image.topics.get(&pull.topic).cloned()))
    }

    /// Returns the state of a job. Fails if the worker's options are for other topics.
    pub fn pull_state(
        &self,
        id: &str,
        of_worker: &PullOptions,
    ) -> Result<Arc<PullState>, BridgeError> {
        let key = of_worker.state_key();
        if self
            .job(id)?
            .options
            .pull
            .as_ref()
            .is_none_or(|own| own.state_key() != key)
        {
            return Err(BridgeError::NotFound(id.to_owned()));
        }
        Ok(self
            .metadata
            .image()
            .pull_states
            .get(&key)
            .cloned()
            .unwrap_or_default())
    }

    /// Replaces the state with this version, also for a job that was just stopped or changed. The worker of the current job has checked the other
    /// cluster by then, so its call also defines the job for the way back.
    pub async fn save_pull_state(
        &self,
        of_worker: &PullOptions,
        request: SavePullStateRequest,
    ) -> Result<(), BridgeError> {
        let (id, version) = (request.job_id.as_str(), request.version);
        let image = self.metadata.image();
        if version == 0
            && self.pull_state(id, of_worker)?.version == 0
            && image.pull_states.len() >= STATES_MAX
        {
            return Err(BridgeError::Conflict(format!(
                "the cluster has the progress of {STATES_MAX} pull jobs; delete the topics of stopped ones"
            )));
        }
        if let Some(job) = image.bridge_jobs.get(id)
            && job.options.pull.as_ref() == Some(of_worker)
            && job.options.bootstrap_servers == request.bootstrap_servers
            && job.options.client_settings == request.client_settings
            && let Some((back, options)) = job.options.back_job()
            && !self.job(&back).is_ok_and(|job| job.options == options)
        {
            tracing::info!(job = id, back, "defining the forward job of a pull job");
            let mut job = Box::new(self.new_job(&back, options, false));
            // The way back follows its pull job to another address, and does not forward the whole topic again.
            if let Ok(known) = self.job(&back) {
                job.progress = self.live(&known).progress;
            }
            self.propose(&back, BridgeCommand::Define { job }).await?;
        }
        if !self.registry.is_member() {
            // No leader epoch would show the worker that a power loss has shortened these logs.
            let slot = |name: &str, index| {
                self.registry.get(PartitionKey {
                    topic: image.topics.get(name)?.id,
                    index,
                })
            };
            let dead_letters = slot(&common::pull_dead_letter_topic(id), 0)
                .filter(|slot| matches!(slot, Slot::Online(_)));
            let slots: Vec<_> = request
                .partitions
                .iter()
                .filter_map(|index| slot(&of_worker.topic, *index))
                .chain(dead_letters)
                .collect();
            let synced = tokio::task::spawn_blocking(move || {
                slots
                    .iter()
                    .all(|slot| matches!(slot, Slot::Online(partition) if partition.log().sync()))
            });
            if !synced.await.unwrap_or(false) {
                return Err(BridgeError::Unsynced);
            }
        }
        let state = PullState {
            version: version.saturating_add(1),
            value: request.value,
            inbox_partitions: request.inbox_partitions,
            delivers_before_ms: request.delivers_before_ms,
            ..PullState::default()
        };
        self.propose_state(of_worker, state).await
    }

    /// Lets the partitions of a pull job continue that wait for the decision of an operator.
    pub async fn let_pull_continue(
        &self,
        id: &str,
        accepts_duplicates: bool,
        skips_lost: bool,
    ) -> Result<(), BridgeError> {
        let options = self.job(id)?.options.pull.clone().unwrap_or_default();
        let mut state = Arc::unwrap_or_clone(self.pull_state(id, &options)?);
        state.version += 1;
        state.accepts_duplicates |= accepts_duplicates;
        state.skips_lost |= skips_lost;
        self.propose_state(&options, state).await
    }

    async fn propose_state(
        &self,
        options: &PullOptions,
        state: PullState,
    ) -> Result<(), BridgeError> {
        match self
            .metadata
            .propose(Command::SavePullState {
                key: options.state_key(),
                state,
            })
            .await?
        {
            Outcome::Done => Ok(()),
            _ => Err(BridgeError::StateChanged),
        }
    }

    /// Returns the id of a pull job whose inbox may have unread cancels.
    pub fn pull_job_behind(&self) -> Option<String> {
        let image = self.metadata.image();
        let mut jobs = image
            .bridge_jobs
            .values()
            .filter(|job| job.options.pull.is_some() && !(job.is_paused && self.is_drill()));
        let behind = jobs.find(|job| {
            let live = self.live(job);
            live.worker().is_none()
                || !live.problem.is_empty()
                || !live.pull.is_some_and(|status| status.caught_up)
        });
        behind.map(|job| job.id.clone())
    }
}
