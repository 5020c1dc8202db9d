//! `chronosctl cluster nodes|node`.

use admin_client::{
    address, grpc,
    time::{duration_ms, spoken},
};
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::client::Client;

#[derive(Serialize)]
struct NodeRow {
    node: i32,
    host: String,
    port: i32,
    rack: Option<String>,
    controller: bool,
    version: Option<String>,
    up: Option<String>,
    uptime_ms: Option<i64>,
    resident_bytes: Option<i64>,
    cpu_ms: Option<i64>,
    disk_bytes: Option<i64>,
    disk_free_bytes: Option<i64>,
    log_bytes: Option<i64>,
    online: Option<i32>,
    offline: Option<i32>,
    state: &'static str,
    leads: i32,
    replicas: i32,
    not_in_sync: i32,
}

/// The most important facts about a node, for a table with a line for each node.
#[derive(Serialize)]
struct Summary {
    node: i32,
    state: &'static str,
    address: String,
    rack: Option<String>,
    controller: bool,
    leads: i32,
    replicas: i32,
    not_in_sync: i32,
    version: Option<String>,
    up: Option<String>,
}

fn state(node: &pb::Node) -> &'static str {
    match node.status() {
        pb::NodeStatus::Alive if node.drained => "drained",
        pb::NodeStatus::Alive => "alive",
        pb::NodeStatus::Lost => "lost",
        pb::NodeStatus::Waits => "waits",
        pb::NodeStatus::Unspecified => "unknown",
    }
}

impl From<pb::Node> for NodeRow {
    fn from(node: pb::Node) -> Self {
        let process = node.state.as_ref();
        let ms = |span: Option<&prost_types::Duration>| span.map(duration_ms);
        Self {
            state: state(&node),
            node: node.node_id,
            port: node.port,
            controller: node.controller,
            version: process.map(|s| s.version.clone()),
            up: process.and_then(|s| ms(s.uptime.as_ref())).map(spoken),
            uptime_ms: process.and_then(|s| ms(s.uptime.as_ref())),
            resident_bytes: process.map(|s| s.resident_bytes),
            cpu_ms: process.and_then(|s| ms(s.cpu_time.as_ref())),
            disk_bytes: process.map(|s| s.disk_bytes),
            disk_free_bytes: process.map(|s| s.disk_free_bytes),
            log_bytes: process.map(|s| s.log_bytes),
            online: process.map(|s| s.online_partitions),
            offline: process.map(|s| s.offline_partitions),
            leads: node.leader_count,
            replicas: node.replica_count,
            not_in_sync: node.out_of_sync_count,
            host: node.host,
            rack: Some(node.rack).filter(|rack| !rack.is_empty()),
        }
    }
}

impl From<NodeRow> for Summary {
    fn from(row: NodeRow) -> Self {
        Self {
            node: row.node,
            state: row.state,
            address: address::join(&row.host, row.port),
            rack: row.rack,
            controller: row.controller,
            leads: row.leads,
            replicas: row.replicas,
            not_in_sync: row.not_in_sync,
            version: row.version,
            up: row.up,
        }
    }
}

pub(super) async fn list(client: &mut Client, format: Format) -> anyhow::Result<()> {
    let response = client.list_nodes(pb::ListNodesRequest {}).await;
    let nodes = response.map_err(grpc::to_error)?.into_inner().nodes;
    let rows = nodes.into_iter().map(NodeRow::from);
    if format == Format::Table {
        return output::rows(format, &rows.map(Summary::from).collect::<Vec<_>>());
    }
    output::rows(format, &rows.collect::<Vec<_>>())
}

pub(super) async fn show(
    client: &mut Client,
    format: Format,
    node_id: Option<i32>,
) -> anyhow::Result<()> {
    let response = client.get_node(pb::GetNodeRequest { node_id }).await;
    let node = response.map_err(grpc::to_error)?.into_inner().node;
    output::rows(format, &[NodeRow::from(node.unwrap_or_default())])
}
