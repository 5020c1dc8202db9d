//! The backup of the cluster, and the replicas that are damaged or being repaired.

use maud::{Markup, html};
use proto::{admin::v1 as pb, time::millis};
use tonic_types::StatusExt;

use crate::{
    Link, Page, Result, Section, Visit,
    view::{
        numbers::counted,
        parts::{self, Tone, badge, card, sentence, table},
        payload::name,
    },
    visit::ROWS,
};

pub(super) async fn page(visit: &Visit) -> Result<Page> {
    let (backup, repairs) = futures::join!(backup(visit), repairs(visit));
    let body = html! { (card("backup", "Backup", &html! {}, backup)) (card("repairs", "Damage and repairs", &html! {}, repairs)) };
    Ok(Page::new(Section::Backups, "Backups and repairs", body).live(true))
}

async fn backup(visit: &Visit) -> Result<Markup> {
    let backup = match visit
        .api
        .maintenance()
        .get_backup(pb::GetBackupRequest {})
        .await
    {
        Err(status)
            if status
                .get_details_error_info()
                .is_some_and(|info| info.reason == "BACKUP_OFF") =>
        {
            return Ok(parts::empty(
                "The cluster has no backup.",
                &html! { "Set " code { "backup.url" } " to a bucket or a folder." },
            ));
        }
        found => found?.into_inner().backup.unwrap_or_default(),
    };
    let row = html! { tr {
        td.wrap { code { (name(&backup.url)) } }
        td.nowrap {
            @if let Some(time) = &backup.point_time { (visit.times.show_relative(millis(Some(time)))) } @else { "none yet" }
            @if backup.late { " " (badge(Tone::Bad, "late")) }
        }
        td.number { (backup.generations.len()) }
        td.number { (parts::action(visit, "small", "Back up now", Link::to("back-up"))) }
    } };
    Ok(html! {
        @if !backup.problem.is_empty() { p.notice.warning { (sentence(&backup.problem)) } }
        (table("State of the backup", &["Place", "Newest complete point", "#Generations", "#Actions"], &row))
    })
}

async fn repairs(visit: &Visit) -> Result<Markup> {
    let mut problems = visit
        .api
        .cluster()
        .get_health(pb::GetHealthRequest {})
        .await?
        .into_inner()
        .problems;
    problems.retain(|problem| {
        [
            "DAMAGED",
            "NOT_IN_SYNC",
            "REFILL_THROTTLED",
            "NODE_LOST",
            "PARTITION_OFFLINE",
        ]
        .contains(&problem.reason.as_str())
    });
    if problems.is_empty() {
        return Ok(parts::empty(
            "No replica is damaged or behind.",
            &html! { "A damaged replica is copied again from another node." },
        ));
    }
    let rows = html! { @for problem in problems.iter().take(ROWS) { tr {
        td { @if let Some(node) = problem.node_id { (node) } }
        td.nowrap { (name(&problem.subject)) }
        td.wrap { (sentence(&problem.message)) }
    } } };
    Ok(html! {
        (table("Table of repairs", &["Node", "Partition", "State"], &rows))
        @if problems.len() > ROWS { p.padded.muted { "And " (counted(problems.len() - ROWS, "more problem")) "." } }
    })
}
