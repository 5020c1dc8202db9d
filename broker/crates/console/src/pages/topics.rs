//! The list of topics, with their sizes, rates and groups.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::groups::Lags;
use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::{bytes, count, per_second},
        parts::{self, Tone, badge, card, topic_link},
        sorted::{self, Order},
    },
    visit::PAGE_SIZE,
};

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let fields = html! {
        (form::text(visit, "name", "Name contains", ""))
        (form::select(visit, "internal", "Internal topics", &[("", "Hide"), ("show", "Show")]))
    };
    let body = html! { (form::filters(visit, &["sort"], &fields)) (card("topics", "Sizes, rates and lags", &html! {}, list(visit).await)) };
    let create = parts::action(visit, "primary", "Create topic", Link::to("create-topic"));
    Ok(Page::new(Section::Topics, "Topics", body)
        .with_buttons(create)
        .live(true))
}

/// Returns the page of the API, or with `reads_all` all topics whose names match.
async fn read(visit: &Visit, reads_all: bool) -> Result<pb::ListTopicsResponse> {
    let (params, mut topics) = (&visit.params, Vec::new());
    let (page_size, page_token) = if reads_all {
        (sorted::LARGE_PAGE, String::new())
    } else {
        (PAGE_SIZE, params.word("page"))
    };
    let mut request = pb::ListTopicsRequest {
        page_size,
        page_token,
        prefix: params.word("prefix"),
        include_internal: params.has("internal"),
        with_rates: true,
    };
    loop {
        let page = visit
            .api
            .topics()
            .list_topics(request.clone())
            .await?
            .into_inner();
        topics.extend(
            page.topics
                .into_iter()
                .filter(|topic| sorted::contains(visit, "name", &topic.name)),
        );
        if !reads_all || page.next_page_token.is_empty() || topics.len() >= sorted::ROWS_MAX {
            return Ok(pb::ListTopicsResponse { topics, ..page });
        }
        request.page_token = page.next_page_token;
    }
}

async fn list(visit: &Visit) -> Result<Markup> {
    let (reads_all, order) = (
        visit.params.has("sort") || visit.params.has("name"),
        Order::new(visit, "Topic"),
    );
    let mut page = read(visit, reads_all).await?;
    if page.topics.is_empty() {
        let next = if visit.params.has("name") {
            "Try a shorter part of the name."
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
    let mut lacks = html! {};
    if reads_all {
        let largest = lags.by_topic();
        lacks = sorted::lacks(&page.next_page_token, page.topics.len());
        page.next_page_token = order.cut(&mut page.topics, |topic, column| match column {
            "Partitions" => sorted::number(topic.partition_count),
            "Replicas" => sorted::number(topic.replication_factor),
            "Size" => sorted::number(topic.bytes),
            "Produced" => sorted::fraction(topic.rates.unwrap_or_default().produced_records),
            "Held" => sorted::number(topic.held),
            "Groups and their lag" => {
                sorted::number(largest.get(topic.name.as_str()).map_or(1, |lag| -lag))
            }
            _ => sorted::text(&topic.name),
        })?;
    }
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
        html! { (lacks) (order.table("Table of topics", &columns, &rows)) (lags.note()) (parts::pager(visit, &page.next_page_token, "Next page")) },
    )
}
