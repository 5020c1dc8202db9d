//! Resets, pauses and deletes groups, and retries their records.

use maud::{Markup, html};
use proto::{
    admin::v1::{self as pb, reset_group_offsets_request::Target},
    time::timestamp,
};

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit,
    command::Command,
    link::positions,
    times::utc,
    view::{
        comparison::Comparison,
        form,
        numbers::{count, counted},
        parts::{group_link, table, topic_link},
    },
    visit::ROWS,
};

pub(super) fn reset_form(visit: &Visit) -> Markup {
    let places = [
        ("earliest", "The start"),
        ("latest", "The end"),
        ("time", "A time"),
        ("offset", "An offset"),
        ("shift", "Forward or back by offsets"),
    ];
    html! {
        p { "Stop all members of " (group_link(&visit.params.text("group"))) " first." }
        div.row { (form::select(visit, "place", "Move to", &places)) (form::text(visit, "at", "Time or number", "-1h, 2027-01-31 09:00, or 500")) }
        div.row { (form::text(visit, "topic", "Topic", "all of the group")) (form::text(visit, "partition", "Partition", "all")) }
    }
}

/// Returns the new position, and the option of `chronosctl group seek` for it with its value.
fn target(visit: &Visit) -> Result<(Target, &'static str, String)> {
    let params = &visit.params;
    let place = params.word("place");
    let missing = || Error::invalid("enter the time or the number");
    let number = || params.number::<i64>("at")?.ok_or_else(missing);
    Ok(match place.as_str() {
        "time" => {
            let ms = visit.times.read(params, "at")?.ok_or_else(missing)?;
            (Target::Time(timestamp(ms)), "to-time", utc(ms))
        }
        "offset" if number()? < 0 => return Err(Error::invalid("an offset cannot be negative")),
        "offset" => (Target::Offset(number()?), "to", number()?.to_string()),
        "shift" => (Target::Shift(number()?), "shift", number()?.to_string()),
        _ if params.has("at") => {
            return Err(Error::invalid(
                "the start and the end take no time or number; remove it, or choose what it means",
            ));
        }
        "earliest" => (Target::Place(pb::GroupPlace::Start.into()), "to", place),
        "latest" => (Target::Place(pb::GroupPlace::End.into()), "to", place),
        _ => return Err(Error::invalid("choose where the group moves to")),
    })
}

pub(super) async fn reset(visit: &Visit) -> Result<Plan> {
    let (params, mut client) = (&visit.params, visit.api.groups());
    let (target, option, value) = target(visit)?;
    let request = pb::ResetGroupOffsetsRequest {
        group_id: params.text("group").into(),
        topics: Vec::from_iter(params.has("topic").then(|| params.word("topic"))),
        partitions: Vec::from_iter(params.number("partition")?),
        target: Some(target),
        ..Default::default()
    };
    let preview = client
        .reset_group_offsets(pb::ResetGroupOffsetsRequest {
            dry_run: true,
            ..request.clone()
        })
        .await?;
    let resets = preview.into_inner().resets;
    let change = |reset: &pb::OffsetReset| {
        reset
            .previous_offset
            .map_or(0, |before| reset.offset.saturating_sub(before))
    };
    let sum = |sign: i64| {
        resets
            .iter()
            .map(|reset| change(reset).saturating_mul(sign).max(0))
            .fold(0, i64::saturating_add)
    };
    let rows = html! { @for reset in resets.iter().take(ROWS) { tr {
        td.wrap { (topic_link(&reset.topic)) }
        td.number { (reset.partition) }
        td.number { (reset.previous_offset.map_or("–".into(), count)) }
        td.number { (count(reset.offset)) }
        td.number { @if change(reset) > 0 { "+" } (count(change(reset))) }
    } } };
    let summary = html! {
        p {
            "In " (counted(resets.len(), "partition")) ", the group " (group_link(&request.group_id))
            " reads up to " strong { (counted(sum(-1), "record")) } " again, and skips up to " strong { (counted(sum(1), "record")) } "."
        }
        @if resets.iter().any(|reset| reset.previous_offset.is_none()) { p { "Partitions in which the group has no offset yet are not counted." } }
        (table("New offsets", &["Topic", "#Partition", "#Now", "#Afterwards", "#Change"], &rows))
    };
    let command = Command::new("group seek")
        .argument(&request.group_id)
        .option(option, &value);
    let command = command
        .options("topic", &request.topics)
        .options("partitions", request.partitions.iter().map(i32::to_string));
    let shown: Vec<_> = resets
        .iter()
        .map(|reset| (&reset.topic, reset.partition, reset.offset))
        .collect();
    let (shown, reviewed) = (serde_json::json!(shown).to_string(), params.word("resets"));
    let is_unchanged = shown == reviewed;
    let plan = Plan::new(summary, command, "Reset the offsets", async move {
        let resets: Vec<(String, i32, i64)> = serde_json::from_str(&reviewed)
            .map_err(|_| Error::invalid("the form is damaged; review the action again"))?;
        let done = Done::new(format!(
            "The offsets of {} are reset.",
            counted(resets.len(), "partition")
        ));
        if is_unchanged {
            client.reset_group_offsets(request).await?;
            return Ok(done);
        }
        // Records that have arrived since the review are not skipped.
        for (number, (topic, partition, offset)) in resets.into_iter().enumerate() {
            let one = pb::ResetGroupOffsetsRequest {
                topics: vec![topic],
                partitions: vec![partition],
                target: Some(Target::Offset(offset)),
                ..request.clone()
            };
            client
                .reset_group_offsets(one)
                .await
                .map_err(|status| Error::after(number, "reset partition", status))?;
        }
        Ok(done)
    });
    let plan = plan.destructive(true).pin("resets", shown);
    Ok(if option == "to-time" {
        plan.pin("at", value)
    } else {
        plan
    })
}

