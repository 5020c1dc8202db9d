//! The first page: health, rates, what is due in the next hour, and the nodes.

use maud::{Markup, html};
use output::time::spoken;
use proto::{admin::v1 as pb, time::duration_ms};

use super::{attention, cluster};
use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        numbers::{bytes_per_second, count, counted, per_second},
        parts::{self, Tone, card, sentence, tile},
        payload::name,
        timeline::{self, HOUR, Timeline, Window},
    },
};

const PROBLEMS_MAX: usize = 20;

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let Visit { api, times, .. } = visit;
    let window = Window::new(times.now, HOUR, times);
    let (attention, health, nodes, stats): (_, Result<_>, Result<_>, Result<_>) = futures::join!(
        Box::pin(attention::cards(visit)),
        async {
            Ok(api
                .cluster()
                .get_health(pb::GetHealthRequest {})
                .await?
                .into_inner())
        },
        cluster::nodes(visit),
        async {
            Ok(api
                .schedule()
                .get_schedule_stats(window.request(""))
                .await?
                .into_inner())
        },
    );
    if health
        .as_ref()
        .is_err_and(|why| why.status == axum::http::StatusCode::FORBIDDEN)
    {
        let body = html! {
            p.notice { "Health and rates need the permission Describe on the cluster. Begin with " a href=(Link::to("topics")) { "your topics" } " or their " a href=(Link::to("held")) { "held records" } "." }
            (attention)
        };
        return Ok(Page::new(Section::Overview, "Overview", body).live(true));
    }
    let list = Link::to("held").with("span", "1h");
    let open = html! { a.button.small href=(list) { "Open the timeline" } };
    let timeline = stats.as_ref().map_err(Clone::clone);
    let timeline = timeline.map(|stats| {
        Timeline {
            window,
            stats,
            list,
            selection: None,
            times,
        }
        .draw()
    });
    let body = html! {
        div #health data-live { (health.map_or_else(|why| parts::error(&why), |health| problems(&health))) }
        dl.tiles #figures data-live {
            @if let Ok(stats) = &stats { (held_tiles(stats)) }
            @if let Ok(nodes) = &nodes { (rate_tiles(nodes)) }
        }
        (attention)
        (card("timeline", "Due in the next hour", &open, timeline))
        (card("nodes", "Nodes", &html! {}, nodes.map(|nodes| cluster::node_table(visit, &nodes))))
    };
    let produce = parts::action(visit, "primary", "Produce", Link::to("produce"));
    Ok(Page::new(Section::Overview, "Overview", body)
        .with_buttons(produce)
        .live(true))
}

fn problems(health: &pb::GetHealthResponse) -> Markup {
    let (tone, state, meaning) = match health.status() {
        pb::HealthStatus::Healthy => (Tone::Good, "Healthy", "No node reports a problem."),
        pb::HealthStatus::Degraded => (
            Tone::Warning,
            "Degraded",
            "All requests are served, but look at these problems.",
        ),
        _ => (
            Tone::Bad,
            "Unhealthy",
            "Some records cannot be read or written.",
        ),
    };
    let more = health.problems.len().saturating_sub(PROBLEMS_MAX);
    html! {
        div.notice.(tone.class()) {
            p { strong { (state) } " " (meaning) }
            @if !health.problems.is_empty() {
                ul {
                    @for problem in health.problems.iter().take(PROBLEMS_MAX) {
                        li {
                            a href=(attention::page_of(problem)) { code { (problem.reason) } } " "
                            @if let Some(node) = problem.node_id { "Node " (node) ": " }
                            @if !problem.subject.is_empty() { (name(&problem.subject)) ": " }
                            (sentence(&problem.message))
                        }
                    }
                    @if more > 0 { li { code { "chronosctl cluster health" } " lists " (counted(more, "more problem")) "." } }
                }
            }
        }
    }
}

fn held_tiles(stats: &pb::GetScheduleStatsResponse) -> Markup {
    let soon: i64 = timeline::within(&stats.buckets)
        .iter()
        .map(|bucket| bucket.count)
        .sum();
    let late = |span: Option<prost_types::Duration>| match span.as_ref().map(duration_ms) {
        None => "–".to_owned(),
        Some(0) => "< 1 ms".to_owned(),
        Some(ms @ ..10_000) => format!("{} ms", count(ms)),
        Some(ms) => spoken(ms),
    };
    let remark = match stats.unavailable_partitions {
        0 => format!("{} in the next hour", count(soon)),
        offline => format!("or more: without {}", counted(offline, "offline partition")),
    };
    html! {
        (tile("Held records", count(stats.pending), remark))
        (tile("Overdue", count(stats.overdue), format!("held back by a rate limit: {}", count(stats.limited))))
        (tile("Lateness, p99", late(stats.lateness_p99), format!("median {}", late(stats.lateness_p50))))
    }
}

fn rate_tiles(nodes: &[pb::Node]) -> Markup {
    let rates = nodes.iter().filter_map(|node| node.state.as_ref()?.rates);
    let rates = rates.fold(pb::Rates::default(), |sum, rates| sum + rates);
    html! {
        (tile("Produced", per_second(rates.produced_records), bytes_per_second(rates.produced_bytes)))
        (tile("Delivered", per_second(rates.delivered_records), "held records"))
        (tile("Consumed", bytes_per_second(rates.consumed_bytes), "by all consumers"))
    }
}
