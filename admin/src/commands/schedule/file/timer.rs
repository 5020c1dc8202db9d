//! Makes the record of a timer from its fields. A field replaces the header that has the same meaning.

use admin_client::{
    record_headers::{
        DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, MESSAGE_ID, REPEAT, REPEAT_COUNT,
        REPEAT_JITTER, REPEAT_MISSED, REPEAT_STATE, REPEAT_UNTIL, REPEAT_ZONE, SCHEDULE_KEY,
        SET_ASIDE,
    },
    time::{millis, timestamp},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use common::header_values;
use output::timer_line::last_header;
use proto::admin::v1 as pb;

use super::{
    fields::{Field, Fields},
    json,
    times::{self, Zone},
};

/// The fields whose text is the value of a header.
const IDENTIFIERS: [(Field, &str); 2] = [
    (Field::ScheduleKey, SCHEDULE_KEY),
    (Field::MessageId, MESSAGE_ID),
];
const WORDS: [(Field, &str); 5] = [
    (Field::Repeat, REPEAT),
    (Field::Count, REPEAT_COUNT),
    (Field::Jitter, REPEAT_JITTER),
    (Field::Missed, REPEAT_MISSED),
    (Field::SetAside, SET_ASIDE),
];
const TIMES: [(Field, &str); 3] = [
    (Field::Deadline, DELIVER_BY),
    (Field::Start, DELIVER_AT),
    (Field::Until, REPEAT_UNTIL),
];

/// A timer of a file.
#[derive(Debug, PartialEq)]
pub(crate) struct Timer {
    pub(crate) record: pb::ImportedRecord,
    /// Whether the file has the record key, which can be null.
    pub(crate) has_key_field: bool,
    /// Whether the line is that of an exported schedule that has ended.
    pub(crate) has_ended: bool,
    pub(crate) origin: Origin,
}

/// The place that a timer had when it was exported. Any other timer can have a partition.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Origin {
    pub(crate) topic_id: Option<String>,
    pub(crate) partition_count: Option<i32>,
    pub(crate) partition: Option<i32>,
    pub(crate) schedule_id: Option<i64>,
}

impl Timer {
    pub(super) fn new(line: i64, fields: &Fields, of_file: Option<&Zone>) -> Result<Self, String> {
        let own_zone = fields.parse(Field::Zone, Zone::named)?;
        let zone = own_zone.as_ref().or(of_file);
        let time = |field| fields.parse(field, |text| times::parse(text, zone));
        let mut headers = headers(fields)?;
        for (field, name) in TIMES {
            let stored = last_header(&headers, name).and_then(header_values::time_ms);
            if let Some(ms) = time(field)?.filter(|ms| Some(*ms) != stored) {
                set_header(&mut headers, name, ms.to_string());
            }
        }
        let key = content(fields, Field::Key, Field::KeyBase64)?;
        let has_key_field = key.is_some() || fields.is_null(Field::Key);
        let schedule_key = last_header(&headers, SCHEDULE_KEY).filter(|_| !has_key_field);
        let value = content(fields, Field::Value, Field::ValueBase64)?;
        let mut timer = Self {
            record: pb::ImportedRecord {
                line,
                deliver_time: time(Field::Due)?.map(timestamp),
                create_time: time(Field::Created)?.map(timestamp),
                key: key.or(schedule_key.map(Bytes::copy_from_slice)),
                // In a compacted topic, a null value deletes its key, so only the null of JSON gives one.
                value: value.or((!fields.is_null(Field::Value)).then(Bytes::new)),
                headers,
                paused: fields.parse(Field::Paused, flag)?,
                delivered: fields.parse(Field::Delivered, number)?,
            },
            has_key_field,
            has_ended: fields.parse(Field::Ended, flag)? == Some(true),
            origin: Origin {
                topic_id: fields.word(Field::TopicId).map(str::to_owned),
                partition_count: fields.parse(Field::PartitionCount, number)?,
                partition: fields.parse(Field::Partition, number)?,
                schedule_id: fields.parse(Field::ScheduleId, number)?,
            },
        };
        if timer.has_ended && !timer.has_state() {
            return Err("only an exported schedule can be ended; leave the line out".to_owned());
        }
        // In an export, these headers have acted, and the due time has the result.
        let mut relative = [DELIVER_AFTER, DELIVER_SPREAD].into_iter();
        if let Some(name) = relative.find(|name| timer.header(name).is_some())
            && timer.origin.schedule_id.is_none()
        {
            return Err(format!(
                "the header {name} does not act in a file; set due or start"
            ));
        }
        if timer.has_state() {
            timer.set_zone(own_zone.as_ref());
        } else if timer.repeats() {
            timer.set_zone(zone);
            timer.start_at_due()?;
        } else {
            timer.check_one_time(fields)?;
        }
        Ok(timer)
    }

    pub(crate) fn header(&self, name: &str) -> Option<&[u8]> {
        last_header(&self.record.headers, name)
    }

