//! Describes a job: its worker, its progress, and its problems.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    topic_patterns::matches_any,
    units::{NodeId, Offset, PartitionKey, TimestampMs, TopicId},
};
use metadata::{BridgeJob, Image, JobRequest, JobSummary};
use partition::{Partition, Registry, Slot};
use proto::admin::v1::PullStatus;

use super::{
    Worker,
    progress::{Live, next_in},
    unforwarded::{self, Unforwarded},
};

/// Deliveries count as waiting if the inbox is not read up to this long ago.
const READ_LATE_AFTER_MS: i64 = 2_000;

/// Why partitions wait.
pub(super) type PartitionProblems = BTreeMap<(TopicId, i32), String>;

/// The state of a job. Its numbers count the partitions that this node leads.
#[derive(Clone, Debug)]
pub struct JobStatus {
    /// The job, with the progress that is saved.
    pub job: Arc<BridgeJob>,
    /// The id of this node.
    pub node: NodeId,
    /// The worker, if it has reported in the last seconds.
    pub worker: Option<Worker>,
    /// Why nothing is forwarded; empty if there is no problem.
    pub problem: String,
    /// The number of forwarded records.
    pub records: u64,
    /// The number of offsets that are not forwarded.
    pub behind: i64,
    /// How long the oldest record that is not forwarded has been there.
    pub lag: Option<Duration>,
    /// Bytes of expired segments that are kept for this job.
    pub retained_bytes: u64,
    /// The partitions of all topics that match, sorted by topic and number.
    pub partitions: Vec<PartitionStatus>,
    /// The last report of a pull job. Only the node that watches the worker has it.
    pub pull: Option<PullStatus>,
    /// Whether deliveries wait, because a pull job has not read its inbox up to the present.
    pub deliveries_wait: bool,
    /// The last summary of a worker. Only the node that watches the worker has it.
    pub summary: Option<JobSummary>,
    /// Whether records have just become dead letters.
    pub has_new_dead_letters: bool,
    /// The request that is not done yet.
    pub request: Option<JobRequest>,
}

/// The state of a partition.
#[derive(Clone, Debug)]
pub struct PartitionStatus {
    /// The name of the topic.
    pub topic: String,
    /// The topic's id, and the number of the partition.
    pub key: PartitionKey,
    /// The first offset that is not forwarded, if it is known.
    pub next: Option<Offset>,
    /// The leader epoch of the last record before `next`, if it is known.
    pub leader_epoch: Option<i32>,
    /// The end of what can be forwarded.
    pub end: Offset,
    /// Whether this node leads the partition, and has counted its records.
    pub is_counted: bool,
    /// The offset of the first record that is not forwarded, if this node has counted one.
    pub(super) waits_at: Option<Offset>,
    /// Why the partition waits; empty if it does not.
    pub problem: String,
}

/// Returns whether the deliveries of a pull job wait in a partition that this node leads.
fn deliveries_wait(job: &BridgeJob, image: &Image, registry: &Registry, now: TimestampMs) -> bool {
    let Some(awaited) = (image.awaited_inboxes().into_iter()).find(|inbox| inbox.job == job.id)
    else {
        return false;
    };
    let is_behind = |partition: &Arc<Partition>| {
        *partition.topic == *awaited.topic
            && partition.inbox_wait().deliverable_up_to().0 < now.0 - READ_LATE_AFTER_MS
    };
    job.is_paused || registry.online().iter().any(is_behind)
}

