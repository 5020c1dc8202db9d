//! Keeps the reports of a job's worker.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use common::units::{LeaderEpoch, Offset, PartitionKey, TopicId};
use metadata::{BridgeJob, BridgeProgress, JobSummary};
use partition::Partition;
use proto::admin::v1::PullStatus;
use tokio::time::Instant;

use super::{PartitionProblems, REPORT_VALID_FOR};

/// How long a new worker may take until its first report.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// How long after the last dead letter a job counts as making them.
const DEAD_LETTERS_NEW_FOR: Duration = Duration::from_mins(1);

/// How many earlier workers are remembered.
const REPLACED_MAX: usize = 100;

/// A worker process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Worker {
    /// The id that the worker has chosen at its start.
    pub id: String,
    /// The name of its machine.
    pub host: String,
    /// Its process id.
    pub process_id: i64,
    /// When it started, in milliseconds of wall time.
    pub started_ms: i64,
}

/// A report of a worker.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The worker.
    pub worker: Worker,
    /// When its job was created, in milliseconds of wall time. Another job can have the same id.
    pub job_created_ms: i64,
    /// Why nothing is forwarded; empty if there is no problem.
    pub problem: String,
    /// The number of records that this worker has forwarded.
    pub records: u64,
    /// The number of records that earlier workers have forwarded, if the controller has accepted the report.
    pub earlier_records: Option<u64>,
    /// The progress in each partition.
    pub partitions: Vec<PartitionReport>,
    /// The status of a pull job.
    pub pull: Option<PullStatus>,
    /// The summary of the job, if the worker knows it.
    pub summary: Option<JobSummary>,
}

/// The progress in a partition.
#[derive(Clone, Debug)]
pub struct PartitionReport {
    /// The id of the topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The first offset that is not forwarded; `None` if the worker does not know it yet.
    pub next: Option<i64>,
    /// The leader epoch of the last record before `next`, if it is known.
    pub leader_epoch: Option<i32>,
    /// Why the partition waits; empty if it does not.
    pub problem: String,
}

/// The last report of a job's worker, and the progress that follows from all reports.
#[derive(Clone, Debug)]
pub(super) struct Live {
    created_ms: i64,
    pub(super) progress: BridgeProgress,
    pub(super) problem: String,
    pub(super) pull: Option<PullStatus>,
    pub(super) partition_problems: PartitionProblems,
    worker: Option<(Worker, Instant)>,
    /// The ids of earlier workers, which must not go on.
    replaced: VecDeque<String>,
    /// Why the last worker process ended, if it was not stopped.
    pub(super) failure: Option<String>,
    since: Instant,
    /// When the progress last changed in any partition.
    moved_at: Instant,
    /// When the number of dead letters last rose.
    dead_letter_at: Option<Instant>,
}

impl Live {
    /// Returns the state of a job whose worker has not reported.
    pub(super) fn new(job: &BridgeJob) -> Self {
        Self {
            created_ms: job.created_ms,
            progress: job.progress.clone(),
            problem: String::new(),
            partition_problems: PartitionProblems::new(),
            worker: None,
            pull: None,
            replaced: VecDeque::new(),
            failure: None,
            since: Instant::now(),
            moved_at: Instant::now(),
            dead_letter_at: None,
        }
    }

