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
        APPLIED, CANCEL, COPIED_ID, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD,
        MESSAGE_ID, PULLED_FROM, REPEAT, SCHEDULE_KEY, SCHEDULER_EPOCH, SCHEDULER_KEY,
        SCHEDULER_TARGET_KEY, SCHEDULER_TIMESTAMP, SCHEDULER_TOPIC,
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

    pub(super) fn set(&mut self, name: &'static str, value: impl Into<Cow<'a, [u8]>>) {
        self.remove(name);
        self.headers
            .push((name.as_bytes().into(), Some(value.into())));
    }

    /// Returns the due time for a delay from the timestamp. A spread then ends at the deadline, as it does after a delay: beside a fixed time, the
    /// node would refuse a longer one. Returns `None` if the deadline is earlier, so that the node drops the record.
    fn due_after_append(&mut self, delay_ms: i64) -> Option<i64> {
        let due = self.timestamp.saturating_add(delay_ms);
        let Some(deadline) = self.header(DELIVER_BY).and_then(time_ms) else {
            return Some(due);
        };
        let left = Some(deadline.saturating_sub(due)).filter(|left| *left >= 0)?;
        let spread = self
            .header(DELIVER_SPREAD)
            .and_then(|spread| span_ms(spread, recurrence::duration_ms));
        if spread > Some(left) {
            self.set(DELIVER_SPREAD, left.to_string().into_bytes());
        }
        Some(due)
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
    pub(super) inbox: String,
    /// Stands for the inbox in message ids.
    inbox_id: String,
    /// The value of [`PULLED_FROM`].
    source: String,
    key_is_schedule_key: bool,
    has_scheduler_headers: bool,
    goes_back: bool,
    /// The headers of other schedulers that set a time; `None` if the node does not say.
    aliases: Option<Vec<String>>,
    drops_before: Option<i64>,
    drops_below: BTreeMap<i32, i64>,
}

impl Rules {
    pub(super) fn new(
        options: &pb::PullOptions,
        state: &State,
        aliases: Option<Vec<String>>,
    ) -> Self {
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
            has_scheduler_headers: options.scheduler_headers,
            goes_back: options.back,
            aliases,
            drops_before: state.drops_before,
            drops_below: state.drops_below.clone(),
        }
    }

    /// Returns the message id for a record of the inbox.
    pub(super) fn id(&self, (partition, origin): (i32, Origin)) -> Vec<u8> {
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

    /// Returns the schedule key of a record of the inbox.
    pub(super) fn schedule_key<'r>(&self, record: &'r Record<'_>) -> Option<&'r [u8]> {
        let of_record = record.key.filter(|_| self.key_is_schedule_key);
        of_record
            .or_else(|| record.header(SCHEDULE_KEY))
            .map(unquoted)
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
            } else if self.has_scheduler_headers {
                self.add_scheduler_headers(&mut record, key);
            }
        }
        let repeats = record.header(REPEAT).is_some();
        if record.header(CANCEL).is_none() {
            let due = self.fix_due_time(&mut record, has_append_time)?;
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

    /// Makes a record look as the etf1 scheduler would deliver it.
    fn add_scheduler_headers<'a>(&'a self, record: &mut Record<'a>, key: &'a [u8]) {
        record.set(SCHEDULER_KEY, key);
        record.set(SCHEDULER_TOPIC, self.inbox.as_bytes());
        record.set(
            SCHEDULER_TIMESTAMP,
            (record.timestamp / 1_000).to_string().into_bytes(),
        );
        // The way back would use the record's own key. A topic that is not forwarded can be compacted, and needs it.
        if self.goes_back && record.header(SCHEDULER_TARGET_KEY).is_none() {
            record.key = None;
        }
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
                .and_then(|delay| record.due_after_append(delay)),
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
            (None, _) if has_append_time && self.has_only_spread(record) => {
                record.due_after_append(0)
            }
            _ => None,
        };
        if let Some(due) = due {
            record.remove(DELIVER_AFTER);
            record.set(DELIVER_AT, due.to_string().into_bytes());
        }
        Ok(due)
    }

    /// Returns whether the spread of a record counts from its arrival, because it has no other time.
    fn has_only_spread(&self, record: &Record<'_>) -> bool {
        let lacks = |name: &String| record.header(name).is_none();
        record.header(DELIVER_SPREAD).is_some()
            && record.header(REPEAT).is_none()
            && (self.aliases.as_ref()).is_some_and(|aliases| aliases.iter().all(lacks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPENDED: i64 = 1_800_000_000_000;

    /// Returns the key and the headers about times and etf1 of a converted record.
    fn converted(options: &pb::PullOptions, headers: &[(&str, &str)]) -> (bool, Vec<String>) {
        let rules = Rules::new(options, &State::default(), Some(vec!["alias".into()]));
        let headers = headers
            .iter()
            .map(|(name, value)| (name.as_bytes().into(), Some(value.as_bytes().into())));
        let record = Record {
            key: Some(b"k"),
            value: Some(b"v"),
            timestamp: APPENDED,
            headers: headers.collect(),
        };
        let origin = Origin {
            offset: 0,
            epoch: None,
            timestamp: APPENDED,
        };
        let record = rules.convert(record, (0, origin), true).unwrap().unwrap();
        let names = [
            DELIVER_AT,
            DELIVER_AFTER,
            DELIVER_SPREAD,
            SCHEDULER_KEY,
            SCHEDULER_TOPIC,
            SCHEDULER_TIMESTAMP,
        ];
        let values = names
            .iter()
            .filter_map(|name| Some(text(record.header(name)?)?.to_owned()));
        (record.key.is_some(), values.collect())
    }

    #[test]
    fn times_count_from_the_append() {
        let at = |ms: i64| (APPENDED + ms).to_string();
        let after = (DELIVER_AFTER, "1s");
        let spread = (DELIVER_SPREAD, "5000");
        let soon = at(3_000);
        let early = at(999);
        for (headers, expected) in [
            (vec![after], vec![at(1_000)]),
            (vec![after, (REPEAT, "@every 1m")], vec![at(1_000)]),
            (vec![spread], vec![at(0), "5000".into()]),
            (
                vec![after, spread, (DELIVER_BY, &soon)],
                vec![at(1_000), "2000".into()],
            ),
            // The node drops this one, and counts it.
            (vec![after, (DELIVER_BY, &early)], vec!["1s".into()]),
            (vec![spread, ("alias", "60")], vec!["5000".into()]),
        ] {
            assert_eq!(
                converted(&pb::PullOptions::default(), &headers).1,
                expected,
                "{headers:?}"
            );
        }
    }

    #[test]
    fn a_record_for_etf1_gets_its_headers_and_no_key_of_the_schedule() {
        let options = pb::PullOptions {
            inbox: "schedules".into(),
            back: true,
            key_is_schedule_key: true,
            scheduler_headers: true,
            ..Default::default()
        };
        let added = ["k", "schedules", "1800000000"].map(String::from).to_vec();
        assert_eq!(converted(&options, &[]), (false, added.clone()));
        assert_eq!(
            converted(&options, &[(SCHEDULER_TARGET_KEY, "video")]),
            (true, added)
        );
    }
}