impl JobStatus {
    /// Blocks on the disk.
    pub(super) fn new(
        job: Arc<BridgeJob>,
        live: &Live,
        image: &Image,
        registry: &Registry,
        now: TimestampMs,
    ) -> Self {
        let mut status = Self {
            node: registry.node_id(),
            worker: live.worker().cloned(),
            problem: problem(&job, live),
            records: live.progress.records,
            behind: 0,
            lag: None,
            pull: None,
            deliveries_wait: deliveries_wait(&job, image, registry, now),
            summary: live.progress.summary.clone(),
            has_new_dead_letters: live.has_new_dead_letters(),
            request: (job.request).filter(|request| !live.progress.has_done(request)),
            retained_bytes: 0,
            partitions: Vec::new(),
            job,
        };
        let topics = image.topics.values();
        let patterns = status.job.options.topics.clone();
        for topic in topics.filter(|t| !t.internal && matches_any(&patterns, &t.name)) {
            for index in 0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) {
                let key = PartitionKey {
                    topic: topic.id,
                    index,
                };
                let next = live.progress.next_of(key);
                let mut partition = PartitionStatus {
                    topic: topic.name.clone(),
                    key,
                    next,
                    leader_epoch: live.progress.leader_epoch_of(key),
                    end: next.unwrap_or(Offset(0)),
                    is_counted: false,
                    waits_at: None,
                    problem: String::new(),
                };
                if let Some(problem) = live.partition_problems.get(&(topic.id, index)) {
                    partition.problem.clone_from(problem);
                }
                match registry.get(key) {
                    // A new leader does not know yet where the partition ends.
                    Some(Slot::Online(open))
                        if open.knows_committed() && registry.lease().is_valid() =>
                    {
                        let offsets = open.offsets();
                        partition.is_counted = true;
                        partition.end = offsets.visible_stable;
                        status.retained_bytes += open.held_back().bytes;
                        let first = unforwarded::first(&open, next_in(&live.progress, &open));
                        status.add(first, &mut partition, now);
                        // Records behind an open transaction cannot be forwarded yet.
                        if offsets.visible_end > offsets.visible_stable {
                            status.behind += offsets.visible_end.0 - offsets.visible_stable.0;
                            partition.waits_at.get_or_insert(offsets.visible_stable);
                        }
                    }
                    Some(Slot::Offline { why, .. }) if !image.has_members() => {
                        partition.is_counted = true;
                        partition.problem = why.to_string();
                    }
                    Some(Slot::Online(_) | Slot::Offline { .. } | Slot::Following(_)) | None => {}
                }
                status.partitions.push(partition);
            }
        }
        status
    }

    /// Adds the partitions of a pull job's inbox.
    pub(super) fn add_pull(&mut self, pull: &PullStatus) {
        let Some(options) = &self.job.options.pull else {
            return;
        };
        for (index, reported) in (0..).zip(&pull.partitions) {
            self.behind = self.behind.saturating_add(
                reported
                    .end_offset
                    .saturating_sub(reported.next_offset)
                    .max(0),
            );
            self.partitions.push(PartitionStatus {
                topic: options.inbox.clone(),
                key: PartitionKey {
                    topic: TopicId::default(),
                    index,
                },
                next: Some(Offset(reported.next_offset)),
                leader_epoch: None,
                end: Offset(reported.end_offset),
                is_counted: true,
                waits_at: None,
                problem: reported.problem.clone(),
            });
        }
        self.lag = pull.lag.and_then(|lag| lag.try_into().ok());
        self.pull = Some(pull.clone());
    }

    fn add(
        &mut self,
        first: Option<Unforwarded>,
        partition: &mut PartitionStatus,
        now: TimestampMs,
    ) {
        let Some(first) = first else {
            // Only markers and aborted records are left.
            partition.next = partition.next.map(|_| partition.end);
            return;
        };
        partition.waits_at = Some(first.offset);
        self.behind += (partition.end.0 - first.offset.0).max(0);
        let age = now.0.saturating_sub(first.timestamp);
        let age = Duration::from_millis(u64::try_from(age).unwrap_or(0));
        self.lag = Some(self.lag.map_or(age, |lag| lag.max(age)));
    }

    /// Returns the number of dead letters that are neither sent again nor discarded.
    pub fn open_dead_letters(&self) -> u64 {
        (self.summary.as_ref()).map_or(0, |summary| summary.open_dead_letters)
    }

    /// Returns the problem of the job, then those of this node's partitions. In a cluster, only the controller knows a problem of the job.
    pub fn problems(&self) -> impl Iterator<Item = String> {
        let own = Some(self.problem.clone()).filter(|problem| !problem.is_empty());
        let partitions = self.partitions.iter();
        let partitions =
            partitions.filter(|partition| partition.is_counted && !partition.problem.is_empty());
        own.into_iter().chain(partitions.map(|partition| {
            let PartitionStatus {
                topic,
                key,
                problem,
                ..
            } = partition;
            format!("{topic}-{}: {problem}", key.index)
        }))
    }
}

fn problem(job: &BridgeJob, live: &Live) -> String {
    if job.is_paused && (job.options.pull.is_none() || live.worker().is_none()) {
        String::new()
    } else if let Some(failure) = &live.failure {
        failure.clone()
    } else if live.worker().is_some() {
        live.problem.clone()
    } else if job.options.external_worker {
        format!(
            "no worker has reported; start one with `chronosctl {} run --job {}`",
            job.options.direction(),
            job.id
        )
    } else if live.is_silent() {
        "the worker does not report; the log of the node has its messages".to_owned()
    } else {
        String::new()
    }
}
