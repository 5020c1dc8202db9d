//! The report of each node about itself, so that any node can describe the whole cluster.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;
use cluster::{
    ClockVerdict, ComparisonNeeded, LinkReport, PartitionId, ReplicaBehind,
    upgrade::ComparedSettings,
};
use common::units::{NodeId, Offset, TopicId};
use data_plane::Broker;
use futures::future::join_all;
use metadata::{CONSUMER_OFFSETS, Image, REPORT_TIMEOUT};
use partition::Partition;
use peers::{CallError, Kind, Payload, json, level::Level};
use scheduler::Agreement;
use serde::{Deserialize, Serialize};
use telemetry::{Census, Rates, Usage, VisibleEnds};

use super::health::{
    self, Certificate, HeaderFaults, HeldBackTopic, KeySample, MisplacedKeys, Problem,
};
use crate::build;

/// The request for the visible ends instead of the report.
const ENDS: &[u8] = b"ends";
/// The request for the sizes of the logs.
const SIZES: &[u8] = b"sizes";

/// Why a node lets nothing expire.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum ClockDoubt {
    /// The clocks that it knows disagree, and none has a majority.
    Disputed,
    /// It has reached no other node since its start.
    Unconfirmed,
    /// It is the only node, and its clock has just jumped.
    Jumped,
}

/// The state of a node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// The version of the program.
    pub version: String,
    /// The time since the start of the process.
    pub uptime_ms: i64,
    /// The resident memory.
    pub resident_bytes: i64,
    /// The processor time since the start.
    pub cpu_ms: i64,
    /// The size of the disk of the data folder; 0 if it is not known.
    pub disk_bytes: i64,
    /// The free bytes on this disk.
    pub disk_free_bytes: i64,
    /// The size of the logs that the node leads or copies.
    pub log_bytes: i64,
    /// The number of partitions that the node serves.
    pub online_partitions: usize,
    /// The number of partitions that the node cannot serve.
    pub offline_partitions: usize,
    /// Whether the clock is too far from those of the other nodes.
    pub clock_is_off: bool,
    /// Why the node does not know the time for sure; `None` if the clocks agree.
    pub clock_doubt: Option<ClockDoubt>,
    /// The partitions without a leader that wait for a second replica in sync. Only the controller reports them.
    pub needed_comparisons: Vec<(PartitionId, ComparisonNeeded)>,
    /// The problems of the node.
    pub problems: Vec<Problem>,
    /// The replicas of other nodes that lack records of partitions that this node leads.
    pub behind: Vec<ReplicaBehind>,
    /// The partitions that this node leads, and of which too few replicas keep up.
    pub stalled: BTreeSet<PartitionId>,
    /// Always true. A node of release 0.4.0 changes users, ACLs and quotas only if all others report this.
    pub knows_access: bool,
    /// The links of the node to the others.
    pub links: LinkReport,
    /// The level of the node's release.
    pub level: Level,
    /// The settings that should be the same on all nodes.
    #[serde(flatten)]
    pub settings: ComparedSettings,
    /// The forward job that the settings of the node define.
    pub forward_job: Option<String>,
    /// The pull job that the settings of the node define.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pull_job: Option<String>,
    /// Hashes of the first schedule keys in the partitions that the node leads.
    pub key_samples: Vec<KeySample>,
    /// The rates of the partitions that the node leads.
    pub rates: Option<Rates>,
    /// Whether the node delivers no held records.
    pub deliveries_paused: bool,
    /// The records that headers have kept from consumers.
    pub header_faults: HeaderFaults,
    /// The signs that schedule keys reach the wrong partitions.
    #[serde(rename = "key_findings")]
    pub misplaced_keys: MisplacedKeys,
    /// The certificates of the listeners.
    pub certificates: Vec<Certificate>,
    /// The expired records that the node keeps in the partitions that it leads.
    pub held_back: Vec<HeldBackTopic>,
    /// The records that share groups have given up without dead letters.
    pub given_up: Vec<data_plane::waiting_work::GivenUp>,
}

/// The reports of nodes, or why a node has sent none.
pub type Reports = BTreeMap<NodeId, Result<NodeReport, NoReport>>;

/// Why a node has sent no report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoReport {
    /// The node does not respond.
    Silent,
    /// The node responds, but it is starting.
    Starting,
}

