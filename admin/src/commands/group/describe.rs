//! `chronosctl group describe`.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use admin_client::{
    target::Target,
    wire::{Cluster, TopicPartition},
};
use anyhow::Context;
use output::Format;
use serde::Serialize;

use super::{
    admin_api::{self, Progress},
    described::{self, Group, Member},
    lag, setup,
};

/// The tables to show.
#[derive(Clone, Copy)]
pub(super) struct Views {
    pub(super) offsets: bool,
    pub(super) members: bool,
    pub(super) state: bool,
}

#[derive(Serialize)]
struct StateRow {
    group: String,
    r#type: String,
    protocol: Option<String>,
    state: String,
    coordinator: String,
    assignor: Option<String>,
    members: usize,
    lag: Option<i64>,
}

#[derive(Serialize)]
struct MemberRow {
    group: String,
    member: String,
    instance: Option<String>,
    client: String,
    host: String,
    epoch: Option<i32>,
    partitions: Option<usize>,
    assigned: Option<Vec<String>>,
}

#[derive(Serialize)]
struct OffsetRow {
    group: String,
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The records in `lag`.
    records: Option<i64>,
    member: Option<String>,
    client: Option<String>,
    host: Option<String>,
    #[serde(flatten)]
    progress: Option<Progress>,
}

#[derive(Serialize)]
struct ProgressRow {
    group: String,
    topic: String,
    partition: i32,
    #[serde(flatten)]
    progress: Progress,
}

pub(super) async fn run(
    target: &Target,
    cluster: &mut Cluster,
    format: Format,
    ids: &[String],
    views: Views,
) -> anyhow::Result<ExitCode> {
    let (mut states, mut members, mut offsets) = (Vec::new(), Vec::new(), Vec::new());
    let mut groups = Vec::new();
    for id in ids {
        let group = described::one(cluster, id).await?;
        groups.push(group.with_context(|| format!("there is no group {id}"))?);
    }
    let shares = admin_api::share_offsets(target, cluster.id(), &groups).await;
    let counted = if views.offsets { &groups[..] } else { &[] };
    let counted = admin_api::consumer_offsets(target, cluster.id(), counted).await;
    for group in groups {
        let id = &group.id;
        let share = shares.get(id);
        if group.is_share_group() && setup::is_paused(cluster, id).await {
            output::warn(&format!(
                "{} is paused; see chronosctl group resume",
                output::escape::line(id)
            ));
        }
        let committed = if group.commits() {
            lag::committed(cluster, id).await?
        } else {
            BTreeMap::new()
        };
        let readers = readers(&group);
        let places: BTreeSet<&TopicPartition> = committed
            .keys()
            .chain(readers.keys().copied())
            .chain(share.into_iter().flat_map(BTreeMap::keys))
            .collect();
        let ends = lag::ends(cluster, places.iter().copied()).await?;
        offsets.extend(places.into_iter().map(|place| {
            let reader = readers.get(place);
            // All numbers of a row have one source, so that they fit each other.
            let found = share
                .or(counted.get(id))
                .and_then(|offsets| offsets.get(place));
            let (committed, end, lag) = if let Some(found) = found {
                let start = Some(found.committed_offset).filter(|offset| *offset >= 0);
                let has_lag = share.is_some() || start.is_some();
                (start, found.end_offset, found.lag.filter(|_| has_lag))
            } else {
                let (committed, end) = (committed.get(place).copied(), ends.get(place).copied());
                (committed, end, lag::of_partition(committed, end))
            };
            let progress = found.and_then(|offset| offset.share.as_ref());
            OffsetRow {
                group: id.clone(),
                topic: place.topic.clone(),
                partition: place.partition,
                committed,
                end,
                lag,
                records: lag.and(found.and_then(|found| found.lag_records)),
                member: reader.map(|member| member.id.clone()),
                client: reader.map(|member| member.client.clone()),
                host: reader.map(|member| member.host.clone()),
                progress: progress.map(|progress| Progress::new(format, progress)),
            }
        }));
        states.push(StateRow {
            group: id.clone(),
            r#type: group.kind.clone(),
            protocol: said(&group.protocol),
            state: group.state.clone(),
            coordinator: cluster.address(group.coordinator),
            assignor: said(&group.assignor),
            members: group.size(),
            lag: share.map_or_else(|| lag::of_group(&committed, &ends), admin_api::lag),
        });
        members.extend(group.members.iter().flatten().map(|member| row(id, member)));
    }
    if views.state {
        output::rows(format, &states)?;
    }
    if views.members {
        output::rows(format, &members)?;
    }
    if views.offsets {
        print_offsets(format, offsets)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the partitions. For people, the failed records of share groups are in a second table.
fn print_offsets(format: Format, mut offsets: Vec<OffsetRow>) -> anyhow::Result<()> {
    let progress = offsets.iter_mut().filter_map(|row| {
        Some(ProgressRow {
            progress: row.progress.take_if(|_| format.is_for_people())?,
            group: row.group.clone(),
            topic: row.topic.clone(),
            partition: row.partition,
        })
    });
    let progress: Vec<_> = progress.collect();
    output::rows(format, &offsets)?;
    if !progress.is_empty() {
        output::rows(format, &progress)?;
    }
    Ok(())
}

/// Returns the member that each partition is assigned to.
fn readers(group: &Group) -> BTreeMap<&TopicPartition, &Member> {
    let members = group.members.iter().flatten();
    let assigned = members.flat_map(|member| {
        let places = member.assigned.iter().flatten();
        places.map(move |place| (place, member))
    });
    assigned.collect()
}

fn row(group: &str, member: &Member) -> MemberRow {
    MemberRow {
        group: group.to_owned(),
        member: member.id.clone(),
        instance: member.instance.clone(),
        client: member.client.clone(),
        host: member.host.clone(),
        epoch: member.epoch,
        partitions: member.assigned.as_ref().map(BTreeSet::len),
        assigned: member
            .assigned
            .as_ref()
            .map(|places| places.iter().map(ToString::to_string).collect()),
    }
}

fn said(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
