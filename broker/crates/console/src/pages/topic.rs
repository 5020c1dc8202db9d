//! One topic: its figures, and tabs for its records, partitions, groups and settings.

use maud::{Markup, html};
use proto::admin::v1 as pb;

use super::{cluster::replica_badges, groups::Lags, records};
use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        numbers::{bytes, bytes_per_second, count, counted, per_second},
        parts::{self, Tone, badge, card, sentence, table, tile},
        sorted::{self, Order},
    },
};

const TABS: [(&str, &str); 4] = [
    ("", "Records"),
    ("partitions", "Partitions"),
    ("groups", "Groups"),
    ("settings", "Settings"),
];

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let (name, mut topics) = (visit.params.required("topic")?, visit.api.topics());
    let topic = visit.topic(&name).await?;
    // Only lists have rates. The topic is the first one that begins with its name.
    let request = pb::ListTopicsRequest {
        page_size: 1,
        prefix: name.clone(),
        include_internal: true,
        with_rates: true,
        ..Default::default()
    };
    let rates = topics
        .list_topics(request)
        .await?
        .into_inner()
        .topics
        .first()
        .and_then(|topic| topic.rates);
    let rate = |show: fn(pb::Rates) -> String| rates.map_or("–".into(), show);
    let (tab, none) = (visit.params.word("tab"), html! {});
    let content = match tab.as_str() {
        "partitions" => card(
            "partitions",
            "Partitions",
            &none,
            partitions(visit, &name).await,
        ),
        "groups" => card(
            "groups",
            "Groups",
            &none,
            Lags::of_topics(visit, vec![name.clone()]).await.table(),
        ),
        "settings" => card("settings", "Settings", &none, Ok(settings(visit, &topic))),
        _ => records::tab(visit, &name).await,
    };
    let to = |path| Link::to(path).with("topic", &name);
    let tabs = TABS.map(|(value, title)| (title, to("topic").with("tab", value), value == tab));
    let shape = format!(
        "{}, {}",
        counted(topic.partition_count, "partition"),
        counted(topic.replication_factor, "replica")
    );
    let body = html! {
        dl.tiles #figures data-live {
            (tile("Size", bytes(topic.bytes), html! {
                (shape) @if topic.unavailable_partitions > 0 { " " (badge(Tone::Bad, &format!("without {} offline", topic.unavailable_partitions))) }
            }))
            (tile("Produced", rate(|r| per_second(r.produced_records)), rate(|r| bytes_per_second(r.produced_bytes))))
            (tile("Consumed", rate(|r| bytes_per_second(r.consumed_bytes)), "by all consumers"))
            (tile("Held records", count(topic.held), html! { a href=(to("held")) { "Timeline" } " · " a href=(to("schedules")) { "Schedules" } }))
        }
        (parts::choices("tabs", "Parts of the topic", tabs))
        (content)
    };
    let buttons = html! { @if !topic.internal {
        (parts::action(visit, "primary", "Produce", to("produce")))
        (parts::action(visit, "", "Replay", to("replay")))
        (parts::action(visit, "danger", "Delete", to("delete-topic")))
    } };
    // A list of records stands still, unless the user follows the topic.
    let is_live =
        !tab.is_empty() || visit.params.word("order") == "live" && !visit.params.has("resume");
    Ok(Page::new(Section::Topics, &name, body)
        .with_parent("Topics", Link::to("topics"))
        .with_buttons(buttons)
        .live(is_live))
}

async fn partitions(visit: &Visit, topic: &str) -> Result<Markup> {
    let request = pb::ListPartitionsRequest {
        topic: topic.to_owned(),
        page_size: sorted::LARGE_PAGE,
        page_token: visit.params.word("first"),
    };
    let (mut page, order) = (
        visit
            .api
            .topics()
            .list_partitions(request)
            .await?
            .into_inner(),
        Order::new(visit, "Partition"),
    );
    let next = order.cut(&mut page.partitions, |partition, column| {
        sorted::number(match column {
            "Nodes" => partition.leader.into(),
            "First offset" => partition.log_start_offset,
            "End offset" => partition.end_offset,
            "Held" => partition.held,
            "Size" => partition.bytes,
            _ => partition.partition.into(),
        })
    })?;
    let rows = html! {
        @for partition in &page.partitions { tr {
            @let link = Link::to("topic").with("topic", topic).with_number("partition", partition.partition);
            td.nowrap { a href=(link) { "Partition " (partition.partition) } }
            td { (replica_badges(partition.leader, &partition.replicas, &partition.in_sync_replicas)) }
            @if partition.online {
                td.number { (count(partition.log_start_offset)) }
                td.number { (count(partition.end_offset)) }
                td.number { (count(partition.held)) }
                td.number { (bytes(partition.bytes)) }
            } @else {
                td.wrap colspan="4" { (badge(Tone::Bad, "offline")) " " (sentence(&partition.offline_reason)) }
            }
        } }
    };
    let columns = [
        "Partition",
        "Nodes",
        "#First offset",
        "#End offset",
        "#Held",
        "#Size",
    ];
    Ok(
        html! { (order.further(&page.next_page_token)) (order.table("Table of partitions", &columns, &rows)) (parts::pager(visit, &next, "Next page")) },
    )
}

fn settings(visit: &Visit, topic: &pb::Topic) -> Markup {
    if topic.settings.is_empty() {
        return parts::empty(
            "You may not see the settings.",
            &html! { "Ask for the permission DescribeConfigs on this topic." },
        );
    }
    let is_own = |setting: &pb::Setting| setting.source() == pb::SettingSource::Topic;
    let mut settings: Vec<_> = topic.settings.iter().collect();
    settings.sort_by_key(|setting| (!is_own(setting), &setting.name));
    let rows = html! {
        @for setting in settings { tr {
            @let link = Link::to("change-setting").with("topic", &topic.name).with("name", &setting.name).with("value", setting.value());
            td.wrap { code { (setting.name) } div.muted.documentation { (setting.documentation) } }
            td.wrap { (parts::setting_value(&setting.name, setting.value())) @if is_own(setting) { " " (badge(Tone::Good, "set")) } }
            td.number { (parts::action(visit, "small", "Change", link)) }
        } }
    };
    table(
        "Table of settings",
        &["Setting", "Value", "#Actions"],
        &rows,
    )
}
