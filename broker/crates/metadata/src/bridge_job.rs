//! Defines bridge jobs as the metadata stores them. Names of fields must not change, because logs of earlier releases have them.

use std::{collections::BTreeMap, fmt, sync::Arc};

use common::units::{NodeId, Offset, PartitionKey, TopicId};
use serde::{Deserialize, Serialize};
use settings::ForwardOptions;

use crate::outcome::Outcome;

/// A job that moves records between this cluster and another Kafka cluster: a pull job if it has `options.pull`, otherwise a forward job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeJob {
    /// The id of the job.
    pub id: String,
    /// The options of the job.
    pub options: ForwardOptions,
    /// Whether the settings of the node define the job.
    pub in_settings: bool,
    /// The id of the node that has defined the job last.
    pub node: NodeId,
    /// The time at which the job was created. It tells a job from an earlier one with the same id.
    pub created_ms: i64,
    /// Whether a client has paused the job.
    pub is_paused: bool,
    /// The progress of the job.
    pub progress: BridgeProgress,
    /// The last request of an operator. It is done when the summary has its outcome, or a later one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<JobRequest>,
}

/// A request of an operator to the worker of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRequest {
    /// The time of the request, or a later one if an earlier request has a higher id.
    pub id: i64,
    /// The requested action.
    pub action: JobAction,
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobAction {
    /// Continue at this timestamp of ListOffsets.
    Seek(i64),
    /// Send the open dead letters again.
    Redrive,
    /// Give the open dead letters up.
    Discard,
}

/// The counts of dead letters of a job, and the outcome of its last request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSummary {
    /// The number of records that have become dead letters.
    pub dead_letters: u64,
    /// The number of those that are neither sent again nor discarded.
    pub open_dead_letters: u64,
    /// The outcome of the last request that is done.
    pub outcome: Option<RequestOutcome>,
    /// A text that only workers read.
    pub worker_state: String,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestOutcome {
    /// The id of the request.
    pub request_id: i64,
    /// Whether the request, or a part of it, could not be done.
    pub has_failed: bool,
    /// The result, or the cause of the failure.
    pub message: String,
}

/// How far a job is. The target decides where a worker continues; retention needs to know it, too, when the target is away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BridgeProgress {
    /// The number of forwarded records.
    pub records: u64,
    /// The part of `records` that workers before the last one forwarded.
    pub records_before: u64,
    /// The id of the last worker. It counts its records from its own start on.
    pub worker: String,
    /// The first offset that is not forwarded, by topic and partition.
    pub next: BTreeMap<TopicId, BTreeMap<i32, i64>>,
    /// The leader epoch of the last record before `next`, where it is known.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub leader_epochs: BTreeMap<TopicId, BTreeMap<i32, i32>>,
    /// The last summary that a worker has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<JobSummary>,
}

impl BridgeProgress {
    /// Returns the id of the last request that a worker has done.
    pub fn last_done(&self) -> Option<i64> {
        Some(self.summary.as_ref()?.outcome.as_ref()?.request_id)
    }

    /// Returns whether a worker has done a request. After a restore, the target can know the outcome of a later one.
    pub fn has_done(&self, request: &JobRequest) -> bool {
        self.last_done() >= Some(request.id)
    }

    /// Returns the first offset that is not forwarded.
    pub fn next_of(&self, key: PartitionKey) -> Option<Offset> {
        let next = self.next.get(&key.topic)?.get(&key.index)?;
        Some(Offset(*next))
    }

    /// Returns the leader epoch of the last record that is forwarded.
    pub fn leader_epoch_of(&self, key: PartitionKey) -> Option<i32> {
        self.leader_epochs.get(&key.topic)?.get(&key.index).copied()
    }
}

/// A change of a forward job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BridgeCommand {
    /// Creates a job.
    Create {
        /// The new job.
        job: Box<BridgeJob>,
    },
    /// Gives a job the options that the settings define. Creates the job if there is none.
    Define {
        /// The job. An existing one stays paused, and a forward job keeps a seek that waits. If the target, or both topics of a pull job, are the same, it also keeps its creation time, its progress and its request.
        job: Box<BridgeJob>,
    },
    /// Pauses or resumes a job.
    SetPaused {
        /// The id of the job.
        id: String,
        /// Whether the job is to be paused.
        is_paused: bool,
    },
    /// Replaces the request of a job.
    Request {
        /// The id of the job.
        id: String,
        /// The new request.
        request: JobRequest,
    },
    /// Saves the progress of a job.
    Advance {
        /// The id of the job.
        id: String,
        /// The time at which the job was created.
        created_ms: i64,
        /// The new progress.
        progress: BridgeProgress,
    },
    /// Deletes a job.
    Remove {
        /// The id of the job.
        id: String,
    },
}

impl fmt::Display for BridgeCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { job } => write!(f, "create {:?}", job.id),
            Self::Define { job } => write!(f, "define {:?}", job.id),
            Self::SetPaused {
                id,
                is_paused: true,
            } => write!(f, "pause {id:?}"),
            Self::SetPaused { id, .. } => write!(f, "resume {id:?}"),
            Self::Request { id, request } => write!(f, "request {:?} of {id:?}", request.action),
            Self::Advance { id, .. } => write!(f, "advance {id:?}"),
            Self::Remove { id } => write!(f, "remove {id:?}"),
        }
    }
}

