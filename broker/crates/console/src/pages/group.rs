//! One group: how far it is behind, its members, and for a share group its retries and dead letters.

use futures::{StreamExt, stream};
use maud::{Markup, html};
use output::time::spoken;
use proto::{admin::v1 as pb, time::millis};

use super::{groups, record, records};
use crate::{
    Link, Page, Result, Section, Visit,
    browse::{self, Row, Search},
    letters::{self, GROUP_HEADER},
    view::{
        numbers::{count, counted},
        parts::{self, card, sentence, table, tile, topic_link},
        payload::name,
        sorted::{self, Order},
    },
    visit::ROWS,
};

/// The number of partitions whose next record is read at the same time.
const READS_MAX: usize = 8;
const LETTERS_MAX: usize = 10;

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let id = visit.params.text("group").into_owned();
    let found = visit
        .api
        .groups()
        .get_group(pb::GetGroupRequest {
            group_id: id.clone(),
        })
        .await?;
    let group = found.into_inner().group.unwrap_or_default();
    let summary = group.summary.clone().unwrap_or_default();
    let is_share = summary.r#type == "share";
    let (mut shown, order) = (group.offsets.clone(), Order::new(visit, "-Lag"));
    let next = order.cut(&mut shown, |offset, column| {
        sort_key(&group, offset, column)
    })?;
    let records: Option<i64> = group.offsets.iter().map(|offset| offset.lag_records).sum();
    let reads: Vec<_> = shown
        .iter()
        .map(|offset| time_behind(visit, offset))
        .collect();
    let behind: Vec<_> = stream::iter(reads).buffered(READS_MAX).collect().await;
    let waiting: i64 = group
        .offsets
        .iter()
        .filter_map(|offset| Some(offset.share.as_ref()?.waiting_records))
        .sum();
    let is_lag_known = group.offsets.iter().all(|offset| offset.lag.is_some());

    let offsets = html! {
        @if shown.is_empty() { (parts::empty("The group has no offsets.", &html! { "They appear when a member has read and committed records." })) }
        @else { (offset_table(visit, (&group, &order), &shown, &behind, is_share)) }
        (parts::pager(visit, &next, "Next page"))
    };
    let letters = if is_share {
        dead_letters(visit, &id, &group.dead_letter_topic).await
    } else {
        html! {}
    };
    let body = html! {
        dl.tiles #figures data-live {
            (tile("State", if group.paused { parts::badge(parts::Tone::Warning, "Paused") } else { groups::state(&summary) }, format!("{} group, {}", summary.r#type, counted(group.members.len(), "member"))))
            (tile("Lag", count(group.lag), html! { @if !is_lag_known { "or more: a partition is offline" } @else { "in offsets" @if let Some(records) = records { ", " (counted(records, "record")) } } }))
            (tile("Time behind", behind.iter().flatten().max().map_or("–".into(), |ms| spoken(*ms)), "the most in the partitions below"))
            @if is_share { (tile("Waiting", count(waiting), "for a retry or their key")) }
        }
        @if group.paused { p.notice.warning { "The group gets no records until it is resumed." } }
        (card("offsets", "Partitions", &html! {}, Ok(offsets)))
        (letters)
        (card("members", "Members", &html! {}, Ok(members(&group.members))))
    };
    let to = |path| Link::to(path).with("group", &id);
    let buttons = html! {
        @if !is_share { (parts::action(visit, "", "Reset offsets", to("reset-offsets"))) }
        @else if group.paused { (parts::action(visit, "", "Resume", to("resume-group"))) }
        @else { (parts::action(visit, "", "Pause", to("pause-group"))) }
        (parts::action(visit, "danger", "Delete", to("delete-group")))
    };
    Ok(Page::new(Section::Groups, &id, body)
        .with_parent("Groups", Link::to("groups"))
        .with_buttons(buttons)
        .live(true))
}

/// Returns the client that reads a partition.
fn member_of(group: &pb::Group, offset: &pb::GroupOffset) -> String {
    let has = |own: &pb::AssignedPartitions| {
        own.topic == offset.topic && own.partitions.contains(&offset.partition)
    };
    let member = group
        .members
        .iter()
        .find(|member| member.assignment.iter().any(has));
    member.map_or("–".into(), |member| {
        format!("{} {}", member.client_id, member.client_host)
    })
}

fn sort_key(group: &pb::Group, offset: &pb::GroupOffset, column: &str) -> sorted::Key {
    let share = offset.share.clone().unwrap_or_default();
    match column {
        "Partition" => sorted::number(offset.partition),
        "Next offset" => sorted::number(offset.committed_offset),
        "Lag" => sorted::number(offset.lag()),
        "Member" => sorted::text(&member_of(group, offset)),
        "Failed tries" => sorted::number(share.oldest_failed_tries),
        "Waiting" => sorted::number(share.waiting_records),
        "Next try" => sorted::number(millis(share.next_try_time.as_ref())),
        _ => sorted::text(&offset.topic),
    }
}

/// Returns the age of the record that a group reads next; `None` if there is none, or if the user may not read it.
async fn time_behind(visit: &Visit, offset: &pb::GroupOffset) -> Option<i64> {
    let unread = offset.committed_offset..offset.end_offset.filter(|_| offset.lag() > 0)?;
    let next = browse::first_record(&visit.api, &offset.topic, offset.partition, unread).await;
    Some(
        visit
            .times
            .now
            .saturating_sub(millis(next.ok()??.time.as_ref()))
            .max(0),
    )
}

fn offset_table(
    visit: &Visit,
    (group, order): (&pb::Group, &Order<'_>),
    offsets: &[pb::GroupOffset],
    behind: &[Option<i64>],
    is_share: bool,
) -> Markup {
    let rows = html! {
        @for (offset, behind) in offsets.iter().zip(behind) { tr {
            @let next = record::address("topic", &offset.topic, offset.partition, offset.committed_offset);
            td.wrap { (topic_link(&offset.topic)) }
            td.number { (offset.partition) }
            td.number { a href=(next) { (count(offset.committed_offset)) } }
            td.number { (offset.lag.map_or("–".into(), count)) }
            td.number { (behind.map_or("–".into(), spoken)) }
            @if !is_share { td.wrap { (name(&member_of(group, offset))) } }
            @if let Some(share) = &offset.share {
                td.number { (count(share.oldest_failed_tries)) }
                @let records = Link::to("group-records").with("group", visit.params.bytes("group")).with("topic", &offset.topic).with_number("partition", offset.partition);
                td.number { a href=(records) title="Show the unfinished records" { (count(share.waiting_records)) } }
                td.nowrap {
                    @if let Some(next) = &share.next_try_time { (visit.times.show_relative(millis(Some(next)))) } @else { "–" }
                    @if !share.problem.is_empty() {
                        p.notice.bad.wrap { @if share.unsent_dead_letters > 0 { (counted(share.unsent_dead_letters, "unsent dead letter")) ". " } (sentence(&share.problem)) }
                    }
                }
            }
        } }
    };
    let mut columns = vec![
        "Topic",
        "#Partition",
        "#Next offset",
        "#Lag",
        "#Time behind!",
    ];
    if is_share {
        columns.extend(["#Failed tries", "#Waiting", "Next try"]);
    } else {
        columns.push("Member");
    }
    order.table("Offsets of the group", &columns, &rows)
}

fn members(members: &[pb::GroupMember]) -> Markup {
    if members.is_empty() {
        return parts::empty(
            "The group has no members.",
            &html! { "Start a consumer or a worker with this group id." },
        );
    }
    let rows = html! {
        @for member in members.iter().take(ROWS) { tr {
            td.cut.half { (name(&member.client_id)) }
            td.nowrap { (name(&member.client_host)) }
            td.cut { code { (name(member.instance_id.as_ref().unwrap_or(&member.member_id))) } }
            td.number { (count(member.assignment.iter().map(|topic| topic.partitions.len()).sum::<usize>())) }
        } }
    };
    html! {
        (table("Members of the group", &["Client id", "Host", "Member id", "#Partitions"], &rows))
        @if members.len() > ROWS { p.padded.muted { code { "chronosctl group describe" } " lists " (counted(members.len() - ROWS, "more member")) "." } }
    }
}

async fn newest_letters(visit: &Visit, group: &str, topic: &str) -> Result<(Vec<Row>, Markup)> {
    let readable = records::readable(visit, topic, None).await?;
    let mut search = Search::new(readable.offsets.clone(), true);
    search.without = browse::letter_states(&visit.api, topic).await?;
    let is_complete = search
        .run(visit, topic, Some(letters::of_group(group)))
        .await?;
    let open = letters::count_open(visit, topic, &readable.offsets).await?;
    search.rows.truncate(LETTERS_MAX);
    let warnings = html! {
        @if open > 0 { p.padded.muted { (topic_link(topic)) " has " (counted(open, "open dead letter")) " of all its groups." } }
        (readable.warnings())
        @if !is_complete { p.notice.warning { "The search has run out of time. " em { "Show all" } " searches further." } }
    };
    Ok((search.rows, warnings))
}

async fn dead_letters(visit: &Visit, group: &str, topic: &str) -> Markup {
    if topic.is_empty() {
        let next = html! {
            code { "chronosctl group setup --dead-letter-topic" } " keeps the records that the group gives up. "
            "To see that setting, you need DescribeConfigs on the group."
        };
        return card(
            "letters",
            "Dead letters",
            &html! {},
            Ok(parts::empty(
                "No dead-letter topic is set, or you may not see it.",
                &next,
            )),
        );
    }
    let rows = newest_letters(visit, group, topic).await;
    let all = Link::to("topic")
        .with("topic", topic)
        .with("header", format!("{GROUP_HEADER}={group}"));
    let buttons = html! {
        @if let Ok((rows, _)) = &rows { (records::redrive_all(visit, topic, group, rows)) }
        a.button.small href=(all) { "Show all" }
    };
    let next = html! { "Records that fail all their tries go to " (topic_link(topic)) "." };
    let list = rows.map(|(rows, warnings)| html! {
        (warnings)
        @if rows.is_empty() { (parts::empty("No open dead letter was found.", &next)) } @else { (records::record_table(visit, topic, &rows)) }
    });
    card("letters", "Newest open dead letters", &buttons, list)
}
