//! Collects the values of the metrics that are read for each scrape.

use std::{sync::Arc, time::Duration};

use common::units::TimestampMs;
use data_plane::Broker;
use jobs::bridge::JobStatus;
use partition::Partition;
use telemetry::{Census, ForwardFacts, ForwardJobFacts, LogFacts, NodeFacts};

use crate::health;

/// The most overdue records that are counted in a partition.
const OVERDUE_MAX: u64 = 100_000;

/// Returns the values of a partition for the metrics. Blocks on the disk.
fn facts<'a>(image: &metadata::Image, partition: &'a Partition, now: TimestampMs) -> LogFacts<'a> {
    // An error of the timer store is already logged. The next scrape reports these values again.
    let backlog = partition.held().backlog(now, OVERDUE_MAX).ok();
    let since = backlog.and_then(|backlog| backlog.since);
    let late = since.map_or(0, |due| now.0.saturating_sub(due.0));
    let held = partition.held().size();
    LogFacts {
        topic: &partition.topic,
        pinned_bytes: partition.pinned_bytes(),
        held_records: held.records,
        held_bytes: held.bytes,
        set_aside: health::count_set_aside(image, partition),
        overdue: backlog.map_or(0, |backlog| backlog.due),
        oldest_overdue: Duration::from_millis(u64::try_from(late).unwrap_or(0)),
        is_limited: partition.max_deliveries().is_some(),
        timers_in_memory: backlog.map_or(0, |backlog| backlog.timers_in_memory),
    }
}

fn job_facts(status: &JobStatus) -> ForwardJobFacts {
    ForwardJobFacts {
        id: status.job.id.clone(),
        is_pull: status.job.options.pull.is_some(),
        created_ms: status.job.created_ms,
        records: status.records,
        behind: status.behind,
        lag: status.lag.unwrap_or_default(),
        problems: status.problems().count(),
        open_dead_letters: status.open_dead_letters(),
        retained_bytes: status.retained_bytes,
    }
}

/// Returns all metrics in the text format of Prometheus. Blocks on the disk.
pub fn scrape(broker: &Broker, groups: &Census) -> Result<Vec<u8>, prometheus::Error> {
    let now = broker.clock.wall();
    let online = broker.registry.online();
    // Other nodes lead the partitions of a node that is cut off, and count their held records.
    let is_leading = broker.registry.lease().is_valid();
    let led = online.iter().filter(|_| is_leading);
    let image = broker.metadata.image();
    let logs = led.map(|partition| facts(&image, partition, now));
    let replicas = broker.registry.logs();
    let uptime_ms = i64::try_from(broker.metrics.uptime().as_millis()).unwrap_or(i64::MAX);
    let is_served = |partition: &&Arc<Partition>| partition.log().is_poisoned().is_none();
    let served = online.iter().filter(is_served).count();
    let node = NodeFacts {
        partitions: (served, broker.registry.offline().len()),
        disk: broker.registry.disk_bytes(),
        log_bytes: replicas.iter().map(|(log, ..)| log.size_bytes()).sum(),
        damaged: replicas.iter().map(|(log, ..)| log.damaged()).sum(),
        quorum: broker.metadata.quorum(),
        has_leader: health::has_metadata_leader(broker),
        image: &broker.metadata.image(),
        stalled: broker
            .member
            .iter()
            .flat_map(|member| member.stalled_partitions())
            .collect(),
        node_id: broker.node_id,
        started_ms: now.0.saturating_sub(uptime_ms),
        jobs: &broker.replay_jobs.list(),
    };
    let forward = ForwardFacts {
        jobs: broker.bridge_jobs.list().iter().map(job_facts).collect(),
        retention_ms: broker.config.get().forward.retention_ms,
    };
    for certificate in health::Certificate::all(broker) {
        broker
            .metrics
            .security()
            .certificate(&certificate.listener, certificate.left_s);
    }
    if let Some(member) = &broker.member {
        for is_encrypted in [false, true] {
            let count = member.peers().identity().transport.accepted(is_encrypted);
            broker
                .metrics
                .security()
                .node_connections(is_encrypted, count);
        }
    }
    let metrics = &broker.metrics;
    let held_back = health::HeldBackTopic::all(&online).into_iter();
    metrics.set_held_back(held_back.map(|kept| {
        (
            [kept.topic.clone(), kept.by.to_string(), kept.command()],
            kept.bytes,
        )
    }));
    let backup = broker.backups.status();
    metrics.backup.set(
        backup.map_or_default(|backup| backup.age),
        broker.backups.age_limit(),
    );
    metrics.scrape(logs, groups, &broker.dedup.stats(), &node, &forward)
}
