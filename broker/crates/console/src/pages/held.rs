//! The timeline of held records, and the list of those that the user has selected.

use std::cmp::Reverse;

use axum::http::StatusCode;
use maud::{Markup, html};
use output::time::span;
use proto::{
    admin::v1 as pb,
    time::{millis, timestamp},
};
use tokio::time::Instant;

use super::held_record;
use crate::{
    Error, Link, Page, Result, Section, Visit,
    browse::SEARCH_TIMEOUT,
    view::{
        form,
        numbers::{bytes, count, counted},
        parts::{self, Tone, badge, card, table},
        payload::{name, preview},
        timeline::{DAY, Timeline, Window},
    },
    visit::{PAGE_SIZE, ROWS},
};

const SPANS: [&str; 6] = ["1h", "6h", "24h", "7d", "30d", "365d"];

/// Returns the filter that the parameters `topic`, `from`, `to`, `key` and `header` describe.
pub(crate) fn filter(visit: &Visit) -> Result<pb::ScheduleFilter> {
    let Visit { params, times, .. } = visit;
    let (from, to) = (times.read(params, "from")?, times.read(params, "to")?);
    if from.zip(to).is_some_and(|(from, to)| from >= to) {
        return Err(Error::invalid(
            "the end of the time range must be after its start",
        ));
    }
    let header = visit.header_filter();
    if header.as_ref().is_some_and(|header| header.value.is_none()) {
        return Err(Error::invalid("header: write NAME=VALUE"));
    }
    Ok(pb::ScheduleFilter {
        topic: params.word("topic"),
        deliver_after: from.map(timestamp),
        deliver_before: to.map(timestamp),
        key: params.optional("key"),
        header,
        ..Default::default()
    })
}

/// Returns the start and the end of a filter's time range.
pub(crate) fn times_of(filter: &pb::ScheduleFilter) -> [Option<i64>; 2] {
    [filter.deliver_after, filter.deliver_before].map(|at| at.map(|at| millis(Some(&at))))
}

fn window(visit: &Visit) -> Result<Window> {
    let Visit { params, times, .. } = visit;
    let typed = params
        .has("span")
        .then(|| span(&params.word("span")))
        .transpose();
    let typed = typed.map_err(|why| Error::invalid(format!("span: {why}")))?;
    let span = typed.map_or(DAY, |span| {
        i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
    });
    Ok(Window::new(
        times.read(params, "start")?.unwrap_or(times.now),
        span,
        times,
    ))
}

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let Visit {
        api, params, times, ..
    } = visit;
    let (window, filter, topic) = (window(visit)?, filter(visit), params.word("topic"));
    let stats = async {
        Ok(api
            .schedule()
            .get_schedule_stats(window.request(&topic))
            .await?
            .into_inner())
    };
    let (stats, list): (Result<_>, _) =
        futures::join!(stats, async { list(visit, filter.clone()?).await });
    let [from, to] = filter.as_ref().map_or([None; 2], times_of);
    let selection = from
        .or(to)
        .map(|_| from.unwrap_or(0)..to.unwrap_or(i64::MAX));
    let here = visit.here().without(&["page"]);
    let spans = SPANS.map(|span| {
        let is_current = params.word("span") == span || !params.has("span") && span == "24h";
        (
            span,
            here.clone().without(&["start"]).with("span", span),
            is_current && !params.has("start"),
        )
    });
    let zoom = from.zip(to).map(|(from, to)| {
        here.clone()
            .with_number("start", from)
            .with("span", format!("{}ms", to - from))
    });
    let unselected = here.without(&["from", "to"]);
    let controls = html! {
        @if let Some(zoom) = zoom { a.button.small href=(zoom) { "Zoom in" } }
        @if selection.is_some() { a.button.small href=(unselected) { "Clear selection" } }
        (parts::choices("segments", "Span of the timeline", spans))
    };
    let timeline = stats.map(|stats| {
        let timeline = Timeline {
            window,
            stats: &stats,
            list: unselected,
            selection,
            times,
        };
        html! { (timeline.draw()) (totals(&stats)) }
    });
    let fields = html! {
        (form::text(visit, "topic", "Topic", "all topics"))
        (form::time(visit, "from", "Due from"))
        (form::time(visit, "to", "Due before"))
        (form::text(visit, "key", "Key", ""))
        (form::text(visit, "header", "Header", "NAME=VALUE"))
    };
    let body = html! {
        (card("timeline", "Timeline", &controls, timeline))
        (form::filters(visit, &["span", "start"], &fields))
        (list.unwrap_or_else(|why| card("records", "Records", &html! {}, Err(why))))
    };
    let produce = Link::to("produce").with("topic", &topic).with("at", "+1h");
    let page = Page::new(
        Section::Held,
        if topic.is_empty() {
            "Held records"
        } else {
            &topic
        },
        body,
    );
    let page = page
        .with_buttons(parts::action(
            visit,
            "primary",
            "Produce for later",
            produce,
        ))
        .live(true);
    Ok(if topic.is_empty() {
        page
    } else {
        page.with_parent(
            "Held records",
            Link::to("held").with("span", params.word("span")),
        )
    })
}

