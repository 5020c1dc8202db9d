//! The held records of a topic that the user has selected or searched.

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};
use tokio::time::Instant;

use super::{held_record, schedules};
use crate::{
    Result, Visit,
    browse::SEARCH_TIMEOUT,
    decoding,
    held_search::{self, HeldSearch, position, times_of},
    view::{
        choice,
        numbers::{bytes, counted},
        parts::{self, Tone, badge, card, table},
        payload::{name, not_decoded, preview},
        search::{self, Step},
    },
    visit::{CONTENT, ROWS},
};

/// Returns one page. `held` is the number of records in the time range of the filter.
pub(super) async fn list(visit: &Visit, filter: &pb::ScheduleFilter, held: i64) -> Result<Markup> {
    let mut records = held_search::still_held(visit, &filter.topic, "found").await?;
    let (mut search, began) = (
        HeldSearch::new(
            visit,
            filter,
            visit.params.word(search::start(visit)),
            false,
        )
        .await?,
        Instant::now(),
    );
    if records.len() < visit.rows("found")?.len() {
        search.problem = Some(
            "a match has ended during the search, and may have a successor; search again".into(),
        );
    }
    search.known.extend(records.iter().map(position));
    while search.next.is_some() && records.len() < ROWS && began.elapsed() < SEARCH_TIMEOUT {
        records.extend(search.read(ROWS - records.len(), true).await?);
    }
    records.sort_by_key(|record| millis(record.deliver_time.as_ref()));
    let mut undecoded = None;
    for record in &mut records {
        undecoded = undecoded.or(decoding::preview(visit, record).await.err());
    }
    // A time such as `+1h` must mean the same on the next page.
    let [from, to] = times_of(filter).map(|ms| {
        ms.filter(|_| !visit.params.has("set-aside"))
            .map(|ms| ms.to_string())
            .unwrap_or_default()
    });
    let pinned = Visit {
        link: visit
            .here()
            .with("topic", &filter.topic)
            .with("from", from)
            .with("to", to),
        ..visit.clone()
    };
    let step = Step {
        visit: &pinned,
        found: records.iter().map(position).collect(),
        next: search.next,
        percent: search.percent,
        problem: search.problem,
    };
    let title = match records.len() {
        _ if !visit.is_search() => counted(held, "record"),
        count if step.has_all() => counted(count, "matching record"),
        _ => "Some matching records".into(),
    };
    let actions = html! { @if !records.is_empty() {
        (search::export(&pinned, "held"))
    } @if records.iter().any(|record| record.set_aside_reason.is_empty()) {
        (parts::action(visit, "small", "Deliver all now", pinned.same_at("deliver")))
        (parts::action(visit, "small", "Move all", pinned.same_at("move")))
        (parts::action(visit, "small danger", "Cancel all", pinned.same_at("cancel")))
    } };
    let for_chosen = [
        ("deliver", "Deliver chosen now"),
        ("move", "Move chosen"),
        ("cancel", "Cancel chosen"),
    ];
    let body = html! {
        (step.state())
        (not_decoded(undecoded.as_ref()))
        @if !records.is_empty() { (choice::form(visit, &filter.topic, &record_table(visit, &records), &for_chosen)) }
        @else if step.is_final() { (nothing(visit, filter)) }
        (step.pager("Next page"))
    };
    Ok(card(
        "records",
        &format!("{title} in {}", name(&filter.topic)),
        &actions,
        Ok(body),
    ))
}

pub(super) fn nothing(visit: &Visit, filter: &pb::ScheduleFilter) -> Markup {
    let all = html! { a href=(visit.here().without(&["from", "to", "set-aside", "page"]).without(&CONTENT)) { "Show all held records" } "." };
    if visit.is_search() {
        parts::empty("No record matches.", &html! { (search::ADVICE) " " (all) })
    } else if visit.params.has("set-aside") {
        parts::empty("No record is set aside.", &all)
    } else if times_of(filter) != [None; 2] || visit.params.has("page") {
        parts::empty("No record is due in the selected time.", &all)
    } else {
        parts::empty(
            "No record is held.",
            &html! { "Produce one with the header " code { "chronos-deliver-after=10m" } ", from any Kafka client." },
        )
    }
}

fn record_table(visit: &Visit, records: &[pb::ScheduledMessage]) -> Markup {
    let has_keys = records
        .iter()
        .any(|it| held_record::schedule_key(it).is_some());
    let rows = html! {
        @for record in records { tr {
            td.nowrap { (choice::checkbox(visit, position(record))) a href=(held_record::link(record)) { (record.partition) ":" (record.schedule_id) } }
            @if has_keys { td.cut.key { @if let Some(key) = held_record::schedule_key(record) {
                a href=(schedules::address("history", &record.topic, key)) { (preview(Some(key))) }
            } } }
            td.nowrap { (due(visit, record)) @if held_record::repeats(record) { " " (badge(Tone::Plain, "repeats")) } }
            td.cut.key { (preview(record.key.as_deref())) }
            td.cut { @if record.value.is_some() || record.value_bytes == 0 { (preview(record.value.as_deref())) } @else { "…" } }
            td.number { (bytes(record.value_bytes)) }
        } }
    };
    let mut columns = vec![
        "Schedule id",
        "Schedule key",
        "Due",
        "Key",
        "Value",
        "#Size",
    ];
    columns.retain(|column| has_keys || *column != "Schedule key");
    table("Table of held records", &columns, &rows)
}

pub(super) fn due(visit: &Visit, record: &pb::ScheduledMessage) -> Markup {
    if !record.set_aside_reason.is_empty() {
        return html! { span title=(record.set_aside_reason) { (badge(Tone::Bad, "set aside")) } };
    }
    if held_record::is_paused(record) {
        return badge(Tone::Warning, "paused");
    }
    visit
        .times
        .show_relative(millis(record.deliver_time.as_ref()))
}
