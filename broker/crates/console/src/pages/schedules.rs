//! The recurring schedules of a topic, and one schedule with its next times.

use futures::{StreamExt, TryStreamExt, stream};
use maud::{Markup, html};
use output::time::spoken;
use proto::{
    admin::v1 as pb,
    time::{duration_ms, millis},
};
use tokio::time::Instant;

use super::{held, held_list, held_record, missed};
use crate::{
    Error, Link, Page, Result, Section, Visit,
    browse::SEARCH_TIMEOUT,
    schedule_search, topic_search,
    view::{
        form,
        numbers::count,
        parts::{self, Tone, badge, card, sentence, tile},
        payload::{self, name, preview},
        sorted::{self, Order},
    },
    visit::PAGE_SIZE,
};

/// The number of next times that a page shows.
pub(crate) const NEXT_TIMES: i32 = 5;

/// The title of the column by which lists are sorted at first.
const BY_KEY: &str = "Schedule key";

/// The most topics that are checked for schedules, and those at the same time.
const TOPICS_MAX: usize = 100;
const CHECKS_AT_ONCE: usize = 8;

/// Returns the address of a page or an action for a schedule.
pub(crate) fn address(path: &str, topic: &str, key: &[u8]) -> Link {
    Link::to(path)
        .with("topic", topic)
        .with("schedule-key", key)
}

/// Returns the held records of the parameters `topic` and `schedule-key`. There are several only if the key was sent to several partitions.
pub(crate) async fn find(visit: &Visit) -> Result<Vec<pb::Schedule>> {
    let request = pb::GetScheduleRequest {
        topic: visit.params.required("topic")?,
        schedule_key: visit.params.optional("schedule-key").unwrap_or_default(),
        partitions: visit.params.number("partition")?.into_iter().collect(),
        limit: NEXT_TIMES,
        include_ended: false,
    };
    let found = visit
        .api
        .schedule()
        .get_schedule(request)
        .await?
        .into_inner()
        .schedules;
    if found.is_empty() {
        return Err(Error::not_found(
            "the topic has no schedule with this key; it may have ended, which \"History of a key\" on the page of held records shows",
        ));
    }
    Ok(found)
}

pub(super) async fn list(visit: &Visit) -> Result<Page> {
    let topic = visit.params.word("topic");
    let (title, list) = match list_or_topics(visit, &topic).await {
        Ok((title, list)) => (title, Ok(list)),
        Err(why) => ("Schedules".to_owned(), Err(why)),
    };
    let fields = html! { (form::text(visit, "topic", "Topic", "all topics")) (form::text(visit, "name", "Key contains", "")) (form::text(visit, "schedule-key", "Whole key", "")) };
    let body = html! { (form::filters(visit, &["sort"], &fields)) (card("schedules", &title, &html! {}, list)) };
    let new = Link::to("produce")
        .with("topic", &topic)
        .with("repeat", "0 9 * * MON-FRI")
        .with("zone", visit.times.zone_name());
    Ok(Page::new(Section::Schedules, "Schedules", body)
        .with_buttons(parts::action(visit, "primary", "New schedule", new))
        .live(!topic.is_empty() && !reads_all(visit) && !is_search(visit)))
}

/// Returns whether the user wants another order than that of the API, which is by key.
fn reads_all(visit: &Visit) -> bool {
    !["", BY_KEY].contains(&visit.params.word("sort").as_str())
}

fn is_search(visit: &Visit) -> bool {
    visit.params.has("schedule-key") || visit.params.has("name") && !reads_all(visit)
}

/// Takes a step of the search for a key, in one topic or in all.
async fn search(visit: &Visit, filter: &pb::ScheduleFilter) -> Result<(String, Markup)> {
    let (topics, place) = if filter.topic.is_empty() {
        let topics = held::counts_by_topic(visit, filter).await?.into_iter();
        (
            topics.map(|(name, _)| name).collect(),
            "all topics".to_owned(),
        )
    } else {
        (vec![filter.topic.clone()], name(&filter.topic))
    };
    let (found, step) = topic_search::step::<pb::Schedule>(visit, topics).await?;
    let advice =
        html! { "If it has ended, \"History of a key\" on the page of held records shows that." };
    let list = html! {
        (step.state())
        @if !found.is_empty() { (schedule_table(visit, &found, filter.topic.is_empty())) }
        @else if step.is_final() { (parts::empty("No schedule matches.", &advice)) }
        (step.pager("Next page"))
    };
    Ok((
        format!("{} in {place}", step.title(found.len(), "schedule")),
        list,
    ))
}