fn totals(stats: &pb::GetScheduleStatsResponse) -> Markup {
    let later = stats.buckets.last().map_or(0, |bucket| bucket.count);
    let states = [
        (Tone::Bad, stats.overdue, "overdue"),
        (Tone::Warning, stats.limited, "waiting for a limit"),
        (
            Tone::Bad,
            stats.unavailable_partitions.into(),
            if stats.unavailable_partitions == 1 {
                "partition offline"
            } else {
                "partitions offline"
            },
        ),
    ];
    html! {
        div.card-foot {
            span {
                strong { (count(stats.pending)) } " held"
                @if later > 0 { ", " (count(later)) " of them later than this" }
                @for (tone, number, state) in states { @if number > 0 { " " (badge(tone, &format!("{} {state}", count(number)))) } }
            }
            span.muted { "Click a bar, or drag over several, to select their records." }
        }
    }
}

/// Returns the topics that have records in the time range of a filter, with their numbers. The largest is the first.
pub(super) async fn counts_by_topic(
    visit: &Visit,
    filter: &pb::ScheduleFilter,
) -> Result<Vec<(String, i64)>> {
    let [from, to] = times_of(filter);
    let prost_types::Timestamp { seconds, nanos } =
        timestamp(from.zip(to).map_or(1, |(from, to)| to - from));
    let request = pb::GetScheduleStatsRequest {
        topic: filter.topic.clone(),
        buckets: 1,
        bucket_width: Some(prost_types::Duration { seconds, nanos }),
        start_time: Some(timestamp(from.or(to).unwrap_or(0))),
        by_topic: true,
        ..Default::default()
    };
    // The counts are those before the bucket, in it, and behind it.
    let selected = match (from, to) {
        (_, None) => 1..3,
        (None, Some(_)) => 0..1,
        (Some(_), Some(_)) => 1..2,
    };
    let (mut topics, offline): (Vec<_>, _) =
        match visit.api.schedule().get_schedule_stats(request).await {
            Ok(stats) => {
                let sum = |counts: &[i64]| {
                    counts
                        .get(selected.clone())
                        .unwrap_or_default()
                        .iter()
                        .sum()
                };
                let stats = stats.into_inner();
                let topics = stats.topics.into_iter().map(|t| (t.topic, sum(&t.counts)));
                (topics.collect(), stats.unavailable_partitions)
            }
            // The list of topics has their totals, too. It needs no permission on the cluster, and works with earlier releases.
            Err(_) if from.or(to).is_none() => totals_by_topic(visit, &filter.topic).await?,
            Err(status) => return Err(status.into()),
        };
    topics.retain(|(_, count)| *count > 0);
    // A topic that the user has named stays, so that its list says what is wrong with it.
    if topics.is_empty() && !filter.topic.is_empty() {
        topics.push((filter.topic.clone(), 0));
    }
    if topics.is_empty() && offline > 0 {
        let why = format!(
            "the records of {} are not known; the others have none",
            counted(offline, "offline partition")
        );
        return Err(Error::new(StatusCode::SERVICE_UNAVAILABLE, why));
    }
    topics.sort_by_key(|(_, count)| Reverse(*count));
    Ok(topics)
}

/// Returns the number of held records of one topic or of each, and the number of offline partitions.
async fn totals_by_topic(visit: &Visit, only: &str) -> Result<(Vec<(String, i64)>, i32)> {
    let mut request = pb::ListTopicsRequest {
        page_size: if only.is_empty() { 1_000 } else { 1 },
        prefix: only.to_owned(),
        ..Default::default()
    };
    let (mut totals, mut offline) = (Vec::new(), 0);
    loop {
        let page = visit
            .api
            .topics()
            .list_topics(request.clone())
            .await?
            .into_inner();
        for topic in page
            .topics
            .into_iter()
            .filter(|topic| only.is_empty() || topic.name == only)
        {
            offline += topic.unavailable_partitions;
            totals.push((topic.name, topic.held));
        }
        if page.next_page_token.is_empty() || !only.is_empty() {
            return Ok((totals, offline));
        }
        request.page_token = page.next_page_token;
    }
}

