//! Pauses, resumes, triggers and cancels a schedule.

use maud::html;
use proto::admin::v1 as pb;

use super::plan::{Done, Plan};
use crate::{
    Error, Link, Result, Visit,
    command::Command,
    held_search::position,
    link::positions,
    pages::{held_record, schedules},
    view::{parts::topic_link, payload::preview},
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
    let found = schedules::find(visit).await?;
    let one_time = reviewed_ids(visit, &found)?;
    let partitions: Vec<_> = found
        .iter()
        .filter_map(|one| Some(one.message.as_ref()?.partition))
        .collect();
    let (topic, schedule_key) = (
        visit.params.required("topic")?,
        visit.params.optional("schedule-key").unwrap_or_default(),
    );
    let (name, verb, effect) = change.texts();
    let command = Command::new(name)
        .option("topic", &topic)
        .option("schedule-key", &schedule_key);
    let command = command.options("partition", partitions.iter().map(i32::to_string));
    let summary = html! { p { (verb) " the schedule " (preview(Some(&schedule_key))) " of " (topic_link(&topic)) "?" } p { (effect) } };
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
                ($method:ident, $request:ident) => {
                    client
                        .$method(pb::$request {
                            topic,
                            schedule_key,
                            partitions,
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
                    call!(cancel_schedule, CancelScheduleRequest),
                    Done::new("The schedule is cancelled.").on(list.clone()),
                ),
            };
            Ok(match before.first().and_then(|one| one.message.as_ref()) {
                None => Done::new("The schedule had ended before.").on(list),
                Some(held) if change == Change::Cancel => done.with_undo(held_record::address(
                    "undo",
                    &held.topic,
                    held.partition,
                    held.schedule_id,
                )),
                Some(_) => done,
            })
        },
    );
    Ok(plan
        .destructive(change == Change::Cancel)
        .pin("one-time", one_time))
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
