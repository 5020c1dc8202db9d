//! `chronosctl cluster throttle|pause-deliveries|resume-deliveries`.

use std::time::Duration;

use admin_client::grpc;
use anyhow::ensure;
use output::{Format, size};
use proto::admin::v1 as pb;
use serde::Serialize;
use tonic_types::StatusExt;

use super::client::Client;

#[derive(Serialize)]
struct SettingsRow {
    copy_bytes_per_second: Option<i64>,
    deliveries_paused: bool,
}

/// Reads bytes per second; 0 for `off`.
pub(super) fn rate(text: &str) -> Result<i64, String> {
    if text.trim().eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    size::rate(text).map_err(|why| format!("{why}, or off"))
}

/// Changes settings. Returns those that are then in force on the node that answers.
async fn update(
    client: &mut Client,
    request: pb::UpdateClusterRequest,
) -> anyhow::Result<SettingsRow> {
    if request != pb::UpdateClusterRequest::default() {
        let mut is_announced = false;
        while let Err(status) = client.update_cluster(request).await {
            if status
                .get_details_error_info()
                .is_none_or(|info| info.reason != "PULL_JOB_BEHIND")
            {
                return Err(grpc::to_error(status));
            }
            if !std::mem::replace(&mut is_announced, true) {
                output::warn(&format!("waiting: {}", status.message()));
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    }
    let cluster = client.get_cluster(pb::GetClusterRequest {}).await;
    let cluster = cluster.map_err(grpc::to_error)?.into_inner();
    Ok(SettingsRow {
        copy_bytes_per_second: Some(cluster.copy_bytes_per_second).filter(|rate| *rate > 0),
        deliveries_paused: cluster.deliveries_paused,
    })
}

/// Sets the limit of copies, or only shows it.
pub(super) async fn throttle(
    client: &mut Client,
    format: Format,
    rate: Option<i64>,
) -> anyhow::Result<()> {
    let request = pb::UpdateClusterRequest {
        copy_bytes_per_second: rate,
        deliveries_paused: None,
        force: false,
    };
    let row = update(client, request).await?;
    let text = match row.copy_bytes_per_second {
        Some(rate) => format!(
            "replicas that are not in sync copy at most {}/s to and from each node",
            size::bytes(rate)
        ),
        None => "only throttles of kafka-reassign-partitions limit copies".to_owned(),
    };
    output::row(format, &row, &text)?;
    ensure!(
        rate.is_none_or(|rate| rate == row.copy_bytes_per_second.unwrap_or(0)),
        "this node has a cluster.copy.max.bytes.per.second of its own; remove it from its settings"
    );
    Ok(())
}

/// Pauses or resumes all deliveries.
pub(super) async fn pause(
    client: &mut Client,
    format: Format,
    is_paused: bool,
    force: bool,
) -> anyhow::Result<()> {
    let request = pb::UpdateClusterRequest {
        copy_bytes_per_second: None,
        deliveries_paused: Some(is_paused),
        force,
    };
    let row = update(client, request).await?;
    let text = if is_paused {
        "deliveries are paused, and held records stay held until chronosctl cluster resume-deliveries"
    } else {
        "held records are delivered when they are due"
    };
    output::row(format, &row, text)
}
