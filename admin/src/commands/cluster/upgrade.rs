//! `chronosctl cluster finish-upgrade`.

use std::collections::BTreeSet;

use admin_client::grpc;
use anyhow::ensure;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;

use super::client::Client;

#[derive(Serialize)]
struct UpgradeRow {
    level: i32,
    previous_level: i32,
}

/// Raises the level of the cluster to that of its nodes.
pub(super) async fn finish(client: &mut Client, format: Format) -> anyhow::Result<()> {
    let response = client.finish_upgrade(pb::FinishUpgradeRequest {}).await;
    let pb::FinishUpgradeResponse {
        level,
        previous_level,
    } = response.map_err(grpc::to_error)?.into_inner();
    if level == previous_level {
        check_one_version(client).await?;
    }
    if !format.is_for_people() {
        return output::rows(
            format,
            &[UpgradeRow {
                level,
                previous_level,
            }],
        );
    }
    output::text(&if level == previous_level {
        format!("the cluster has level {level} already")
    } else {
        format!(
            "the cluster has level {level} now; no node can go back to a release of level {previous_level}"
        )
    });
    Ok(())
}

/// Fails if the nodes run different versions. A controller of the earlier release knows no higher level, and so reports success.
async fn check_one_version(client: &mut Client) -> anyhow::Result<()> {
    let response = client.list_nodes(pb::ListNodesRequest {}).await;
    let nodes = response.map_err(grpc::to_error)?.into_inner().nodes;
    let (mut versions, mut described) = (BTreeSet::new(), Vec::new());
    for node in nodes {
        if let Some(state) = node.state {
            described.push(format!(
                "node {} runs version {}",
                node.node_id, state.version
            ));
            versions.insert(state.version);
        }
    }
    ensure!(
        versions.len() <= 1,
        "the upgrade cannot be finished yet: {}; upgrade all nodes first",
        described.join(", ")
    );
    Ok(())
}
