//! `chronosctl txn describe`: shows the latest transaction of transactional ids.

use std::process::ExitCode;

use admin_client::{time, wire::Cluster};
use anyhow::bail;
use output::Format;
use serde::Serialize;

use super::states;

#[derive(Serialize)]
struct Row {
    transactional_id: String,
    coordinator: String,
    producer_id: i64,
    producer_epoch: i16,
    state: String,
    timeout_ms: i32,
    started: Option<String>,
    started_ms: Option<i64>,
    open_for: Option<String>,
    partitions: Vec<String>,
}

pub(super) async fn run(
    cluster: &mut Cluster,
    format: Format,
    ids: &[String],
) -> anyhow::Result<ExitCode> {
    let mut rows = Vec::new();
    for id in ids {
        let described = match states::describe(cluster, id).await? {
            Ok(described) => described,
            Err(code) => bail!("{id}: {code}"),
        };
        let age = |ms: i64| time::spoken(time::now_ms().saturating_sub(ms).max(0));
        rows.push(Row {
            transactional_id: id.clone(),
            coordinator: cluster.address(described.coordinator),
            producer_id: described.producer_id,
            producer_epoch: described.producer_epoch,
            state: described.state,
            timeout_ms: described.timeout_ms,
            started: described.started_ms.map(output::local_time),
            started_ms: described.started_ms,
            open_for: described.started_ms.map(age),
            partitions: described.places.iter().map(ToString::to_string).collect(),
        });
    }
    output::rows(format, &rows)?;
    Ok(ExitCode::SUCCESS)
}
