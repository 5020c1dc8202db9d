//! Cancels, moves and delivers the held records of a review.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use maud::{Markup, html};
use output::time::spoken;
use proto::{admin::v1 as pb, time::timestamp};
use tokio::time::sleep;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::{
    new_time::NewTime,
    plan::{Done, Plan},
    reviewed::{Reviewed, SELECTION},
};
use crate::{
    Api, Error, Link, Result, Visit, held_search,
    pages::held_record,
    selections::{Selected, Selection, len},
    view::{
        form,
        numbers::{count, counted},
    },
};

/// The most records that one action cancels, and that one call does.
pub const CANCELS_MAX: usize = 100_000;
const CANCELS_PER_CALL: usize = 1_000;
/// The most records that one action moves. Each takes a call, and stays in the node's memory until it is delivered.
pub const MOVES_MAX: usize = 10_000;
const CALLS_AT_ONCE: usize = 64;

pub(super) async fn cancel(visit: &Visit) -> Result<Plan> {
    let reviewed = Reviewed::of(visit, CANCELS_MAX).await?;
    // This selects no record, and fails without the permission.
    let nothing = pb::ScheduleFilter {
        topic: reviewed.filter.topic.clone(),
        partitions: reviewed.selection.keys().copied().collect(),
        deliver_after: Some(timestamp(visit.times.now)),
        deliver_before: Some(timestamp(visit.times.now)),
        ..Default::default()
    };
    let check = pb::BatchCancelScheduledMessagesRequest {
        filter: Some(nothing),
        dry_run: true,
        ..Default::default()
    };
    visit
        .api
        .schedule()
        .batch_cancel_scheduled_messages(check)
        .await?;
    let has_schedule =
        visit.params.has("has-schedule") || reviewed.shown.iter().any(held_record::repeats);
    let summary = html! {
        p { "This cancels " (reviewed.described(visit)) "." }
        @if has_schedule { p.notice.warning { "A record is an occurrence of a schedule, so that whole schedule ends." } }
        (reviewed.details(visit, None))
    };
    let (command, button) = (
        reviewed.command(visit, "schedule cancel", NewTime::Now),
        format!("Cancel {}", reviewed.counted()),
    );
    let run = cancel_each(
        visit.api.clone(),
        reviewed.filter.topic,
        reviewed.selection,
        has_schedule,
    );
    Ok(Plan::new(summary, command, &button, run)
        .destructive(true)
        .pin("has-schedule", if has_schedule { "yes" } else { "" })
        .pin(SELECTION, reviewed.name))
}

async fn cancel_each(
    api: Api,
    topic: String,
    selection: Arc<Selection>,
    has_schedule: bool,
) -> Result<Done> {
    let (request_id, mut cancelled, mut delivered) = (uuid::Uuid::new_v4().to_string(), 0, 0);
    let api = api.audited(&format!(
        ", request {request_id} for {}",
        counted(len(&selection), "record")
    ));
    for (partition, records) in &*selection {
        // Neighbors in the log are read together.
        let mut ids: Vec<_> = records.iter().map(|record| record.id).collect();
        ids.sort_unstable();
        for (part, ids) in ids.chunks(CANCELS_PER_CALL).enumerate() {
            let request = pb::CancelScheduledMessagesRequest {
                topic: topic.clone(),
                partition: *partition,
                schedule_ids: ids.to_vec(),
                request_id: format!("{request_id}/{part}"),
                by_operator: true,
            };
            let response = api
                .schedule()
                .cancel_scheduled_messages(request)
                .await
                .map_err(|status| failed_cancel(status, cancelled, &topic, &request_id))?;
            for outcome in response.into_inner().outcomes {
                cancelled += usize::from(outcome.result() == pb::CancelResult::Cancelled);
                delivered += usize::from(outcome.result() == pb::CancelResult::AlreadyDelivered);
            }
        }
    }
    let mut others = Done::counts([
        ("Delivered meanwhile", delivered),
        (
            "Cancelled or replaced meanwhile",
            len(&selection) - cancelled - delivered,
        ),
    ]);
    if has_schedule && !others.is_empty() {
        others += " If one of these belongs to a schedule, the schedule continues; cancel it on its own page.";
    }
    let done = Done::new(format!("Cancelled {}.", counted(cancelled, "record"))).except(&others);
    if cancelled == 0 {
        return Err(Error::invalid(done.message));
    }
    Ok(done.with_undo(
        Link::to("undo")
            .with("topic", topic)
            .with("request", request_id),
    ))
}

/// Returns the error of a cancel, with the command that undoes the part which is done.
fn failed_cancel(status: Status, cancelled: usize, topic: &str, request_id: &str) -> Error {
    let mut error = Error::after(cancelled, "cancelled record", status);
    if cancelled > 0 {
        let undo = format!("chronosctl schedule copy -t {topic} --request {request_id}");
        error.message = format!("{}; {undo} undoes them", error.message);
    }
    error
}

pub(super) fn move_form(visit: &Visit) -> Markup {
    html! { div.row {
        (form::time(visit, "at", "New due time"))
        (form::text(visit, "by", "Or shift each due time by", "1h30m, or -15m for earlier"))
    } }
}

pub(super) async fn move_to(visit: &Visit) -> Result<Plan> {
    let new = NewTime::read(&visit.params, &visit.times)?;
    let plan = reschedule(visit, new).await?;
    Ok(match new {
        NewTime::At(at) => plan.pin("at", at.to_string()),
        _ => plan,
    })
}

