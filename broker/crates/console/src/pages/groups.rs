//! The list of groups, and the lags that lists of groups and of topics show.

use std::cmp::Reverse;

use maud::{Markup, html};
use proto::admin::v1 as pb;

use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::{count, counted, float, short},
        parts::{self, Tone, badge, card, group_link, sentence, table, topic_link},
    },
    visit::{PAGE_SIZE, ROWS},
};

/// The most groups or topics that one row of a list names.
const NAMED_MAX: usize = 3;

/// The lags of some groups or topics. The largest is the first.
#[derive(Debug)]
pub(super) struct Lags(Result<pb::ListGroupLagsResponse>);

impl Lags {
    async fn of(visit: &Visit, request: pb::ListGroupLagsRequest) -> Self {
        let response = visit.api.groups().list_group_lags(request).await;
        Self(response.map_err(Into::into).map(|response| {
            let mut response = response.into_inner();
            response.lags.sort_by_key(|lag| Reverse(lag.lag));
            response
        }))
    }

    pub(super) async fn of_topics(visit: &Visit, topics: Vec<String>) -> Self {
        Self::of(
            visit,
            pb::ListGroupLagsRequest {
                topics,
                ..Default::default()
            },
        )
        .await
    }

    fn all(&self) -> impl Iterator<Item = &pb::GroupLag> {
        self.0.iter().flat_map(|response| &response.lags)
    }

    /// Returns the groups of a topic with their lags.
    pub(super) fn groups_of(&self, topic: &str) -> Markup {
        let lags: Vec<_> = self.all().filter(|lag| lag.topic == topic).collect();
        let more = Link::to("topic").with("topic", topic).with("tab", "groups");
        chips(&lags, |lag| group_link(&lag.group_id), &more)
    }

    /// Says why lags may be wrong or missing.
    pub(super) fn note(&self) -> Markup {
        let note = match &self.0 {
            Err(why) => format!("Lags are not known: {}", sentence(&why.message)),
            Ok(response) if response.incomplete => "Some lags may be too low: a partition has no leader, or there are too many offsets to count.".into(),
            Ok(_) => return html! {},
        };
        html! { p.padded.muted { (note) } }
    }

    /// Returns the groups of one topic.
    pub(super) fn table(&self) -> Result<Markup> {
        let lags = &self.0.as_ref().map_err(Clone::clone)?.lags;
        let rows = html! { @for lag in lags.iter().take(ROWS) { tr { td.wrap { (group_link(&lag.group_id)) } td.number { (count(lag.lag)) } } } };
        Ok(html! {
            @if lags.is_empty() { (parts::empty("No group reads this topic.", &html! { "A group appears when it has committed an offset." })) }
            @else { (table("Groups of the topic", &["Group", "#Lag"], &rows)) }
            @if lags.len() > ROWS { p.padded.muted { (counted(lags.len() - ROWS, "more group")) " with less lag." } }
            (self.note())
        })
    }
}

fn chips(lags: &[&pb::GroupLag], link: impl Fn(&pb::GroupLag) -> Markup, more: &Link) -> Markup {
    html! { div.chips {
        @for lag in lags.iter().take(NAMED_MAX) { span.chip { (link(lag)) b { (short(float(lag.lag))) } } }
        @if lags.len() > NAMED_MAX { a href=(more) { (count(lags.len() - NAMED_MAX)) " more" } }
    } }
}

pub(super) fn state(summary: &pb::GroupSummary) -> Markup {
    let tone = match summary.state.as_str() {
        "Stable" => Tone::Good,
        "Empty" | "Dead" => Tone::Plain,
        _ => Tone::Warning,
    };
    badge(tone, &summary.state)
}

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let kinds = [
        ("", "All"),
        ("classic", "Classic"),
        ("consumer", "Consumer"),
        ("share", "Share (workers)"),
    ];
    let fields = html! { (form::text(visit, "group", "Group id", "")) (form::select(visit, "type", "Type", &kinds)) };
    let body = html! { (form::filters(visit, &[], &fields)) (card("groups", "Consumers and workers", &html! {}, list(visit).await)) };
    Ok(Page::new(Section::Groups, "Groups", body).live(true))
}

async fn list(visit: &Visit) -> Result<Markup> {
    let (params, mut groups) = (&visit.params, visit.api.groups());
    let page = if params.has("group") {
        let found = groups
            .get_group(pb::GetGroupRequest {
                group_id: params.text("group").into(),
            })
            .await?;
        let groups = Vec::from_iter(found.into_inner().group.and_then(|group| group.summary));
        pb::ListGroupsResponse {
            groups,
            next_page_token: String::new(),
        }
    } else {
        let types = Vec::from_iter(params.has("type").then(|| params.word("type")));
        let request = pb::ListGroupsRequest {
            page_size: PAGE_SIZE,
            page_token: params.text("page").into(),
            types,
            ..Default::default()
        };
        groups.list_groups(request).await?.into_inner()
    };
    if page.groups.is_empty() {
        let next = html! { "Start a consumer with a " code { "group.id" } ", or a worker with " code { "chronosctl work" } "." };
        return Ok(parts::empty("There is no group to show.", &next));
    }
    let group_ids = page
        .groups
        .iter()
        .map(|group| group.group_id.clone())
        .collect();
    let lags = Lags::of(
        visit,
        pb::ListGroupLagsRequest {
            group_ids,
            ..Default::default()
        },
    )
    .await;
    let rows = html! {
        @for group in &page.groups { tr {
            @let own: Vec<_> = lags.all().filter(|lag| lag.group_id == group.group_id).collect();
            td.wrap { (group_link(&group.group_id)) }
            td { (group.r#type) }
            td { (state(group)) }
            td.number { (own.iter().map(|lag| lag.lag).reduce(i64::saturating_add).map_or("–".into(), count)) }
            td { (chips(&own, |lag| topic_link(&lag.topic), &Link::to("group").with("group", &group.group_id))) }
        } }
    };
    let columns = ["Group", "Type", "State", "#Lag", "Topics"];
    Ok(
        html! { (table("Table of groups", &columns, &rows)) (lags.note()) (parts::pager(visit, &page.next_page_token, "Next page")) },
    )
}
