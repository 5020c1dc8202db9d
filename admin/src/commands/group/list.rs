//! `chronosctl group list`.

use std::{collections::BTreeMap, process::ExitCode};

use admin_client::{target::Target, wire::Cluster};
use output::Format;
use serde::Serialize;

use super::{
    admin_api, described,
    lag::{self, Total},
};
use crate::commands::unknown;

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
    let listing = described::all(cluster).await?;
    let mut groups = listing.entries;
    groups.retain(|group| {
        states.is_empty() || states.iter().any(|s| s.eq_ignore_ascii_case(&group.state))
    });
    let described = || groups.iter().filter(|group| group.members.is_some());
    let mut committed = BTreeMap::new();
    for group in described().filter(|group| group.commits()) {
        committed.insert(&group.id, lag::committed(cluster, &group.id).await?);
    }
    let places = committed.values().flat_map(BTreeMap::keys);
    let ends = cluster.ends(&places.cloned().collect()).await?;
    let shares: Vec<_> = described().filter(|group| group.is_share_group()).collect();
    let shares = admin_api::offsets(target, cluster.id(), &shares).await;
    let mut rows = Vec::new();
    let mut lacking = Vec::from_iter(listing.incomplete);
    lacking.extend(shares.as_ref().err().cloned());
    let shares = shares.unwrap_or_default();
    for group in &groups {
        let mut total = Total::default();
        for (place, offset) in committed.get(&group.id).into_iter().flatten() {
            if let Some(end) = ends.get(place) {
                total.add(place, *end, lag::of_partition(Some(*offset), *end));
            }
        }
        match shares.get(group.id.as_str()) {
            Some(Ok(offsets)) => {
                for (place, offset) in offsets {
                    total.add(place, offset.end_offset, offset.lag);
                }
            }
            Some(Err(why)) => lacking.push(why.clone()),
            None => {}
        }
        lacking.extend(total.unknown(&group.id));
        rows.push(Row {
            group: group.id.clone(),
            r#type: group.kind.clone(),
            protocol: Some(group.protocol.clone()).filter(|protocol| !protocol.is_empty()),
            state: group.state.clone(),
            members: group.members.as_ref().map(Vec::len),
            lag: total.sum(),
        });
    }
    output::rows(format, &rows)?;
    unknown::report(lacking)
}
