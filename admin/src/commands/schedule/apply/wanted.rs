//! Compares a schedule of a file with the one that the topic holds, and decides about the upsert.

use std::time::Duration;

use admin_client::{
    record_headers::{
        COPIED_ID, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, MESSAGE_ID, REPEAT, REPEAT_COUNT,
        REPEAT_JITTER, REPEAT_MISSED, REPEAT_UNTIL, REPEAT_ZONE, SCHEDULE_KEY,
    },
    time::{duration_ms, millis, spoken, timestamp},
};
use bytes::Bytes;
use common::header_values;
use output::timer_line::utc;
use proto::admin::v1 as pb;
use recurrence::Missed;
use strum::IntoStaticStr;

use crate::commands::schedule::{file::Timer, shown::text};

/// A change shows so many characters of a value.
const SHOWN_CHARS: usize = 80;

/// The action that the command takes for a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(super) enum Action {
    Created,
    Changed,
    Unchanged,
    /// The schedule has reached its count or its last time, and does not start again.
    Ended,
    Cancelled,
    /// The schedule was to be cancelled, and was not there any more.
    Gone,
    Failed,
}

/// A schedule of the file.
pub(super) struct Wanted {
    pub(super) line: i64,
    pub(super) upsert: pb::UpsertScheduleRequest,
    progress: Progress,
}

/// The state that a schedule had when it was exported.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// A new schedule with its rule does the same.
    None,
    /// A new schedule would deliver more: this one was paused, had used a part of its count, or counted its start from its arrival.
    Some,
    /// It had ended, and has lost its value.
    Ended,
}

/// The decision about a schedule.
pub(super) struct Plan {
    pub(super) upsert: pb::UpsertScheduleRequest,
    pub(super) needs_upsert: bool,
    pub(super) action: Action,
    /// Each part that differs, with its old and its new text.
    pub(super) changes: Vec<String>,
}

impl Wanted {
    /// Takes the rule and the content of a timer. The state and the place of an exported one do not count.
    pub(super) fn new(topic: &str, timer: Timer) -> Result<Self, String> {
        let key = timer.header(SCHEDULE_KEY).filter(|_| timer.repeats());
        let key = key.ok_or("a schedule needs schedule_key and repeat; chronosctl schedule import takes one-time records")?;
        let record = &timer.record;
        let has_progress = record.paused == Some(true) || record.delivered > Some(0);
        if has_progress && !timer.has_state() {
            return Err("pauses and counts stay as the topic has them; remove paused and delivered, and use chronosctl schedule pause".into());
        }
        if timer.header(DELIVER_BY).is_some() {
            return Err("a deadline is for one-time records; a schedule has until".into());
        }
        let schedule_key = Bytes::copy_from_slice(key);
        let recurrence = recurrence(&timer)?;
        let has_used_count = record.delivered > Some(0) && recurrence.count > 0;
        let progress = if timer.has_ended {
            Progress::Ended
        } else if record.paused == Some(true)
            || has_used_count
            || timer.header(DELIVER_AFTER).is_some()
        {
            Progress::Some
        } else {
            Progress::None
        };
        if timer.origin.partition.is_some() && timer.origin.schedule_id.is_none() {
            return Err("a schedule stays in its partition, and a new one follows its record key; remove partition".into());
        }
        let record = timer.record;
        Ok(Self {
            line: record.line,
            progress,
            upsert: pb::UpsertScheduleRequest {
                topic: topic.to_owned(),
                schedule_key,
                recurrence: Some(recurrence),
                key: record.key.filter(|_| timer.has_key_field),
                value: record.value,
                headers: record.headers.into_iter().filter(is_content).collect(),
                partition: None,
            },
        })
    }

    pub(super) fn preview(&self) -> pb::PreviewScheduleRequest {
        pb::PreviewScheduleRequest {
            recurrence: self.upsert.recurrence.clone(),
            schedule_key: self.upsert.schedule_key.clone(),
            create_time: None,
            limit: 1,
        }
    }

    pub(super) fn lookup(&self) -> pb::GetScheduleRequest {
        pb::GetScheduleRequest {
            topic: self.upsert.topic.clone(),
            schedule_key: self.upsert.schedule_key.clone(),
            partitions: Vec::new(),
            limit: 1,
            include_ended: true,
        }
    }

