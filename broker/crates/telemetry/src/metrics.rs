//! The node's Prometheus metrics.
//!
//! Labels are bounded: APIs, error names, at most [`TOPICS_MAX`] topics, 500 pairs of group and topic, and 1,000 replay jobs; never a
//! partition, key, client or message id.

use std::{collections::HashSet, time::Duration};

use kafka_compat::{
    api_table::APIS,
    protocol::{error::ResponseError, messages::ApiKey},
};
use parking_lot::Mutex;
use prometheus::{
    Encoder, Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry, TextEncoder,
};
use storage::log::Synced;

use crate::{
    Census, IndexStats,
    backup_metrics::BackupMetrics,
    compaction_metrics::CompactionMetrics,
    dedup_metrics::DedupMetrics,
    forward_metrics::{ForwardFacts, ForwardMetrics},
    group_metrics::GroupMetrics,
    node_metrics::{NodeFacts, NodeMetrics},
    process::Usage,
    register::{Described, Register, doubling},
    rpc_metrics::RpcMetrics,
    schedule_metrics::ScheduleMetrics,
    security_metrics::SecurityMetrics,
    share_metrics::ShareMetrics,
    topic_metrics::{TopicMetrics, TopicSeries},
};

/// The largest number of topics with their own label. All others share the label `_other`.
const TOPICS_MAX: usize = 200;
pub(super) const OTHER: &str = "_other";

/// The counters of one API.
#[derive(Debug)]
struct ApiMetrics {
    seconds: Histogram,
    succeeded: IntCounter,
}

/// The state of a partition that this node leads, at a scrape.
#[derive(Clone, Copy, Debug)]
pub struct LogFacts<'a> {
    /// The topic.
    pub topic: &'a str,
    /// Bytes of segments that only held records keep.
    pub pinned_bytes: u64,
    /// The number of held records.
    pub held_records: u64,
    /// The size of the held records.
    pub held_bytes: u64,
    /// The number of held records that are set aside.
    pub set_aside: u64,
    /// Number of held records that are due.
    pub overdue: u64,
    /// How long the first of them has been due.
    pub oldest_overdue: Duration,
    /// Whether the topic limits its deliveries. Its due records are not overdue then.
    pub is_limited: bool,
    /// Number of timers in memory.
    pub timers_in_memory: usize,
}

/// All metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    topics: Mutex<HashSet<String>>,
    scraping: Mutex<()>,
    uptime: prometheus::Gauge,
    started: tokio::time::Instant,
    apis: foldhash::HashMap<i16, ApiMetrics>,
    requests: IntCounterVec,
    bytes_in: IntCounter,
    bytes_out: IntCounter,
    topic_series: TopicSeries,
    connections: IntGauge,
    fsync_seconds: Histogram,
    journal_bytes: IntCounter,
    log_bytes: IntGauge,
    damaged: IntGauge,
    repairing: IntGauge,
    repairs: IntCounter,
    compaction: CompactionMetrics,
    shares: ShareMetrics,
    groups: GroupMetrics,
    dedup: DedupMetrics,
    scrubs: IntCounter,
    schedule: ScheduleMetrics,
    cpu_seconds: prometheus::Counter,
    resident_bytes: IntGauge,
    node: NodeMetrics,
    forward: ForwardMetrics,
    /// The metrics of backups.
    pub backup: BackupMetrics,
    problems: IntGaugeVec,
    held_back: IntGaugeVec,
    rpc: RpcMetrics,
    security: SecurityMetrics,
    described: Vec<Described>,
}

impl Metrics {
    /// Sets the number of health problems with a reason.
    pub fn set_problems(&self, reason: &str, count: usize) {
        self.problems
            .with_label_values(&[reason])
            .set(count.try_into().unwrap_or(i64::MAX));
    }

