//! Converts between messages and the headers of recurring schedules. Both APIs use the same parser, and so have the same rules.

use bytes::Bytes;
use common::units::TimestampMs;
use kafka_compat::record_headers::{
    ChronosHeaders, DELIVER_AT, HeaderRefused, REPEAT, REPEAT_COUNT, REPEAT_JITTER, REPEAT_MISSED,
    REPEAT_UNTIL, REPEAT_ZONE, SCHEDULE_KEY, first_occurrence,
};
use partition::{Partition, held::read::HeldRecord};
use proto::admin::v1 as pb;
use recurrence::{Schedule, Zones};
use storage::record::Header;
use tonic::Status;

use super::page::{message, without_large_parts};
use crate::{
    conversions::{duration, optional_wall_ms, timestamp, to_i64},
    errors::invalid,
};

const TIMES_DEFAULT: usize = 5;
const TIMES_MAX: usize = 1_000;

/// Returns how many delivery times a request asks for.
pub(super) fn times_limit(asked: i32) -> Result<usize, Status> {
    match usize::try_from(asked) {
        Ok(0) => Ok(TIMES_DEFAULT),
        Ok(limit @ ..=TIMES_MAX) => Ok(limit),
        _ => Err(invalid("limit", format!("must be 1 to {TIMES_MAX}"))),
    }
}

/// Returns the headers that make a record a schedule.
pub(super) fn headers(key: Bytes, times: Option<pb::Recurrence>) -> Result<Vec<Header>, Status> {
    let times = times.ok_or_else(|| invalid("recurrence", "this field is required"))?;
    let start = optional_wall_ms("recurrence.start_time", times.start_time.as_ref())?;
    let until = optional_wall_ms("recurrence.until_time", times.until_time.as_ref())?;
    let jitter = times.jitter.map(std::time::Duration::try_from).transpose();
    let jitter = jitter.map_err(|_| invalid("recurrence.jitter", "must not be negative"))?;
    let text = |text: String| Some(text).filter(|text| !text.is_empty());
    let values = [
        (REPEAT, Some(times.rule)),
        (REPEAT_ZONE, text(times.zone)),
        (DELIVER_AT, start.map(|ms| ms.to_string())),
        (REPEAT_UNTIL, until.map(|ms| ms.to_string())),
        (
            REPEAT_COUNT,
            (times.count != 0).then(|| times.count.to_string()),
        ),
        (
            REPEAT_JITTER,
            jitter.map(|span| span.as_millis().to_string()),
        ),
        (REPEAT_MISSED, text(times.missed)),
    ];
    let set = values
        .into_iter()
        .filter_map(|(name, value)| Some((name.into(), Some(value?.into()))));
    Ok(set.chain([(SCHEDULE_KEY.into(), Some(key))]).collect())
}

/// Returns the first delivery times of a schedule that is not stored.
pub(super) fn preview(
    request: pb::PreviewScheduleRequest,
    zones: &Zones,
    now: TimestampMs,
) -> Result<pb::PreviewScheduleResponse, Status> {
    let limit = times_limit(request.limit)?;
    let created = optional_wall_ms("create_time", request.create_time.as_ref())?.unwrap_or(now.0);
    let key = Some(request.schedule_key).filter(|key| !key.is_empty());
    let headers = headers(key.unwrap_or("preview".into()), request.recurrence)?;
    let refused = |why: HeaderRefused| invalid("recurrence", why.to_string());
    let schedule = ChronosHeaders::of(&headers)
        .schedule(zones)
        .map_err(refused)?;
    let first = first_occurrence(&schedule, created, created).map_err(refused)?;
    let first = schedule.first_since_start(&first, created).unwrap_or(first);
    let times = schedule.due_times(first, created).take(limit);
    Ok(pb::PreviewScheduleResponse {
        next_times: times.map(timestamp).collect(),
        zone_data_version: zones.version().to_owned(),
    })
}

/// Converts the held record of a schedule key. With a time and a limit, the message has the value and so many next delivery times.
pub(super) fn to_message(
    partition: &Partition,
    held: &HeldRecord,
    details: Option<(TimestampMs, usize)>,
) -> pb::Schedule {
    let record = message(
        &partition.topic,
        partition.key.index,
        held,
        details.is_some(),
    );
    let mut shown = pb::Schedule {
        schedule_key: Bytes::copy_from_slice(held.schedule_key().map_or(&[], |key| key)),
        message: Some(if details.is_some() {
            record
        } else {
            without_large_parts(record)
        }),
        ..pb::Schedule::default()
    };
    let headers = ChronosHeaders::of(&held.record.headers);
    match held.recurring(&partition.config().zones) {
        Ok(None) => shown
            .next_times
            .extend(details.map(|_| timestamp(held.due.0))),
        Ok(Some((schedule, occurrence))) => {
            shown.recurrence = Some(with_limits(&headers, &schedule));
            shown.ended = schedule.has_ended(&occurrence.state);
            shown.paused = occurrence.state.is_paused && !shown.ended;
            shown.delivered = to_i64(occurrence.state.delivered);
            if let Some((now, limit)) = details {
                let times = schedule.due_times(occurrence, now.0).take(limit);
                shown.next_times = times.map(timestamp).collect();
            }
        }
        Err(why) => (shown.recurrence, shown.problem) = (Some(rule_of(&headers)), why.to_string()),
    }
    shown
}

fn rule_of(headers: &ChronosHeaders<'_>) -> pb::Recurrence {
    let [rule, zone] = headers
        .rule_and_zone()
        .map(|text| text.unwrap_or_default().to_owned());
    pb::Recurrence {
        rule,
        zone,
        ..pb::Recurrence::default()
    }
}

fn with_limits(headers: &ChronosHeaders<'_>, schedule: &Schedule) -> pb::Recurrence {
    pb::Recurrence {
        start_time: schedule.start.map(timestamp),
        until_time: schedule.until.map(timestamp),
        count: schedule.count.map_or(0, to_i64),
        jitter: headers.jitter_ms().ok().filter(|ms| *ms > 0).map(duration),
        missed: schedule.missed.name().to_owned(),
        ..rule_of(headers)
    }
}
