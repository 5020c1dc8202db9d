//! Decides when a produced record is due: at its time, later within its spread, or at the first occurrence of its schedule.

use bytes::Bytes;
use common::{headers::PULLED_FROM, partitioner::Partitioner, units::DueTime};
use recurrence::{Held, Schedule, offset_within};
use storage::{batch::BatchHeader, record::RecordRef};

use super::placements::header;
use crate::{
    record_headers::{ChronosHeaders, DELIVER_BY, HeaderRefused, REPEAT, first_occurrence},
    records::{RecordRules, ScheduleRules},
};

/// When a record is due.
pub(super) enum Timing {
    /// The record has no delivery time, and is stored at once.
    Now,
    /// The record is stored at once, because this time has passed.
    Overdue(DueTime),
    /// The record is held until this time.
    Once(DueTime),
    /// The record cannot meet its deadline. It is held until this time, so that the fire loop drops and counts it.
    Late(DueTime),
    /// The record is a schedule.
    Recurring(Recurring),
}

/// A schedule, and when it begins.
pub(super) struct Recurring {
    pub(super) schedule: Schedule,
    pub(super) first: Held,
    /// See [`Upsert::sent_ms`].
    pub(super) sent_ms: Option<i64>,
}

/// A recurring schedule in a produced batch.
#[derive(Debug)]
pub struct Upsert {
    /// The place of its record in the batch.
    pub offset_delta: i32,
    /// The schedule key.
    pub key: Bytes,
    /// The schedule.
    pub schedule: Schedule,
    /// The first occurrence after the arrival.
    pub first: Held,
    /// The time at which a pulled record was sent to its inbox. The upsert acts as if it had arrived then.
    pub sent_ms: Option<i64>,
    /// Whether an earlier record of the batch has ended the schedule that the key had.
    pub begins_anew: bool,
}

/// Returns when a record of a batch is due.
pub(super) fn of(
    record: &RecordRef<'_>,
    parsed: &ChronosHeaders<'_>,
    batch: &BatchHeader,
    rules: &RecordRules,
) -> Result<Timing, HeaderRefused> {
    let now = rules.arrival.earliest_ms;
    let due = parsed.due_time(&rules.aliases, rules.arrival, rules.max_delay_ms)?;
    let once = |at: i64| match DueTime(at) {
        at if at.0 > now => Timing::Once(at),
        _ if due.is_none() => Timing::Now,
        // No timer lies before 1970.
        at if rules.held_overdue.has(at) => Timing::Once(at.max(DueTime(0))),
        at => Timing::Overdue(at),
    };
    let (spread_ms, deadline) = (parsed.spread_ms()?, parsed.deadline()?);
    if !parsed.repeats() && spread_ms.is_none() && deadline.is_none() {
        return Ok(due.map_or(Timing::Now, |due| once(due.0)));
    }
    // First occurrences, and spreads without a time, count from the arrival.
    if parsed.repeats() || due.is_none() {
        rules.arrival.check_agreed()?;
    }
    if parsed.repeats() {
        return recurring((record, batch), parsed, due, rules);
    }
    let (earliest, spread_ms) = (due.map_or(now, |due| due.0), spread_ms.unwrap_or(0));
    let latest = earliest.saturating_add(spread_ms);
    rules.arrival.check_delay(latest, rules.max_delay_ms)?;
    match deadline {
        // Other times count from the arrival, so they may have been right when the record was sent.
        Some(deadline) if deadline < latest && parsed.has_fixed_time() => {
            Err(HeaderRefused::Malformed(format!(
                "header {DELIVER_BY} is {} ms before the record can be due; set a later time",
                latest - deadline
            )))
        }
        Some(deadline) if deadline < now.max(earliest) => {
            Ok(Timing::Late(DueTime(now.max(deadline + 1))))
        }
        _ => {
            let spread_ms = deadline.map_or(spread_ms, |at| spread_ms.min(at - earliest));
            // Sending a schedule key again does not move its record.
            let offset = if let Some(key) = parsed.schedule_key()? {
                offset_within(spread_ms, key, 0)
            } else {
                let seed = now.cast_unsigned() << 32 | u64::from(batch.crc);
                offset_within(spread_ms, &record.offset_delta.to_be_bytes(), seed)
            };
            Ok(once(earliest + offset))
        }
    }
}

fn recurring(
    (record, batch): (&RecordRef<'_>, &BatchHeader),
    parsed: &ChronosHeaders<'_>,
    earliest: Option<DueTime>,
    rules: &RecordRules,
) -> Result<Timing, HeaderRefused> {
    let refused = |why: &str| HeaderRefused::Malformed(format!("header {REPEAT} {why}"));
    let of_topic = rules.schedules.as_ref();
    let of_topic =
        of_topic.ok_or_else(|| refused("is only for producers; a job cannot copy a schedule"))?;
    let schedule = parsed.schedule(&of_topic.zones)?;
    check_partition(record, of_topic).map_err(|why| refused(&why))?;
    // Producers choose timestamps, so only one within the possible span counts.
    let sent_ms = of_topic
        .pulled_since_ms
        .filter(|_| header(record, PULLED_FROM).is_some())
        .map(|since_ms| {
            let timestamp = batch.base_timestamp.saturating_add(record.timestamp_delta);
            match timestamp {
                ..0 => rules.arrival.earliest_ms,
                _ => timestamp.max(since_ms).min(rules.arrival.earliest_ms),
            }
        });
    let now = sent_ms.unwrap_or(rules.arrival.earliest_ms);
    let after = earliest.map_or(now, |at| now.max(at.0 - 1));
    let first = first_occurrence(&schedule, after, now)?;
    Ok(Timing::Recurring(Recurring {
        schedule,
        first,
        sent_ms,
    }))
}

/// Fails if a schedule needs Java's partitioner, and that would not always send its record to this partition.
fn check_partition(record: &RecordRef<'_>, of_topic: &ScheduleRules) -> Result<(), String> {
    if !of_topic.schedules_need_java || of_topic.partition_count < 2 {
        return Ok(());
    }
    let key = record.key().ok_or(
        "needs a record key in a topic with several partitions, so that each upsert reaches the same one",
    )?;
    let sent = of_topic.partition;
    let expected = Partitioner::Java.partition(key, of_topic.partition_count);
    if sent == expected {
        return Ok(());
    }
    Err(format!(
        "was sent to partition {sent}, but its record key belongs to partition {expected}, so the schedule could exist twice; use Java's partitioner (librdkafka: partitioner=murmur2_random), or set chronos.schedule.partitioner=auto"
    ))
}