/// Returns the report of this node. Blocks on the disk.
pub fn own(broker: &Broker) -> NodeReport {
    let used = Usage::now();
    let all = broker.registry.online();
    let is_well = |partition: &&Arc<Partition>| partition.log().is_poisoned().is_none();
    let (disk_bytes, disk_free_bytes) = broker.registry.disk_bytes().unwrap_or_default();
    #[expect(
        clippy::cast_possible_truncation,
        reason = "centuries of processor time"
    )]
    let cpu_ms = (used.cpu_seconds * 1_000.0) as i64;
    let logs = broker.registry.logs();
    let log_bytes: u64 = logs.iter().map(|(log, ..)| log.size_bytes()).sum();
    let member = broker.member.as_ref();
    let verdict = member.map(|member| member.clock().verdict());
    let (key_samples, sampled) = health::sample_keys(&broker.metadata.image(), &all, broker.now());
    NodeReport {
        key_samples,
        header_faults: HeaderFaults::of(&broker.metadata.image(), &all),
        misplaced_keys: MisplacedKeys::of(broker, &all, sampled),
        rates: Some(all.iter().map(|p| p.metrics.rates()).sum()),
        certificates: Certificate::all(broker),
        held_back: HeldBackTopic::all(&all),
        given_up: (broker.shares.context.given_up.lock()).recent(&broker.metadata.image()),
        version: build::VERSION.into(),
        uptime_ms: i64::try_from(broker.metrics.uptime().as_millis()).unwrap_or(i64::MAX),
        resident_bytes: used.resident_bytes,
        cpu_ms,
        disk_bytes,
        disk_free_bytes,
        log_bytes: i64::try_from(log_bytes).unwrap_or(i64::MAX),
        online_partitions: all.iter().filter(is_well).count(),
        // The registry also counts partitions with a failed log as offline.
        offline_partitions: broker.registry.offline().len(),
        clock_is_off: verdict == Some(ClockVerdict::Wrong),
        needed_comparisons: member.map_or_default(|member| member.needed_comparisons()),
        clock_doubt: match broker.clock.bounds().agreement {
            Agreement::Unconfirmed => Some(ClockDoubt::Unconfirmed),
            Agreement::Disputed if broker.metadata.image().brokers.len() == 1 => {
                Some(ClockDoubt::Jumped)
            }
            _ => (verdict == Some(ClockVerdict::Disputed)).then_some(ClockDoubt::Disputed),
        },
        knows_access: true,
        // Partitions get a new setting one after the other.
        deliveries_paused: broker.config.get().deliveries_paused
            && all.iter().all(|p| p.is_paused()),
        links: member.map_or_default(|member| member.link_report()),
        level: Level::LATEST,
        settings: ComparedSettings::of(&broker.config),
        pull_job: (broker.config.get().pull_job.as_ref()).map(|(id, _)| id.clone()),
        forward_job: (broker.config.get().forward.job.as_ref()).map(|(id, _)| id.clone()),
        problems: health::problems(broker),
        behind: member.map_or_else(Vec::new, |member| member.replicas_behind()),
        stalled: member.map_or_default(|member| member.stalled_partitions()),
    }
}

/// Returns the reports of all nodes of the cluster, or only of `node`.
pub async fn of_nodes(broker: &Arc<Broker>, image: &Image, node: Option<NodeId>) -> Reports {
    let ids = image.brokers.keys().copied();
    let ids = ids.filter(|id| node.is_none_or(|node| node == *id));
    let reports = ids.map(|id| async move { (id, of_node(broker, id).await) });
    join_all(reports).await.into_iter().collect()
}

/// Returns the reports of the live nodes. A lost one would delay the result.
pub async fn of_live_nodes(broker: &Arc<Broker>, image: &Image) -> Reports {
    let ids = image.live_brokers().map(|(id, _)| id);
    let reports = ids.map(|id| async move { (id, of_node(broker, id).await) });
    join_all(reports.collect::<Vec<_>>())
        .await
        .into_iter()
        .collect()
}

/// Returns whether a node has found wrong checksums in its log of a partition.
pub fn is_damaged(reports: &Reports, node: NodeId, topic: &str, index: i32) -> bool {
    let report = reports.get(&node).into_iter().flatten();
    let mut problems = report.flat_map(|report| &report.problems);
    problems.any(|problem| {
        problem.reason == health::Reason::Damaged && problem.subject == format!("{topic}-{index}")
    })
}