    /// Decides with the records of the key. The rule `is_over` if it has no time from now on.
    pub(super) fn plan(
        self,
        stored: &[pb::Schedule],
        is_over: bool,
        partition_count: i32,
    ) -> Result<Plan, String> {
        let upsert = self.upsert;
        let wanted = times(upsert.recurrence.as_ref());
        let active: Vec<_> = stored.iter().filter(|held| !held.ended).collect();
        let (action, needs_upsert, changes) = match (active.as_slice(), stored.first()) {
            _ if self.progress == Progress::Ended => {
                let action = if active.is_empty() { Action::Ended } else { Action::Unchanged };
                (action, false, Vec::new())
            }
            ([], None) if is_over => (Action::Ended, false, Vec::new()),
            ([], None) if self.progress == Progress::Some => return Err("the exported schedule has a pause, a count or a delay, which a new one would lose; create it with chronosctl schedule import".into()),
            ([held], _) if held.recurrence.is_none() => return Err("the key holds a one-time record; cancel it first".into()),
            ([], None) => (Action::Created, true, difference(&times(None), &wanted)),
            // An upsert with unchanged times lets the topic remember the end for longer. One with other times could restart the schedule.
            ([], Some(ended)) => {
                let mut changes = difference(&times(ended.recurrence.as_ref()), &wanted);
                let is_same = changes.is_empty();
                changes.extend((!is_same).then(|| "not applied: cancel the key to begin anew".into()));
                (Action::Ended, is_same, changes)
            }
            ([held], _) => {
                let changes = changes(held, &upsert, partition_count)?;
                let action = if changes.is_empty() {
                    Action::Unchanged
                } else {
                    Action::Changed
                };
                (action, !changes.is_empty(), changes)
            }
            _ => return Err("the key is held in several partitions; cancel all but one with chronosctl schedule cancel --schedule-key and --partition".into()),
        };
        Ok(Plan {
            upsert,
            needs_upsert,
            action,
            changes,
        })
    }
}

/// Returns whether a header is one of the user's. With a known message id, an upsert would change nothing.
fn is_content(header: &pb::Header) -> bool {
    let own = [
        SCHEDULE_KEY,
        DELIVER_AT,
        DELIVER_AFTER,
        MESSAGE_ID,
        COPIED_ID,
    ];
    !header.key.starts_with(REPEAT) && !own.contains(&header.key.as_str())
}

fn recurrence(timer: &Timer) -> Result<pb::Recurrence, String> {
    let word = |name| {
        let text = timer.header(name).and_then(header_values::text);
        text.unwrap_or_default().to_owned()
    };
    let number = |name, parse: fn(&[u8]) -> Option<i64>| {
        let invalid = |value| format!("header {name} '{}' is not valid", text(value));
        let value = timer.header(name);
        value
            .map(|value| parse(value).ok_or_else(|| invalid(value)))
            .transpose()
    };
    let count = |value: &[u8]| {
        header_values::number(value)?
            .ok()
            .filter(|count| *count > 0)
    };
    let span = |value: &[u8]| header_values::span_ms(value, recurrence::duration_ms);
    let jitter = number(REPEAT_JITTER, span)?.map(|ms| Duration::from_millis(ms.unsigned_abs()));
    Ok(pb::Recurrence {
        rule: word(REPEAT),
        zone: word(REPEAT_ZONE),
        start_time: number(DELIVER_AT, header_values::time_ms)?.map(timestamp),
        until_time: number(REPEAT_UNTIL, header_values::time_ms)?.map(timestamp),
        count: number(REPEAT_COUNT, count)?.unwrap_or(0),
        jitter: jitter.and_then(|span| span.try_into().ok()),
        missed: word(REPEAT_MISSED),
    })
}

/// A part of a schedule, and its text; empty if it has the default.
type Part = (&'static str, String);

fn times(recurrence: Option<&pb::Recurrence>) -> Vec<Part> {
    let times = recurrence.cloned().unwrap_or_default();
    let time = |at: Option<_>| at.map(|at| utc(millis(Some(&at))));
    let jitter = times.jitter.map(|span| duration_ms(&span));
    let missed = times.missed.trim().to_ascii_lowercase();
    let parts = [
        ("repeat", Some(times.rule)),
        ("zone", Some(times.zone)),
        ("start", time(times.start_time)),
        ("until", time(times.until_time)),
        ("count", (times.count > 0).then(|| times.count.to_string())),
        (
            "jitter",
            jitter
                .filter(|ms| *ms > 0)
                .map(|ms| format!("{} ({ms} ms)", spoken(ms))),
        ),
        (
            "missed",
            (missed != Missed::default().name()).then_some(missed),
        ),
    ];
    parts
        .map(|(name, text)| (name, text.unwrap_or_default()))
        .into()
}

fn difference(old: &[Part], new: &[Part]) -> Vec<String> {
    let differing = old.iter().zip(new).filter(|(old, new)| old != new);
    differing
        .map(|((name, old), (_, new))| change(name, old, new))
        .collect()
}

fn change(name: &str, old: &str, new: &str) -> String {
    let shown = |text: &str| match text.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("'{}...'", text.split_at(end).0),
        None => format!("'{text}'"),
    };
    match (old, new) {
        ("", _) => format!("{name} {}", shown(new)),
        (_, "") => format!("{name} {} -> none", shown(old)),
        _ => format!("{name} {} -> {}", shown(old), shown(new)),
    }
}

