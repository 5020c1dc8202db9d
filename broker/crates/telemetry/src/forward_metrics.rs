//! Metrics of forward jobs and pull jobs.

use std::{collections::HashMap, time::Duration};

use parking_lot::Mutex;
use prometheus::{Gauge, GaugeVec, IntCounterVec, IntGaugeVec};

use crate::register::Register;

/// The state of forwarding at a scrape.
#[derive(Debug)]
pub struct ForwardFacts {
    /// All jobs.
    pub jobs: Vec<ForwardJobFacts>,
    /// `forward.retention.ms`; `None` for no limit.
    pub retention_ms: Option<i64>,
}

/// The state of a forward job at a scrape.
#[derive(Debug)]
pub struct ForwardJobFacts {
    /// The id of the job.
    pub id: String,
    /// Whether it is a pull job.
    pub is_pull: bool,
    /// When the job was created, in milliseconds of wall time.
    pub created_ms: i64,
    /// The number of forwarded records.
    pub records: u64,
    /// The number of offsets that are not forwarded.
    pub behind: i64,
    /// The age of the oldest record that is not forwarded.
    pub lag: Duration,
    /// The number of reasons why the job or its partitions wait.
    pub problems: usize,
    /// The number of dead letters that are neither sent again nor discarded.
    pub open_dead_letters: u64,
    /// Bytes of expired segments that are kept for the job.
    pub retained_bytes: u64,
}

// The label cannot be `job`, because Prometheus itself sets a label with this name.
const LABEL: [&str; 1] = ["forward_job"];

#[derive(Debug)]
pub(super) struct ForwardMetrics {
    records: IntCounterVec,
    behind: IntGaugeVec,
    lag: GaugeVec,
    problems: IntGaugeVec,
    retained_bytes: IntGaugeVec,
    retention: Gauge,
    pull_behind: IntGaugeVec,
    pull_lag: GaugeVec,
    pull_problems: IntGaugeVec,
    dead_letters: IntGaugeVec,
    /// The records of each job that the counters include.
    counted: Mutex<HashMap<(String, i64), u64>>,
}

impl ForwardMetrics {
    pub(super) fn new(r: &Register<'_>) -> Result<Self, prometheus::Error> {
        Ok(Self {
            records: r.counters(
                "chronos_forward_records_total",
                "Records that a forward job wrote to the other cluster, without dead letters. Each node of a cluster counts all partitions; after a restart, from its first scrape on.",
                &LABEL,
            )?,
            behind: r.gauges(
                "chronos_forward_behind_offsets",
                "Offsets that a forward job has not forwarded yet, in the partitions that this node leads. Some of them may have no record to forward.",
                &LABEL,
            )?,
            lag: r.floats(
                "chronos_forward_lag_seconds",
                "Age of the oldest record that a forward job has not forwarded yet. 0 if there is none.",
                &LABEL,
            )?,
            problems: r.gauges(
                "chronos_forward_problems",
                "Reasons why a forward job or some of its partitions wait.",
                &LABEL,
            )?,
            retained_bytes: r.gauges(
                "chronos_forward_retained_bytes",
                "Size of expired segments that are kept because a forward job has not forwarded their records, or a share group of its topics needs them.",
                &LABEL,
            )?,
            retention: r.float(
                "chronos_forward_retention_seconds",
                "The setting forward.retention.ms: older records are removed even if they are not forwarded. 0 if there is no limit.",
            )?,
            pull_behind: r.gauges(
                "chronos_pull_behind_records",
                "Offsets of the inbox that a pull job has not pulled yet. In a cluster, only the controller counts them.",
                &["pull_job"],
            )?,
            pull_lag: r.floats(
                "chronos_pull_lag_seconds",
                "Time since a pull job last had all records of its inbox, or since the start of its worker.",
                &["pull_job"],
            )?,
            pull_problems: r.gauges(
                "chronos_pull_problems",
                "Reasons why a pull job or some of its partitions wait.",
                &["pull_job"],
            )?,
            dead_letters: r.gauges(
                "chronos_job_dead_letters",
                "Dead letters of a forward job or a pull job that are neither sent again nor discarded. In a cluster, only the controller counts them.",
                &["direction", "job_id"],
            )?,
            counted: Mutex::default(),
        })
    }

    pub(super) fn update(&self, facts: &ForwardFacts, started_ms: i64) {
        let to_i64 = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        self.retention.set(seconds(facts.retention_ms.unwrap_or(0)));
        for gauges in [
            &self.behind,
            &self.problems,
            &self.retained_bytes,
            &self.pull_behind,
            &self.pull_problems,
            &self.dead_letters,
        ] {
            gauges.reset();
        }
        self.lag.reset();
        self.pull_lag.reset();
        let mut counted = self.counted.lock();
        for job in &facts.jobs {
            let label = [job.id.as_str()];
            let (behind, lag, problems) = if job.is_pull {
                (&self.pull_behind, &self.pull_lag, &self.pull_problems)
            } else {
                (&self.behind, &self.lag, &self.problems)
            };
            behind.with_label_values(&label).set(job.behind);
            lag.with_label_values(&label).set(job.lag.as_secs_f64());
            problems
                .with_label_values(&label)
                .set(to_i64(job.problems as u64));
            let direction = if job.is_pull { "pull" } else { "forward" };
            self.dead_letters
                .with_label_values(&[direction, job.id.as_str()])
                .set(to_i64(job.open_dead_letters));
            if job.is_pull {
                continue;
            }
            self.retained_bytes
                .with_label_values(&label)
                .set(to_i64(job.retained_bytes));
            // Records from before the node started are not counted again.
            let is_older = job.created_ms < started_ms;
            let at_first = if is_older { job.records } else { 0 };
            let counted = counted
                .entry((job.id.clone(), job.created_ms))
                .or_insert(at_first);
            // A node that misses reports falls back to the saved number, which is lower.
            let new = job.records.saturating_sub(*counted);
            *counted += new;
            self.records.with_label_values(&label).inc_by(new);
        }
        counted.retain(|(id, _), _| {
            let exists = facts.jobs.iter().any(|job| job.id == *id);
            if !exists {
                // An error means that the job has no such series.
                let _ = self.records.remove_label_values(&[id.as_str()]);
            }
            exists
        });
    }
}

#[expect(clippy::cast_precision_loss, reason = "a number of seconds")]
fn seconds(ms: i64) -> f64 {
    ms as f64 / 1_000.0
}