pub(super) async fn deliver(visit: &Visit) -> Result<Plan> {
    reschedule(visit, NewTime::Now).await
}

/// Plans to move records, or to deliver them now.
async fn reschedule(visit: &Visit, new: NewTime) -> Result<Plan> {
    let (name, verb) = if new == NewTime::Now {
        ("schedule fire", "Deliver")
    } else {
        ("schedule reschedule", "Reschedule")
    };
    let (reviewed, now) = (Reviewed::of(visit, MOVES_MAX).await?, visit.times.now);
    let is_set_aside = |record: &pb::ScheduledMessage| !record.set_aside_reason.is_empty();
    if matches!(new, NewTime::By(_))
        && (reviewed.shown.iter())
            .any(|record| is_set_aside(record) || held_record::is_paused(record))
    {
        return Err(Error::invalid(
            "a record that is paused or set aside has no time to count from; enter a new due time",
        ));
    }
    let (at_once, all) = (
        due_at_once(&reviewed.selection, new, now),
        len(&reviewed.selection),
    );
    let summary = html! {
        @match new {
            NewTime::Now => p { "This delivers " (reviewed.described(visit)) "." },
            NewTime::At(at) => p {
                "This reschedules " (reviewed.described(visit)) ", to " strong { (visit.times.show_relative(at)) } "."
                @if all > 1 { " All get the same due time. To keep their distances, shift them by a span instead." }
            },
            NewTime::By(ms) => p {
                "This reschedules " (reviewed.described(visit)) ", each " strong { (spoken(ms.abs())) @if ms > 0 { " later" } @else { " earlier" } } "."
            },
        }
        @if at_once == all { p { "The records are due at once, and that cannot be undone." } }
        @else if at_once > 0 { p.notice.warning { "Due at once, which cannot be undone: " (counted(at_once, "record")) "." } }
        @if reviewed.shown.iter().any(held_record::repeats) { p.notice.warning { "An occurrence of a schedule is delivered only once, and later occurrences wait for it." } }
        @if reviewed.shown.iter().any(is_set_aside) { p.notice.warning { "A record that is set aside is delivered as an ordinary one; its commands do not act." } }
        (reviewed.details(visit, Some(new)))
    };
    let (command, button) = (
        reviewed.command(visit, name, new),
        format!("{verb} {}", reviewed.counted()),
    );
    let run = reschedule_each(
        visit.api.clone(),
        reviewed.filter.topic,
        Arc::unwrap_or_clone(reviewed.selection),
        new,
        now,
    );
    Ok(Plan::new(summary, command, &button, run)
        .destructive(at_once > 0)
        .pin(SELECTION, reviewed.name))
}

/// Returns the number of records whose new time has come.
fn due_at_once(selection: &Selection, new: NewTime, now: i64) -> usize {
    let all = selection.values().flatten();
    all.filter(|record| is_at_once(new.of(record.due), now))
        .count()
}

fn is_at_once(at: Option<i64>, now: i64) -> bool {
    at.is_none_or(|at| at <= now)
}

/// Moves a record to a time, or delivers it now. Fails if it has another time than in the review.
async fn reschedule_one(
    api: Api,
    name: String,
    due: i64,
    at: Option<i64>,
    now: i64,
) -> Result<(), Status> {
    let mut client = api.schedule();

    if is_at_once(at, now) {
        // Records with the same millisecond are delivered in the order of their ids.
        sleep(Duration::from_millis(1)).await;
    }
    if let Some(at) = at {
        let request = pb::RescheduleScheduledMessageRequest {
            name,
            deliver_time: Some(timestamp(at)),
            expected_deliver_time: Some(timestamp(due)),
            ..Default::default()
        };
        return client.reschedule_scheduled_message(request).await.map(drop);
    }
    let delivered = async {
        let request = pb::GetScheduledMessageRequest { name: name.clone() };
        let held = client
            .get_scheduled_message(request)
            .await?
            .into_inner()
            .message;
        if held.and_then(|held| held.deliver_time) != Some(timestamp(due)) {
            return Err(Status::aborted(format!(
                "{name} was rescheduled after the review"
            )));
        }
        // A record that waits for a limit would lose its place.
        if due > now {
            let request = pb::DeliverScheduledMessageNowRequest {
                name,
                ..Default::default()
            };
            client.deliver_scheduled_message_now(request).await?;
        }
        Ok(())
    };
    let is_delivered = |status: &Status| {
        status
            .get_details_error_info()
            .is_some_and(|info| info.reason == "ALREADY_DELIVERED")
    };
    match delivered.await {
        Err(status) if !is_delivered(&status) => Err(status),
        _ => Ok(()),
    }
}

async fn reschedule_each(
    api: Api,
    topic: String,
    selection: Selection,
    new: NewTime,
    now: i64,
) -> Result<Done> {
    let all = counted(len(&selection), "record");
    let call = move |(partition, Selected { due, id })| {
        reschedule_one(
            api.clone(),
            held_search::name(&topic, (partition, id)),
            due,
            new.of(due),
            now,
        )
    };
    // A record that is due at once is delivered by its call, so the calls of one partition must not overtake each other.
    let in_partition = if due_at_once(&selection, new, now) > 0 {
        1
    } else {
        CALLS_AT_ONCE
    };
    let partitions = stream::iter(selection).map(move |(partition, records)| {
        let calls = stream::iter(std::iter::repeat(partition).zip(records)).map(call.clone());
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
    let verb = if new == NewTime::Now {
        "Delivering"
    } else {
        "Rescheduled"
    };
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