/// Returns how an upsert changes the held record of its key.
fn changes(
    held: &pb::Schedule,
    upsert: &pb::UpsertScheduleRequest,
    partition_count: i32,
) -> Result<Vec<String>, String> {
    let record = held.message.clone().unwrap_or_default();
    let (old, new) = (held.recurrence.as_ref(), upsert.recurrence.as_ref());
    let mut changes = difference(&times(old), &times(new));
    let shown = |bytes: &Option<Bytes>| bytes.as_deref().map_or("null".to_owned(), text);
    if upsert.key.is_some() && upsert.key != record.key {
        if partition_count > 1 && record.key.is_some() {
            return Err(format!(
                "the schedule has the record key '{}', which decides its partition; leave out key, or cancel the schedule first",
                shown(&record.key)
            ));
        }
        changes.push(change("key", &shown(&record.key), &shown(&upsert.key)));
    }
    if upsert.value != record.value {
        changes.push(change(
            "value",
            &shown(&record.value),
            &shown(&upsert.value),
        ));
    }
    let stored: Vec<_> = record.headers.into_iter().filter(is_content).collect();
    if upsert.headers != stored {
        let listed = |headers: &[pb::Header]| {
            let pairs = headers
                .iter()
                .map(|h| format!("{}={}", h.key, shown(&h.value)));
            pairs.collect::<Vec<_>>().join(" ")
        };
        changes.push(change(
            "headers",
            &listed(&stored),
            &listed(&upsert.headers),
        ));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(text: &str) -> Option<pb::Recurrence> {
        (!text.is_empty()).then(|| pb::Recurrence {
            rule: text.into(),
            ..Default::default()
        })
    }

    /// Plans `@daily` for a key with this rule, and whether it has ended.
    fn planned(
        progress: Progress,
        stored: &[(&str, bool)],
    ) -> Result<(Action, bool, String), String> {
        let held = |(text, ended): &(&str, bool)| pb::Schedule {
            recurrence: rule(text).map(|times| pb::Recurrence {
                missed: "latest".into(),
                ..times
            }),
            ended: *ended,
            ..Default::default()
        };
        let upsert = pb::UpsertScheduleRequest {
            recurrence: rule("@daily"),
            ..Default::default()
        };
        let stored: Vec<_> = stored.iter().map(held).collect();
        let wanted = Wanted {
            line: 1,
            upsert,
            progress,
        };
        let plan = wanted.plan(&stored, false, 3)?;
        Ok((plan.action, plan.needs_upsert, plan.changes.join(", ")))
    }

    #[test]
    fn only_a_difference_is_sent_and_no_ended_schedule_starts_again() {
        let other = "repeat '@hourly' -> '@daily'";
        let not_applied = format!("{other}, not applied: cancel the key to begin anew");
        for (stored, action, needs_upsert, changes) in [
            (&[][..], Action::Created, true, "repeat '@daily'"),
            (&[("@daily", false)], Action::Unchanged, false, ""),
            (
                &[("@hourly", true), ("@daily", false)],
                Action::Unchanged,
                false,
                "",
            ),
            (&[("@hourly", false)], Action::Changed, true, other),
            (&[("@daily", true)], Action::Ended, true, ""),
            (&[("@hourly", true)], Action::Ended, false, &not_applied),
        ] {
            assert_eq!(
                planned(Progress::None, stored),
                Ok((action, needs_upsert, changes.to_owned()))
            );
        }
    }

    #[test]
    fn nothing_is_created_that_would_deliver_more_than_its_line() {
        for (progress, stored, expected) in [
            (
                Progress::None,
                &[("@daily", false); 2][..],
                "several partitions",
            ),
            (Progress::None, &[("", false)], "a one-time record"),
            (Progress::Some, &[], "schedule import"),
        ] {
            let why = planned(progress, stored).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
        for stored in [&[][..], &[("@hourly", false)], &[("@daily", true)]] {
            let (_, needs_upsert, _) = planned(Progress::Ended, stored).unwrap();
            assert!(!needs_upsert);
        }
    }
}
