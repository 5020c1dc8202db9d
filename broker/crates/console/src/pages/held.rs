//! The timeline of held records, and the list of those that the user has selected.

use std::cmp::Reverse;

use axum::http::StatusCode;
use maud::{Markup, html};
use output::time::span;
use proto::{admin::v1 as pb, time::timestamp};

use super::held_list::{self, nothing};
use crate::{
    Error, Link, Page, Result, Section, Visit,
    held_search::{filter, times_of},
    view::{
        form,
        numbers::{count, counted},
        parts::{self, Tone, badge, card, table},
        payload::name,
        search,
        timeline::{DAY, Timeline, Window},
    },
    visit::ROWS,
};

const SPANS: [&str; 6] = ["1h", "6h", "24h", "7d", "30d", "365d"];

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
        (form::select(visit, "set-aside", "State", &[("", "All"), ("only", "Set aside")]))
        (search::fields(visit, "NAME=VALUE"))
    };
    let body = html! {
        // The timeline counts all records, so it would not fit a search.
        @if !visit.is_search() && !params.has("set-aside") { (card("timeline", "Timeline", &controls, timeline)) }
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
    let history = Link::to("history").with("topic", &topic);
    let buttons = html! {
        @if visit.permissions.allow(&history) { a.button href=(history) { "History of a key" } }
        (parts::action(visit, "", "Undo cancels", Link::to("undo-cancels").with("topic", &topic).with("since", "-10m")))
        (parts::action(visit, "primary", "Produce for later", produce))
    };
    let page = page.with_buttons(buttons).live(!visit.is_search());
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
            // The list of topics has their totals, too. It needs no permission on the cluster.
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
        (table("Topics with held records", &["Topic", "#Held records", "Relative size"], &rows))
        @if topics.len() > ROWS { p.padded.muted { (counted(topics.len() - ROWS, "more topic")) " with fewer records. Enter a name above." } }
    }
}

async fn list(visit: &Visit, mut filter: pb::ScheduleFilter) -> Result<Markup> {
    let without_actions =
        |title: &str, body: Markup| Ok(card("records", title, &html! {}, Ok(body)));

    let topics = counts_by_topic(visit, &filter).await?;
    // The links of a search in one topic name it. One in all topics continues, also if only one is left.
    let continues = filter.topic.is_empty() && visit.params.has(search::start(visit));
    if visit.is_search() && (topics.len() > 1 || continues) {
        let names = topics.into_iter().map(|(name, _)| name).collect();
        return held_list::of_topics(visit, &filter, names).await;
    }
    let held = match topics.as_slice() {
        [] => return without_actions("Records", nothing(visit, &filter)),
        [(topic, held)] => {
            filter.topic.clone_from(topic);
            *held
        }
        several => {
            return without_actions(
                "Choose a topic to list and change its records",
                topic_table(visit, several),
            );
        }
    };
    held_list::list(visit, &filter, held).await
}
