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
use proto::admin::v1 as pb;
use serde::Serialize;

use super::{
    admin_api::{self, Offsets, Progress},
    described::{self, Group, Member},
    lag::{self, Total},
    setup, start_offsets,
};
use crate::commands::unknown;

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

/// The position of a group in one partition. Its numbers have one source, so that they fit each other.
struct Position {
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The records in `lag`.
    records: Option<i64>,
}

impl Position {
    fn of_admin_api(group: &Group, offset: &pb::GroupOffset) -> Self {
        let committed = Some(offset.committed_offset).filter(|offset| *offset >= 0);
        let has_lag = group.is_share_group() || committed.is_some();
        let lag = offset.lag.filter(|_| has_lag);
        Self {
            committed,
            end: offset.end_offset,
            lag,
            records: lag.and(offset.lag_records),
        }
    }

    fn of_kafka_api(group: &Group, committed: Option<i64>, end: Option<i64>) -> Self {
        Self {
            committed,
            end,
            // A share group can have finished records behind its start offset.
            lag: lag::of_partition(committed, end).filter(|_| group.commits()),
            records: None,
        }
    }
}

pub(super) async fn run(
    target: &Target,
    cluster: &mut Cluster,
    format: Format,
    ids: &[String],
    views: Views,
) -> anyhow::Result<ExitCode> {
    let mut groups = Vec::new();
    for id in ids {
        let group = described::one(cluster, id).await?;
        groups.push(group.with_context(|| format!("there is no group {id}"))?);
    }
    let shows_lag = views.offsets || views.state;
    let counted = groups.iter().filter(|group| {
        (shows_lag && group.is_share_group()) || (views.offsets && group.commits())
    });
    let counted = admin_api::offsets(target, cluster.id(), &counted.collect::<Vec<_>>()).await;
    let mut states = Vec::new();
    let mut members = Vec::new();
    let mut offsets = Vec::new();
    let mut lacking = Vec::from_iter(counted.as_ref().err().cloned());
    let counted = counted.unwrap_or_default();
    for group in &groups {
        let id = &group.id;
        if group.is_share_group() && setup::is_paused(cluster, id).await? {
            output::warn(&format!(
                "{} is paused; see chronosctl group resume",
                output::escape::line(id)
            ));
        }
        let mut total = Total::default();
        let counted = counted.get(id.as_str()).map(Result::as_ref).transpose();
        lacking.extend(counted.err().cloned());
        // Both APIs read the progress of a share group from the same shard, so the other one would fail, too.
        if shows_lag && (counted.is_ok() || group.commits()) {
            let counted = counted.ok().flatten();
            offsets.extend(offset_rows(cluster, format, group, counted, &mut total).await?);
        }
        lacking.extend(total.unknown(id));
        states.push(StateRow {
            group: id.clone(),
            r#type: group.kind.clone(),
            protocol: said(&group.protocol),
            state: group.state.clone(),
            coordinator: cluster.address(group.coordinator),
            assignor: said(&group.assignor),
            members: group.size(),
            lag: total.sum(),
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
    unknown::report(lacking)
}

/// Returns a row for each partition in which a group has an offset or a reader, and adds their lags to `total`. `counted` has the offsets from
/// the admin API, if there is one.
async fn offset_rows(
    cluster: &mut Cluster,
    format: Format,
    group: &Group,
    counted: Option<&Offsets>,
    total: &mut Total,
) -> anyhow::Result<Vec<OffsetRow>> {
    let committed = match counted {
        _ if group.commits() => lag::committed(cluster, &group.id).await?,
        None if group.is_share_group() => start_offsets::read(cluster, &group.id).await?,
        _ => BTreeMap::new(),
    };
    let readers = readers(group);
    let places: BTreeSet<&TopicPartition> = committed
        .keys()
        .chain(readers.keys().copied())
        .chain(counted.into_iter().flat_map(BTreeMap::keys))
        .collect();
    let found = |place: &TopicPartition| counted.and_then(|offsets| offsets.get(place));
    let others = places
        .iter()
        .copied()
        .filter(|place| found(place).is_none());
    let ends = cluster.ends(&others.cloned().collect()).await?;
    let rows = places.into_iter().map(|place| {
        let reader = readers.get(place);
        let found = found(place);
        let position = if let Some(offset) = found {
            Position::of_admin_api(group, offset)
        } else {
            let end = ends.get(place).copied().flatten();
            Position::of_kafka_api(group, committed.get(place).copied(), end)
        };
        if found.is_some() || ends.contains_key(place) {
            total.add(place, position.end, position.lag);
        }
        let progress = found.and_then(|offset| offset.share.as_ref());
        OffsetRow {
            group: group.id.clone(),
            topic: place.topic.clone(),
            partition: place.partition,
            committed: position.committed,
            end: position.end,
            lag: position.lag,
            records: position.records,
            member: reader.map(|member| member.id.clone()),
            client: reader.map(|member| member.client.clone()),
            host: reader.map(|member| member.host.clone()),
            progress: progress.map(|progress| Progress::new(format, progress)),
        }
    });
    Ok(rows.collect())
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