    /// Returns the state of a job among those of all jobs. Replaces that of an earlier job with the same id.
    pub(super) fn of<'a>(all: &'a mut HashMap<String, Self>, job: &BridgeJob) -> &'a mut Self {
        let live = all.entry(job.id.clone()).or_insert_with(|| Self::new(job));
        if !live.is_of(job) {
            *live = Self::new(job);
        }
        live
    }

    /// Returns whether this belongs to the job, and not to an earlier one with the same id.
    pub(super) fn is_of(&self, job: &BridgeJob) -> bool {
        self.created_ms == job.created_ms
    }

    /// Returns the worker, if it has reported in the last seconds.
    pub(super) fn worker(&self) -> Option<&Worker> {
        let (worker, at) = self.worker.as_ref()?;
        (at.elapsed() < REPORT_VALID_FOR).then_some(worker)
    }

    /// Returns whether this is newer than the saved progress can be.
    pub(super) fn is_recent(&self) -> bool {
        self.since.elapsed() < REPORT_VALID_FOR
    }

    /// Returns for how long no partition has made progress.
    pub(super) fn unmoved_for(&self) -> Duration {
        self.moved_at.elapsed()
    }

    /// Returns whether records have just become dead letters that are still open.
    pub(super) fn has_new_dead_letters(&self) -> bool {
        (self.dead_letter_at).is_some_and(|at| at.elapsed() < DEAD_LETTERS_NEW_FOR)
            && (self.progress.summary.as_ref()).is_some_and(|summary| summary.open_dead_letters > 0)
    }

    /// Lets any worker report again.
    pub(super) fn forget_replaced(&mut self) {
        self.replaced.clear();
    }

    /// Returns whether no worker has reported for too long.
    pub(super) fn is_silent(&self) -> bool {
        self.worker().is_none() && self.since.elapsed() > SILENCE_MAX
    }

    /// Applies a report. Returns false if a newer worker has reported.
    pub(super) fn take(&mut self, report: Report) -> bool {
        if self.replaced.contains(&report.worker.id) {
            return false;
        }
        // Clocks of two machines can differ, so the worker that reports for the first time is the new one.
        if let Some((last, _)) = &self.worker
            && last.id != report.worker.id
        {
            self.replaced.push_back(last.id.clone());
            if self.replaced.len() > REPLACED_MAX {
                self.replaced.pop_front();
            }
        }
        count(&mut self.progress, &report);
        self.partition_problems.clear();
        for partition in report.partitions {
            let place = (partition.topic, partition.partition);
            if let Some(next) = partition.next {
                let topic = self.progress.next.entry(partition.topic).or_default();
                if topic.insert(partition.partition, next) != Some(next) {
                    self.moved_at = Instant::now();
                }
                let epochs = self
                    .progress
                    .leader_epochs
                    .entry(partition.topic)
                    .or_default();
                match partition.leader_epoch {
                    Some(epoch) => epochs.insert(partition.partition, epoch),
                    None => epochs.remove(&partition.partition),
                };
            }
            if !partition.problem.is_empty() {
                self.partition_problems.insert(place, partition.problem);
            }
        }
        if let Some(summary) = report.summary {
            let known = self.progress.summary.as_ref();
            if summary.dead_letters > known.map_or(0, |known| known.dead_letters) {
                self.dead_letter_at = Some(Instant::now());
            }
            self.progress.summary = Some(summary);
        }
        self.problem = report.problem;
        self.pull = report.pull;
        self.failure = None;
        self.since = Instant::now();
        self.worker = Some((report.worker, self.since));
        true
    }

    /// Forgets the worker, because its process has ended.
    pub(super) fn end(&mut self, failure: Option<String>) {
        self.worker = None;
        self.problem.clear();
        self.partition_problems.clear();
        self.failure = failure;
    }
}

/// Returns the first offset of a log that is not forwarded. After an unclean election, new records can have offsets that the job has passed.
pub(super) fn next_in(progress: &BridgeProgress, partition: &Partition) -> Offset {
    let next = progress.next_of(partition.key).unwrap_or(Offset(0));
    let epoch = progress.leader_epoch_of(partition.key).map(LeaderEpoch);
    let ended = epoch.filter(|epoch| *epoch < partition.leader_epoch());
    let end =
        ended.and_then(|epoch| common_end(epoch, partition.log().end_offset_for_epoch(epoch)));
    end.map_or(next, |end| end.min(next))
}

/// Returns up to where a log is known to have the records that a job has read until `epoch`; `None` if the log has no epochs. `found` is the
/// log's last epoch up to that one.
fn common_end(epoch: LeaderEpoch, (found, end): (LeaderEpoch, Offset)) -> Option<Offset> {
    // A log that lacks the whole epoch differs from its start on, which only the worker knows.
    (end.0 >= 0).then_some(if found < epoch { Offset(0) } else { end })
}

/// Moves the progress in a partition back to the end of its log, if the log has lost forwarded records. New records get their offsets.
pub(super) fn truncate(progress: &mut BridgeProgress, key: PartitionKey, end: Offset) {
    let topic = progress.next.get_mut(&key.topic);
    if let Some(next) = topic.and_then(|topic| topic.get_mut(&key.index)) {
        *next = end.0.min(*next);
    }
}

