//! The list of groups, and the lags that lists of groups and of topics show.

use std::{cmp::Reverse, collections::HashMap};

use maud::{Markup, html};
use proto::admin::v1 as pb;

use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        form,
        numbers::{count, counted, float, short},
        parts::{self, Tone, badge, card, group_link, sentence, table, topic_link},
        sorted::{self, Order},
    },
    visit::ROWS,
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

    fn all(&self) -> impl DoubleEndedIterator<Item = &pb::GroupLag> {
        self.0.iter().flat_map(|response| &response.lags)
    }

    /// Returns the largest lag of each topic.
    pub(super) fn by_topic(&self) -> HashMap<&str, i64> {
        self.all()
            .rev()
            .map(|lag| (lag.topic.as_str(), lag.lag))
            .collect()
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
            Ok(response) if response.incomplete => "Some lags may be too low or missing: a partition has no leader, a coordinator is loading, or there are too many offsets to count.".into(),
            Ok(_) => return html! {},
        };
        html! { p.padded.muted { (note) } }
    }

    /// Returns the groups of one topic.
    pub(super) fn table(&self) -> Result<Markup> {
        let pb::ListGroupLagsResponse { lags, incomplete } =
            self.0.as_ref().map_err(Clone::clone)?;
        let rows = html! { @for lag in lags.iter().take(ROWS) { tr { td.wrap { (group_link(&lag.group_id)) } td.number { (count(lag.lag)) } } } };
        Ok(html! {
            @if !lags.is_empty() { (table("Groups of the topic", &["Group", "#Lag"], &rows)) }
            @else if !*incomplete { (parts::empty("No group reads this topic.", &html! { "A group appears when it has committed an offset." })) }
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
    let fields = html! { (form::text(visit, "group", "Name contains", "")) (form::select(visit, "type", "Type", &kinds)) };
    let body = html! { (form::filters(visit, &["sort"], &fields)) (card("groups", "Consumers and workers", &html! {}, list(visit).await)) };
    Ok(Page::new(Section::Groups, "Groups", body).live(true))
}

/// The groups that the parameters `group` and `type` select, with their lags.
pub(super) struct Groups {
    pub(super) all: Vec<pb::GroupSummary>,
    lags: HashMap<String, Vec<pb::GroupLag>>,
    /// Says what the list lacks.
    pub(super) notes: Markup,
}

impl Groups {
    pub(super) async fn read(visit: &Visit) -> Result<Self> {
        let mut groups = Self {
            all: Vec::new(),
            lags: HashMap::new(),
            notes: html! {},
        };
        let mut request = pb::ListGroupsRequest {
            page_size: sorted::LARGE_PAGE,
            types: Vec::from_iter(visit.params.required("type")),
            ..Default::default()
        };
        loop {
            let mut page = visit
                .api
                .groups()
                .list_groups(request.clone())
                .await?
                .into_inner();
            page.groups
                .retain(|group| sorted::contains(visit, "group", &group.group_id));
            if !page.groups.is_empty() {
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
                for lag in lags.all() {
                    groups
                        .lags
                        .entry(lag.group_id.clone())
                        .or_default()
                        .push(lag.clone());
                }
                if groups.notes.0.is_empty() {
                    groups.notes = lags.note();
                }
            }
            groups.all.extend(page.groups);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() || groups.all.len() >= sorted::ROWS_MAX {
                groups.notes =
                    html! { (groups.notes) (sorted::lacks(&request.page_token, groups.all.len())) };
                return Ok(groups);
            }
        }
    }

    fn lags(&self, group: &pb::GroupSummary) -> impl Iterator<Item = &pb::GroupLag> {
        self.lags.get(&group.group_id).into_iter().flatten()
    }

    pub(super) fn lag(&self, group: &pb::GroupSummary) -> Option<i64> {
        self.lags(group)
            .map(|lag| lag.lag)
            .reduce(i64::saturating_add)
    }
}

async fn list(visit: &Visit) -> Result<Markup> {
    let (mut groups, order) = (Groups::read(visit).await?, Order::new(visit, "-Lag"));
    let mut shown = std::mem::take(&mut groups.all);
    if shown.is_empty() {
        let next = html! { "Start a consumer with a " code { "group.id" } ", or a worker with " code { "chronosctl work" } "." };
        return Ok(parts::empty("There is no group to show.", &next));
    }
    let next = order.cut(&mut shown, |group, column| match column {
        "Type" => sorted::text(&group.r#type),
        "State" => sorted::text(&group.state),
        "Lag" => sorted::number(groups.lag(group).unwrap_or(-1)),
        "Topics" => sorted::text(groups.lags(group).next().map_or("", |lag| &lag.topic)),
        _ => sorted::text(&group.group_id),
    })?;
    let rows = html! {
        @for group in &shown { tr {
            td.wrap { (group_link(&group.group_id)) }
            td { (group.r#type) }
            td { (state(group)) }
            td.number { (groups.lag(group).map_or("–".into(), count)) }
            td { (chips(&groups.lags(group).collect::<Vec<_>>(), |lag| topic_link(&lag.topic), &Link::to("group").with("group", &group.group_id))) }
        } }
    };
    Ok(html! {
        (order.table("Table of groups", &["Group", "Type", "State", "#Lag", "Topics"], &rows))
        p.card-foot.muted { "Lag counts offsets, also those that held records and cancels have taken. The page of a group counts its records." }
        (groups.notes) (parts::pager(visit, &next, "Next page"))
    })
}
