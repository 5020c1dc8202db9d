//! `chronosctl cluster doctor`: goes the way of a client, from the bootstrap address to each node, and names the setting to change.

use std::{collections::BTreeMap, net::IpAddr, process::ExitCode};

use admin_client::{
    address::{self, ADMIN_PORT},
    command_config::Api,
    endpoint::Endpoint,
    grpc,
    target::Target,
    wire::{self, Cluster, Connection},
};
use kafka_protocol::error::ResponseError as Kafka;
use output::Format;
use proto::admin::v1::{self as pb, cluster_service_client::ClusterServiceClient};
use serde::Serialize;

use super::client::TIMEOUT;

const ADMIN_API: &str = "admin API";

#[derive(Serialize)]
struct StepRow {
    step: &'static str,
    node: Option<i32>,
    address: String,
    ok: bool,
    /// Whether clients fail if the step does.
    needed: bool,
    problem: Option<String>,
    setting: Option<&'static str>,
}

impl StepRow {
    fn new(step: &'static str, node: Option<i32>, address: &str) -> Self {
        Self {
            step,
            node,
            address: address.to_owned(),
            ok: true,
            needed: true,
            problem: None,
            setting: None,
        }
    }

    fn failed(mut self, problem: String, setting: &'static str) -> Self {
        self.ok = false;
        self.problem = Some(problem);
        self.setting = Some(setting);
        self
    }

    /// Returns the step as a sentence for people.
    fn text(&self) -> String {
        let node = self.node.map(|node| format!(" of node {node}"));
        let place = format!("{}{} {}", self.step, node.unwrap_or_default(), self.address);
        match (&self.problem, self.setting) {
            (Some(problem), Some(setting)) => {
                let result = if self.needed { "FAILED" } else { "note  " };
                format!("{result}  {place}: {problem}; see {setting}")
            }
            _ => format!("ok      {place}"),
        }
    }
}

