//! `chronosctl group list`.

use std::{collections::BTreeMap, process::ExitCode};

use admin_client::{target::Target, wire::Cluster};
use output::Format;
use serde::Serialize;

use super::{admin_api, described, lag};

#[derive(Serialize)]
struct Row {
    group: String,
    r#type: String,
    protocol: Option<String>,
    state: String,
    members: Option<usize>,
    /// The sum over all partitions with a committed offset.
    lag: Option<i64>,
}

pub(super) async fn run(
    target: &Target,
    cluster: &mut Cluster,
    format: Format,
    states: &[String],
) -> anyhow::Result<ExitCode> {
    let mut groups = described::all(cluster).await?;
    groups.retain(|group| {
        states.is_empty() || states.iter().any(|s| s.eq_ignore_ascii_case(&group.state))
    });
    let mut committed = BTreeMap::new();
    for group in groups.iter().filter(|group| group.commits()) {
        committed.insert(&group.id, lag::committed(cluster, &group.id).await?);
    }
    let ends = lag::ends(cluster, committed.values().flat_map(BTreeMap::keys)).await?;
    let shares = admin_api::share_offsets(target, cluster.id(), &groups).await;
    let rows: Vec<Row> = groups
        .iter()
        .map(|group| Row {
            group: group.id.clone(),
            r#type: group.kind.clone(),
            protocol: Some(group.protocol.clone()).filter(|protocol| !protocol.is_empty()),
            state: group.state.clone(),
            members: group.members.as_ref().map(Vec::len),
            lag: committed
                .get(&group.id)
                .and_then(|committed| lag::of_group(committed, &ends))
                .or_else(|| shares.get(&group.id).and_then(admin_api::lag)),
        })
        .collect();
    output::rows(format, &rows)?;
    for (group, committed) in &committed {
        let unknown = committed
            .keys()
            .filter(|place| !ends.contains_key(place))
            .count();
        if unknown > 0 {
            output::note(
                format,
                &format!("the lag of {group} lacks {unknown} partitions that are offline"),
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}
