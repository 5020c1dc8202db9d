//! Creates the topic and the connections of a benchmark of groups.

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, Connection, CoordinatorKind},
};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};

use super::args::Subject as GroupsSubject;
use crate::{Common, broker};

pub(crate) const CLIENT_ID: &str = "chronosctl-bench";

/// Creates the topic if it does not exist, and returns its number of partitions.
pub(crate) async fn make_topic(
    bootstrap: &Endpoint,
    subject: &GroupsSubject,
) -> anyhow::Result<i32> {
    let common = Common {
        topic: Some(subject.topic.clone()),
        partitions: subject.partitions,
        topic_config: Vec::new(),
        set: Vec::new(),
        broker_pid: subject.broker_pid,
    };
    Ok(broker::topic(bootstrap, &common).await?.partitions)
}

/// Returns the address of a coordinator. Waits until a group coordinator has loaded its groups.
pub(crate) async fn coordinator(
    bootstrap: &Endpoint,
    kind: CoordinatorKind,
    key: &str,
) -> anyhow::Result<Endpoint> {
    let mut cluster = Cluster::connect(bootstrap).await?;
    if kind == CoordinatorKind::Group {
        let request = DescribeGroupsRequest::default().with_groups(vec![wire::group(key)]);
        let code = |answer: &DescribeGroupsResponse| {
            Code(answer.groups.first().map_or(0, |group| group.error_code))
        };
        cluster
            .ask_coordinator((kind, key), (&request, i16::MAX), code)
            .await?;
    }
    let id = cluster.coordinator(kind, key).await?;
    let address = cluster.address_of(id).map(|address| bootstrap.at(&address));
    address.ok_or_else(|| anyhow::anyhow!("the cluster has no broker {id}"))
}

/// Opens connections before a measurement begins.
pub(super) async fn connections(address: &Endpoint, count: u32) -> anyhow::Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for _ in 0..count {
        connections.push(Connection::open(address, CLIENT_ID).await?);
    }
    Ok(connections)
}
