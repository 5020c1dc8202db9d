//! Checks the records of a file, and plans their schedules.

use bytes::Bytes;
use common::units::{DueTime, ScheduleId, TimestampMs};
use kafka_compat::record_headers::{
    ChronosHeaders, HeaderRefused, HeaderRules, REPEAT_STATE, SCHEDULE_KEY, first_occurrence,
};
use recurrence::{Held, Schedule};
use storage::record::Record;

use super::record::{self, set_header};
use crate::{TopicConfig, held::read::HeldRecord};

/// A record of a file.
#[derive(Debug)]
pub struct Imported {
    /// The number by which the client knows the record.
    pub line: i64,
    /// The due time. A schedule that is new, paused or ended needs none.
    pub due: Option<DueTime>,
    /// The timestamp of the record.
    pub created: TimestampMs,
    /// Key, value and headers.
    pub record: Record,
    /// Whether the schedule is paused; `None` leaves that to its state.
    pub is_paused: Option<bool>,
    /// The deliveries of the schedule so far; `None` leaves them to its state.
    pub delivered: Option<u64>,
}

/// The rules of the topic that gets the records.
#[derive(Clone, Copy, Debug)]
pub struct ImportRules<'a> {
    /// The settings of the topic.
    pub config: &'a TopicConfig,
    /// The way in which the topic reads schedule keys.
    pub headers: HeaderRules,
    /// The time of the import.
    pub now: TimestampMs,
    /// The latest due time of a one-time record.
    pub latest_due: i64,
}

/// The kind of an imported record.
enum Kind {
    OneTime,
    /// A schedule, with the occurrence to hold.
    Schedule(Held),
    /// A new schedule whose last time has passed.
    Over,
}

impl Imported {
    /// Returns the record to hold, or why the topic does not accept it; `None` for a new schedule whose last time has passed.
    pub(super) fn into_held(
        mut self,
        rules: ImportRules<'_>,
    ) -> Result<Option<HeldRecord>, String> {
        for (name, value) in &mut self.record.headers {
            if let Some(key) = value.as_mut().filter(|_| name == SCHEDULE_KEY) {
                *key = Bytes::copy_from_slice(rules.headers.schedule_key(key));
            }
        }
        let due = match self.kind(rules).map_err(|why| why.to_string())? {
            Kind::Over => return Ok(None),
            Kind::Schedule(occurrence) => {
                let state = occurrence.state.to_string();
                let stored = self.record.last_header(REPEAT_STATE);
                if stored.and_then(Option::as_deref) != Some(state.as_bytes()) {
                    set_header(&mut self.record, REPEAT_STATE, state);
                }
                DueTime(occurrence.due)
            }
            Kind::OneTime => self.due.ok_or("the record has no delivery time")?,
        };
        let held = HeldRecord {
            id: ScheduleId(self.line),
            due,
            created: self.created,
            record: self.record,
        };
        record::check(&held, rules.config, rules.latest_due).map(|()| Some(held))
    }

    /// Checks the headers, and plans a schedule.
    fn kind(&self, rules: ImportRules<'_>) -> Result<Kind, HeaderRefused> {
        let refused = |why: &str| HeaderRefused::Malformed(why.to_owned());
        let headers = ChronosHeaders::of(&self.record.headers);
        let (zones, now) = (&rules.config.zones, rules.now.0);
        if headers.message_id()?.is_none() {
            return Err(refused("the record has no message id"));
        }
        let due = self.due.map_or(now, |due| due.0);
        let (schedule, held) = match headers.recurring(zones, due)? {
            Some((_, held)) if !record::is_possible(&held.state) => {
                return Err(refused("the state of the schedule is not valid"));
            }
            Some((schedule, held)) if self.due.is_none() && held.state.is_paused => {
                let due = DueTime::PAUSED.0;
                (schedule, Held { due, ..held })
            }
            Some((schedule, held)) if self.due.is_none() && !schedule.has_ended(&held.state) => {
                return Err(refused("the schedule has not ended, and has no due time"));
            }
            Some(exported) => exported,
            None => {
                headers.check_names()?;
                if !headers.repeats() {
                    return Ok(Kind::OneTime);
                }
                let schedule = headers.schedule(zones)?;
                // The due time is the next one of another scheduler. It can be overdue, unless it lies in a pause.
                let due = self.due.filter(|_| self.is_paused != Some(true));
                let after = due.map_or(now, |due| now.min(due.0.max(1) - 1));
                let first = first_occurrence(&schedule, after, now)?;
                if schedule.has_ended(&first.state) {
                    return Ok(Kind::Over);
                }
                (schedule, first)
            }
        };
        Ok(Kind::Schedule(
            self.with_pause_and_count(&schedule, held, now),
        ))
    }

    /// Applies the file's pause and count. An ended schedule is due now: the fire loop delivers nothing, and remembers the end.
    fn with_pause_and_count(&self, schedule: &Schedule, mut held: Held, now: i64) -> Held {
        held.state.delivered = self.delivered.unwrap_or(held.state.delivered);
        match self.is_paused {
            _ if schedule.has_ended(&held.state) => Held { due: now, ..held },
            Some(true) if !held.state.is_paused => schedule.pause(held, now),
            Some(false) => schedule.resume(held, now).held,
            _ => held,
        }
    }
}
