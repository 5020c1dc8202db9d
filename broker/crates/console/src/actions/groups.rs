//! Resets and deletes groups, and redrives their dead letters.

use std::collections::BTreeMap;

use maud::{Markup, html};
use proto::{
    admin::v1::{self as pb, RedriveResult, reset_group_offsets_request::Target},
    time::timestamp,
};
use tonic::Code;

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit, browse,
    command::Command,
    times::utc,
    view::{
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
        @if value == "latest" { p { "The end is taken when you confirm, so records that arrive until then are skipped, too." } }
        @if resets.iter().any(|reset| reset.previous_offset.is_none()) { p { "Partitions in which the group has no offset yet are not counted." } }
        (table("New offsets", &["Topic", "#Partition", "#Now", "#Afterwards", "#Change"], &rows))
    };
    let command = Command::new("group seek")
        .argument(&request.group_id)
        .option(option, &value);
    let command = command
        .options("topic", &request.topics)
        .options("partitions", request.partitions.iter().map(i32::to_string));
    let plan = Plan::new(summary, command, "Reset the offsets", async move {
        let resets = client
            .reset_group_offsets(request)
            .await?
            .into_inner()
            .resets;
        Ok(Done::new(format!(
            "The offsets of {} are reset.",
            counted(resets.len(), "partition")
        )))
    });
    let plan = plan.destructive(true);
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
    let summary = html! {
        p { "This deletes the group " (link) " and its progress in " strong { (counted(group.offsets.len(), "partition")) } "." }
        p { "It has not finished up to " strong { (counted(group.lag, "record")) } ". They stay in their topics, and a new member begins where its settings say." }
    };
    let plan = Plan::new(summary, command, "Delete the group", async move {
        client.delete_group(request).await?;
        Ok(Done::new("The group is deleted.").on(Link::to("groups")))
    });
    Ok(plan.destructive(true))
}

pub(super) async fn redrive(visit: &Visit) -> Result<Plan> {
    let (topic, positions) = (
        visit.params.required("topic")?,
        visit.params.positions("positions")?,
    );
    if !(1..=ROWS).contains(&positions.len()) {
        return Err(Error::invalid(format!(
            "choose 1 to {ROWS} dead letters; chronosctl dlq redrive --all takes more"
        )));
    }
    let (mut sources, mut command) = (
        BTreeMap::<_, Vec<_>>::new(),
        Command::new("dlq redrive").argument(&topic),
    );
    let states = browse::letter_states(&visit.api, &topic).await?;
    for (partition, offset) in positions {
        if states.is_redriven(partition, offset) {
            return Err(Error::invalid(format!(
                "the dead letter {partition}:{offset} is already redriven; chronosctl dlq redrive --again repeats it"
            )));
        }
        let record = browse::record(&visit.api, &topic, partition, offset).await?;
        let source = browse::dead_letter(&record.headers).and_then(|letter| {
            let position = pb::RecordPosition {
                offset: letter.source_offset,
                leader_epoch: letter.leader_epoch?,
                dead_letter_offset: offset,
            };
            Some((
                (
                    letter.group,
                    letter.source_topic,
                    letter.topic_id?,
                    letter.source_partition,
                    partition,
                ),
                position,
            ))
        });
        let foreign = || {
            Error::invalid(format!(
                "the record {partition}:{offset} is not a dead letter that ChronosDB has written"
            ))
        };
        let (source, position) = source.ok_or_else(foreign)?;
        let records = sources.entry(source).or_default();
        if !records.contains(&position) {
            records.push(position);
        }
        command = command.argument(format!("{partition}:{offset}"));
    }
    let all = counted(sources.values().map(Vec::len).sum::<usize>(), "record");
    let summary = html! {
        p { "This delivers " strong { (all) } " again, each only to the group that gave it up, and with all its tries. The dead letters are marked as redriven." }
        ul { @for ((group, topic, _, partition, _), records) in &sources {
            li { (counted(records.len(), "record")) " of " (topic_link(topic)) ", partition " (partition) ", to " (group_link(group)) }
        } }
    };
    let mut client = visit.api.groups();
    Ok(Plan::new(
        summary,
        command,
        &format!("Redrive {all}"),
        async move {
            let (mut results, mut failure) = (Vec::new(), None);
            for ((group_id, source, topic_id, partition, dead_letter_partition), records) in sources
            {
                let request = pb::RedriveRecordsRequest {
                    group_id,
                    topic: source,
                    dead_letter_topic: topic.clone(),
                    dead_letter_partition,
                    again: false,
                    topic_id,
                    partition,
                    records,
                };
                match client.redrive_records(request).await {
                    Ok(response) => results.extend(response.into_inner().results()),
                    // An unknown result matters most.
                    Err(status) if failure.is_none() || status.code() == Code::Unavailable => {
                        failure = Some(Error::from(status));
                    }
                    Err(_) => {}
                }
            }
            let done = redriven(&results);
            match failure {
                None => Ok(Done::new(done)),
                Some(error) => Err(Error::new(
                    error.status,
                    format!("{done} For the others: {}", error.message),
                )),
            }
        },
    ))
}

fn redriven(results: &[RedriveResult]) -> String {
    let kinds = [
        (RedriveResult::Redriven, "Redriven"),
        (RedriveResult::AlreadyRedriven, "Redriven before"),
        (RedriveResult::Unfinished, "Still with their group"),
        (RedriveResult::Removed, "Gone from their topic"),
        (
            RedriveResult::TooMany,
            "Still open, because too many are parked",
        ),
    ];
    let sentences = kinds.into_iter().filter_map(|(kind, text)| {
        let number = results.iter().filter(|result| **result == kind).count();
        (number > 0 || kind == RedriveResult::Redriven)
            .then(|| format!("{text}: {}.", counted(number, "record")))
    });
    sentences.collect::<Vec<_>>().join(" ")
}