async fn of_node(broker: &Arc<Broker>, id: NodeId) -> Result<NodeReport, NoReport> {
    if id == broker.node_id {
        let broker = Arc::clone(broker);
        let own = tokio::task::spawn_blocking(move || own(&broker));
        // The task was cancelled, because the node stops.
        return own.await.map_err(|_| NoReport::Starting);
    }
    let report = broker.metadata.report_of(id).await;
    report.map_err(|error| match error {
        CallError::Failed(_) => NoReport::Starting,
        _ => NoReport::Silent,
    })
}

/// The topic, the index, and the end offset or size of each partition that a node leads.
type PartitionValues = Vec<(TopicId, i32, i64)>;

/// Answers the request [`ENDS`] or [`SIZES`].
fn values_of_led_partitions(broker: &Broker, request: &[u8]) -> PartitionValues {
    let number = |partition: &Partition| match request {
        ENDS => partition.offsets().visible_end.0,
        _ => i64::try_from(partition.log().size_bytes()).unwrap_or(i64::MAX),
    };
    let online = broker.registry.online().into_iter();
    online
        // A new leader has too low an end.
        .filter(|p| request != ENDS || p.knows_committed())
        .map(|p| (p.key.topic, p.key.index, number(&p)))
        .collect()
}

/// Returns the numbers of this node, and of the other live ones if it `asks_others`.
async fn numbers(
    broker: &Broker,
    request: &'static [u8],
    asks_others: bool,
) -> HashMap<PartitionId, i64> {
    let image = broker.metadata.image();
    let others = image.live_brokers().map(|(id, _)| id);
    let others = others.filter(|id| asks_others && image.has_members() && *id != broker.node_id);
    let calls = others.map(|id| {
        let request = Bytes::from_static(request).into();
        broker
            .metadata
            .call_broker(id, Kind::Report, request, REPORT_TIMEOUT)
    });
    let answers = join_all(calls.collect::<Vec<_>>())
        .await
        .into_iter()
        .flatten();
    let numbers = answers
        .flat_map(|answer| serde_json::from_slice::<PartitionValues>(&answer).unwrap_or_default());
    let numbers = numbers.chain(values_of_led_partitions(broker, request));
    numbers
        .map(|(topic, index, number)| ((topic, index), number))
        .collect()
}

/// Returns the bytes of all partitions of the cluster, as their leaders report them.
pub async fn log_sizes(broker: &Broker) -> HashMap<PartitionId, i64> {
    numbers(broker, SIZES, true).await
}

/// Returns the visible ends of all partitions of the cluster, as their leaders report them.
pub async fn visible_ends(broker: &Broker) -> VisibleEnds {
    visible_ends_of(broker, |_| true).await
}

/// Returns the visible ends of the topics whose names are wanted.
pub async fn visible_ends_of(broker: &Broker, is_wanted: impl Fn(&str) -> bool) -> VisibleEnds {
    let image = broker.metadata.image();
    let ends = numbers(broker, ENDS, image.topics.contains_key(CONSUMER_OFFSETS)).await;
    let mut all = Vec::new();
    for topic in image.topics.values().filter(|topic| is_wanted(&topic.name)) {
        let name: Arc<str> = topic.name.as_str().into();
        for (index, _) in (0..).zip(&topic.partitions) {
            all.push((
                Arc::clone(&name),
                index,
                ends.get(&(topic.id, index)).copied().map(Offset),
            ));
        }
    }
    all.into_iter().collect()
}

/// Counts the groups whose state this node has, and their lag.
pub fn census(broker: &Broker, mut census: Census, ends: &VisibleEnds) -> Census {
    broker.groups.count(&mut census, ends);
    broker.shares.context.count(&mut census, ends);
    census
}

/// Answers another node that asks for a report, or for numbers of its partitions.
pub async fn answer(broker: Arc<Broker>, request: &[u8]) -> Result<Payload, String> {
    if matches!(request, ENDS | SIZES) {
        return json(&values_of_led_partitions(&broker, request));
    }
    let own = tokio::task::spawn_blocking(move || own(&broker));
    json(&own.await.map_err(|error| error.to_string())?)
}
