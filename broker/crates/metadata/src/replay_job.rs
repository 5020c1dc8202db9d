//! Defines replay jobs as the metadata stores them. Names of fields must not change, because logs of earlier releases
//! have them.

use std::{collections::BTreeMap, fmt, sync::Arc};

use common::units::TopicId;
use serde::{Deserialize, Serialize};

use crate::outcome::Outcome;

/// A replay job: it appends a range of a topic to another topic, or to the same one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayJob {
    /// The id of the job.
    pub id: String,
    /// The user who created the job; empty if the node had no logins, or an earlier release has stored the job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The parameters of the job.
    pub spec: JobSpec,
    /// A hash of the request that created the job. It tells a repeated request from another one with the same id.
    pub fingerprint: u64,
    /// The producer ids with which the job writes to the target, one for each span.
    pub producers: Vec<i64>,
    /// The time at which the job was created.
    pub created_ms: i64,
    /// The state of the job.
    pub state: JobState,
    /// The progress of the job.
    pub progress: JobProgress,
}

impl ReplayJob {
    /// Returns the number of offsets that are done, and the number of all offsets.
    pub fn offsets_done(&self) -> (i64, i64) {
        let spans = self.spec.spans.iter().zip(&self.progress.next);
        spans.fold((0_i64, 0_i64), |(done, all), (span, next)| {
            (done + next - span.start, all + span.end - span.start)
        })
    }

    /// Returns the share of the job that is done, from 0 to 1.
    #[expect(clippy::cast_precision_loss, reason = "a share")]
    pub fn share_done(&self) -> f64 {
        let (done, all) = self.offsets_done();
        if self.state == JobState::Completed || done >= all {
            1.0
        } else {
            done as f64 / all as f64
        }
    }
}

/// The parameters of a replay job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The name of the source topic.
    pub source: String,
    /// The id of the source topic. A topic that is created again with the same name has another id.
    pub source_id: TopicId,
    /// The name of the target topic.
    pub target: String,
    /// The id of the target topic.
    pub target_id: TopicId,
    /// The offsets to read, for each partition.
    pub spans: Vec<JobSpan>,
    /// If set, only records with this timestamp or a later one are read.
    pub start_ms: Option<i64>,
    /// If set, only records with an earlier timestamp are read.
    pub end_ms: Option<i64>,
    /// If set, only records with this key are read.
    pub key: Option<Vec<u8>>,
    /// If set, only records with this header are read. With a value, the header must have that value.
    pub header: Option<(String, Option<Vec<u8>>)>,
    /// If set, only records with this message id are read.
    pub message_id: Option<String>,
    /// Whether the key of a record decides on its partition in the target. Otherwise the number of its partition stays
    /// the same.
    pub by_key: bool,
    /// Whether ChronosDB headers stay on the records.
    pub keeps_chronos_headers: bool,
    /// The headers to remove.
    pub removed_headers: Vec<String>,
    /// The headers to add. They replace headers with the same name.
    pub set_headers: Vec<(String, Option<Vec<u8>>)>,
    /// Whether records get the time of their append as timestamp instead of keeping their own.
    pub new_timestamps: bool,
    /// The highest rate in records per second; 0 for no limit.
    pub records_per_second: u64,
    /// The highest rate in bytes per second; 0 for no limit.
    pub bytes_per_second: u64,
    /// The speed at which the timestamps of the records pass, in thousandths of real time; 0 for no limit.
    pub speed_milli: u64,
    /// If set, the records are held in the target and delivered later.
    pub deliver: Option<JobDeliver>,
}

/// A range of offsets of a source partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpan {
    /// The number of the partition.
    pub partition: i32,
    /// The first offset.
    pub start: i64,
    /// One past the last offset.
    pub end: i64,
}

/// Defines when replayed records are delivered: at `at_ms` plus the time between `first_ms` and the timestamp of the
/// record, divided by the speed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobDeliver {
    /// The delivery time of a record with the timestamp `first_ms`.
    pub at_ms: i64,
    /// The timestamp that is delivered at `at_ms`.
    pub first_ms: i64,
    /// The speed in thousandths of real time.
    pub speed_milli: u64,
}

/// The state of a replay job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobState {
    /// The job is running.
    #[default]
    Running,
    /// The job is paused until a client resumes it.
    Paused,
    /// All records are appended.
    Completed,
    /// A client cancelled the job.
    Cancelled,
    /// The job failed and cannot continue.
    Failed {
        /// The cause of the failure.
        why: String,
    },
}

impl JobState {
    /// Returns whether the job has not ended.
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Running | Self::Paused)
    }
}

/// The progress of a replay job. It counts only records that are committed in the target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobProgress {
    /// The next offset of each span.
    pub next: Vec<i64>,
    /// The log end offset of each target partition when this progress was saved. Records that the job has appended
    /// since then are behind it.
    pub target_ends: Vec<i64>,
    /// The number of appended records.
    pub records: u64,
    /// The size of their keys and values in bytes.
    pub bytes: u64,
    /// The time at which this progress was saved.
    pub at_ms: i64,
    /// How long the job has been running, in milliseconds.
    pub ran_ms: u64,
    /// Why the job is waiting; empty if it is not. Only the node that runs the job knows this, so it is not stored.
    #[serde(skip)]
    pub waits_for: String,
}

