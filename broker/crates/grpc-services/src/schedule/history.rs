//! Responds to `GetScheduleHistory`.

use std::sync::Arc;

use common::units::{DueTime, ScheduleId};
use data_plane::Broker;
use partition::{
    Partition,
    history::{Event, EventKind, History, Subject},
};
use proto::{admin::v1 as pb, time::millis};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{blocking::blocking, by_key::stored_key, markers};
use crate::{conversions::timestamp, errors::invalid, lookup, pages};

/// Reads the logs of the partitions, one after the other. `turn` limits the histories that are read at the same time.
pub(super) async fn respond(
    broker: &Broker,
    request: pb::GetScheduleHistoryRequest,
    turn: Option<OwnedSemaphorePermit>,
) -> Result<pb::GetScheduleHistoryResponse, Status> {
    let max = limit(&request)?;
    let subject = match request.schedule_id {
        None => Subject::Key(stored_key(broker, &request.topic, &request.schedule_key)?),
        Some(id) if id >= 0 => Subject::Id(ScheduleId(id)),
        Some(_) => return Err(invalid("schedule_id", "must not be negative")),
    };
    let partitions = lookup::partitions(broker, &request.topic, &request.partitions)?;
    for partition in &partitions {
        lookup::check_end(partition)?;
    }
    markers::wait(broker, &partitions).await?;
    let now = broker.now();
    // The work ends with the call, for example after Ctrl-C.
    let ended = CancellationToken::new();
    let _call = ended.clone().drop_guard();
    let parts = blocking(move || {
        let _turn = turn;
        let read = |partition: &Arc<Partition>| {
            let history = partition.history(subject.clone(), (max, now), &|| ended.is_cancelled());
            history.map(|history| to_response(partition.key.index, history))
        };
        partitions.iter().map(read).collect()
    });
    Ok(merged(parts.await?, max))
}

/// Returns the most events of a response. Fails if the request does not name one subject.
pub(crate) fn limit(request: &pb::GetScheduleHistoryRequest) -> Result<usize, Status> {
    if request.schedule_id.is_some() && !request.schedule_key.is_empty() {
        return Err(invalid(
            "schedule_id",
            "cannot be combined with schedule_key",
        ));
    }
    if request.schedule_id.is_some() && request.partitions.len() != 1 {
        return Err(invalid(
            "partitions",
            "must have one partition, since each has its own schedule ids",
        ));
    }
    pages::size(request.limit)
}

/// Merges the histories of partitions by time, and keeps the last `max` events. Those of one partition keep the order of its log.
pub(crate) fn merged(
    parts: Vec<pb::GetScheduleHistoryResponse>,
    max: usize,
) -> pb::GetScheduleHistoryResponse {
    let mut all = pb::GetScheduleHistoryResponse::default();
    let mut events = Vec::new();
    for part in parts {
        // The timestamps of producers can go back.
        let mut latest = i64::MIN;
        for event in part.events {
            latest = latest.max(millis(event.time.as_ref()));
            events.push((latest, event));
        }
        all.omitted += part.omitted;
        let known_since = all
            .known_since_time
            .into_iter()
            .chain(part.known_since_time);
        all.known_since_time = known_since.max_by_key(|time| millis(Some(time)));
        if !part.schedule_key.is_empty() {
            all.schedule_key = part.schedule_key;
        }
    }
    events.sort_by_key(|(latest, _)| *latest);
    let omitted = events.len().saturating_sub(max);
    all.omitted += i64::try_from(omitted).unwrap_or(i64::MAX);
    all.events = events
        .into_iter()
        .skip(omitted)
        .map(|(_, event)| event)
        .collect();
    all
}

fn to_response(partition: i32, history: History) -> pb::GetScheduleHistoryResponse {
    let events = history.events.into_iter();
    pb::GetScheduleHistoryResponse {
        events: events.map(|event| to_proto(partition, event)).collect(),
        omitted: i64::try_from(history.omitted).unwrap_or(i64::MAX),
        known_since_time: history.known_since.map(|time| timestamp(time.0)),
        schedule_key: history.key.unwrap_or_default(),
    }
}

fn to_proto(partition: i32, event: Event) -> pb::ScheduleEvent {
    use pb::ScheduleEventKind as Kind;
    let mut message = pb::ScheduleEvent {
        time: Some(timestamp(event.time.0)),
        partition,
        schedule_id: event.id.0,
        undecided: event.is_undecided,
        ..Default::default()
    };
    message.set_kind(match &event.kind {
        EventKind::Held(_) => Kind::Held,
        EventKind::SetAside(_) => Kind::SetAside,
        EventKind::Replaced => Kind::Replaced,
        EventKind::Moved(_) => Kind::Moved,
        EventKind::Paused => Kind::Paused,
        EventKind::Resumed(_) => Kind::Resumed,
        EventKind::Cancelled(_) => Kind::Cancelled,
        EventKind::Expired => Kind::Expired,
        EventKind::Missed(_) => Kind::Missed,
        EventKind::Delivered(_) => Kind::Delivered,
        EventKind::Ended => Kind::Ended,
        EventKind::Aborted => Kind::Aborted,
    });
    match event.kind {
        EventKind::Held(due) | EventKind::Moved(due) | EventKind::Resumed(due) => {
            message.deliver_time = (due != DueTime::PAUSED).then(|| timestamp(due.0));
        }
        EventKind::SetAside(reason) => message.set_aside_reason = reason,
        EventKind::Cancelled(request_id) => message.request_id = request_id,
        EventKind::Missed(count) => message.missed = i64::try_from(count).unwrap_or(i64::MAX),
        EventKind::Delivered(offset) => message.offset = Some(offset.0),
        EventKind::Replaced
        | EventKind::Paused
        | EventKind::Expired
        | EventKind::Ended
        | EventKind::Aborted => {}
    }
    message
}
