//! The list of topics, with their sizes, rates and groups.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::groups::Lags;
use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::{bytes, count, per_second},
        parts::{self, Tone, badge, card, table, topic_link},
    },
    visit::PAGE_SIZE,
};

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let fields = html! {
        (form::text(visit, "prefix", "Name begins with", ""))
        (form::select(visit, "internal", "Internal topics", &[("", "Hide"), ("show", "Show")]))
    };
    let body = html! { (form::filters(visit, &[], &fields)) (card("topics", "By name", &html! {}, list(visit).await)) };
    let create = parts::action(visit, "primary", "Create topic", Link::to("create-topic"));
    Ok(Page::new(Section::Topics, "Topics", body)
        .with_buttons(create)
        .live(true))
}

async fn list(visit: &Visit) -> Result<Markup> {
    let request = pb::ListTopicsRequest {
        page_size: PAGE_SIZE,
        page_token: visit.params.word("page"),
        prefix: visit.params.word("prefix"),
        include_internal: visit.params.has("internal"),
        with_rates: true,
    };
    let page = visit.api.topics().list_topics(request).await?.into_inner();
    if page.topics.is_empty() {
        let next = if visit.params.has("prefix") {
            "Try a shorter start of the name."
        } else {
            "Create one, or ask for the permission to describe one."
        };
        return Ok(parts::empty(
            "There is no topic to show.",
            &html! { (next) },
        ));
    }
    let lags = Lags::of_topics(
        visit,
        page.topics.iter().map(|topic| topic.name.clone()).collect(),
    )
    .await;
    let rows = html! {
        @for topic in &page.topics { tr {
            td.wrap {
                (topic_link(&topic.name))
                @if topic.unavailable_partitions > 0 { " " (badge(Tone::Bad, &format!("{} offline", topic.unavailable_partitions))) }
            }
            td.number { (count(topic.partition_count)) }
            td.number { (topic.replication_factor) }
            td.number { (bytes(topic.bytes)) }
            td.number { (topic.rates.map_or("–".into(), |rates| per_second(rates.produced_records))) }
            td.number { @if topic.held > 0 { a href=(Link::to("held").with("topic", &topic.name)) { (count(topic.held)) } } @else { "0" } }
            td { (lags.groups_of(&topic.name)) }
        } }
    };
    let columns = [
        "Topic",
        "#Partitions",
        "#Replicas",
        "#Size",
        "#Produced",
        "#Held",
        "Groups and their lag",
    ];
    Ok(
        html! { (table("Table of topics", &columns, &rows)) (lags.note()) (parts::pager(visit, &page.next_page_token, "Next page")) },
    )
}
