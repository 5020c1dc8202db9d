//! Cancels, moves and delivers held records: one by its id, or all that match the filter of the timeline.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, stream};
use maud::{Markup, html};
use proto::{
    admin::v1 as pb,
    time::{millis, timestamp},
};
use tokio::time::sleep;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::plan::{Done, Plan};
use crate::{
    Api, Error, Params, Result, Visit,
    command::Command,
    link::positions,
    pages::{held, held_record},
    times::utc,
    view::{
        form,
        numbers::{count, counted},
        parts::topic_link,
        payload::preview,
    },
};

/// The most records that one action moves. Each takes a call, and stays in the node's memory until it is delivered.
const MOVES_MAX: usize = 10_000;
const CALLS_AT_ONCE: usize = 64;

/// A record of a selection.
struct Selected {
    id: i64,
    name: String,
    due: i64,
}

impl From<&pb::ScheduledMessage> for Selected {
    fn from(record: &pb::ScheduledMessage) -> Self {
        Self {
            id: record.schedule_id,
            name: record.name.clone(),
            due: millis(record.deliver_time.as_ref()),
        }
    }
}

/// Records by partition, in due order.
type Selection = BTreeMap<i32, Vec<Selected>>;

/// Returns the highest schedule id of each partition.
fn newest(selection: &Selection) -> impl Iterator<Item = (i32, i64)> {
    let highest = |records: &[Selected]| records.iter().map(|record| record.id).max();
    selection
        .iter()
        .filter_map(move |(partition, records)| Some((*partition, highest(records)?)))
}

/// Refuses a confirmation if the selection has records that its review did not have.
fn check_reviewed(params: &Params, selection: &Selection) -> Result<()> {
    let Some(reviewed) = params.number::<usize>("reviewed")? else {
        return Ok(());
    };
    let known: BTreeMap<_, _> = params.positions("newest")?.into_iter().collect();
    let has_new = newest(selection).any(|(partition, id)| known.get(&partition) < Some(&id));
    if !has_new && len(selection) <= reviewed {
        return Ok(());
    }
    let now = counted(len(selection), "record");
    Err(Error::invalid(format!(
        "the selection has {now} now, some of which were not in the review; review it again"
    )))
}

fn len(selection: &Selection) -> usize {
    selection.values().map(Vec::len).sum()
}

fn command_for_one(name: &'static str, record: &pb::ScheduledMessage) -> Command {
    let command = Command::new(name).argument(record.schedule_id.to_string());
    command
        .option("topic", &record.topic)
        .option("partition", record.partition.to_string())
}

fn command_for_filter(name: &'static str, filter: &pb::ScheduleFilter) -> Command {
    let [from, to] = held::times_of(filter);
    let command = Command::new(name)
        .option("topic", &filter.topic)
        .options("after", from.map(utc))
        .options("before", to.map(utc));
    command.options("key", &filter.key).headers(&filter.header)
}

fn describe_one(visit: &Visit, record: &pb::ScheduledMessage) -> Markup {
    html! {
        strong { "1 record" } " of " (topic_link(&record.topic))
        @if let Some(key) = &record.key { " with the key " (preview(Some(key))) }
        ", due " (visit.times.show(millis(record.deliver_time.as_ref())))
    }
}

fn describe_filter(
    visit: &Visit,
    filter: &pb::ScheduleFilter,
    records: impl TryInto<i64>,
) -> Markup {
    let [from, to] = held::times_of(filter);
    html! {
        strong { (counted(records, "record")) } " of " (topic_link(&filter.topic))
        @if let Some(key) = &filter.key { " with the key " (preview(Some(key))) }
        @if let Some(header) = &filter.header { " with the header " (preview(Some(header.key.as_bytes()))) " = " (preview(header.value.as_deref())) }
        @if let Some(from) = from { ", due from " (visit.times.show(from)) }
        @if let Some(to) = to { @if from.is_some() { " until" } @else { ", due" } " before " (visit.times.show(to)) }
    }
}

pub(super) async fn cancel(visit: &Visit) -> Result<Plan> {
    let plan = if visit.params.has("id") {
        cancel_one(visit).await
    } else {
        cancel_all(visit).await
    };
    Ok(plan?.destructive(true))
}

