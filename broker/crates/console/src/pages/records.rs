//! The records of a topic: newest or oldest first, from a time or an offset, with a key or a header.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::timestamp};

use super::record;
use crate::{
    Error, Link, Result, Visit,
    browse::{self, Row, Search},
    link::positions,
    view::{
        form,
        numbers::{bytes, counted},
        parts::{self, card, group_link, table},
        payload::{name, preview},
    },
};

/// A topic with more partitions is read one partition at a time.
const PARTITIONS_MAX: i32 = 1_000;
/// In the address of a page, the position of a partition that was offline for an earlier page.
const LACKING: i64 = i64::MIN;

pub(super) async fn tab(visit: &Visit, topic: &str) -> Markup {
    let params = &visit.params;
    let orders = [
        ("", "Newest first"),
        ("live", "Newest, live"),
        ("oldest", "Oldest first"),
    ];
    let is_forward = params.has("time") || params.has("offset") || params.word("order") == "oldest";
    let fields = html! {
        (form::select(visit, "order", "Order", &orders))
        (form::text(visit, "partition", "Partition", "all"))
        (form::time(visit, "time", "From time"))
        (form::text(visit, "offset", "From offset", ""))
        (form::text(visit, "key", "Key", ""))
        (form::text(visit, "header", "Header", "NAME or NAME=VALUE"))
    };
    let (actions, list) = match list(visit, topic, is_forward).await {
        Ok((rows, list)) => (redrive_all(visit, topic, &rows), Ok(list)),
        Err(why) => (html! {}, Err(why)),
    };
    let title = if is_forward {
        "Oldest records first"
    } else {
        "Newest records first"
    };
    html! { (form::filters(visit, &["topic"], &fields)) (card("records", title, &actions, list)) }
}

/// The part of a topic that can be read now.
pub(super) struct Readable {
    pub(super) offsets: BTreeMap<i32, Range<i64>>,
    offline: BTreeSet<i32>,
    /// The number of partitions with records behind an open transaction.
    undecided: usize,
}

impl Readable {
    /// Says which records a list lacks.
    pub(super) fn warnings(&self) -> Markup {
        html! {
            @if !self.offline.is_empty() { p.notice.warning {
                "The list lacks " (counted(self.offline.len(), "offline partition")) ". Begin again at the first page when all are online."
            } }
            @if self.undecided > 0 { p.notice.warning {
                "In " (counted(self.undecided, "partition")) ", the list ends at an open transaction. Newer records appear when it has ended."
            } }
        }
    }
}

pub(super) async fn readable(visit: &Visit, topic: &str, only: Option<i32>) -> Result<Readable> {
    let (topic, mut topics) = (topic.to_owned(), visit.api.topics());
    let all = if let Some(partition) = only {
        let found = topics
            .get_partition(pb::GetPartitionRequest { topic, partition })
            .await?;
        Vec::from_iter(found.into_inner().partition)
    } else {
        let request = pb::ListPartitionsRequest {
            topic,
            page_size: PARTITIONS_MAX,
            page_token: String::new(),
        };
        let page = topics.list_partitions(request).await?.into_inner();
        if !page.next_page_token.is_empty() {
            return Err(Error::invalid(format!(
                "the topic has more than {PARTITIONS_MAX} partitions; choose one"
            )));
        }
        page.partitions
    };
    let (online, offline): (Vec<_>, Vec<_>) = all.iter().partition(|partition| partition.online);
    let range = |p: &pb::Partition| p.log_start_offset..p.end_offset.min(p.last_stable_offset);
    Ok(Readable {
        offsets: online.iter().map(|p| (p.partition, range(p))).collect(),
        offline: offline.iter().map(|p| p.partition).collect(),
        undecided: online
            .iter()
            .filter(|p| p.last_stable_offset < p.end_offset)
            .count(),
    })
}

/// Returns the offsets at which a page begins; `None` for the start or the end of each partition.
async fn beginning(
    visit: &Visit,
    topic: &str,
    offsets: &BTreeMap<i32, Range<i64>>,
) -> Result<Option<BTreeMap<i32, i64>>> {
    let partitions: Vec<_> = offsets.keys().copied().collect();
    let params = &visit.params;
    if params.has("page") {
        return Ok(Some(params.positions("page")?.into_iter().collect()));
    }
    match (
        visit.times.read(params, "time")?,
        params.number::<i64>("offset")?,
    ) {
        (Some(_), Some(_)) => Err(Error::invalid("enter a time or an offset, not both")),
        (None, offset) => Ok(offset.map(|offset| {
            partitions
                .into_iter()
                .map(|partition| (partition, offset))
                .collect()
        })),
        (Some(time), None) => {
            let request = pb::ListOffsetsForTimesRequest {
                topic: topic.to_owned(),
                partitions,
                time: Some(timestamp(time)),
            };
            let found = visit
                .api
                .topics()
                .list_offsets_for_times(request)
                .await?
                .into_inner()
                .offsets;
            // A partition without such a record begins at its end, because later pages show new ones.
            let mut all: BTreeMap<_, _> = offsets
                .iter()
                .map(|(index, range)| (*index, range.end))
                .collect();
            all.extend(
                found
                    .iter()
                    .filter_map(|found| Some((found.partition, found.offset?))),
            );
            Ok(Some(all))
        }
    }
}

