//! The held records that the user has selected or searched.

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};
use tokio::time::Instant;

use super::{held_record, schedules};
use crate::{
    Result, Visit,
    browse::SEARCH_TIMEOUT,
    decoding,
    held_search::{self, HeldSearch, position, times_of},
    link::positions,
    topic_search,
    view::{
        choice::Choice,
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
        search.problem = Some(search::MATCH_ENDED.into());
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
    let pinned = pinned(visit, filter);
    let step = Step {
        visit: &pinned,
        found: positions(records.iter().map(position)),
        is_full: records.len() >= ROWS,
        next: search.next,
        percent: search.percent,
        problem: search.problem,
    };
    let title = if visit.is_search() {
        step.title(records.len(), "record")
    } else {
        counted(held, "record")
    };
    let actions = html! { @if !records.is_empty() {
        (search::export(&pinned, "held"))
    } @if records.iter().any(|record| record.set_aside_reason.is_empty()) {
        (parts::action(visit, "small", "Deliver all now", pinned.same_at("deliver")))
        (parts::action(visit, "small", "Reschedule all", pinned.same_at("move")))
        (parts::action(visit, "small danger", "Cancel all", pinned.same_at("cancel")))
    } };
    let for_chosen = [
        ("deliver", "Deliver chosen now"),
        ("move", "Reschedule chosen"),
        ("cancel", "Cancel chosen"),
    ];
    let choice = Choice::new(visit, &filter.topic, &for_chosen);
    let body = html! {
        (step.state())
        (not_decoded(undecoded.as_ref()))
        @if !records.is_empty() { (choice.form(&record_table(visit, &records, Some(&choice)))) }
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

/// Returns one page of the matches in several topics. Actions and exports need one topic.
pub(super) async fn of_topics(
    visit: &Visit,
    filter: &pb::ScheduleFilter,
    topics: Vec<String>,
) -> Result<Markup> {
    let pinned = pinned(visit, filter);
    let (mut records, step) = topic_search::step::<pb::ScheduledMessage>(&pinned, topics).await?;
    records.sort_by_key(|record| millis(record.deliver_time.as_ref()));
    let mut undecoded = None;
    for record in &mut records {
        undecoded = undecoded.or(decoding::preview(visit, record).await.err());
    }
    let body = html! {
        (step.state())
        (not_decoded(undecoded.as_ref()))
        @if !records.is_empty() {
            (record_table(&pinned, &records, None))
            p.padded.muted { "Click a topic to change or export its matches." }
        } @else if step.is_final() { (nothing(visit, filter)) }
        (step.pager("Next page"))
    };
    let title = format!("{} in all topics", step.title(records.len(), "record"));
    Ok(card("records", &title, &html! {}, Ok(body)))
}

/// Returns a visit whose links have the topic and the times of a filter. A time such as `+1h` must mean the same on the next page.
fn pinned(visit: &Visit, filter: &pb::ScheduleFilter) -> Visit {
    let [from, to] = times_of(filter).map(|ms| {
        ms.filter(|_| !visit.params.has("set-aside"))
            .map_or_default(|ms| ms.to_string())
    });
    Visit {
        link: visit
            .here()
            .with("topic", &filter.topic)
            .with("from", from)
            .with("to", to),
        ..visit.clone()
    }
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

/// Returns the table of one topic, whose rows the user can choose. Without `choice`, it is a table of several topics.
fn record_table(
    visit: &Visit,
    records: &[pb::ScheduledMessage],
    choice: Option<&Choice<'_>>,
) -> Markup {
    let has_keys = records
        .iter()
        .any(|it| held_record::schedule_key(it).is_some());
    let rows = html! {
        @for record in records { tr {
            @if choice.is_none() { td.cut.key { a href=(visit.here().without(&["page"]).with("topic", &record.topic)) { (name(&record.topic)) } } }
            td.nowrap { @if let Some(choice) = choice { (choice.checkbox(position(record))) } a href=(held_record::link(record)) { (record.partition) ":" (record.schedule_id) } }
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
    columns.splice(..0, choice.is_none().then_some("Topic"));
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