async fn cancel_one(visit: &Visit) -> Result<Plan> {
    let record = held_record::find(visit).await??;
    let summary = html! {
        p { "This cancels " (describe_one(visit, &record)) ". It will never be delivered." }
        @if held_record::repeats(&record) { p.notice.warning { "The record is an occurrence of a schedule, so the whole schedule ends." } }
    };
    let (command, mut client) = (
        command_for_one("schedule cancel", &record),
        visit.api.schedule(),
    );
    Ok(Plan::new(summary, command, "Cancel 1 record", async move {
        let pb::ScheduledMessage {
            topic,
            partition,
            schedule_id,
            ..
        } = record;
        let request = pb::CancelScheduledMessagesRequest {
            topic,
            partition,
            schedule_ids: vec![schedule_id],
            request_id: String::new(),
        };
        let outcomes = client
            .cancel_scheduled_messages(request)
            .await?
            .into_inner()
            .outcomes;
        match outcomes.first().map(pb::CancelOutcome::result) {
            Some(pb::CancelResult::Cancelled) => Ok(Done::new("The record is cancelled.")),
            Some(pb::CancelResult::AlreadyDelivered) => {
                Err(Error::invalid("the record was delivered meanwhile"))
            }
            _ => Err(Error::not_found("the record is not held any more")),
        }
    }))
}

async fn cancel_all(visit: &Visit) -> Result<Plan> {
    let filter = held::filter(visit)?;
    let request = |dry_run| pb::BatchCancelScheduledMessagesRequest {
        filter: Some(filter.clone()),
        dry_run,
        request_id: String::new(),
    };
    let (request, dry_run, mut client) = (request(false), request(true), visit.api.schedule());
    let found = client
        .batch_cancel_scheduled_messages(dry_run)
        .await?
        .into_inner();
    let summary = html! {
        p { "This cancels " (describe_filter(visit, &filter, found.matched)) ". They will never be delivered." }
        p.muted { "Records that match when you confirm are cancelled, also if they have arrived since this count." }
        @if found.kept_schedules > 0 { p { "It keeps " (counted(found.kept_schedules, "schedule")) ". Cancel those on their own pages." } }
    };
    let command = command_for_filter("schedule cancel", &filter).flag("all");
    Ok(Plan::new(
        summary,
        command,
        &format!("Cancel {}", counted(found.matched, "record")),
        async move {
            let done = client
                .batch_cancel_scheduled_messages(request)
                .await?
                .into_inner();
            Ok(Done::new(format!(
                "Cancelled {}.",
                counted(done.cancelled, "record")
            )))
        },
    ))
}

pub(super) fn move_form(visit: &Visit) -> Markup {
    form::time(visit, "at", "New delivery time")
}

pub(super) async fn move_to(visit: &Visit) -> Result<Plan> {
    let at = visit.times.read(&visit.params, "at")?;
    let at = at.ok_or_else(|| Error::invalid("enter the new delivery time"))?;
    Ok(reschedule(visit, Some(at)).await?.pin("at", at.to_string()))
}

pub(super) async fn deliver(visit: &Visit) -> Result<Plan> {
    reschedule(visit, None).await
}

/// Plans to move records to a time, or to deliver them now.
async fn reschedule(visit: &Visit, at: Option<i64>) -> Result<Plan> {
    let (name, verb) = if at.is_some() {
        ("schedule reschedule", "Move")
    } else {
        ("schedule fire", "Deliver")
    };
    let time = at.map(utc);
    let mut note = html! {};
    let (selection, described, command) = if visit.params.has("id") {
        let record = held_record::find(visit).await??;
        if held_record::repeats(&record) {
            note = html! { p.notice.warning { "The record is an occurrence of a schedule. It is delivered only once, and later occurrences wait for it." } };
        }
        if !record.set_aside_reason.is_empty() {
            note = html! { p.notice.warning { "The record is set aside: " (record.set_aside_reason) ". It is delivered as an ordinary record; its commands do not act." } };
        }
        let command = time
            .iter()
            .fold(command_for_one(name, &record), Command::argument);
        (
            [(record.partition, vec![Selected::from(&record)])].into(),
            describe_one(visit, &record),
            command.to_string(),
        )
    } else {
        let filter = held::filter(visit)?;
        let (selection, schedules) = select(visit, &filter).await?;
        check_reviewed(&visit.params, &selection)?;
        if schedules > 0 {
            note = html! { p { "It keeps " (counted(schedules, "schedule")) ". Change those on their own pages." } };
        }
        let list = command_for_filter("schedule list", &filter)
            .option("limit", (MOVES_MAX + schedules).to_string())
            .option("output", "json");
        let (each, time) = (
            Command::new(name).option("topic", &filter.topic),
            time.unwrap_or_default(),
        );
        let command = format!(
            r#"{list} | jq -r 'select(.recurring or .set_aside | not) | "\(.partition) \(.schedule_id)"' | while read -r p id; do {each} --partition "$p" "$id" {time}; done"#
        );
        let described = describe_filter(visit, &filter, len(&selection));
        (selection, described, command)
    };
    let is_now = is_at_once(at, visit.times.now);
    let summary = html! {
        @if let Some(at) = at { p { "This moves " (described) ", to " strong { (visit.times.show_relative(at)) } "." } }
        @else { p { "This delivers " (described) "." } }
        @if is_now { p { "The records are due at once, and that cannot be undone." } }
        (note)
    };
    let (reviewed, newest) = (len(&selection).to_string(), positions(newest(&selection)));
    let button = format!("{verb} {}", counted(len(&selection), "record"));
    Ok(Plan::new(
        summary,
        command,
        &button,
        reschedule_each(visit.api.clone(), selection, at, visit.times.now),
    )
    .destructive(is_now)
    .pin("reviewed", reviewed)
    .pin("newest", newest))
}

