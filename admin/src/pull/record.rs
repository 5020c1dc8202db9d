//! Decides what a record of the inbox becomes. The result depends only on the record, so that each worker sends the same.

use std::{borrow::Cow, collections::BTreeMap};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use common::{
    applied,
    header_values::{number, span_ms, text, time_ms, unquoted},
};
use proto::admin::v1 as pb;

use super::state::{Origin, State};
use crate::{
    batch::Record,
    record_headers::{
        APPLIED, CANCEL, COPIED_ID, DELIVER_AFTER, DELIVER_AT, MESSAGE_ID, PULLED_FROM, REPEAT,
        SCHEDULE_KEY, SCHEDULER_EPOCH,
    },
};

const ID_PREFIX: &str = "pull/";

impl<'a> Record<'a> {
    /// Returns the last value of a header.
    pub(super) fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers
            .iter()
            .rfind(|(other, _)| **other == *name.as_bytes())?
            .1
            .as_deref()
    }

    /// Returns the value of a header that has not acted before.
    fn command(&self, name: &str, letter: u8) -> Option<&[u8]> {
        self.header(name)
            .filter(|value| !applied::is_copied(self.header(APPLIED), letter, Some(value)))
    }

    fn remove(&mut self, name: &str) {
        self.headers
            .retain(|(other, _)| **other != *name.as_bytes());
    }

    fn set(&mut self, name: &'static str, value: impl Into<Cow<'a, [u8]>>) {
        self.remove(name);
        self.headers
            .push((name.as_bytes().into(), Some(value.into())));
    }

    /// Turns the record into a cancel of its schedule key.
    fn cancel(&mut self) {
        self.value = None;
        self.headers
            .retain(|(name, _)| **name == *SCHEDULE_KEY.as_bytes());
        self.set(CANCEL, b"key");
    }
}

/// The rules of a job.
#[derive(Debug)]
pub(super) struct Rules {
    inbox: String,
    /// Stands for the inbox in message ids.
    inbox_id: String,
    /// The value of [`PULLED_FROM`].
    source: String,
    key_is_schedule_key: bool,
    drops_before: Option<i64>,
    drops_below: BTreeMap<i32, i64>,
}

impl Rules {
    pub(super) fn new(options: &pb::PullOptions, state: &State) -> Self {
        let source = format!("{}/{}", state.cluster_id, options.inbox);
        Self {
            inbox: options.inbox.clone(),
            inbox_id: if state.inbox_id.is_nil() {
                format!("{:08x}", crc32c::crc32c(source.as_bytes()))
            } else {
                BASE64_URL_SAFE_NO_PAD.encode(state.inbox_id)
            },
            source,
            key_is_schedule_key: options.key_is_schedule_key,
            drops_before: state.drops_before,
            drops_below: state.drops_below.clone(),
        }
    }

    fn id(&self, (partition, origin): (i32, Origin)) -> Vec<u8> {
        let Origin {
            offset,
            epoch,
            timestamp,
        } = origin;
        format!(
            "{ID_PREFIX}{}/{partition}/{offset}/{}/{timestamp}",
            self.inbox_id,
            epoch.unwrap_or(-1)
        )
        .into_bytes()
    }

    /// Returns the record to produce; `None` if it is dropped. The error is the reason of a dead letter.
    pub(super) fn convert<'a>(
        &'a self,
        mut record: Record<'a>,
        origin: (i32, Origin),
        has_append_time: bool,
    ) -> Result<Option<Record<'a>>, String> {
        if record
            .header(CANCEL)
            .is_some_and(|value| !text(value).is_some_and(|text| text.eq_ignore_ascii_case("key")))
        {
            return Err(format!(
                "header {CANCEL} must be the word key, beside {SCHEDULE_KEY}: an offset of the inbox is not a schedule id"
            ));
        }
        if let Some(key) = record.key.filter(|_| self.key_is_schedule_key) {
            record.set(SCHEDULE_KEY, key);
            if record.value.is_none() {
                record.cancel();
            }
        }
        let repeats = record.header(REPEAT).is_some();
        if record.header(CANCEL).is_none() {
            let due = self.fix_due_time(&mut record, has_append_time && !repeats)?;
            if !repeats
                && due
                    .zip(self.drops_before)
                    .is_some_and(|(due, start)| due < start)
                && Some(&origin.1.offset) < self.drops_below.get(&origin.0)
            {
                if record.header(SCHEDULE_KEY).is_none() {
                    return Ok(None);
                }
                record.cancel();
            }
        }
        // A consumer may copy our own id without the header that marks it.
        let of_producer = record
            .header(MESSAGE_ID)
            .filter(|id| !unquoted(id).starts_with(ID_PREFIX.as_bytes()));
        if of_producer
            .and(record.command(MESSAGE_ID, applied::ID))
            .is_none()
        {
            if let Some(id) = of_producer.filter(|_| !repeats).map(<[u8]>::to_vec) {
                record.set(COPIED_ID, id);
            }
            record.set(MESSAGE_ID, self.id(origin));
        }
        let source = (
            PULLED_FROM.as_bytes().into(),
            Some(self.source.as_bytes().into()),
        );
        if !record.headers.contains(&source) {
            record.headers.push(source);
        }
        Ok(Some(record))
    }

    /// Returns the delivery time if it does not depend on the pull, and writes it into [`DELIVER_AT`].
    fn fix_due_time(
        &self,
        record: &mut Record<'_>,
        has_append_time: bool,
    ) -> Result<Option<i64>, String> {
        if let Some(at) = record.command(DELIVER_AT, applied::AT) {
            return Ok(time_ms(at));
        }
        let due = match (
            record.command(DELIVER_AFTER, applied::AFTER),
            record.header(SCHEDULER_EPOCH),
        ) {
            (Some(after), _) if has_append_time => span_ms(after, recurrence::duration_ms)
                .map(|ms| record.timestamp.saturating_add(ms)),
            (None, Some(seconds)) if self.key_is_schedule_key => {
                let seconds = number(seconds).and_then(Result::ok);
                Some(
                    seconds
                        .ok_or_else(|| {
                            format!("header {SCHEDULER_EPOCH} is not a number of seconds")
                        })?
                        .saturating_mul(1_000),
                )
            }
            _ => None,
        };
        if let Some(due) = due {
            record.remove(DELIVER_AFTER);
            record.set(DELIVER_AT, due.to_string().into_bytes());
        }
        Ok(due)
    }

    /// Returns the dead letter of a record. Its headers are renamed, so that none acts.
    pub(super) fn dead_letter<'a>(
        &self,
        mut record: Record<'a>,
        origin: (i32, Origin),
        why: &str,
        now: i64,
    ) -> Record<'a> {
        for (name, _) in &mut record.headers {
            *name = [b"__dlq.source.", &**name].concat().into();
        }
        for (name, value) in [
            ("__dlq.errors.topic", self.inbox.clone()),
            ("__dlq.errors.partition", origin.0.to_string()),
            ("__dlq.errors.offset", origin.1.offset.to_string()),
            ("__dlq.errors.message", why.to_owned()),
        ] {
            record.set(name, value.into_bytes());
        }
        record.set(MESSAGE_ID, self.id(origin));
        Record {
            timestamp: now,
            ..record
        }
    }
}
