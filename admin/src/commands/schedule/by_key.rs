//! `chronosctl schedule upsert|pause|resume|trigger|next`, and `list`, `get` and `cancel` for schedule keys.

use std::{os::unix::ffi::OsStringExt, process::ExitCode};

use admin_client::{
    grpc,
    time::{duration_ms, millis, spoken, timestamp},
};
use anyhow::{Context, ensure};
use common::effect::Effect;
use output::Format;
use proto::admin::v1 as pb;
use serde::Serialize;
use tonic::{Code, Status};

use super::{
    Client,
    args::{KeyChoice, Next, Upsert},
    get::{Full, warn_of_transaction},
    shown::{base64, relative, text},
};

const HAS_ENDED: &str = "the schedule has ended: it has reached its --count or --until; to count anew, cancel it first, or set chronos.schedule.ended=forget for the topic";

/// A command that changes the held record of a key.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Pause,
    Resume,
    Trigger,
    Cancel { dry_run: bool },
}

#[derive(Serialize)]
struct Row {
    schedule_key: String,
    partition: i32,
    rule: Option<String>,
    zone: Option<String>,
    state: &'static str,
    next: Option<String>,
    /// Milliseconds since the epoch, in JSON and YAML only.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_ms: Option<i64>,
    next_in: Option<String>,
    delivered: i64,
    held_twice: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key_base64: Option<String>,
}

impl Row {
    fn new(format: Format, schedule: &pb::Schedule, held_twice: bool) -> Self {
        let (held, times) = (schedule.message.as_ref(), schedule.recurrence.as_ref());
        let next = held.filter(|_| !schedule.paused && !schedule.ended);
        let next = next.map(|held| millis(held.deliver_time.as_ref()));
        Self {
            schedule_key: text(&schedule.schedule_key),
            partition: held.map_or(0, |held| held.partition),
            rule: times.map(|times| times.rule.clone()),
            zone: times
                .map(|times| times.zone.clone())
                .filter(|zone| !zone.is_empty()),
            state: match times {
                None => "one-time",
                Some(_) if !schedule.problem.is_empty() => "failed",
                Some(_) if schedule.ended => "ended",
                Some(_) if schedule.paused => "paused",
                Some(_) => "active",
            },
            next: next.map(output::local_time),
            next_ms: next.filter(|_| !format.is_for_people()),
            next_in: next.map(relative),
            delivered: schedule.delivered,
            held_twice,
            schedule_key_base64: base64(format, Some(&schedule.schedule_key)),
        }
    }

    /// Returns the row of a record that has ended.
    fn cancelled(self) -> Self {
        Self {
            state: "cancelled",
            next: None,
            next_ms: None,
            next_in: None,
            ..self
        }
    }
}

#[derive(Serialize)]
struct Details {
    #[serde(flatten)]
    row: Row,
    start: Option<String>,
    until: Option<String>,
    count: Option<i64>,
    jitter: Option<String>,
    missed: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    problem: String,
    #[serde(flatten)]
    record: Full,
}

#[derive(Serialize)]
struct Time {
    due: String,
    /// Milliseconds since the epoch, in JSON and YAML only.
    #[serde(skip_serializing_if = "Option::is_none")]
    due_ms: Option<i64>,
    due_in: String,
}

/// Makes a request about the key of a [`KeyChoice`].
macro_rules! request {
    ($name:ident, $key:expr) => {{
        let mut request = pb::$name::default();
        request.topic.clone_from(&$key.topic);
        request.schedule_key = $key.schedule_key.clone().into_vec().into();
        request.partitions.clone_from(&$key.partition);
        request
    }};
}