/// Follows a client's way. The exit code is 1 if a step fails.
pub(super) async fn run(target: &Target, format: Format) -> anyhow::Result<ExitCode> {
    let bootstrap = target.bootstrap().await?;
    // Without any response, its error is all that there is to say.
    let cluster = Cluster::connect(&bootstrap).await?;
    let mut steps = Vec::new();
    for address in bootstrap.address().split(',') {
        let step = StepRow::new("bootstrap", None, address);
        steps.push(match Cluster::connect(&bootstrap.at(address)).await {
            Ok(other) if other.id() == cluster.id() => step,
            Ok(other) => {
                let why = format!("it belongs to another cluster, {}", other.id());
                step.failed(why, "cluster.seeds")
            }
            Err(error) => step.failed(error.to_string(), "listeners"),
        });
    }
    advertised(&cluster, &bootstrap, &mut steps).await;
    apis(target, &bootstrap, &cluster, &mut steps).await;
    if let Some(api) = steps.iter().find(|step| step.ok && step.step == ADMIN_API) {
        // A user who may not list the nodes still gets the other steps.
        let _ = lost_nodes(&bootstrap.with_api(Api::Grpc, &api.address), &mut steps).await;
    }
    let is_well = steps.iter().all(|step| step.ok || !step.needed);
    if format.is_for_people() {
        for step in &steps {
            output::text(&step.text());
        }
    } else {
        output::rows(format, &steps)?;
    }
    Ok(if is_well {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Connects to the address that each node gives to clients.
async fn advertised(cluster: &Cluster, bootstrap: &Endpoint, steps: &mut Vec<StepRow>) {
    const SETTING: &str = "advertised.listeners";
    let mut seen: BTreeMap<String, i32> = BTreeMap::new();
    for node in cluster.brokers() {
        let address = cluster.address_of(node).unwrap_or_default();
        let step = StepRow::new("advertised address", Some(node), &address);
        let ip: Option<IpAddr> = address::host(&address).parse().ok();
        let other = seen.insert(address.clone(), node);
        steps.push(if let Some(other) = other {
            step.failed(format!("node {other} has the same address"), SETTING)
        } else if ip.is_some_and(|ip| ip.is_unspecified()) {
            step.failed("no client can connect to it".into(), SETTING)
        } else {
            match Cluster::connect(&bootstrap.at(&address)).await {
                Ok(found) if found.id() == cluster.id() => {
                    if is_other_node(&bootstrap.at(&address), node).await {
                        step.failed("another node of the cluster responds".into(), SETTING)
                    } else {
                        step
                    }
                }
                Ok(found) => {
                    let why = format!("it belongs to another cluster, {}", found.id());
                    step.failed(why, SETTING)
                }
                Err(error)
                    if ip.is_some_and(|ip| ip.is_loopback()) && !is_local(bootstrap.address()) =>
                {
                    let why = format!("{error} Only the machine of the node can connect to it");
                    step.failed(why, SETTING)
                }
                Err(error) => step.failed(error.to_string(), SETTING),
            }
        });
    }
}

/// Returns whether the broker at an address says that it does not have this id. It describes only its own settings; a user who may not read them learns nothing.
async fn is_other_node(address: &Endpoint, node: i32) -> bool {
    let request = wire::settings_request(wire::BROKER, &node.to_string(), Some("node.id"));
    let answer = async {
        Connection::open(address, wire::CLIENT_ID)
            .await?
            .ask(&request)
            .await
    };
    let results = answer.await.map_or_default(|answer| answer.results);
    results
        .iter()
        .any(|result| result.error_code == Kafka::InvalidRequest.code())
}

/// Adds the nodes that do not serve clients, which Kafka's metadata leaves out.
async fn lost_nodes(admin: &Endpoint, steps: &mut Vec<StepRow>) -> anyhow::Result<()> {
    let mut client = ClusterServiceClient::new(grpc::connect(admin, Some(TIMEOUT)).await?);
    for node in client
        .list_nodes(pb::ListNodesRequest {})
        .await?
        .into_inner()
        .nodes
    {
        if node.status() != pb::NodeStatus::Alive {
            let step = StepRow::new(
                "state",
                Some(node.node_id),
                &address::join(&node.host, node.port),
            );
            steps.push(step.failed(
                "the node does not serve clients".into(),
                "chronosctl cluster health",
            ));
        }
    }
    Ok(())
}

/// Returns whether all addresses are of this machine.
fn is_local(bootstrap: &str) -> bool {
    bootstrap.split(',').all(|address| {
        let host = address::host(address);
        let ip = host.parse::<IpAddr>();
        host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
    })
}

/// Connects to the admin API: at the given address, and at the usual port of each node. One of them is enough, because each answers for all.
async fn apis(target: &Target, bootstrap: &Endpoint, cluster: &Cluster, steps: &mut Vec<StepRow>) {
    const SETTING: &str = "grpc.listen";
    let mut addresses = Vec::new();
    if let Some(admin) = target.given().admin {
        addresses.extend(
            admin
                .split(',')
                .map(str::trim)
                .filter(|one| !one.is_empty())
                .map(|one| (None, one.to_owned())),
        );
    }
    for node in cluster.brokers() {
        let advertised = cluster.address_of(node).unwrap_or_default();
        addresses.push((Some(node), address::with_port(&advertised, ADMIN_PORT)));
    }
    for (node, address) in addresses {
        let mut step = StepRow::new(ADMIN_API, node, &address);
        step.needed = node.is_none();
        steps.push(
            match ask_api(&bootstrap.with_api(Api::Grpc, &address)).await {
                Ok((id, _)) if id != cluster.id() => {
                    step.failed(format!("it belongs to another cluster, {id}"), SETTING)
                }
                Ok((_, found)) if node.is_some_and(|node| node != found) => {
                    step.failed(format!("node {found} responds"), SETTING)
                }
                Ok(_) => step,
                Err(error) => step.failed(error.to_string(), SETTING),
            },
        );
    }
}

/// Returns the id of the cluster and that of the node.
async fn ask_api(admin: &Endpoint) -> anyhow::Result<(String, i32)> {
    let channel = grpc::connect(admin, Some(TIMEOUT)).await?;
    let mut client = ClusterServiceClient::new(channel);
    let cluster = client.get_cluster(pb::GetClusterRequest {}).await;
    let cluster = cluster.map_err(grpc::to_error)?.into_inner();
    let node = client.get_node(pb::GetNodeRequest { node_id: None }).await;
    let node = node.map_err(grpc::to_error)?.into_inner().node;
    Ok((cluster.cluster_id, node.unwrap_or_default().node_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_step_names_the_setting() {
        let step = StepRow::new("advertised address", Some(2), "db2:9092");
        assert_eq!(step.text(), "ok      advertised address of node 2 db2:9092");
        let failed = step.failed("nothing listens on db2:9092".into(), "advertised.listeners");
        assert!(failed.text().ends_with("; see advertised.listeners"));
    }

    #[test]
    fn an_address_of_this_machine_is_known() {
        for (list, expected) in [
            ("localhost:9092", true),
            ("127.0.0.1:9092,[::1]:9092", true),
            ("127.0.0.1:9092,db1:9092", false),
        ] {
            assert_eq!(is_local(list), expected, "{list}");
        }
    }
}