    pub(crate) fn repeats(&self) -> bool {
        self.header(REPEAT).is_some()
    }

    /// Returns whether the timer is a schedule that a topic has held.
    pub(crate) fn has_state(&self) -> bool {
        self.header(REPEAT_STATE).is_some()
    }

    /// Gives a cron rule this zone, unless it names one. An interval has none.
    fn set_zone(&mut self, zone: Option<&Zone>) {
        let text = |name| self.header(name).and_then(header_values::text);
        let rule = text(REPEAT).unwrap_or_default().to_ascii_lowercase();
        let takes_zone = !rule.starts_with("@every") && !rule.contains("tz=");
        let stored = text(REPEAT_ZONE).map(str::trim);
        let is_open = stored.is_none() || self.has_state();
        if let Some(zone) = zone.filter(|zone| takes_zone && is_open && stored != Some(&zone.name))
        {
            set_header(&mut self.record.headers, REPEAT_ZONE, zone.name.clone());
        }
    }

    /// Lets a new schedule begin at its due time, which is the next time of another scheduler.
    fn start_at_due(&mut self) -> Result<(), String> {
        let Some(due) = self.record.deliver_time else {
            return Ok(());
        };
        if self.header(DELIVER_AT).is_some() {
            return Err("a new schedule begins at its start or at its due time; remove one".into());
        }
        let start = millis(Some(&due)).to_string();
        set_header(&mut self.record.headers, DELIVER_AT, start);
        Ok(())
    }

    fn check_one_time(&self, fields: &Fields) -> Result<(), String> {
        let Some(due) = &self.record.deliver_time else {
            return Err("the timer has neither due nor repeat".to_owned());
        };
        if due.seconds < 0 {
            return Err("the due time is before 1970".to_owned());
        }
        let deadline = self.header(DELIVER_BY).and_then(header_values::time_ms);
        // A user may have moved an exported record beyond its deadline.
        if self.origin.schedule_id.is_none() && deadline.is_some_and(|at| at < millis(Some(due))) {
            return Err("the deadline is before the due time".to_owned());
        }
        if self.record.paused == Some(true) || fields.word(Field::Start).is_some() {
            return Err("only a timer with repeat can have a start, or be paused".to_owned());
        }
        Ok(())
    }
}

/// Replaces the headers with this name.
pub(crate) fn set_header(headers: &mut Vec<pb::Header>, name: &str, value: impl Into<Bytes>) {
    headers.retain(|header| header.key != name);
    headers.push(pb::Header {
        key: name.to_owned(),
        value: Some(value.into()),
    });
}

/// Returns the headers of a timer, without those of its times and its zone.
fn headers(fields: &Fields) -> Result<Vec<pb::Header>, String> {
    let as_text = |(key, value): (String, Option<String>)| pb::Header {
        key,
        value: value.map(Bytes::from),
    };
    let as_base64 = |(key, value): (String, Option<String>)| {
        let value = value.as_deref().map(base64).transpose()?;
        Ok(pb::Header { key, value })
    };
    let binary = fields.parse(Field::HeadersBase64, |text| {
        json::headers(text)?.into_iter().map(as_base64).collect()
    })?;
    let mut headers: Vec<_> = if let Some(binary) = binary {
        binary
    } else {
        let listed = fields.parse(Field::Headers, json::headers)?;
        listed.into_iter().flatten().map(as_text).collect()
    };
    headers.extend(fields.headers.iter().cloned().map(as_text));
    let identifiers = IDENTIFIERS.map(|(field, name)| (name, fields.exact(field)));
    let words = WORDS.map(|(field, name)| (name, fields.word(field)));
    for (name, text) in identifiers.into_iter().chain(words) {
        let stored = last_header(&headers, name);
        let is_stored = |text: &str| {
            stored == Some(text.as_bytes())
                || stored.and_then(header_values::text).map(str::trim) == Some(text)
        };
        if let Some(text) = text.filter(|text| !is_stored(text)) {
            set_header(&mut headers, name, text.to_owned());
        }
    }
    Ok(headers)
}

/// Returns a key or a value. Its bytes win over its text.
fn content(fields: &Fields, text: Field, bytes: Field) -> Result<Option<Bytes>, String> {
    let text = || Some(Bytes::copy_from_slice(fields.exact(text)?.as_bytes()));
    Ok(fields.parse(bytes, base64)?.or_else(text))
}

/// Decodes base64. A database can break it into lines.
fn base64(text: &str) -> Result<Bytes, String> {
    let joined: String = text.split_whitespace().collect();
    let bytes = STANDARD.decode(joined).map_err(|_| "is not base64")?;
    Ok(bytes.into())
}

fn flag(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "yes" | "1" => Ok(true),
        "false" | "f" | "no" | "0" => Ok(false),
        _ => Err("is neither true nor false".to_owned()),
    }
}

fn number<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let number = text.parse::<u64>().ok().and_then(|n| n.try_into().ok());
    number.ok_or_else(|| "is not a number from 0 on".to_owned())
}