/// Returns the one-time records that match a filter, and the number of schedules that do. Records that are set aside need a decision each.
async fn select(visit: &Visit, filter: &pb::ScheduleFilter) -> Result<(Selection, usize)> {
    let mut request = pb::ListScheduledMessagesRequest {
        filter: Some(filter.clone()),
        page_size: 1_000,
        ..Default::default()
    };
    let (mut selection, mut schedules) = (Selection::new(), 0);
    loop {
        let page = visit
            .api
            .schedule()
            .list_scheduled_messages(request.clone())
            .await?
            .into_inner();
        for record in page.messages {
            if held_record::repeats(&record) {
                schedules += 1;
            } else if record.set_aside_reason.is_empty() {
                selection
                    .entry(record.partition)
                    .or_default()
                    .push(Selected::from(&record));
            }
        }
        if len(&selection) > MOVES_MAX {
            let most = count(MOVES_MAX);
            return Err(Error::invalid(format!(
                "more than {most} records match; select a shorter time, or add a key or a header"
            )));
        }
        if page.next_page_token.is_empty() {
            return Ok((selection, schedules));
        }
        request.page_token = page.next_page_token;
    }
}

fn is_at_once(at: Option<i64>, now: i64) -> bool {
    at.is_none_or(|at| at <= now)
}

/// Moves a record to a time, or delivers it now.
async fn reschedule_one(
    api: Api,
    record: Selected,
    at: Option<i64>,
    now: i64,
) -> Result<(), Status> {
    let (Selected { name, due, .. }, mut client) = (record, api.schedule());
    // A record that waits for a limit would lose its place.
    if at.is_none() && due <= now {
        return Ok(());
    }
    if is_at_once(at, now) {
        // Records with the same millisecond are delivered in the order of their ids.
        sleep(Duration::from_millis(1)).await;
    }
    if let Some(at) = at {
        let request = pb::RescheduleScheduledMessageRequest {
            name,
            deliver_time: Some(timestamp(at)),
            ..Default::default()
        };
        return client.reschedule_scheduled_message(request).await.map(drop);
    }
    let request = pb::DeliverScheduledMessageNowRequest {
        name,
        ..Default::default()
    };
    let is_delivered = |status: &Status| {
        status
            .get_details_error_info()
            .is_some_and(|info| info.reason == "ALREADY_DELIVERED")
    };
    match client.deliver_scheduled_message_now(request).await {
        Err(status) if !is_delivered(&status) => Err(status),
        _ => Ok(()),
    }
}

async fn reschedule_each(
    api: Api,
    selection: Selection,
    at: Option<i64>,
    now: i64,
) -> Result<Done> {
    let all = counted(len(&selection), "record");
    let call = move |record| reschedule_one(api.clone(), record, at, now);
    // A record that is due at once is delivered by its call, so the calls of one partition must not overtake each other.
    let in_partition = if is_at_once(at, now) {
        1
    } else {
        CALLS_AT_ONCE
    };
    let partitions = stream::iter(selection.into_values()).map(move |selection| {
        let calls = stream::iter(selection).map(call.clone());
        calls.buffer_unordered(in_partition)
    });
    let mut results = partitions.flatten_unordered(CALLS_AT_ONCE / in_partition);
    let (mut changed, mut failure) = (0, None);
    while let Some(result) = results.next().await {
        let Err(status) = result else {
            changed += 1;
            continue;
        };
        // After these errors, all further calls would fail, too.
        if matches!(
            failure.insert(status).code(),
            Code::Unavailable | Code::PermissionDenied | Code::Unauthenticated
        ) {
            break;
        }
    }
    let verb = if at.is_some() { "Moved" } else { "Delivering" };
    match failure.map(Error::from) {
        None => Ok(Done::new(format!("{verb} {all}."))),
        Some(error) if changed == 0 => Err(error),
        Some(error) => {
            let why = format!(
                "{verb} {} of {all}; the others may be unchanged: {}",
                count(changed),
                error.message
            );
            Err(Error::new(error.status, why))
        }
    }
}