/// A change of a replay job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobCommand {
    /// Creates a job.
    Create {
        /// The new job.
        job: Box<ReplayJob>,
    },
    /// Pauses, resumes or cancels a job that has not ended.
    SetState {
        /// The id of the job.
        id: String,
        /// The new state.
        state: JobState,
    },
    /// Saves the progress of a job.
    Advance {
        /// The id of the job.
        id: String,
        /// The producer ids of the job. A job that was deleted and created again with the same id has others.
        producers: Vec<i64>,
        /// The new progress.
        progress: JobProgress,
        /// The final state, if the job has ended.
        ended: Option<JobState>,
    },
    /// Deletes a job that has ended.
    Remove {
        /// The id of the job.
        id: String,
    },
}

impl fmt::Display for JobCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Create { job } => write!(f, "create {:?}", job.id),
            Self::SetState { id, state } => write!(f, "set {id:?} to {state:?}"),
            Self::Advance { id, .. } => write!(f, "advance {id:?}"),
            Self::Remove { id } => write!(f, "remove {id:?}"),
        }
    }
}

impl JobCommand {
    /// Applies the change. As for all metadata, this must be deterministic.
    pub(super) fn apply(self, jobs: &mut BTreeMap<String, Arc<ReplayJob>>) -> Outcome {
        match self {
            Self::Create { job } => {
                if jobs.contains_key(&job.id) {
                    return Outcome::JobExists;
                }
                jobs.insert(job.id.clone(), Arc::new(*job));
                Outcome::Done
            }
            Self::SetState { id, state } => {
                let Some(job) = jobs.get_mut(&id) else {
                    return Outcome::NoSuchJob;
                };
                if !job.state.is_open() {
                    return Outcome::WrongState;
                }
                Arc::make_mut(job).state = state;
                Outcome::Done
            }
            Self::Advance {
                id,
                producers,
                progress,
                ended,
            } => {
                let job = jobs.get_mut(&id);
                let Some(job) = job.filter(|job| job.producers == producers) else {
                    return Outcome::NoSuchJob;
                };
                // In a cluster, a node that ran the job before can be late.
                let mut next = job.progress.next.iter().zip(&progress.next);
                if next.any(|(known, late)| late < known) {
                    return Outcome::WrongState;
                }
                let job = Arc::make_mut(job);
                job.progress = progress;
                // A client may have cancelled the job in the meantime.
                if let Some(ended) = ended.filter(|_| job.state != JobState::Cancelled) {
                    job.state = ended;
                }
                Outcome::Done
            }
            Self::Remove { id } => match jobs.get(&id) {
                None => Outcome::NoSuchJob,
                Some(job) if job.state.is_open() => Outcome::WrongState,
                Some(_) => {
                    jobs.remove(&id);
                    Outcome::Done
                }
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_does_not_go_back() {
        let mut jobs = BTreeMap::from([("j".into(), Arc::new(ReplayJob::default()))]);
        let mut advance = |next: &[i64]| {
            let command = JobCommand::Advance {
                id: "j".into(),
                producers: Vec::new(),
                progress: JobProgress {
                    next: next.to_vec(),
                    ..JobProgress::default()
                },
                ended: None,
            };
            command.apply(&mut jobs)
        };
        assert_eq!(advance(&[5, 7]), Outcome::Done);
        assert_eq!(advance(&[5, 7]), Outcome::Done);
        assert_eq!(advance(&[9, 6]), Outcome::WrongState);
        assert_eq!(advance(&[5, 8]), Outcome::Done);
    }

    #[test]
    fn a_job_that_ended_changes_no_more() {
        let mut jobs = BTreeMap::new();
        let job = ReplayJob {
            user: String::new(),
            id: "j".into(),
            spec: JobSpec::default(),
            fingerprint: 1,
            producers: vec![7],
            created_ms: 0,
            state: JobState::Running,
            progress: JobProgress::default(),
        };
        let create = JobCommand::Create { job: Box::new(job) };
        assert_eq!(create.clone().apply(&mut jobs), Outcome::Done);
        assert_eq!(create.apply(&mut jobs), Outcome::JobExists);
        let set = |state| JobCommand::SetState {
            id: "j".into(),
            state,
        };
        let advance = |producers: &[i64], ended| JobCommand::Advance {
            id: "j".into(),
            producers: producers.to_vec(),
            progress: JobProgress::default(),
            ended,
        };
        let remove = || JobCommand::Remove { id: "j".into() };
        assert_eq!(remove().apply(&mut jobs), Outcome::WrongState);
        assert_eq!(set(JobState::Paused).apply(&mut jobs), Outcome::Done);
        assert_eq!(advance(&[8], None).apply(&mut jobs), Outcome::NoSuchJob);
        assert_eq!(set(JobState::Cancelled).apply(&mut jobs), Outcome::Done);
        let done = advance(&[7], Some(JobState::Completed));
        assert_eq!(done.apply(&mut jobs), Outcome::Done);
        assert_eq!(jobs["j"].state, JobState::Cancelled);
        assert_eq!(set(JobState::Running).apply(&mut jobs), Outcome::WrongState);
        assert_eq!(remove().apply(&mut jobs), Outcome::Done);
        assert_eq!(remove().apply(&mut jobs), Outcome::NoSuchJob);
    }
}
