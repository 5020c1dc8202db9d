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
        choice::Choice,
        form,
        numbers::{bytes, counted},
        parts::{self, card, group_link, table},
        payload::{name, not_decoded, preview},
        search::{self, Step},
    },
    visit::ROWS,
};

/// A topic with more partitions is read one partition at a time.
pub const PARTITIONS_MAX: i32 = 1_000;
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
        (search::fields(visit, "NAME or NAME=VALUE"))
    };
    let (actions, list) = match list(visit, topic, is_forward).await {
        Ok((rows, list)) => (
            html! { @if !rows.is_empty() { (search::export(visit, "stored")) } (redrive_all(visit, topic, "", &rows)) },
            Ok(list),
        ),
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
pub(crate) struct Readable {
    pub(crate) offsets: BTreeMap<i32, Range<i64>>,
    offline: BTreeSet<i32>,
    /// The number of partitions with records behind an open transaction.
    pub(crate) undecided: usize,
}

impl Readable {
    /// Returns the offsets that have records. Fails if a partition is offline.
    pub(crate) fn all_online(mut self) -> Result<BTreeMap<i32, Range<i64>>> {
        self.offsets.retain(|_, range| !range.is_empty());
        self.offline.first().map_or(Ok(self.offsets), |index| {
            Err(Error::invalid(format!(
                "partition {index} is offline; try again when it has a leader"
            )))
        })
    }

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

pub(crate) async fn readable(visit: &Visit, topic: &str, only: Option<i32>) -> Result<Readable> {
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
    if params.has(search::start(visit)) {
        return Ok(Some(
            params
                .positions(search::start(visit))?
                .into_iter()
                .collect(),
        ));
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

/// Returns the offsets that the parameters select, and the number of all offsets of their partitions.
pub(crate) async fn selected(
    visit: &Visit,
    topic: &str,
    is_forward: bool,
) -> Result<(Readable, i64)> {
    let mut readable = readable(visit, topic, visit.params.number("partition")?).await?;
    let mut offsets = std::mem::take(&mut readable.offsets);
    let all = offsets.values().map(|range| range.end - range.start).sum();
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
    Ok((
        Readable {
            offsets,
            ..readable
        },
        all,
    ))
}

async fn list(visit: &Visit, topic: &str, is_forward: bool) -> Result<(Vec<Row>, Markup)> {
    visit.matcher()?;
    let (readable, all) = selected(visit, topic, is_forward).await?;
    let mut search = Search::new(readable.offsets.clone(), !is_forward);
    for (partition, offset) in visit.rows("found")? {
        if let Some(record) = browse::first_record(
            &visit.api,
            topic,
            partition,
            offset..offset.saturating_add(1),
        )
        .await?
        {
            search.rows.push(Row::decoded(visit, record).await);
        }
    }
    search.run(visit, topic, visit.replay_filter()).await?;
    if visit.params.has("found") {
        search.rows.sort_by_key(|row| {
            if is_forward {
                row.time
            } else {
                row.time.saturating_neg()
            }
        });
    }
    if search.rows.iter().any(|row| row.dead_letter.is_some())
        && let Ok(states) = browse::letter_states(&visit.api, topic).await
    {
        for row in &mut search.rows {
            row.is_redriven = states.is_redriven(row.partition, row.offset);
        }
    }
    let (state, advice) = if visit.is_search() {
        ("No record matches.", search::ADVICE)
    } else {
        (
            "There is no record here.",
            "Produce one. Held records appear when they are due.",
        )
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
    let step = Step {
        visit,
        found: positions(search.rows.iter().map(|row| (row.partition, row.offset))),
        is_full: search.rows.len() >= ROWS,
        next: (!rest.is_empty()).then(|| positions(rest)),
        percent: Some(100 - 100 * search.unread() / all.max(1)),
        problem: search.problem,
    };
    let list = html! {
        (readable.warnings())
        (step.state())
        (not_decoded(search.rows.iter().find_map(|row| row.undecoded.as_ref())))
        @if !search.rows.is_empty() { (record_table(visit, topic, &search.rows)) } @else if step.is_final() { (parts::empty(state, &html! { (advice) })) }
        (step.pager(if is_forward { "Newer records" } else { "Older records" }))
    };
    Ok((search.rows, list))
}

fn redrive(topic: &str, row: &Row) -> Link {
    Link::to("redrive")
        .with("topic", topic)
        .with("positions", positions([(row.partition, row.offset)]))
}

/// Returns a link that redrives all open dead letters of a group, or of the topic if that is empty. It would not fit a list that has only some.
pub(super) fn redrive_all(visit: &Visit, topic: &str, group: &str, rows: &[Row]) -> Markup {
    let is_narrowed = visit.is_search()
        || ["partition", "time", "offset"]
            .iter()
            .any(|name| visit.params.has(name));
    let link = Link::to("redrive")
        .with("topic", topic)
        .with("group", group)
        .with("all", "open");
    html! { @if !is_narrowed && rows.iter().any(|row| row.dead_letter.is_some()) { (parts::action(visit, "small", "Redrive all", link)) } }
}

/// Returns a table of records. If all are dead letters, it has their sources and reasons, too.
pub(super) fn record_table(visit: &Visit, topic: &str, records: &[Row]) -> Markup {
    let are_letters = records.iter().all(|row| row.dead_letter.is_some());
    let choice = Choice::new(visit, topic, &[("redrive", "Redrive chosen")]);
    let rows = html! {
        @for row in records { tr {
            td.nowrap { @if are_letters && !row.is_redriven { (choice.checkbox((row.partition, row.offset))) } a href=(record::address("record", topic, row.partition, row.offset)) { (row.partition) ":" (row.offset) } }
            td.nowrap { (visit.times.show(row.time)) }
            @if let Some(letter) = row.dead_letter.as_ref().filter(|_| are_letters) {
                td.cut.key { (group_link(&letter.group)) div { (record::source_of(letter)) } }
                td.cut.half { (preview(row.key.as_deref())) br; (preview(row.value.as_deref())) }
                td.number { (letter.tries.unwrap_or(0)) }
                td.wrap { (name(letter.reason.as_deref().unwrap_or_default())) }
                td.number { @if row.is_redriven { span.muted { "Redriven" } } @else { (parts::action(visit, "small", "Redrive", redrive(topic, row).with("group", &letter.group))) } }
            } @else {
                td.cut.key { (preview(row.key.as_deref())) }
                td.cut { (preview(row.value.as_deref())) }
                td.number { (bytes(row.value_len)) }
            }
        } }
    };
    if are_letters {
        let columns = [
            "Offset",
            "Time",
            "Group and source",
            "Key and value",
            "#Tries",
            "Reason",
            "#Actions",
        ];
        choice.form(&table("Table of dead letters", &columns, &rows))
    } else {
        table(
            "Table of records",
            &["Offset", "Time", "Key", "Value", "#Size"],
            &rows,
        )
    }
}
