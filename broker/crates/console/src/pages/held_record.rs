//! One held record, with its countdown and its history.

use common::{
    headers::{DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, REPEAT_STATE, SCHEDULE_KEY},
    units::DueTime,
};
use maud::{Markup, html};
use output::time::{When, spoken};
use proto::{admin::v1 as pb, time::millis};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::{record, schedules};
use crate::{
    Link, Page, Result, Section, Visit, held_search,
    view::{
        parts::{self, Tone, badge, card, sentence},
        payload::{self, preview},
    },
};

pub(crate) fn link(record: &pb::ScheduledMessage) -> Link {
    address(
        "held-record",
        &record.topic,
        record.partition,
        record.schedule_id,
    )
}

/// Returns the address of a page or an action for a held record.
pub(crate) fn address(path: &str, topic: &str, partition: i32, id: i64) -> Link {
    Link::to(path)
        .with("topic", topic)
        .with_number("partition", partition)
        .with_number("id", id)
}

/// Returns the last value of a header.
pub(crate) fn last_header<'a>(headers: &'a [pb::Header], name: &str) -> Option<&'a [u8]> {
    let last = headers.iter().rfind(|header| header.key == name);
    last?.value.as_deref()
}

fn header<'a>(record: &'a pb::ScheduledMessage, name: &str) -> Option<&'a [u8]> {
    last_header(&record.headers, name)
}

pub(crate) fn schedule_key(record: &pb::ScheduledMessage) -> Option<&[u8]> {
    header(record, SCHEDULE_KEY)
}

pub(crate) fn repeats(record: &pb::ScheduledMessage) -> bool {
    header(record, REPEAT_STATE).is_some()
}

pub(crate) fn is_paused(record: &pb::ScheduledMessage) -> bool {
    millis(record.deliver_time.as_ref()) == DueTime::PAUSED.0 && repeats(record)
}

fn place(visit: &Visit) -> Result<(String, i32, i64)> {
    let params = &visit.params;
    Ok((
        params.required("topic")?,
        params.required_number("partition")?,
        params.required_number("id")?,
    ))
}

/// Returns the record that the parameters `topic`, `partition` and `id` name, or why it is not held.
pub(crate) async fn find(visit: &Visit) -> Result<Result<pb::ScheduledMessage, Status>> {
    let (topic, partition, id) = place(visit)?;
    Ok(held_search::get(visit, &topic, (partition, id)).await)
}

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let (topic, partition, id) = place(visit)?;
    let to = |path| address(path, &topic, partition, id);
    let (state, content, buttons) = match find(visit).await? {
        Ok(held) => {
            let content = payload::record(visit, held.clone(), &to("download")).await;
            let buttons = html! {
                (parts::action(visit, "", "Deliver now", to("deliver")))
                (parts::action(visit, "", "Reschedule", to("move")))
                (parts::action(visit, "danger", "Cancel", to("cancel")))
            };
            (history(visit, &held), content, buttons)
        }
        Err(status) => {
            let undo = html! { @if status.code() == Code::NotFound { (parts::action(visit, "", "Undo the cancel", to("undo"))) } };
            (ending(&topic, partition, id, status)?, html! {}, undo)
        }
    };
    let all_events = html! { a.button.small href=(to("history")) { "All events" } };
    let body = html! { (card("state", "History", &all_events, Ok(state))) (content) };
    let page = Page::new(
        Section::Held,
        &format!("Held record {partition}:{id}"),
        body,
    );
    Ok(page
        .with_parent(&topic, Link::to("held").with("topic", &topic))
        .with_buttons(buttons)
        .live(true))
}

fn history(visit: &Visit, held: &pb::ScheduledMessage) -> Markup {
    let (times, due) = (&visit.times, millis(held.deliver_time.as_ref()));
    let time = |name| match std::str::from_utf8(header(held, name)?).ok()?.parse() {
        Ok(When::At(ms)) => Some(ms),
        _ => None,
    };
    let is_exact = !repeats(held) && header(held, DELIVER_SPREAD).is_none();
    // The node rounds a fraction of a millisecond up.
    let moved_from = time(DELIVER_AT).filter(|first| is_exact && first.abs_diff(due) > 1);
    let left = due - times.now;
    html! {
        div.history {
            div.countdown {
                @if is_paused(held) { strong { "Paused" } }
                @else if !held.set_aside_reason.is_empty() { strong { "Set aside" } }
                @else {
                    span.muted { "Time until delivery" }
                    strong role="timer" data-left=(left) { @if left > 0 { (spoken(left)) } @else { "now" } }
                }
            }
            ol {
                li { strong { "Produced" } (times.show_relative(millis(held.create_time.as_ref()))) }
                @if let Some(key) = schedule_key(held) {
                    li { strong { @if repeats(held) { "Occurrence of" } @else { "Schedule key" } } a href=(schedules::address("schedule", &held.topic, key)) { (preview(Some(key))) } }
                }
                @if let Some(delay) = header(held, DELIVER_AFTER) { li { strong { "Delay asked for" } (preview(Some(delay))) } }
                @if let Some(first) = moved_from { li { strong { "Rescheduled from" } (times.show(first)) } }
                @if !held.set_aside_reason.is_empty() { li.next { strong { "Reason" } (held.set_aside_reason) } }
                @else if !is_paused(held) { li.next { strong { "Due" } (times.show(due)) } }
                @if let Some(deadline) = time(DELIVER_BY) { li.next { strong { "Dropped if later than" } (times.show(deadline)) } }
            }
        }
    }
}

/// Says what became of a record that is not held.
fn ending(topic: &str, partition: i32, id: i64, status: Status) -> Result<Markup> {
    let info = status.get_details_error_info();
    let reason = info.as_ref().map_or("", |info| info.reason.as_str());
    let offset = info
        .as_ref()
        .and_then(|info| info.metadata.get("offset")?.parse::<i64>().ok());
    let (tone, state, detail) = match (status.code(), reason, offset) {
        (Code::FailedPrecondition, _, Some(offset)) => {
            let link = record::address("record", topic, partition, offset);
            (
                Tone::Good,
                "Delivered",
                html! { "Consumers get it at " a href=(link) { "offset " (offset) } "." },
            )
        }
        (_, "EXPIRED", _) => (
            Tone::Warning,
            "Dropped",
            html! { (sentence(status.message())) },
        ),
        (_, "NOT_FOUND", _) => (
            Tone::Plain,
            "Not held",
            html! { "The record was cancelled or replaced, was never held, or is gone from the log. " a href=(address("history", topic, partition, id)) { "See what has happened." } },
        ),
        _ => return Err(status.into()),
    };
    Ok(html! { p.padded { (badge(tone, state)) " " (detail) } })
}