pub(super) async fn delete(visit: &Visit) -> Result<Plan> {
    let (group_id, mut client) = (visit.params.text("group").into_owned(), visit.api.groups());
    let request = pb::DeleteGroupRequest {
        group_id: group_id.clone(),
        ..Default::default()
    };
    client
        .delete_group(pb::DeleteGroupRequest {
            validate_only: true,
            ..request.clone()
        })
        .await?;
    let (command, link) = (
        Command::new("group delete").argument(&group_id),
        group_link(&group_id),
    );
    let group = client
        .get_group(pb::GetGroupRequest { group_id })
        .await?
        .into_inner()
        .group
        .unwrap_or_default();
    let progress = || {
        group
            .offsets
            .iter()
            .filter_map(|offset| offset.share.as_ref())
    };
    let waiting: i64 = progress().map(|share| share.waiting_records).sum();
    let unsent: i64 = progress().map(|share| share.unsent_dead_letters).sum();
    let summary = html! {
        p { "This deletes the group " (link) " and its progress in " strong { (counted(group.offsets.len(), "partition")) } "." }
        p { "It has not finished up to " strong { (counted(group.lag, "record")) } ". They stay in their topics, and a new member begins where its settings say." }
        @if progress().next().is_some() { p.notice.warning {
            "Retention no longer keeps them. The group discards " (counted(unsent, "unsent dead letter")) ", and the next tries of " (counted(waiting, "waiting record")) ". "
            "Dead letters that were redriven and are not finished stay marked as redriven; " code { "chronosctl dlq redrive --again" } " repeats them."
        } }
    };
    let plan = Plan::new(summary, command, "Delete the group", async move {
        client.delete_group(request).await?;
        Ok(Done::new("The group is deleted.").on(Link::to("groups")))
    });
    Ok(plan.destructive(true))
}

pub(super) async fn set_paused(visit: &Visit, pauses: bool) -> Result<Plan> {
    let (group_id, mut client) = (visit.params.text("group").into_owned(), visit.api.groups());
    let request = pb::GetGroupRequest {
        group_id: group_id.clone(),
    };
    let group = client
        .get_group(request)
        .await?
        .into_inner()
        .group
        .unwrap_or_default();
    let mut comparison = Comparison::default();
    let state = |is_paused| html! { @if is_paused { "paused" } @else { "gets records" } };
    comparison.row("State", state(group.paused), state(pauses));
    let summary = html! {
        p {
            "The group " (group_link(&group_id)) " has " (counted(group.members.len(), "member")) ", and has not finished up to " strong { (counted(group.lag, "record")) } ". "
            @if pauses { "Its members can finish those that they have. The others wait until the group is resumed." }
        }
        (comparison.table())
    };
    let (name, button) = if pauses {
        ("group pause", "Pause the group")
    } else {
        ("group resume", "Resume the group")
    };
    let command = Command::new(name).argument(&group_id);
    Ok(Plan::new(summary, command, button, async move {
        let was_paused = if pauses {
            let response = client
                .pause_group(pb::PauseGroupRequest { group_id })
                .await?;
            response.get_ref().was_paused
        } else {
            let response = client
                .resume_group(pb::ResumeGroupRequest { group_id })
                .await?;
            response.get_ref().was_paused
        };
        Ok(Done::new(match (was_paused, pauses) {
            (false, true) => "The group is paused.",
            (true, false) => "The group is resumed.",
            (true, true) => "The group was paused already.",
            (false, false) => "The group was not paused.",
        }))
    }))
}

pub(super) async fn retry(visit: &Visit) -> Result<Plan> {
    let (params, mut client) = (&visit.params, visit.api.groups());
    let request = pb::RetryRecordRequest {
        group_id: params.text("group").into(),
        topic: params.required("topic")?,
        partition: params.required_number("partition")?,
        offset: params.required_number("offset")?,
    };
    let position = positions([(request.partition, request.offset)]);
    let summary = html! { p { "This ends the wait of the record " (position) " of " (topic_link(&request.topic)) " in the group " (group_link(&request.group_id)) "." } };
    let command = Command::new("group retry")
        .argument(&request.group_id)
        .argument(&request.topic)
        .argument(position);
    Ok(Plan::new(summary, command, "Try it now", async move {
        client.retry_record(request).await?;
        Ok(Done::new("The record is ready for its next try."))
    }))
}
