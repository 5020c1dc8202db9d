//! Writes a held record as a line of `chronosctl schedule export`. `docs/using/migrate.md` describes the fields.
//!
//! **The line is a file format**: `chronosctl schedule import` of each later release reads it. The record has all its headers, so nothing is lost.
//! The fields that repeat a header are for people and other programs.

use common::{
    header_values,
    headers::{DELIVER_BY, REPEAT, REPEAT_STATE, REPEAT_ZONE, SCHEDULE_KEY},
    units::DueTime,
};
use jiff::Timestamp;
use proto::{admin::v1 as pb, time::millis};
use recurrence::State;
use serde::Serialize;

use crate::record::Content;

/// A held record, and the place that it had.
#[derive(Debug, Serialize)]
pub struct TimerLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule_key: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    repeat: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    delivered: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    paused: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ended: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    set_aside: Option<&'a str>,
    #[serde(flatten)]
    content: Content,
    #[serde(skip_serializing_if = "Option::is_none")]
    created: Option<String>,
    topic_id: &'a str,
    partition_count: i32,
    partition: i32,
    schedule_id: i64,
}

impl<'a> TimerLine<'a> {
    /// Returns the line of a record that a topic holds.
    pub fn new(held: &'a pb::ScheduledMessage, topic: &'a pb::Topic) -> Self {
        let header = |name| last_header(&held.headers, name);
        let state = header(REPEAT_STATE).and_then(State::parse);
        // An ended schedule has only the time at which this topic has learned of its end.
        let time = |at| (!held.ended).then(|| utc(millis(at)));
        let has_due_time = millis(held.deliver_time.as_ref()) != DueTime::PAUSED.0;
        let headers = held.headers.iter();
        Self {
            schedule_key: header(SCHEDULE_KEY).and_then(|key| str::from_utf8(key).ok()),
            due: time(held.deliver_time.as_ref()).filter(|_| has_due_time),
            deadline: header(DELIVER_BY).and_then(header_values::time_ms).map(utc),
            repeat: header(REPEAT).and_then(header_values::text),
            zone: header(REPEAT_ZONE).and_then(header_values::text),
            delivered: state.as_ref().map(|state| state.delivered),
            paused: state.map(|state| state.is_paused),
            ended: held.ended.then_some(true),
            set_aside: Some(held.set_aside_reason.as_str()).filter(|why| !why.is_empty()),
            content: Content::new(
                held.key.as_deref(),
                held.value.as_deref(),
                headers.map(|header| (header.key.as_str(), header.value.as_deref())),
            ),
            created: time(held.create_time.as_ref()),
            topic_id: &topic.topic_id,
            partition_count: topic.partition_count,
            partition: held.partition,
            schedule_id: held.schedule_id,
        }
    }
}

/// Returns the value of a header. Of repeated headers the last one counts.
pub fn last_header<'a>(headers: &'a [pb::Header], name: &str) -> Option<&'a [u8]> {
    let last = headers.iter().rfind(|header| header.key == name)?;
    last.value.as_deref()
}

/// Returns a time in RFC 3339, or in epoch milliseconds if it is beyond that.
pub fn utc(ms: i64) -> String {
    Timestamp::from_millisecond(ms).map_or_else(|_| ms.to_string(), |at| at.to_string())
}