pub(super) async fn upsert(
    mut client: Client,
    format: Format,
    args: Upsert,
) -> anyhow::Result<ExitCode> {
    let key = KeyChoice {
        topic: args.topic,
        partition: Vec::new(),
        schedule_key: args.schedule_key,
    };
    let headers = args.header.into_iter().map(|(key, value)| pb::Header {
        key,
        value: Some(value.into()),
    });
    let request = pb::UpsertScheduleRequest {
        topic: key.topic.clone(),
        schedule_key: key.schedule_key.clone().into_vec().into(),
        recurrence: args.times.into_message(args.start),
        key: args.key.map(|key| key.into_vec().into()),
        partition: None,
        value: Some(args.value.into_vec().into()),
        headers: headers.collect(),
    };
    let stored = client
        .upsert_schedule(request)
        .await
        .map_err(grpc::to_error)?;
    let effect = Effect::from_name(&stored.get_ref().effect);
    if effect == Some(Effect::Duplicate) {
        output::warn("the upsert is a duplicate: its message id is known, so nothing has changed");
    }
    match client.get_schedule(request!(GetScheduleRequest, key)).await {
        _ if effect == Some(Effect::Ended) => output::warn(HAS_ENDED),
        Ok(found) if found.get_ref().schedules.is_empty() && effect == Some(Effect::Duplicate) => {}
        Err(_) if effect == Some(Effect::Duplicate) => {}
        Ok(found) if found.get_ref().schedules.is_empty() => output::warn(HAS_ENDED),
        Ok(found) => print(format, &found.into_inner().schedules)?,
        Err(status) => {
            let partition = stored.into_inner().partition;
            output::note(
                format,
                &format!("the schedule is stored in partition {partition}"),
            );
            if status.code() != Code::PermissionDenied {
                output::warn(&format!(
                    "cannot show the schedule: {:#}",
                    grpc::to_error(status)
                ));
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn change(
    mut client: Client,
    format: Format,
    key: KeyChoice,
    change: Change,
) -> anyhow::Result<ExitCode> {
    let before = match change {
        Change::Pause => (client
            .pause_schedule(request!(PauseScheduleRequest, key))
            .await)
            .map(|answer| answer.into_inner().schedules),
        Change::Resume => (client
            .resume_schedule(request!(ResumeScheduleRequest, key))
            .await)
            .map(|answer| answer.into_inner().schedules),
        Change::Trigger => (client
            .trigger_schedule(request!(TriggerScheduleRequest, key))
            .await)
            .map(|answer| answer.into_inner().schedules),
        Change::Cancel { dry_run: false } => (client
            .cancel_schedule(pb::CancelScheduleRequest {
                by_operator: true,
                ..request!(CancelScheduleRequest, key)
            })
            .await)
            .map(|answer| answer.into_inner().schedules),
        Change::Cancel { dry_run: true } => Ok(find(&mut client, &key, 1).await?),
    };
    let may_have_acted = |status: &Status| grpc::is_lost(status) && !grpc::is_undecided(status);
    let before = before.map_err(|status| match (change, may_have_acted(&status)) {
        (Change::Trigger, true) => grpc::to_error(status)
            .context("the copy may have been delivered; look at the topic before you try again"),
        (_, true) => {
            grpc::to_error(status).context("the change may have been made; it is safe to try again")
        }
        _ => grpc::to_error(status),
    });
    let before = check_found(before?, &key)?;
    match change {
        Change::Pause | Change::Resume => {
            let after = client.get_schedule(request!(GetScheduleRequest, key)).await;
            let after = after
                .map_err(grpc::to_error)
                .context("the schedule is changed, but cannot be shown")?;
            match after.into_inner().schedules.as_slice() {
                [] => output::warn(HAS_ENDED),
                found => print(format, found)?,
            }
        }
        Change::Trigger => {
            print(format, &before)?;
            output::note(format, "a copy is due now; the times of the schedule stay");
        }
        Change::Cancel { dry_run: false } => {
            print_rows(format, &before, Row::cancelled)?;
            note_cancelled_records(format, &before);
        }
        Change::Cancel { dry_run: true } => {
            print(format, &before)?;
            output::note(format, "nothing was cancelled: this was a dry run");
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Names each cancelled one-time record, because the columns of a [`Row`] describe only schedules.
fn note_cancelled_records(format: Format, cancelled: &[pb::Schedule]) {
    let one_time = cancelled.iter().filter(|one| one.recurrence.is_none());
    for held in one_time.filter_map(|one| one.message.as_ref()) {
        let due = output::local_time(millis(held.deliver_time.as_ref()));
        let text = format!(
            "{}[{}] cancelled, schedule id {}; it was due at {due}",
            held.topic, held.partition, held.schedule_id
        );
        output::note(format, &text);
    }
}

pub(super) async fn get(
    mut client: Client,
    format: Format,
    key: KeyChoice,
) -> anyhow::Result<ExitCode> {
    let found = find(&mut client, &key, 1).await?;
    for schedule in &found {
        let times = schedule.recurrence.clone().unwrap_or_default();
        let time = |at: prost_types::Timestamp| output::local_time(millis(Some(&at)));
        let details = Details {
            row: Row::new(format, schedule, found.len() > 1),
            start: times.start_time.map(time),
            until: times.until_time.map(time),
            count: Some(times.count).filter(|count| *count > 0),
            jitter: times.jitter.map(|span| spoken(duration_ms(&span))),
            missed: Some(times.missed).filter(|missed| !missed.is_empty()),
            problem: schedule.problem.clone(),
            record: Full::new(format, schedule.message.clone().unwrap_or_default()),
        };
        output::fields(format, &details)?;
        if let Some(held) = &schedule.message {
            warn_of_transaction(&mut client, &held.name).await;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn next(
    mut client: Client,
    format: Format,
    args: Next,
) -> anyhow::Result<ExitCode> {
    let schedule_key = args.schedule_key.unwrap_or_default();
    let times = if let Some(topic) = args.topic {
        let key = KeyChoice {
            topic,
            partition: Vec::new(),
            schedule_key,
        };
        let schedule = find(&mut client, &key, args.limit).await?.swap_remove(0);
        ensure!(schedule.problem.is_empty(), "{}", schedule.problem);
        if schedule.paused {
            output::warn("the schedule is paused; these are its times after a resume");
        }
        schedule.next_times
    } else {
        let request = pb::PreviewScheduleRequest {
            recurrence: args.times.into_message(args.start),
            schedule_key: schedule_key.into_vec().into(),
            create_time: args.from.map(|at| timestamp(at.ms())),
            limit: args.limit,
        };
        let preview = client.preview_schedule(request).await;
        preview.map_err(grpc::to_error)?.into_inner().next_times
    };
    if times.is_empty() {
        output::warn("the schedule has no further time: it has reached its --count or --until");
    }
    let rows = times.iter().map(|at| millis(Some(at))).map(|ms| Time {
        due: output::local_time(ms),
        due_ms: (!format.is_for_people()).then_some(ms),
        due_in: relative(ms),
    });
    output::rows(format, &rows.collect::<Vec<_>>())?;
    Ok(ExitCode::SUCCESS)
}

/// Lists held records by their schedule keys. With `only_twice`, keys that are in one partition are left out.
pub(super) async fn list(
    mut client: Client,
    format: Format,
    filter: pb::ScheduleFilter,
    (limit, only_twice): (usize, bool),
) -> anyhow::Result<ExitCode> {
    // The entries of one key are together, and may continue on the next page.
    let (mut rows, mut unfinished) = (Vec::new(), Vec::<pb::Schedule>::new());
    let mut request = pb::ListSchedulesRequest {
        filter: Some(filter),
        page_size: 1_000,
        page_token: String::new(),
    };
    while rows.len() <= limit {
        let page = client.list_schedules(request.clone()).await;
        let page = page.map_err(grpc::to_error)?.into_inner();
        unfinished.extend(page.schedules);
        let mut keys: Vec<_> = unfinished
            .chunk_by(|a, b| a.schedule_key == b.schedule_key)
            .collect();
        let is_last = page.next_page_token.is_empty();
        let rest = if is_last { None } else { keys.pop() };
        for of_key in keys
            .into_iter()
            .filter(|of_key| of_key.len() > 1 || !only_twice)
        {
            rows.extend(
                of_key
                    .iter()
                    .map(|one| Row::new(format, one, of_key.len() > 1)),
            );
        }
        if is_last {
            break;
        }
        (unfinished, request.page_token) =
            (rest.unwrap_or_default().to_vec(), page.next_page_token);
    }
    output::rows(format, rows.get(..limit).unwrap_or(&rows))?;
    if rows.len() > limit {
        output::warn("there are more records: show them with a larger -n");
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the held records of a key, at least one, each with `limit` next times.
async fn find(
    client: &mut Client,
    key: &KeyChoice,
    limit: i32,
) -> anyhow::Result<Vec<pb::Schedule>> {
    let request = pb::GetScheduleRequest {
        limit,
        include_ended: true,
        ..request!(GetScheduleRequest, key)
    };
    let found = client.get_schedule(request).await.map_err(grpc::to_error)?;
    let mut found = found.into_inner().schedules;
    if found.iter().any(|schedule| !schedule.ended) {
        found.retain(|schedule| !schedule.ended);
    }
    check_found(found, key)
}

fn check_found(found: Vec<pb::Schedule>, key: &KeyChoice) -> anyhow::Result<Vec<pb::Schedule>> {
    let (topic, name) = (&key.topic, key.schedule_key.to_string_lossy());
    let place = match key.partition.as_slice() {
        [] => String::new(),
        some => format!(" in the partitions {some:?}"),
    };
    let hex = if name.starts_with("0x") {
        r"; write a key that it shows as 0x61ff as $'\x61\xff'; a key with the byte 00 needs chronosctl rpc"
    } else {
        ""
    };
    ensure!(
        !found.is_empty(),
        "{topic} holds no record with the schedule key '{name}'{place}; chronosctl schedule history -t {topic} -s KEY shows what has happened to it, and schedule list -t {topic} --recurring shows the schedules{hex}"
    );
    Ok(found)
}

/// Prints the held records of one key.
fn print(format: Format, found: &[pb::Schedule]) -> anyhow::Result<()> {
    if found.len() > 1 {
        output::warn(
            "the key is held in several partitions; cancel all but one with schedule cancel --schedule-key and --partition",
        );
    }
    print_rows(format, found, |row| row)
}

fn print_rows(format: Format, found: &[pb::Schedule], shown: fn(Row) -> Row) -> anyhow::Result<()> {
    let rows = found
        .iter()
        .map(|one| shown(Row::new(format, one, found.len() > 1)));
    output::rows(format, &rows.collect::<Vec<_>>())
}