async fn list(visit: &Visit, topic: &str, is_forward: bool) -> Result<(Vec<Row>, Markup)> {
    let mut readable = readable(visit, topic, visit.params.number("partition")?).await?;
    let mut offsets = std::mem::take(&mut readable.offsets);
    if let Some(beginning) = beginning(visit, topic, &offsets).await? {
        let earlier = beginning.iter().filter(|(_, at)| **at == LACKING);
        readable
            .offline
            .extend(earlier.map(|(partition, _)| partition));
        offsets.retain(|partition, range| {
            let Some(at) = beginning.get(partition).filter(|at| **at != LACKING) else {
                return false;
            };
            *range = if is_forward {
                range.start.max(*at)..range.end
            } else {
                range.start..range.end.min(*at)
            };
            true
        });
    }
    let mut search = Search::new(offsets, !is_forward);
    let is_complete = search.run(&visit.api, topic, visit.replay_filter()).await?;
    if search.rows.iter().any(|row| row.dead_letter.is_some())
        && let Ok(states) = browse::letter_states(&visit.api, topic).await
    {
        for row in &mut search.rows {
            row.is_redriven = states.is_redriven(row.partition, row.offset);
        }
    }
    let (state, advice) = match visit.replay_filter() {
        _ if !is_complete => (
            "No record was found so far.",
            "Search further, or begin at another time.",
        ),
        Some(_) => (
            "No record matches.",
            "Keys and headers must match as a whole.",
        ),
        None => (
            "There is no record here.",
            "Produce one. Held records appear when they are due.",
        ),
    };
    let next = match is_forward {
        _ if !is_complete => "Search further",
        true => "Newer records",
        false => "Older records",
    };
    let mut rest = search.rest();
    if !rest.is_empty() {
        rest.extend(
            readable
                .offline
                .iter()
                .map(|partition| (*partition, LACKING)),
        );
    }
    let list = html! {
        (readable.warnings())
        @if !is_complete && !search.rows.is_empty() { p.notice.warning { "The search has run out of time. It may find records that belong before these." } }
        @if search.rows.is_empty() { (parts::empty(state, &html! { (advice) })) } @else { (record_table(visit, topic, &search.rows)) }
        (parts::pager(visit, &positions(rest), next))
    };
    Ok((search.rows, list))
}

fn redrive<'a>(topic: &str, rows: impl IntoIterator<Item = &'a Row>) -> Link {
    let letters = rows.into_iter().map(|row| (row.partition, row.offset));
    Link::to("redrive")
        .with("topic", topic)
        .with("positions", positions(letters))
}

/// Returns a link that redrives the open dead letters among some records.
pub(super) fn redrive_all(visit: &Visit, topic: &str, rows: &[Row]) -> Markup {
    let letters: Vec<_> = rows
        .iter()
        .filter(|row| row.dead_letter.is_some() && !row.is_redriven)
        .collect();
    let title = format!("Redrive these {}", letters.len());
    html! { @if letters.len() > 1 { (parts::action(visit, "small", &title, redrive(topic, letters))) } }
}

/// Returns a table of records. If all are dead letters, it has their reasons instead of their values.
pub(super) fn record_table(visit: &Visit, topic: &str, records: &[Row]) -> Markup {
    let are_letters = records.iter().all(|row| row.dead_letter.is_some());
    let rows = html! {
        @for row in records { tr {
            td.nowrap { a href=(record::address("record", topic, row.partition, row.offset)) { (row.partition) ":" (row.offset) } }
            td.nowrap { (visit.times.show(row.time)) }
            @if let Some(letter) = row.dead_letter.as_ref().filter(|_| are_letters) {
                td.cut.key { (group_link(&letter.group)) }
                td.cut.key { (record::source_of(letter)) }
                td.number { (letter.tries.unwrap_or(0)) }
                td.cut { (name(letter.reason.as_deref().unwrap_or_default())) }
                td.number { @if row.is_redriven { span.muted { "Redriven" } } @else { (parts::action(visit, "small", "Redrive", redrive(topic, [row]))) } }
            } @else {
                td.cut.key { (preview(row.key.as_deref())) }
                td.cut { (preview(row.value.as_deref())) }
                td.number { (bytes(row.value_len)) }
            }
        } }
    };
    if are_letters {
        table(
            "Table of dead letters",
            &[
                "Offset", "Time", "Group", "Source", "#Tries", "Reason", "#Actions",
            ],
            &rows,
        )
    } else {
        table(
            "Table of records",
            &["Offset", "Time", "Key", "Value", "#Size"],
            &rows,
        )
    }
}
