//! Pauses, resumes, triggers and cancels a schedule.

use maud::html;
use proto::{admin::v1 as pb, time::millis};

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit,
    command::Command,
    decoding,
    held_search::position,
    link::positions,
    pages::{held_record, schedules},
    view::{
        comparison::Comparison,
        parts::topic_link,
        payload::{name, preview},
    },
};

/// A change of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Pause,
    Resume,
    Trigger,
    Cancel,
}

impl Change {
    /// Returns the command, the verb and the effect.
    const fn texts(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Pause => (
                "schedule pause",
                "Pause",
                "Nothing is delivered until it is resumed. An upsert keeps the pause.",
            ),
            Self::Resume => (
                "schedule resume",
                "Resume",
                "Occurrences during the pause are left out.",
            ),
            Self::Trigger => (
                "schedule trigger",
                "Trigger",
                "This delivers 1 record now. The times and the count of the schedule stay.",
            ),
            Self::Cancel => (
                "schedule cancel",
                "Cancel",
                "This cancels 1 held record, and the schedule never delivers again.",
            ),
        }
    }
}

/// Plans a change.
pub(super) async fn change(visit: &Visit, change: Change) -> Result<Plan> {
    let mut found = schedules::find(visit).await?;
    for held in found.iter_mut().filter_map(|one| one.message.as_mut()) {
        // The review shows the bytes instead.
        let _ = decoding::preview(visit, held).await;
    }
    let one_time = reviewed_ids(visit, &found)?;
    let partitions: Vec<_> = found
        .iter()
        .filter_map(|one| Some(one.message.as_ref()?.partition))
        .collect();
    let (topic, schedule_key) = (
        visit.params.required("topic")?,
        visit.params.optional("schedule-key").unwrap_or_default(),
    );
    let (words, verb, effect) = change.texts();
    let command = Command::new(words)
        .option("topic", &topic)
        .option("schedule-key", &schedule_key);
    let command = command.options("partition", partitions.iter().map(i32::to_string));
    let summary = html! { p { (verb) " the schedule " (preview(Some(&schedule_key))) " of " (topic_link(&topic)) "?" } p { (effect) } @for one in &found { (comparison(visit, one, change).table()) } };
    // The audit log hides keys. The ids tell which schedule it was.
    let ids = positions(
        found
            .iter()
            .filter_map(|one| one.message.as_ref().map(position)),
    );
    let (mut client, list) = (
        visit
            .api
            .audited(&format!(", schedule id {ids}"))
            .schedule(),
        Link::to("schedules").with("topic", &topic),
    );
    let plan = Plan::new(
        summary,
        command,
        &format!("{verb} the schedule"),
        async move {
            macro_rules! call {
                ($method:ident, $request:ident $(, $field:ident: $value:expr)?) => {
                    client
                        .$method(pb::$request {
                            topic,
                            schedule_key,
                            partitions,
                            $($field: $value,)?
                        })
                        .await?
                        .into_inner()
                        .schedules
                };
            }
            let (before, done) = match change {
                Change::Pause => (
                    call!(pause_schedule, PauseScheduleRequest),
                    Done::new("The schedule is paused."),
                ),
                Change::Resume => (
                    call!(resume_schedule, ResumeScheduleRequest),
                    Done::new("The schedule is resumed."),
                ),
                Change::Trigger => (
                    call!(trigger_schedule, TriggerScheduleRequest),
                    Done::new("A copy of the record is due now."),
                ),
                Change::Cancel => (
                    call!(cancel_schedule, CancelScheduleRequest, by_operator: true),
                    Done::new("The schedule is cancelled.").on(list.clone()),
                ),
            };
            let is_same = before
                .iter()
                .all(|one| one.paused == (change == Change::Pause));
            Ok(match before.first().and_then(|one| one.message.as_ref()) {
                None => Done::new("The schedule had ended before.").on(list),
                Some(held) if change == Change::Cancel => done.with_undo(held_record::address(
                    "undo",
                    &held.topic,
                    held.partition,
                    held.schedule_id,
                )),
                Some(_) if is_same && change == Change::Pause => {
                    Done::new("The schedule was paused already.")
                }
                Some(_) if is_same && change == Change::Resume => {
                    Done::new("The schedule was not paused.")
                }
                Some(_) => done,
            })
        },
    );
    Ok(plan
        .destructive(change == Change::Cancel)
        .pin("one-time", one_time))
}

/// Returns a schedule before and after a change.
fn comparison(visit: &Visit, schedule: &pb::Schedule, change: Change) -> Comparison {
    let mut comparison = Comparison::default();
    let next = schedule.next_times.first();
    let next =
        html! { @if next.is_some() { (visit.times.show_relative(millis(next))) } @else { "none" } };
    let before = if schedule.paused {
        html! { "paused" }
    } else {
        next.clone()
    };
    let after = match change {
        Change::Pause => html! { "paused" },
        Change::Resume => next,
        Change::Trigger => html! { "now, and then " (before) },
        Change::Cancel => html! { "none" },
    };
    comparison.row("Next delivery", before, after);
    let rule = schedule.recurrence.as_ref().map(|times| {
        (
            "Repeats",
            html! { (preview(Some(times.rule.as_bytes()))) " " span.muted { (name(&times.zone)) } },
        )
    });
    let value = (schedule.message.as_ref()).map(|held| ("Value", preview(held.value.as_deref())));
    for (title, before) in rule.into_iter().chain(value) {
        let after = if change == Change::Cancel {
            html! { "–" }
        } else {
            before.clone()
        };
        comparison.row(title, before, after);
    }
    comparison
}

/// Returns the ids of the one-time records, and fails if the review had others.
fn reviewed_ids(visit: &Visit, found: &[pb::Schedule]) -> Result<String> {
    // The occurrences of a schedule follow each other. A one-time record with another id is another record.
    let one_time = found.iter().filter(|one| one.recurrence.is_none());
    let one_time = format!(
        "ids {}",
        positions(one_time.filter_map(|one| one.message.as_ref().map(position)))
    );
    if visit.params.has("one-time") && visit.params.text("one-time") != one_time {
        return Err(Error::invalid(
            "the key has got another record since the review; review the action again",
        ));
    }
    Ok(one_time)
}
