//! Metrics of the whole node: its disk, partitions, metadata log and replay jobs.

use std::collections::{BTreeSet, HashMap};

use common::units::{NodeId, TopicId};
use metadata::{Image, JobState, Quorum, ReplayJob};
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntCounter, IntGauge, IntGaugeVec};

use crate::{panics, register::Register, replica_metrics::ReplicaMetrics};

/// The states of replay jobs.
const STATES: [&str; 5] = ["running", "paused", "completed", "cancelled", "failed"];

/// The state of the node at a scrape.
#[derive(Debug)]
pub struct NodeFacts<'a> {
    /// Size of the disk and its free bytes.
    pub disk: Option<(i64, i64)>,
    /// Bytes of the segments of all replicas.
    pub log_bytes: u64,
    /// Number of damaged ranges in these segments.
    pub damaged: usize,
    /// Number of online partitions, and of those that are offline or have a failed log.
    pub partitions: (usize, usize),
    /// The state of the metadata log.
    pub quorum: Quorum,
    /// Whether the metadata log has a leader, and this node reaches most of its voters.
    pub has_leader: bool,
    /// The metadata.
    pub image: &'a Image,
    /// The partitions that this node leads, and of which too few replicas keep up.
    pub stalled: BTreeSet<(TopicId, i32)>,
    /// The id of this node.
    pub node_id: NodeId,
    /// When the node started, in milliseconds of wall time.
    pub started_ms: i64,
    /// All replay jobs, also ended ones.
    pub jobs: &'a [ReplayJob],
}

#[derive(Debug)]
pub(super) struct NodeMetrics {
    disk: IntGauge,
    disk_free: IntGauge,
    partitions: IntGaugeVec,
    is_leader: IntGauge,
    has_leader: IntGauge,
    replicas: ReplicaMetrics,
    term: IntGauge,
    entries: IntGauge,
    apply_lag: IntGauge,
    jobs: IntGaugeVec,
    job_progress: GaugeVec,
    job_records: IntCounter,
    job_bytes: IntCounter,
    panics: IntCounter,
    /// Records and bytes of each job that the counters include.
    counted: Mutex<HashMap<String, (u64, u64)>>,
}

impl NodeMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            disk: r.gauge(
                "chronos_storage_disk_total_bytes",
                "Size of the disk of the data folder.",
            )?,
            disk_free: r.gauge(
                "chronos_storage_disk_free_bytes",
                "Free bytes on the disk of the data folder.",
            )?,
            partitions: r.gauges(
                "chronos_partitions",
                "Partitions of this node, by state.",
                &["state"],
            )?,
            is_leader: r.gauge(
                "chronos_raft_is_leader",
                "1 if this node is the leader of the metadata log.",
            )?,
            has_leader: r.gauge(
                "chronos_raft_has_leader",
                "1 if the metadata log has a leader, and this node reaches most of its voters.",
            )?,
            replicas: ReplicaMetrics::new(r)?,
            term: r.gauge(
                "chronos_raft_term",
                "Term of the metadata log. Each new leader increases it.",
            )?,
            entries: r.gauge(
                "chronos_raft_log_end",
                "End offset of the metadata log: one past its last entry.",
            )?,
            apply_lag: r.gauge(
                "chronos_raft_apply_lag_entries",
                "Entries of the metadata log that this node has not applied yet.",
            )?,
            jobs: r.gauges("chronos_replay_jobs", "Replay jobs of the whole cluster, by state.", &["state"])?,
            // The label cannot be `job`, because Prometheus itself sets a label with this name.
            job_progress: r.floats(
                "chronos_replay_job_progress_ratio",
                "Progress of a running replay job, from 0 to 1.",
                &["replay_job"],
            )?,
            job_records: r.counter(
                "chronos_replay_records_total",
                "Records that the replay jobs of the whole cluster appended. Updated when the metrics are read.",
            )?,
            job_bytes: r.counter(
                "chronos_replay_bytes_total",
                "Bytes of the keys and values that the replay jobs of the whole cluster appended.",
            )?,
            panics: r.counter(
                "chronos_panics_total",
                "Panics of the node. Each is a bug, and has a line in the log.",
            )?,
            counted: Mutex::default(),
        })
    }

    pub(super) fn update(&self, facts: &NodeFacts<'_>) {
        if let Some((total, free)) = facts.disk {
            self.disk.set(total);
            self.disk_free.set(free);
        }
        let (online, offline) = facts.partitions;
        for (state, count) in [("online", online), ("offline", offline)] {
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            self.partitions.with_label_values(&[state]).set(count);
        }
        self.replicas
            .update(facts.image, facts.node_id, &facts.stalled);
        let quorum = &facts.quorum;
        self.is_leader.set(i64::from(
            facts.has_leader && quorum.leader == facts.node_id,
        ));
        self.has_leader.set(i64::from(facts.has_leader));
        self.term.set(i64::from(quorum.term));
        self.entries.set(quorum.log_end);
        self.apply_lag.set((quorum.log_end - quorum.applied).max(0));
        for state in STATES {
            let jobs = facts.jobs.iter().filter(|job| name(&job.state) == state);
            let count = i64::try_from(jobs.count()).unwrap_or(i64::MAX);
            self.jobs.with_label_values(&[state]).set(count);
        }
        self.job_progress.reset();
        let running = facts.jobs.iter();
        for job in running.filter(|job| job.state == JobState::Running) {
            let progress = self.job_progress.with_label_values(&[job.id.as_str()]);
            progress.set(job.share_done());
        }
        self.update_counters(facts.jobs, facts.started_ms);
    }

    fn update_counters(&self, jobs: &[ReplayJob], started_ms: i64) {
        let mut counted = self.counted.lock();
        // The lock keeps two scrapes from adding the same panics.
        self.panics
            .inc_by(panics::count().saturating_sub(self.panics.get()));
        for job in jobs {
            let now = (job.progress.records, job.progress.bytes);
            // Progress from before the node started is not counted again.
            let at_first = if job.created_ms < started_ms {
                now
            } else {
                (0, 0)
            };
            let before = counted.insert(job.id.clone(), now).unwrap_or(at_first);
            self.job_records.inc_by(now.0.saturating_sub(before.0));
            self.job_bytes.inc_by(now.1.saturating_sub(before.1));
        }
        counted.retain(|id, _| jobs.iter().any(|job| job.id == *id));
    }
}

fn name(state: &JobState) -> &'static str {
    match state {
        JobState::Running => "running",
        JobState::Paused => "paused",
        JobState::Completed => "completed",
        JobState::Cancelled => "cancelled",
        JobState::Failed { .. } => "failed",
    }
}
