//! The history of a schedule key, or of one held record. The node reads its log for it, so the page does not update itself.

use maud::{Markup, html};
use proto::{admin::v1 as pb, schedule_event, time::millis};

use super::{held_record, record, schedules};
use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::counted,
        parts::{self, Tone, badge, card, sentence, table},
        payload::preview,
    },
};

/// The most events of the page.
const EVENTS_MAX: i32 = 200;

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let topic = visit.params.word("topic");
    let has_subject = visit.params.has("schedule-key") || visit.params.has("id");
    let fields = html! { (form::text(visit, "topic", "Topic", "")) (form::text(visit, "schedule-key", "Schedule key", "")) };
    let events = if has_subject && !topic.is_empty() {
        events(visit, &topic).await
    } else {
        let next = html! { "The history shows when the records of the key were held, replaced, rescheduled, cancelled and delivered." };
        Ok(parts::empty("Enter a topic and a schedule key.", &next))
    };
    let body = html! { (form::filters(visit, &[], &fields)) (card("events", "Events", &html! {}, events)) };
    let page = Page::new(Section::Held, "History", body);
    Ok(if topic.is_empty() {
        page
    } else {
        page.with_parent(&topic, Link::to("held").with("topic", &topic))
    })
}

async fn events(visit: &Visit, topic: &str) -> Result<Markup> {
    let request = pb::GetScheduleHistoryRequest {
        topic: topic.to_owned(),
        schedule_key: visit.params.optional("schedule-key").unwrap_or_default(),
        partitions: visit.params.number("partition")?.into_iter().collect(),
        schedule_id: visit.params.number("id")?,
        limit: EVENTS_MAX,
    };
    let is_by_id = request.schedule_id.is_some();
    let history = visit.api.schedule().get_schedule_history(request).await?;
    let history = history.into_inner();
    let rows = html! { @for event in history.events.iter().rev() { (row(visit, topic, event)) } };
    let key = &history.schedule_key;
    Ok(html! {
        @if let Some(since) = &history.known_since_time {
            p.notice.warning { (sentence(&schedule_event::incomplete_before(&visit.times.text(millis(Some(since)))))) }
        }
        @if is_by_id && !key.is_empty() {
            p.padded { "The record has the schedule key " a href=(schedules::address("history", topic, key)) { (preview(Some(key))) } "." }
        }
        @if history.events.is_empty() { p.padded { (sentence(schedule_event::NO_EVENTS)) } }
        @else { (table("Table of events, the newest first", &["Time", "Event", "Schedule id", "Detail"], &rows)) }
        @if history.omitted > 0 { p.padded.muted { "The log has " (counted(history.omitted, "earlier event")) "." } }
    })
}

fn row(visit: &Visit, topic: &str, event: &pb::ScheduleEvent) -> Markup {
    use pb::ScheduleEventKind as Kind;
    let tone = match event.kind() {
        Kind::Delivered => Tone::Good,
        Kind::Expired | Kind::Missed | Kind::Paused | Kind::Aborted => Tone::Warning,
        Kind::SetAside => Tone::Bad,
        _ => Tone::Plain,
    };
    let held = held_record::address("held-record", topic, event.partition, event.schedule_id);
    let detail = schedule_event::detail(event, |ms| visit.times.text(ms));
    html! { tr {
        td.nowrap { (visit.times.show_relative(millis(event.time.as_ref()))) }
        td { (badge(tone, &schedule_event::name(event).replace('_', " "))) }
        td.nowrap { a href=(held) { (event.partition) ":" (event.schedule_id) } }
        td.cut {
            @if let Some(offset) = event.offset { a href=(record::address("record", topic, event.partition, offset)) { (detail) } }
            @else { span title=(detail) { (detail) } }
        }
    } }
}
