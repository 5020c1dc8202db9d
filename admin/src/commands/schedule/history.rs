//! `chronosctl schedule history`.

use std::{os::unix::ffi::OsStringExt, process::ExitCode};

use admin_client::{
    grpc::{self, Channel},
    time::millis,
};
use anyhow::{Context, bail};
use output::Format;
use proto::{admin::v1 as pb, schedule_event};
use serde::Serialize;

use super::{
    Client, RecordChoice,
    args::KeyChoice,
    shown::{base64, text},
};

#[derive(Serialize)]
struct Row {
    time: String,
    event: String,
    partition: i32,
    schedule_id: i64,
    detail: String,
    #[serde(flatten)]
    for_programs: Option<Fields>,
}

/// The fields that only JSON and YAML have.
#[derive(Serialize)]
struct Fields {
    time_ms: i64,
    due_ms: Option<i64>,
    offset: Option<i64>,
    missed: i64,
    request: String,
    undecided: bool,
    schedule_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key_base64: Option<String>,
}

impl Row {
    fn new(format: Format, event: &pb::ScheduleEvent, key: Option<&[u8]>) -> Self {
        let time_ms = millis(event.time.as_ref());
        let fields = Fields {
            time_ms,
            due_ms: event.deliver_time.as_ref().map(|due| millis(Some(due))),
            offset: event.offset,
            missed: event.missed,
            request: event.request_id.clone(),
            undecided: event.undecided,
            schedule_key: key.map(text),
            schedule_key_base64: base64(format, key),
        };
        Self {
            time: output::local_time(time_ms),
            event: schedule_event::name(event),
            partition: event.partition,
            schedule_id: event.schedule_id,
            detail: schedule_event::detail(event, output::local_time),
            for_programs: (!format.is_for_people()).then_some(fields),
        }
    }
}

fn request_for_key(key: &KeyChoice) -> pb::GetScheduleHistoryRequest {
    pb::GetScheduleHistoryRequest {
        topic: key.topic.clone(),
        schedule_key: key.schedule_key.clone().into_vec().into(),
        partitions: key.partition.clone(),
        ..Default::default()
    }
}

async fn ask(
    client: &mut Client,
    request: pb::GetScheduleHistoryRequest,
) -> anyhow::Result<pb::GetScheduleHistoryResponse> {
    let response = client.get_schedule_history(request).await;
    Ok(response.map_err(grpc::to_error)?.into_inner())
}

pub(super) async fn run(
    mut client: Client,
    channel: &Channel,
    format: Format,
    (choice, limit): (Result<RecordChoice, KeyChoice>, i32),
) -> anyhow::Result<ExitCode> {
    let request = match choice {
        Ok(record) => pb::GetScheduleHistoryRequest {
            partitions: vec![record.partition(channel).await?],
            topic: record.topic,
            schedule_id: Some(record.id),
            ..Default::default()
        },
        Err(key) => request_for_key(&key),
    };
    let is_by_id = request.schedule_id.is_some();
    let history = ask(
        &mut client,
        pb::GetScheduleHistoryRequest { limit, ..request },
    )
    .await?;
    if let Some(since) = &history.known_since_time {
        output::warn(&schedule_event::incomplete_before(&output::local_time(
            millis(Some(since)),
        )));
    }
    if history.events.is_empty() {
        bail!("{}", schedule_event::NO_EVENTS);
    }
    let key = Some(&*history.schedule_key).filter(|key| !key.is_empty());
    let rows = history.events.iter().map(|it| Row::new(format, it, key));
    output::rows(format, &rows.collect::<Vec<_>>())?;
    if history.omitted > 0 {
        let omitted = history.omitted;
        output::warn(&format!(
            "{omitted} earlier events are left out; -n shows up to 1000"
        ));
    }
    if let Some(key) = key.filter(|_| is_by_id) {
        output::note(format, &format!("its schedule key is {}", text(key)));
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the last cancel of a schedule key. Fails if something else has happened to the key since.
pub(super) async fn last_cancel(
    client: &mut Client,
    key: &KeyChoice,
) -> anyhow::Result<pb::ScheduleEvent> {
    let mut events = ask(client, request_for_key(key)).await?.events;
    // A commit replaces the old record after its transaction has sent the new one, and perhaps cancelled it.
    events.retain(|event| event.kind() != pb::ScheduleEventKind::Replaced);
    // An abort has changed nothing.
    let aborted = events
        .iter()
        .filter(|it| it.kind() == pb::ScheduleEventKind::Aborted);
    let aborted: Vec<_> = aborted.map(|it| (it.partition, it.schedule_id)).collect();
    events.retain(|event| !aborted.contains(&(event.partition, event.schedule_id)));
    let last = events.pop().context(schedule_event::NO_EVENTS)?;
    if last.kind() != pb::ScheduleEventKind::Cancelled {
        bail!(
            "the last event of the schedule key is '{}', so there is no cancel to undo; see chronosctl schedule history",
            schedule_event::name(&last)
        );
    }
    Ok(last)
}