/// Adds the records of a worker, which counts them since its own start.
fn count(progress: &mut BridgeProgress, report: &Report) {
    if progress.worker != report.worker.id {
        progress.worker.clone_from(&report.worker.id);
        progress.records_before = progress.records;
    }
    // This node may have missed reports, or received them in another order than the controller.
    progress.records_before = report.earlier_records.unwrap_or(progress.records_before);
    progress.records = progress.records_before.saturating_add(report.records);
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use settings::ForwardOptions;

    use super::*;

    fn report(worker: &str, started_ms: i64, records: u64, next: Option<i64>) -> Report {
        Report {
            worker: Worker {
                id: worker.into(),
                started_ms,
                ..Worker::default()
            },
            records,
            partitions: vec![PartitionReport {
                topic: TopicId::default(),
                partition: 0,
                next,
                leader_epoch: None,
                problem: if next.is_none() {
                    "?".into()
                } else {
                    String::new()
                },
            }],
            ..Report::default()
        }
    }

    #[test]
    fn the_progress_is_not_beyond_the_end_of_a_log() {
        let topic = TopicId::default();
        let mut progress = BridgeProgress::default();
        progress.next.insert(topic, [(0, 60), (1, 5)].into());
        let next = [0, 1, 2].map(|index| {
            let key = PartitionKey { topic, index };
            truncate(&mut progress, key, Offset(10));
            progress.next_of(key)
        });
        assert_eq!(next, [Some(Offset(10)), Some(Offset(5)), None]);
    }

    #[test]
    fn a_log_that_lacks_the_last_forwarded_epoch_is_needed_from_its_start() {
        let common = |found, end| common_end(LeaderEpoch(1), (LeaderEpoch(found), Offset(end)));
        assert_eq!(common(1, 15), Some(Offset(15)));
        assert_eq!(common(0, 15), Some(Offset(0)));
        assert_eq!(common(-1, -1), None);
    }

    fn job() -> BridgeJob {
        BridgeJob {
            id: "j".into(),
            options: ForwardOptions::default(),
            in_settings: false,
            node: NodeId(1),
            created_ms: 1,
            is_paused: false,
            progress: BridgeProgress::default(),
            request: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dead_letters_are_new_for_a_minute_unless_they_are_redriven() {
        let mut live = Live::new(&job());
        let mut is_new = async |after_s, dead_letters, open_dead_letters| {
            tokio::time::advance(Duration::from_secs(after_s)).await;
            live.take(Report {
                summary: Some(JobSummary {
                    dead_letters,
                    open_dead_letters,
                    ..JobSummary::default()
                }),
                ..report("a", 1, 0, None)
            });
            live.has_new_dead_letters()
        };
        assert!(!is_new(0, 0, 0).await);
        assert!(is_new(1, 2, 2).await && is_new(59, 2, 2).await);
        assert!(!is_new(1, 2, 2).await);
        assert!(is_new(1, 3, 3).await && !is_new(1, 3, 0).await);
    }

    #[tokio::test(start_paused = true)]
    async fn records_of_all_workers_are_counted_once() {
        let mut job = job();
        let mut live = Live::new(&job);
        assert!(live.take(report("a", 1, 5, Some(7))));
        assert!(live.take(report("a", 1, 6, None)), "it is not known yet");
        let key = PartitionKey {
            topic: TopicId::default(),
            index: 0,
        };
        assert_eq!(live.progress.next_of(key).map(|next| next.0), Some(7));
        assert_eq!(live.partition_problems.len(), 1);
        // The node restarts, the worker does not.
        job.progress = live.progress.clone();
        let mut live = Live::new(&job);
        assert!(live.take(report("a", 1, 8, Some(9))));
        assert!(live.take(report("b", 2, 1, Some(10))));
        assert_eq!(live.progress.records, 9);
        // The clock of its machine is ahead.
        assert!(!live.take(report("a", 99, 9, Some(11))), "replaced");
        assert_eq!(live.worker().map(|worker| worker.id.as_str()), Some("b"));
        tokio::time::advance(REPORT_VALID_FOR + Duration::from_secs(1)).await;
        assert_eq!(live.worker(), None);
        // The controller passes reports on, and the last one of an earlier worker arrives late.
        let mut live = Live::new(&job);
        for (worker, earlier, records) in [("b", 8, 1), ("a", 0, 8), ("b", 8, 2)] {
            live.forget_replaced();
            assert!(live.take(Report {
                earlier_records: Some(earlier),
                ..report(worker, 1, records, None)
            }));
        }
        assert_eq!(live.progress.records, 10);
    }
}
