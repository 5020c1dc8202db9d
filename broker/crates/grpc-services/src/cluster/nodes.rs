//! Describes the nodes.

use std::{collections::BTreeMap, sync::Arc};

use common::units::NodeId;
use data_plane::Broker;
use diagnostics::{
    health,
    report::{self, NoReport, NodeReport},
};
use metadata::Image;
use proto::admin::v1 as pb;

use super::conversions;

/// The partitions of a node.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    leaders: usize,
    replicas: usize,
    out_of_sync: usize,
}

/// Returns the controller; -1 if there is none that this node reaches.
pub(super) fn controller(broker: &Broker, image: &Image) -> NodeId {
    if health::has_metadata_leader(broker) {
        broker.controller(image)
    } else {
        NodeId::NONE
    }
}

/// Returns all nodes, sorted by id, or only one.
pub(super) async fn describe(broker: &Arc<Broker>, only: Option<NodeId>) -> Vec<pb::Node> {
    let image = broker.metadata.image();
    let reports = report::of_nodes(broker, &image, only).await;
    let controller = controller(broker, &image);
    let counts = count(&image);
    let nodes = reports.into_iter().filter_map(|(id, report)| {
        let node = image.brokers.get(&id)?;
        let counts = counts.get(&id).copied().unwrap_or_default();
        let member = node.member.as_ref();
        let status = match &report {
            Err(NoReport::Silent) => pb::NodeStatus::Lost,
            _ if member.is_some_and(|member| member.fenced) => pb::NodeStatus::Waits,
            _ => pb::NodeStatus::Alive,
        };
        Some(pb::Node {
            node_id: id.0,
            host: node.host.clone(),
            port: i32::from(node.port),
            rack: node.rack.clone().unwrap_or_default(),
            controller: id == controller,
            state: report.ok().map(|report| state(&report)),
            status: status.into(),
            leader_count: number(counts.leaders),
            replica_count: number(counts.replicas),
            out_of_sync_count: number(counts.out_of_sync),
            drained: member.is_some_and(|member| member.drained),
        })
    });
    nodes.collect()
}

fn count(image: &Image) -> BTreeMap<NodeId, Counts> {
    let mut counts: BTreeMap<NodeId, Counts> = BTreeMap::new();
    let nodes = image.nodes();
    for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
        counts.entry(partition.leader_id()).or_default().leaders += 1;
        let in_sync = partition.in_sync(&nodes);
        for node in &partition.replicas {
            let count = counts.entry(*node).or_default();
            count.replicas += 1;
            count.out_of_sync += usize::from(!in_sync.contains(node));
        }
    }
    counts
}

fn state(report: &NodeReport) -> pb::NodeState {
    pb::NodeState {
        version: report.version.clone(),
        uptime: Some(conversions::duration(report.uptime_ms)),
        resident_bytes: report.resident_bytes,
        cpu_time: Some(conversions::duration(report.cpu_ms)),
        disk_bytes: report.disk_bytes,
        disk_free_bytes: report.disk_free_bytes,
        log_bytes: report.log_bytes,
        online_partitions: number(report.online_partitions),
        offline_partitions: number(report.offline_partitions),
        rates: report.rates.map(conversions::rates),
    }
}

fn number(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
