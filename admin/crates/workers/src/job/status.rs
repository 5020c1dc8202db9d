//! How far a worker is, and what keeps it from forwarding. The worker's thread writes it, and the task that reports to the node reads it.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use admin_client::wire::TopicPartition;
use proto::admin::v1 as pb;
use tokio::sync::Notify;

use super::progress::Progress;

/// The status of a worker.
#[derive(Debug, Default)]
pub struct Status {
    known: Mutex<Known>,
    problem_changed: Notify,
}

#[derive(Debug, Default)]
struct Known {
    /// Whether the target has answered, or has a problem.
    is_started: bool,
    /// The problems of clusters, by the name of the cluster.
    problems: BTreeMap<String, String>,
    records: usize,
    pull: Option<pb::PullStatus>,
    summary: Option<pb::JobSummary>,
    partitions: BTreeMap<TopicPartition, Partition>,
    /// Counts the changes of partitions.
    version: u64,
}

#[derive(Debug)]
struct Partition {
    progress: Progress,
    problem: String,
    /// The version of the last change.
    version: u64,
}

/// A copy of the status.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Snapshot {
    /// Why nothing can be forwarded; empty if there is no problem.
    pub(crate) problem: String,
    pub(crate) records: i64,
    pub(crate) pull: Option<pb::PullStatus>,
    pub(crate) summary: Option<pb::JobSummary>,
    /// The partitions that have changed or have a problem.
    pub(crate) partitions: Vec<pb::ForwardPartition>,
    pub(crate) version: u64,
}

impl Status {
    /// Returns the status of a new worker, with the progress that the node knows.
    pub fn of_job(job: &pb::ForwardJob) -> Self {
        let progress = job.partitions.iter().filter_map(|known| {
            let place = TopicPartition {
                topic: known.topic.clone(),
                partition: known.partition,
            };
            let progress = Progress {
                next_offset: known.next_offset?,
                topic_id: known.topic_id.parse().ok()?,
                leader_epoch: known.leader_epoch,
                epoch_start: None,
                last_timestamp: None,
            };
            Some((place, progress))
        });
        let status = Self::default();
        status.known().summary.clone_from(&job.summary);
        if job.pull.is_none() {
            status.set_progress(&progress.collect::<Vec<_>>());
        }
        status
    }

    /// Returns the committed progress of all partitions.
    pub(crate) fn progress(&self) -> Vec<(TopicPartition, Progress)> {
        let known = self.known();
        let partitions = known.partitions.iter();
        partitions
            .map(|(place, partition)| (place.clone(), partition.progress))
            .collect()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until a problem begins or ends.
    pub(crate) async fn problem_changed(&self) {
        self.problem_changed.notified().await;
    }

    /// Notes that the target has answered.
    pub(crate) fn start(&self) {
        self.known().is_started = true;
        self.problem_changed.notify_one();
    }

    /// Notes why a cluster cannot be used, or that it can be used again.
    pub(crate) fn set_problem(&self, cluster: &str, problem: Option<String>) {
        let mut known = self.known();
        if known.problems.get(cluster) == problem.as_ref() {
            return;
        }
        match problem {
            Some(problem) => {
                known.is_started = true;
                known.problems.insert(cluster.to_owned(), problem);
            }
            None => drop(known.problems.remove(cluster)),
        }
        self.problem_changed.notify_one();
    }

    /// Notes how far a pull job is.
    pub(crate) fn set_pull(&self, pull: pb::PullStatus) {
        self.known().pull = Some(pull);
        self.start();
    }

    /// Returns the last summary of the job.
    pub(crate) fn summary(&self) -> pb::JobSummary {
        self.known().summary.clone().unwrap_or_default()
    }

    /// Notes the dead letters of the job, and the outcome of its last request.
    pub(crate) fn set_summary(&self, summary: pb::JobSummary) {
        self.known().summary = Some(summary);
    }

    /// Lets the lag of a pull job grow while it cannot read its inbox.
    pub(crate) fn set_pull_lag(&self, lag: std::time::Duration) {
        if let Some(pull) = &mut self.known().pull {
            (pull.lag, pull.caught_up) = (lag.try_into().ok(), false);
        }
    }

    /// Counts records that are committed in the target.
    pub(crate) fn add_records(&self, count: usize) {
        self.known().records += count;
    }

    /// Notes the committed progress of partitions.
    pub(crate) fn set_progress<'a>(
        &self,
        progress: impl IntoIterator<Item = &'a (TopicPartition, Progress)>,
    ) {
        let known = &mut *self.known();
        known.version += 1;
        for (place, progress) in progress {
            let known_problem = known.partitions.remove(place);
            // A topic that was deleted and created again has other records.
            let known_problem = known_problem
                .filter(|partition| partition.progress.topic_id == progress.topic_id)
                .map(|partition| partition.problem);
            let partition = Partition {
                progress: *progress,
                problem: known_problem.unwrap_or_default(),
                version: known.version,
            };
            known.partitions.insert(place.clone(), partition);
        }
    }