/// Returns a table of schedules. That of one topic can be sorted.
fn schedule_table(visit: &Visit, schedules: &[pb::Schedule], has_topics: bool) -> Markup {
    let rows = html! {
        @for schedule in schedules { @if let Some(held) = &schedule.message { tr {
            @let times = schedule.recurrence.clone().unwrap_or_default();
            @if has_topics { td.cut.key { a href=(visit.here().without(&["page"]).with("topic", &held.topic)) { (name(&held.topic)) } } }
            td.cut.half { a href=(address("schedule", &held.topic, &schedule.schedule_key)) { (preview(Some(&schedule.schedule_key))) } }
            td.cut.half { (preview(Some(times.rule.as_bytes()))) " " span.muted { (name(&times.zone)) } }
            td { (state(schedule)) }
            td.nowrap { @if schedule.paused { "–" } @else { (held_list::due(visit, held)) } }
            td.number { (count(schedule.delivered)) }
        } } }
    };
    let (label, mut columns) = (
        "Table of schedules",
        vec![BY_KEY, "Rule", "State", "Next", "#Delivered"],
    );
    if has_topics {
        columns.insert(0, "Topic");
    }
    if has_topics || visit.params.has("schedule-key") {
        return parts::table(label, &columns, &rows);
    }
    Order::new(visit, BY_KEY).table(label, &columns, &rows)
}

/// Keeps a topic unless it is known to have no schedule that the user may see.
async fn if_it_has_schedules(visit: &Visit, topic: (String, i64)) -> Result<Option<(String, i64)>> {
    let filter = pb::ScheduleFilter {
        topic: topic.0.clone(),
        recurring: true,
        ..Default::default()
    };
    match visit
        .api
        .schedule()
        .list_schedules(pb::ListSchedulesRequest {
            filter: Some(filter),
            page_size: 1,
            ..Default::default()
        })
        .await
    {
        Ok(page) => Ok((*page.get_ref() != pb::ListSchedulesResponse::default()).then_some(topic)),
        Err(status) if status.code() == tonic::Code::Unauthenticated => Err(status.into()),
        Err(status) => Ok((status.code() != tonic::Code::PermissionDenied).then_some(topic)),
    }
}

/// Returns a page of the schedules whose keys contain the parameter `name`, and a warning if not all were read.
async fn sorted_page(
    visit: &Visit,
    filter: pb::ScheduleFilter,
    order: &Order<'_>,
) -> Result<(pb::ListSchedulesResponse, Markup)> {
    let mut request = pb::ListSchedulesRequest {
        filter: Some(filter),
        page_size: sorted::LARGE_PAGE,
        ..Default::default()
    };
    let (mut schedules, mut read, began) = (Vec::new(), 0, Instant::now());
    loop {
        let page = visit
            .api
            .schedule()
            .list_schedules(request.clone())
            .await?
            .into_inner();
        read += page.schedules.len();
        schedules.extend(
            page.schedules
                .into_iter()
                .filter(|one| schedule_search::matches(visit, one)),
        );
        request.page_token = page.next_page_token;
        if request.page_token.is_empty()
            || schedules.len() >= sorted::ROWS_MAX
            || began.elapsed() > SEARCH_TIMEOUT
        {
            break;
        }
    }
    let next_page_token = order.cut(&mut schedules, |one, column| match column {
        "Rule" => sorted::text(one.recurrence.as_ref().map_or("", |times| &times.rule)),
        "State" => sorted::number(2 * i32::from(one.problem.is_empty()) + i32::from(!one.paused)),
        "Next" => sorted::number(millis(
            one.message
                .as_ref()
                .and_then(|held| held.deliver_time.as_ref()),
        )),
        "Delivered" => sorted::number(one.delivered),
        _ => sorted::text(&String::from_utf8_lossy(&one.schedule_key)),
    })?;
    Ok((
        pb::ListSchedulesResponse {
            schedules,
            next_page_token,
        },
        html! {
            (sorted::lacks(&request.page_token, read))
            @if !request.page_token.is_empty() { p.padded { a href=(visit.here().without(&["sort", "page"])) { "Show all, in the order of their keys" } } }
        },
    ))
}

async fn list_or_topics(visit: &Visit, topic: &str) -> Result<(String, Markup)> {
    let mut filter = pb::ScheduleFilter {
        topic: topic.to_owned(),
        recurring: true,
        ..Default::default()
    };
    if is_search(visit) {
        return search(visit, &filter).await;
    }
    let next = html! { "Produce a record with the headers " code { "chronos-repeat=@daily" } " and " code { "chronos-schedule-key" } "." };
    let nothing = parts::empty("There is no schedule.", &next);
    if topic.is_empty() {
        let mut topics = held::counts_by_topic(visit, &filter).await?;
        let unchecked = topics.split_off(TOPICS_MAX.min(topics.len())).len();
        let checks: Vec<_> = topics
            .into_iter()
            .map(|topic| if_it_has_schedules(visit, topic))
            .collect();
        let topics: Vec<_> = stream::iter(checks)
            .buffered(CHECKS_AT_ONCE)
            .try_collect()
            .await?;
        match (
            topics.into_iter().flatten().collect::<Vec<_>>().as_slice(),
            unchecked,
        ) {
            ([], 0) => return Ok(("Schedules".into(), nothing)),
            ([(only, _)], 0) => filter.topic.clone_from(only),
            (several, _) => {
                let list = html! {
                    (held::topic_table(visit, several))
                    @if unchecked > 0 { p.padded.muted { (count(unchecked)) " more with fewer held records may have schedules. Enter a name above." } }
                };
                return Ok(("Choose a topic to list its schedules".into(), list));
            }
        }
    }
    let title = format!("Schedules in {}", name(&filter.topic));
    let (order, mut lacks) = (Order::new(visit, BY_KEY), html! {});
    let page = if reads_all(visit) {
        let page;
        (page, lacks) = sorted_page(visit, filter, &order).await?;
        page
    } else {
        let request = pb::ListSchedulesRequest {
            filter: Some(filter),
            page_size: PAGE_SIZE,
            page_token: visit.params.text("page").into(),
        };
        visit
            .api
            .schedule()
            .list_schedules(request)
            .await?
            .into_inner()
    };
    let list = html! {
        (lacks)
        @if page.schedules.is_empty() && page.next_page_token.is_empty() && !reads_all(visit) { (nothing) }
        @else { (schedule_table(visit, &page.schedules, false)) }
        (parts::pager(visit, &page.next_page_token, "Next page"))
    };
    Ok((title, list))
}