/// Returns a table from which the user chooses a topic.
pub(super) fn topic_table(visit: &Visit, topics: &[(String, i64)]) -> Markup {
    let most = topics.first().map_or(1, |(_, count)| *count);
    let rows = html! {
        @for (topic, held) in topics.iter().take(ROWS) { tr {
            td { a href=(visit.here().with("topic", topic)) { (name(topic)) } }
            td.number { (count(*held)) }
            td.share { progress max=(most) value=(held) aria-label="Compared with the largest" {} }
        } }
    };
    html! {
        (table("Topics with held records", &["Topic", "#Held records", "Share"], &rows))
        @if topics.len() > ROWS { p.padded.muted { (counted(topics.len() - ROWS, "more topic")) " with fewer records. Enter a name above." } }
    }
}

async fn list(visit: &Visit, mut filter: pb::ScheduleFilter) -> Result<Markup> {
    let without_actions =
        |title: &str, body: Markup| Ok(card("records", title, &html! {}, Ok(body)));
    let has_search = filter.key.is_some() || filter.header.is_some();
    let held = match counts_by_topic(visit, &filter).await?.as_slice() {
        [] => return without_actions("Records", nothing(visit, &filter)),
        [(topic, held)] => {
            filter.topic.clone_from(topic);
            *held
        }
        several => {
            return without_actions(
                if has_search {
                    "Choose a topic to search; these counts ignore the key and the header"
                } else {
                    "Choose a topic to list and change its records"
                },
                topic_table(visit, several),
            );
        }
    };
    let page = search(visit, &filter, has_search).await?;
    if page.messages.is_empty() && page.next_page_token.is_empty() {
        return without_actions("Records", nothing(visit, &filter));
    }
    // A time such as `+1h` must mean the same on the next page.
    let [from, to] = times_of(&filter).map(|ms| ms.map(|ms| ms.to_string()).unwrap_or_default());
    let with_times = |link: Link| link.with("from", &from).with("to", &to);
    let all = |path: &str| {
        let link = ["key", "header"]
            .into_iter()
            .fold(Link::to(path), |link, name| {
                link.with(name, visit.params.bytes(name))
            });
        with_times(link.with("topic", &filter.topic))
    };
    let paged = Visit {
        link: with_times(visit.here()),
        ..visit.clone()
    };
    let actions = html! {
        (parts::action(visit, "small", "Deliver all now", all("deliver")))
        (parts::action(visit, "small", "Move all", all("move")))
        (parts::action(visit, "small danger", "Cancel all", all("cancel")))
    };
    let body = html! {
        @if page.messages.is_empty() { (parts::empty("No record matches so far.", &html! { "The next page searches further." })) }
        @else { (record_table(visit, &page.messages)) }
        (parts::pager(&paged, &page.next_page_token, "Next page"))
    };
    let title = if has_search {
        "Matching records".to_owned()
    } else {
        counted(held, "record")
    };
    Ok(card(
        "records",
        &format!("{title} in {}", name(&filter.topic)),
        &actions,
        Ok(body),
    ))
}

/// Returns a page. The API filters one page at a time, so a search reads large ones until one has a match.
async fn search(
    visit: &Visit,
    filter: &pb::ScheduleFilter,
    has_search: bool,
) -> Result<pb::ListScheduledMessagesResponse> {
    let deadline = Instant::now() + SEARCH_TIMEOUT;
    let mut request = pb::ListScheduledMessagesRequest {
        filter: Some(filter.clone()),
        page_size: if has_search { 1_000 } else { PAGE_SIZE },
        page_token: visit.params.word("page"),
        with_values: true,
    };
    loop {
        let page = visit
            .api
            .schedule()
            .list_scheduled_messages(request.clone())
            .await?
            .into_inner();
        if page.messages.len() > ROWS && request.page_size > PAGE_SIZE {
            request.page_size = PAGE_SIZE;
        } else if page.messages.is_empty()
            && !page.next_page_token.is_empty()
            && Instant::now() < deadline
        {
            request.page_token = page.next_page_token;
        } else {
            return Ok(page);
        }
    }
}

fn nothing(visit: &Visit, filter: &pb::ScheduleFilter) -> Markup {
    let all = html! { a href=(visit.here().without(&["from", "to", "key", "header", "page"])) { "Show all held records" } "." };
    if filter.key.is_some() || filter.header.is_some() {
        parts::empty(
            "No record matches. Keys and headers must match as a whole.",
            &all,
        )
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
    let rows = html! {
        @for record in records { tr {
            td.nowrap { a href=(held_record::link(record)) { (record.partition) ":" (record.schedule_id) } }
            td.nowrap { (due(visit, record)) @if held_record::repeats(record) { " " (badge(Tone::Plain, "repeats")) } }
            td.cut.key { (preview(record.key.as_deref())) }
            td.cut { @if record.value.is_some() || record.value_bytes == 0 { (preview(record.value.as_deref())) } @else { "…" } }
            td.number { (bytes(record.value_bytes)) }
        } }
    };
    table(
        "Table of held records",
        &["Schedule id", "Due", "Key", "Value", "#Size"],
        &rows,
    )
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