    /// Notes why a partition waits, or with an empty text that it does not.
    pub(crate) fn set_partition_problem(&self, place: &TopicPartition, problem: &str) {
        let known = &mut *self.known();
        let Some(partition) = known.partitions.get_mut(place) else {
            return;
        };
        if partition.problem != problem {
            known.version += 1;
            partition.version = known.version;
            problem.clone_into(&mut partition.problem);
            self.problem_changed.notify_one();
        }
    }

    /// Forgets the partitions that the worker does not forward any more.
    pub(crate) fn retain(&self, is_forwarded: impl Fn(&TopicPartition) -> bool) {
        self.known()
            .partitions
            .retain(|place, _| is_forwarded(place));
    }

    /// Returns the status, with the partitions that have a problem or have changed after `version`. Returns nothing before the target has answered or failed.
    pub(crate) fn changes_since(&self, version: u64) -> Option<Snapshot> {
        let known = self.known();
        let partitions = known
            .partitions
            .iter()
            .filter(|(_, partition)| partition.version > version || !partition.problem.is_empty());
        let partitions = partitions.map(|(place, partition)| pb::ForwardPartition {
            topic: place.topic.clone(),
            topic_id: partition.progress.topic_id.to_string(),
            partition: place.partition,
            next_offset: Some(partition.progress.next_offset),
            leader_epoch: partition.progress.leader_epoch,
            end_offset: 0,
            leader_id: None,
            problem: partition.problem.clone(),
        });
        let problems: Vec<&str> = known.problems.values().map(String::as_str).collect();
        known.is_started.then(|| Snapshot {
            problem: problems.join("; "),
            pull: known.pull.clone(),
            summary: known.summary.clone(),
            records: i64::try_from(known.records).unwrap_or(i64::MAX),
            partitions: partitions.collect(),
            version: known.version,
        })
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn progress(partition: i32, next_offset: i64, topic_id: u128) -> (TopicPartition, Progress) {
        let place = TopicPartition {
            topic: "t".into(),
            partition,
        };
        let topic_id = Uuid::from_u128(topic_id);
        let progress = Progress {
            next_offset,
            topic_id,
            leader_epoch: None,
            epoch_start: None,
            last_timestamp: None,
        };
        (place, progress)
    }

    /// Returns partition, next offset and problem of each change.
    fn changes(status: &Status, version: u64) -> Vec<(i32, i64, String)> {
        let snapshot = status.changes_since(version).unwrap();
        let partitions = snapshot.partitions.into_iter();
        let partitions = partitions.map(|p| (p.partition, p.next_offset.unwrap(), p.problem));
        partitions.collect()
    }

    #[test]
    fn only_changes_and_problems_are_reported() {
        let status = Status::default();
        assert_eq!(status.changes_since(0), None);
        status.start();
        status.set_progress(&[progress(0, 5, 1), progress(1, 6, 1)]);
        let version = status.changes_since(0).unwrap().version;
        assert!(changes(&status, version).is_empty());
        let place = progress(1, 0, 1).0;
        status.set_partition_problem(&place, "too large");
        assert_eq!(changes(&status, version), [(1, 6, "too large".into())]);
        status.set_progress(&[progress(1, 7, 1)]);
        assert_eq!(changes(&status, u64::MAX), [(1, 7, "too large".into())]);
        status.set_progress(&[progress(1, 0, 2)]);
        assert_eq!(changes(&status, version), [(1, 0, String::new())]);
        status.retain(|kept| *kept != place);
        assert_eq!(changes(&status, 0), [(0, 5, String::new())]);
    }

    #[test]
    fn the_problems_of_both_clusters_are_reported() {
        let status = Status::default();
        status.set_problem("the target", Some("refused".into()));
        status.set_problem("the node", Some("no answer".into()));
        status.add_records(3);
        let snapshot = status.changes_since(0).unwrap();
        assert_eq!(
            (&*snapshot.problem, snapshot.records),
            ("no answer; refused", 3)
        );
        status.set_problem("the node", None);
        status.set_problem("the target", None);
        assert!(status.changes_since(0).unwrap().problem.is_empty());
    }
}