    /// Sets the expired bytes that retention keeps, by topic, work, and the command that discards the work.
    pub fn set_held_back(&self, all: impl Iterator<Item = ([String; 3], u64)>) {
        let _one_at_a_time = self.scraping.lock();
        self.held_back.reset();
        for (labels, bytes) in all {
            let gauge = self.held_back.with_label_values(&labels);
            gauge.set(bytes.try_into().unwrap_or(i64::MAX));
        }
    }

    /// Registers all metrics. Fails only because of a bug, if a name is used twice.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let r = Register::new(&registry);
        let build = r.gauges(
            "chronos_build_info",
            "Always 1. The label has the version of the node.",
            &["version"],
        )?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        let seconds = doubling(0.000_5, 15);
        let request_seconds = r.histograms(
            "chronos_kafka_request_duration_seconds",
            "Time from the last byte of a request to the last byte of its response.",
            &["api"],
            seconds.clone(),
        )?;
        let requests = r.counters(
            "chronos_kafka_requests_total",
            "Requests with a response, by the first error in the response.",
            &["api", "error"],
        )?;
        let request_bytes = r.counters(
            "chronos_kafka_request_bytes_total",
            "Bytes of Kafka requests (in) and responses (out).",
            &["direction"],
        )?;
        let apis = APIS.iter().map(|api| {
            let name = format!("{:?}", api.key);
            let metrics = ApiMetrics {
                seconds: request_seconds.with_label_values(&[&name]),
                succeeded: requests.with_label_values(&[name.as_str(), "none"]),
            };
            (api.key as i16, metrics)
        });
        let made = Self {
            topics: Mutex::default(),
            scraping: Mutex::default(),
            uptime: r.float("chronos_uptime_seconds", "Seconds since the node started.")?,
            started: tokio::time::Instant::now(),
            apis: apis.collect(),
            bytes_in: request_bytes.with_label_values(&["in"]),
            bytes_out: request_bytes.with_label_values(&["out"]),
            requests,
            topic_series: TopicSeries::new(&r)?,
            connections: r.gauge("chronos_connections", "Open connections of Kafka clients.")?,
            journal_bytes: r.counter(
                "chronos_journal_bytes_total",
                "Bytes written to the journal, in which appends to different partitions are synced together.",
            )?,
            fsync_seconds: r.histogram(
                "chronos_log_fsync_duration_seconds",
                "Duration of the syncs that make appends durable.",
                seconds.clone(),
            )?,
            log_bytes: r.gauge("chronos_log_size_bytes", "Size of all segments.")?,
            damaged: r.gauge(
                "chronos_log_damaged_places",
                "Damaged places that a search found in segments.",
            )?,
            repairing: r.gauge(
                "chronos_cluster_replicas_repairing",
                "Replicas of this node that were damaged, and are copied again.",
            )?,
            repairs: r.counter(
                "chronos_cluster_replica_repairs_total",
                "Damaged replicas that this node has begun to copy again.",
            )?,
            compaction: CompactionMetrics::new(&r)?,
            shares: ShareMetrics::new(&r)?,
            groups: GroupMetrics::new(&r)?,
            dedup: DedupMetrics::new(&r)?,
            scrubs: r.counter(
                "chronos_log_scrubs_total",
                "Finished searches of all logs for damage.",
            )?,
            schedule: ScheduleMetrics::new(&r)?,
            cpu_seconds: r.float_counter(
                "process_cpu_seconds_total",
                "Processor time of the node, in seconds.",
            )?,
            resident_bytes: r.gauge(
                "process_resident_memory_bytes",
                "Resident memory of the node.",
            )?,
            node: NodeMetrics::new(&r)?,
            forward: ForwardMetrics::new(&r)?,
            backup: BackupMetrics::new(&r)?,
            problems: r.gauges("chronos_health_problems", "Problems of the whole cluster that chronosctl cluster health reports, as this node sees them. The numbers can be one scrape and 30 s old.", &["reason"])?,
            held_back: r.gauges("chronos_retention_held_back_bytes", "Expired bytes that retention keeps for unfinished work in the partitions that this node leads, for the 100 largest. The label command discards that work.", &["topic", "work", "command"])?,
            rpc: RpcMetrics::new(&r)?,
            security: SecurityMetrics::new(&r)?,
            described: Vec::new(),
            registry: Registry::new(),
        };
        let described = r.described();
        Ok(Self {
            registry,
            described,
            ..made
        })
    }

    /// Counts a request with a response.
    pub fn request_done(&self, api: ApiKey, took: Duration, error: Option<i16>) {
        let Some(handles) = self.apis.get(&(api as i16)) else {
            return;
        };
        handles.seconds.observe(took.as_secs_f64());
        let name = match error.and_then(ResponseError::try_from_code) {
            None => return handles.succeeded.inc(),
            Some(ResponseError::Unknown(_)) => "unknown".to_owned(),
            Some(known) => format!("{known:?}"),
        };
        self.requests
            .with_label_values(&[format!("{api:?}").as_str(), &name])
            .inc();
    }

    /// Counts the bytes of requests and responses.
    pub fn request_bytes(&self, received: usize, sent: usize) {
        self.bytes_in.inc_by(received as u64);
        self.bytes_out.inc_by(sent as u64);
    }

    /// Returns the counters of a topic. A partition looks them up once and keeps them.
    pub fn topic(&self, topic: &str) -> TopicMetrics {
        let label = self.label(topic);
        self.topic_series
            .of_topic(&label, &self.schedule, &self.dedup)
    }

    /// Counts the bytes that a consumer has read from a follower.
    pub fn fetched_from_follower(&self, topic: &str, bytes: usize) {
        let sent = self.topic_series.bytes_out(&self.label(topic));
        sent.inc_by(bytes as u64);
    }

    /// Returns the lateness that this share of all delivered records did not exceed; `None` if no record was delivered, or if the lateness is above
    /// the last bucket.
    pub fn lateness(&self, share: f64) -> Option<Duration> {
        self.schedule.lateness_of(share)
    }

    /// Counts a sync of the group commit.
    pub fn synced(&self, synced: Synced) {
        self.fsync_seconds.observe(synced.took.as_secs_f64());
        self.journal_bytes.inc_by(synced.journal_bytes);
    }

    /// Sets the largest share of uncompacted bytes of all compacted logs.
    pub fn dirtiest(&self, ratio: f64) {
        self.compaction.dirtiest.set(ratio);
    }

    /// Counts a compaction.
    pub fn compacted(&self, bytes_before: u64, bytes_after: u64, took: Duration) {
        self.compaction.passes.inc();
        self.compaction.bytes_before.inc_by(bytes_before);
        self.compaction.bytes_after.inc_by(bytes_after);
        self.compaction.seconds.inc_by(took.as_secs_f64());
    }

    /// Sets the number of logs whose last compaction failed.
    pub fn compactions_fail(&self, logs: usize) {
        let logs = i64::try_from(logs).unwrap_or(i64::MAX);
        self.compaction.failing.set(logs);
    }

    /// Returns the metrics of groups.
    pub fn groups(&self) -> &GroupMetrics {
        &self.groups
    }

    /// Returns the metrics of message ids.
    pub fn dedup(&self) -> &DedupMetrics {
        &self.dedup
    }

    /// Counts a damaged replica that is copied again.
    pub fn count_repair(&self) {
        self.repairs.inc();
    }

    /// Sets the number of replicas that are copied again.
    pub fn set_repairs(&self, under_way: usize) {
        self.repairing.set(under_way.try_into().unwrap_or(i64::MAX));
    }

    /// Counts a finished search of all logs for damage.
    pub fn scrubbed(&self) {
        self.scrubs.inc();
    }

    /// Sets the number of open connections.
    pub fn connections(&self, open: usize) {
        self.connections
            .set(i64::try_from(open).unwrap_or(i64::MAX));
    }

    /// Removes the counters of a deleted topic, so that another topic can have its label.
    pub fn forget_topic(&self, topic: &str) {
        if self.topics.lock().remove(topic) {
            self.topic_series.forget_topic(topic);
            self.schedule.forget_topic(topic);
            self.dedup.forget_topic(topic);
        }
    }

    /// Returns the text for Prometheus, after the gauges are set to the current state.
    pub fn scrape<'a>(
        &self,
        logs: impl Iterator<Item = LogFacts<'a>>,
        groups: &Census,
        dedup: &IndexStats,
        node: &NodeFacts<'_>,
        forward: &ForwardFacts,
    ) -> Result<Vec<u8>, prometheus::Error> {
        let _one_at_a_time = self.scraping.lock();
        self.groups.update(groups);
        self.dedup.update(dedup);
        self.node.update(node);
        self.damaged
            .set(i64::try_from(node.damaged).unwrap_or(i64::MAX));
        self.log_bytes
            .set(i64::try_from(node.log_bytes).unwrap_or(i64::MAX));
        self.forward.update(forward, node.started_ms);
        self.update_logs(logs);
        self.encode()
    }

    fn update_logs<'a>(&self, logs: impl Iterator<Item = LogFacts<'a>>) {
        let logs: Vec<_> = logs.collect();
        let topics = self.topics.lock();
        let label = |topic| if topics.contains(topic) { topic } else { OTHER };
        self.schedule.update(&logs, label);
    }

    /// Returns descriptions of all metrics, sorted by name.
    pub fn described(&self) -> &[Described] {
        &self.described
    }

    /// Returns the metrics of share groups.
    pub fn shares(&self) -> &ShareMetrics {
        &self.shares
    }

    /// Returns the metrics of TLS, logins, ACLs and quotas.
    pub fn security(&self) -> &SecurityMetrics {
        &self.security
    }

    /// Returns the metrics of gRPC calls.
    pub fn rpc(&self) -> &RpcMetrics {
        &self.rpc
    }

    /// Returns the time since the node started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    fn encode(&self) -> Result<Vec<u8>, prometheus::Error> {
        self.uptime.set(self.uptime().as_secs_f64());
        let used = Usage::now();
        let since_last_time = used.cpu_seconds - self.cpu_seconds.get();
        self.cpu_seconds.inc_by(since_last_time.max(0.0));
        self.resident_bytes.set(used.resident_bytes);
        let mut out = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut out)?;
        Ok(out)
    }

    fn label(&self, topic: &str) -> String {
        let mut topics = self.topics.lock();
        if topics.contains(topic) {
            return topic.to_owned();
        }
        if topics.len() >= TOPICS_MAX {
            return OTHER.to_owned();
        }
        topics.insert(topic.to_owned());
        topic.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn another_topic_can_have_the_label_of_a_deleted_one() {
        let metrics = Metrics::new().unwrap();
        for i in 0..TOPICS_MAX {
            metrics.topic(&format!("t{i}")).produced(1, 10, 0);
        }
        metrics.forget_topic("t7");
        metrics.forget_topic("never there");
        metrics.topic("orders").produced(3, 10, 0);
        let text = String::from_utf8(metrics.encode().unwrap()).unwrap();
        assert!(text.contains(r#"chronos_topic_records_total{topic="orders"} 3"#));
        assert!(!text.contains(r#"topic="t7""#), "{text}");
    }

    #[tokio::test]
    async fn processor_time_is_a_counter() {
        let text = String::from_utf8(Metrics::new().unwrap().encode().unwrap()).unwrap();
        assert!(text.contains("# TYPE process_cpu_seconds_total counter"));
    }

    #[tokio::test]
    async fn topics_beyond_the_limit_share_a_label() {
        let metrics = Metrics::new().unwrap();
        for i in 0..1_000 {
            metrics.topic(&format!("t{i}")).produced(1, 10, 0);
        }
        let text = String::from_utf8(metrics.encode().unwrap()).unwrap();
        let series = text
            .lines()
            .filter(|l| l.starts_with("chronos_topic_records_total{"))
            .count();
        assert_eq!(series, TOPICS_MAX + 1);
        assert!(
            text.contains(r#"chronos_topic_records_total{topic="_other"} 800"#),
            "{text}"
        );
    }
}