impl BridgeCommand {
    /// Applies the change. As for all metadata, this must be deterministic.
    pub(super) fn apply(self, jobs: &mut BTreeMap<String, Arc<BridgeJob>>) -> Outcome {
        match self {
            Self::Create { job } => {
                if jobs.contains_key(&job.id) {
                    return Outcome::JobExists;
                }
                jobs.insert(job.id.clone(), Arc::new(*job));
                Outcome::Done
            }
            Self::Define { job } => {
                let mut job = *job;
                if let Some(known) = jobs.get(&job.id) {
                    job.is_paused = known.is_paused;
                    let identity = |options: &ForwardOptions| {
                        options.pull.as_ref().map_or_else(
                            || options.bootstrap_servers.clone(),
                            settings::PullOptions::state_key,
                        )
                    };
                    if identity(&known.options) == identity(&job.options) {
                        job.created_ms = known.created_ms;
                        job.progress = known.progress.clone();
                        job.request = known.request;
                    } else if job.options.pull.is_none() {
                        job.request = known.request.filter(|request| {
                            matches!(request.action, JobAction::Seek(_))
                                && !known.progress.has_done(request)
                        });
                    }
                }
                jobs.insert(job.id.clone(), Arc::new(job));
                Outcome::Done
            }
            Self::SetPaused { id, is_paused } => {
                let Some(job) = jobs.get_mut(&id) else {
                    return Outcome::NoSuchJob;
                };
                Arc::make_mut(job).is_paused = is_paused;
                Outcome::Done
            }
            Self::Request { id, request } => {
                let Some(job) = jobs.get_mut(&id) else {
                    return Outcome::NoSuchJob;
                };
                Arc::make_mut(job).request = Some(request);
                Outcome::Done
            }
            Self::Advance {
                id,
                created_ms,
                progress,
            } => {
                let job = jobs.get_mut(&id);
                let Some(job) = job.filter(|job| job.created_ms == created_ms) else {
                    return Outcome::NoSuchJob;
                };
                Arc::make_mut(job).progress = progress;
                Outcome::Done
            }
            Self::Remove { id } => match jobs.remove(&id) {
                Some(_) => Outcome::Done,
                None => Outcome::NoSuchJob,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(to: &str, created_ms: i64) -> Box<BridgeJob> {
        Box::new(BridgeJob {
            id: "j".into(),
            options: ForwardOptions {
                bootstrap_servers: to.into(),
                ..ForwardOptions::default()
            },
            in_settings: false,
            node: NodeId(1),
            created_ms,
            is_paused: false,
            progress: BridgeProgress::default(),
            request: None,
        })
    }

    #[test]
    fn a_waiting_seek_follows_a_corrected_address() {
        for (action, is_kept) in [(JobAction::Seek(5), true), (JobAction::Redrive, false)] {
            let (mut jobs, request) = (BTreeMap::new(), JobRequest { id: 1, action });
            let id = "j".into();
            BridgeCommand::Create { job: job("a:1", 1) }.apply(&mut jobs);
            BridgeCommand::Request { id, request }.apply(&mut jobs);
            BridgeCommand::Define { job: job("b:1", 2) }.apply(&mut jobs);
            assert_eq!(jobs["j"].request, is_kept.then_some(request));
        }
    }

    #[test]
    fn a_job_keeps_its_progress_when_the_settings_define_it_anew() {
        let mut jobs = BTreeMap::new();
        let create = BridgeCommand::Create { job: job("a:1", 1) };
        assert_eq!(create.clone().apply(&mut jobs), Outcome::Done);
        assert_eq!(create.apply(&mut jobs), Outcome::JobExists);
        let advance = |created_ms| BridgeCommand::Advance {
            id: "j".into(),
            created_ms,
            progress: BridgeProgress {
                records: 5,
                ..BridgeProgress::default()
            },
        };
        assert_eq!(advance(2).apply(&mut jobs), Outcome::NoSuchJob);
        assert_eq!(advance(1).apply(&mut jobs), Outcome::Done);
        let pause = BridgeCommand::SetPaused {
            id: "j".into(),
            is_paused: true,
        };
        assert_eq!(pause.clone().apply(&mut jobs), Outcome::Done);
        for (to, expected) in [("a:1", (5, 1)), ("b:1", (0, 9))] {
            let define = BridgeCommand::Define { job: job(to, 9) };
            assert_eq!(define.apply(&mut jobs), Outcome::Done);
            let job = &jobs["j"];
            assert_eq!((job.progress.records, job.created_ms), expected);
            assert!(job.is_paused);
        }
        let remove = BridgeCommand::Remove { id: "j".into() };
        assert_eq!(remove.clone().apply(&mut jobs), Outcome::Done);
        assert_eq!(remove.apply(&mut jobs), Outcome::NoSuchJob);
        assert_eq!(pause.apply(&mut jobs), Outcome::NoSuchJob);
    }
}