fn state(schedule: &pb::Schedule) -> Markup {
    match schedule.recurrence {
        None => badge(Tone::Plain, "one-time"),
        Some(_) if !schedule.problem.is_empty() => badge(Tone::Bad, "failed"),
        Some(_) if schedule.paused => badge(Tone::Warning, "paused"),
        Some(_) => badge(Tone::Good, "active"),
    }
}

/// Returns a list of delivery times.
pub(crate) fn next_times(visit: &Visit, times: &[prost_types::Timestamp]) -> Markup {
    html! { ol.times { @for time in times {
        @let ms = millis(Some(time));
        li { span.weekday { (visit.times.format(ms, "%a")) } (visit.times.show_relative(ms)) }
    } } }
}

async fn tiles(visit: &Visit, schedule: &pb::Schedule) -> Markup {
    let rule = schedule.recurrence.clone().unwrap_or_default();
    let until = rule
        .until_time
        .map(|until| format!("until {}", visit.times.text(millis(Some(&until)))));
    let jitter = rule
        .jitter
        .map(|jitter| format!("jitter up to {}", spoken(duration_ms(&jitter))));
    let most = (rule.count > 0).then(|| format!("of {}", count(rule.count)));
    html! {
        dl.tiles #figures data-live {
            (tile("Rule", html! { code { (name(&rule.rule)) } }, html! { (name(&rule.zone)) @if let Some(jitter) = jitter { @if !rule.zone.is_empty() { ", " } (jitter) } }))
            (tile("State", state(schedule), until.unwrap_or_default()))
            (tile("Delivered", count(schedule.delivered), most.unwrap_or_default()))
            @if schedule.recurrence.is_some() { (missed::tile(visit, schedule, if rule.missed.is_empty() { "latest" } else { &rule.missed }).await) }
        }
    }
}

pub(super) async fn one(visit: &Visit) -> Result<Page> {
    let found = find(visit).await?;
    let schedule = found.first().cloned().unwrap_or_default();
    let held = schedule.message.clone().unwrap_or_default();
    let to = |path| {
        address(path, &held.topic, &schedule.schedule_key).with_number("partition", held.partition)
    };
    let download = held_record::address("download", &held.topic, held.partition, held.schedule_id);
    let header = [
        common::headers::OCCURRENCE_OF.as_bytes(),
        b"=",
        &schedule.schedule_key,
    ]
    .concat();
    let past = Link::to("topic")
        .with("topic", &held.topic)
        .with_number("partition", held.partition)
        .with("header", header);
    let occurrence = html! { a.button.small href=(address("history", &held.topic, &schedule.schedule_key)) { "History" } a.button.small href=(past) { "Past occurrences" } a.button.small href=(held_record::link(&held)) { "Held occurrence" } };
    let title = if schedule.paused {
        "Next times after a resume"
    } else {
        "Next times"
    };
    let body = html! {
        @if found.len() > 1 {
            p.notice.warning {
                "This key is held in several partitions, so each occurrence is delivered several times. Cancel all but one:"
                @for other in found.iter().filter_map(|other| other.message.as_ref()) {
                    " " a href=(to("schedule").with_number("partition", other.partition)) { "partition " (other.partition) }
                }
            }
        }
        @if !schedule.problem.is_empty() { p.notice.bad { (sentence(&schedule.problem)) } }
        (tiles(visit, &schedule).await)
        (card("times", title, &occurrence, Ok(next_times(visit, &schedule.next_times))))
        (payload::record(visit, held.clone(), &download).await)
    };
    let buttons = html! {
        @if schedule.recurrence.is_some() {
            (parts::action(visit, "", "Edit", to("produce").with("source", "schedule")))
            (parts::action(visit, "", "Trigger", to("trigger")))
            @if schedule.paused { (parts::action(visit, "", "Resume", to("resume"))) } @else { (parts::action(visit, "", "Pause", to("pause"))) }
        }
        (parts::action(visit, "danger", "Cancel", to("cancel-schedule")))
    };
    let page = Page::new(
        Section::Schedules,
        &String::from_utf8_lossy(&schedule.schedule_key),
        body,
    );
    Ok(page
        .with_parent(
            &held.topic,
            Link::to("schedules").with("topic", &held.topic),
        )
        .with_buttons(buttons)
        .live(true))
}
