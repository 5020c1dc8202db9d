//! The records of a partition that a share group has not finished, with the keys that they wait for.

use futures::{StreamExt, stream};
use maud::{Markup, html};
use proto::{
    admin::v1::{self as pb, RecordState},
    time::millis,
};

use super::record;
use crate::{
    Link, Page, Result, Section, Visit,
    browse::{self, Row},
    view::{
        parts::{self, Tone, badge, card, table},
        payload::{name, preview},
    },
    visit::ROWS,
};

const READS_MAX: usize = 8;

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let params = &visit.params;
    let (group, topic, partition) = (
        params.text("group").into_owned(),
        params.required("topic")?,
        params.required_number("partition")?,
    );
    let request = pb::ListUnfinishedRecordsRequest {
        group_id: group.clone(),
        topic: topic.clone(),
        partition,
        from_offset: params.number("page")?.unwrap_or(0),
    };
    let records = visit
        .api
        .groups()
        .list_unfinished_records(request)
        .await?
        .into_inner()
        .records;
    let rows: Vec<_> = records
        .iter()
        .take(ROWS)
        .map(|record| row(visit, &topic, partition, record))
        .collect();
    let rows: Vec<_> = stream::iter(rows).buffered(READS_MAX).collect().await;
    let list = html! {
        @if rows.is_empty() { (parts::empty("No record runs or waits.", &html! { "Records that no member has fetched yet count only in the lag." })) }
        @else { (table("Table of unfinished records", &["Offset", "State", "Key", "Value", "#Failed tries", "Until", "#Actions"], &html! { @for row in rows { (row) } })) }
        (parts::pager(visit, &records.get(ROWS).map_or_default(|next| next.offset.to_string()), "Next page"))
    };
    let body = card(
        "records",
        &format!("Partition {partition} of {}", name(&topic)),
        &html! {},
        Ok(list),
    );
    Ok(Page::new(Section::Groups, "Unfinished records", body)
        .with_parent(&group, Link::to("group").with("group", &group))
        .live(true))
}

async fn row(
    visit: &Visit,
    topic: &str,
    partition: i32,
    unfinished: &pb::UnfinishedRecord,
) -> Markup {
    let to = |path| record::address(path, topic, partition, unfinished.offset);
    let (tone, state) = match unfinished.state() {
        RecordState::Running => (Tone::Good, "running"),
        RecordState::Waiting => (Tone::Warning, "waits for a retry"),
        RecordState::Blocked => (Tone::Warning, "blocked by its key"),
        RecordState::Unsent => (Tone::Bad, "dead letter unsent"),
        RecordState::Ready | RecordState::Unspecified => (Tone::Plain, "ready"),
    };
    html! { tr {
        td.nowrap { a href=(to("record")) { (partition) ":" (unfinished.offset) } }
        td { (badge(tone, state)) }
        @match browse::record(&visit.api, topic, partition, unfinished.offset).await {
            Ok(record) => {
                @let row = Row::decoded(visit, record).await;
                td.cut.key { (preview(row.key.as_deref())) }
                td.cut { (preview(row.value.as_deref())) }
            },
            Err(why) => td.cut.muted colspan="2" { (name(&why.message)) },
        }
        td.number { (unfinished.failed_tries) }
        td.nowrap { @if let Some(end) = &unfinished.end_time { (visit.times.show(millis(Some(end)))) } @else { "–" } }
        td.number { @if unfinished.state() == RecordState::Waiting { (parts::action(visit, "small", "Try now", to("retry").with("group", visit.params.bytes("group")))) } }
    } }
}
