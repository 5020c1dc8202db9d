//! The parts of the overview that lead to what needs attention: problems, groups that are behind, and open dead letters.

use std::cmp::Reverse;

use futures::future::join_all;
use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{groups::Groups, records};
use crate::{
    Link, Result, Visit, letters,
    view::{
        numbers::count,
        parts::{card, group_link, table, topic_link},
    },
};

const SHOWN_MAX: usize = 5;
/// The most dead-letter topics that are counted, and the prefix that Kafka requires for them by default.
const TOPICS_MAX: i32 = 20;
const PREFIX: &str = "dlq.";

/// Returns the page that says more about a problem.
pub(super) fn page_of(problem: &pb::HealthProblem) -> Link {
    let of_partition = problem
        .subject
        .rsplit_once('-')
        .map_or("", |(topic, _)| topic);
    match problem.reason.as_str() {
        "SET_ASIDE" => Link::to("held")
            .with("topic", &problem.subject)
            .with("set-aside", "only"),
        "OVERDUE" | "DELIVERIES_PAUSED" => Link::to("held").with("topic", of_partition),
        "HELD_TWICE" | "KEYS_MISPLACED" => Link::to("schedules").with("topic", &problem.subject),
        "COPIES_DROPPED" => Link::to("topic")
            .with("topic", &problem.subject)
            .with("tab", "settings"),
        "DEAD_LETTERS_WAIT" | "SHARE_GROUP_FULL" => Link::to("topic")
            .with("topic", of_partition)
            .with("tab", "groups"),
        "REPLAY_JOB_FAILED" | "FORWARD_JOB_WAITS" | "PULL_JOB_WAITS" | "JOB_DEAD_LETTERS" => {
            Link::to("jobs")
        }
        "BACKUP_LATE" | "DAMAGED" | "REFILL_THROTTLED" => Link::to("backups"),
        _ => Link::to("cluster"),
    }
}

pub(super) async fn cards(visit: &Visit) -> Markup {
    let (groups, letters) = futures::join!(behind(visit), dead_letters(visit));
    let all = |link: Link| html! { a.button.small href=(link) { "Show all" } };
    html! { div.pair {
        (card("behind", "Groups furthest behind", &all(Link::to("groups")), groups))
        (card("letters", "Open dead letters", &all(Link::to("topics").with("name", PREFIX)), letters))
    } }
}

/// Returns a table of the names with the largest numbers above 0.
fn largest(
    mut all: Vec<(String, i64)>,
    link: fn(&str) -> Markup,
    [label, first, second]: [&str; 3],
) -> Markup {
    all.retain(|(_, number)| *number > 0);
    all.sort_by_key(|(_, number)| Reverse(*number));
    let rows = html! { @for (name, number) in all.iter().take(SHOWN_MAX) { tr { td.wrap { (link(name)) } td.number { (count(*number)) } } } };
    html! {
        @if all.is_empty() { p.padded.muted { "None was found." } } @else { (table(label, &[first, second], &rows)) }
        @if all.len() > SHOWN_MAX { p.padded.muted { "And " (count(all.len() - SHOWN_MAX)) " more." } }
    }
}

async fn behind(visit: &Visit) -> Result<Markup> {
    let groups = Groups::read(visit).await?;
    let lags = groups
        .all
        .iter()
        .map(|group| (group.group_id.clone(), groups.lag(group).unwrap_or(0)));
    Ok(
        html! { (largest(lags.collect(), group_link, ["Largest lags", "Group", "#Lag"])) (groups.notes) },
    )
}

async fn count_letters(visit: &Visit, topic: String) -> Result<(String, i64)> {
    let offsets = records::readable(visit, &topic, None).await?.all_online()?;
    letters::count_open(visit, &topic, &offsets)
        .await
        .map(|open| (topic, open))
}

async fn dead_letters(visit: &Visit) -> Result<Markup> {
    let request = pb::ListTopicsRequest {
        page_size: TOPICS_MAX,
        prefix: PREFIX.into(),
        ..Default::default()
    };
    let page = visit.api.topics().list_topics(request).await?.into_inner();
    let counts = join_all(
        page.topics
            .into_iter()
            .map(|topic| count_letters(visit, topic.name)),
    )
    .await;
    Ok(html! {
        (largest(counts.into_iter().collect::<Result<_>>()?, topic_link, ["Topics with open dead letters", "Topic", "#Open"]))
        @if !page.next_page_token.is_empty() { p.padded.muted { "Only the first " (TOPICS_MAX) " topics by name are counted." } }
    })
}
