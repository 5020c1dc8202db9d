//! Decides what a record of the inbox becomes. The result depends only on the record and the settings, so that each worker sends the same.

use std::{borrow::Cow, collections::BTreeMap};

use admin_client::{
    batch::Record,
    record_headers::{
        APPLIED, CANCEL, COPIED_ID, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD,
        MESSAGE_ID, PULLED_FROM, PULLED_ID_PREFIX, REPEAT, SCHEDULE_KEY, SCHEDULER_EPOCH,
        SCHEDULER_KEY, SCHEDULER_TARGET_KEY, SCHEDULER_TIMESTAMP, SCHEDULER_TOPIC,
    },
};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use common::{
    applied,
    header_values::{number, span_ms, text, time_ms, unquoted},
    record_defaults::{
        Implied, ImpliedAction, OwnRequest, RecordDefaults, RecordFacts, schedule_key_of,
    },
};
use proto::admin::v1 as pb;

use super::state::{Origin, State};

/// Returns the value of a header that has not acted before.
fn command<'a>(record: &'a Record<'_>, name: &str, letter: u8) -> Option<&'a [u8]> {
    record
        .header(name)
        .filter(|value| !applied::is_copied(record.header(APPLIED), letter, Some(value)))
}

/// Returns the due time for a delay from the timestamp. A spread then ends at the deadline, as it does after a delay: beside a fixed time, the
/// node would refuse a longer one. Returns `None` if the deadline is earlier, so that the node drops the record.
fn due_after_append(record: &mut Record<'_>, delay_ms: i64) -> Option<i64> {
    let due = record.timestamp.saturating_add(delay_ms);
    let Some(deadline) = record.header(DELIVER_BY).and_then(time_ms) else {
        return Some(due);
    };
    let left = Some(deadline.saturating_sub(due)).filter(|left| *left >= 0)?;
    let spread = record
        .header(DELIVER_SPREAD)
        .and_then(|spread| span_ms(spread, recurrence::duration_ms));
    if spread > Some(left) {
        record.set(DELIVER_SPREAD, left.to_string().into_bytes());
    }
    Some(due)
}

/// Turns the record into a cancel of its schedule key.
fn make_cancel(record: &mut Record<'_>) {
    record.value = None;
    record
        .headers
        .retain(|(name, _)| **name == *SCHEDULE_KEY.as_bytes());
    record.set(CANCEL, b"key");
}

/// Returns the defaults for the records of a job. Its own options win over the settings of its topic.
pub(super) fn defaults(options: &pb::PullOptions, of_topic: RecordDefaults) -> RecordDefaults {
    RecordDefaults {
        delay_ms: match options.after_ms {
            0 => of_topic.delay_ms,
            own => own,
        },
        key_is_schedule_key: options.key_is_schedule_key || of_topic.key_is_schedule_key,
    }
}

/// The rules of a job.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub(super) struct Rules {
    pub(super) inbox: String,
    /// Stands for the inbox in message ids.
    inbox_id: String,
    /// The value of [`PULLED_FROM`].
    source: String,
    /// The option of the job. Unlike the setting of the topic, it wins over the headers of a record.
    key_is_schedule_key: bool,
    defaults: RecordDefaults,
    has_scheduler_headers: bool,
    stores_tombstones: bool,
    goes_back: bool,
    /// The headers of other schedulers that set a time.
    aliases: Vec<String>,
    drops_before: Option<i64>,
    drops_below: BTreeMap<i32, i64>,
}

impl Rules {
    pub(super) fn new(
        (options, of_topic): (&pb::PullOptions, RecordDefaults),
        state: &State,
        aliases: Vec<String>,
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
            defaults: defaults(options, of_topic),
            has_scheduler_headers: options.scheduler_headers,
            stores_tombstones: options.store_tombstones(),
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
            "{PULLED_ID_PREFIX}{}/{partition}/{offset}/{}/{timestamp}",
            self.inbox_id,
            epoch.unwrap_or(-1)
        )
        .into_bytes()
    }

    /// Returns the schedule key of a record of the inbox.
    pub(super) fn schedule_key(&self, record: &Record<'_>) -> Option<Vec<u8>> {
        let of_record = (self.key_of_job(record)).or_else(|| self.implied(record).schedule_key);
        let key = of_record.as_deref().or_else(|| record.header(SCHEDULE_KEY));
        key.map(|key| unquoted(key).to_vec())
    }

    /// Returns the schedule key that the option of the job gives to a record.
    fn key_of_job<'a>(&self, record: &Record<'a>) -> Option<Cow<'a, [u8]>> {
        schedule_key_of(record.key.filter(|_| self.key_is_schedule_key)?)
    }

    /// Returns the commands that the defaults add to a record.
    fn implied<'a>(&self, record: &Record<'a>) -> Implied<'a> {
        let has = |name: &str| record.header(name).is_some();
        let has_time = command(record, DELIVER_AT, applied::AT).is_some()
            || command(record, DELIVER_AFTER, applied::AFTER).is_some()
            || has(REPEAT)
            || self.key_is_schedule_key && has(SCHEDULER_EPOCH)
            || self.aliases.iter().any(|name| has(name));
        let request = match (has(CANCEL), has_time) {
            (true, _) => OwnRequest::CancelByKey,
            (false, true) => OwnRequest::Time,
            (false, false) => OwnRequest::None,
        };
        let own_key = match request {
            OwnRequest::None => command(record, SCHEDULE_KEY, applied::KEY),
            _ => record.header(SCHEDULE_KEY),
        };
        self.defaults.implied(RecordFacts {
            key: record.key,
            is_tombstone: record.value.is_none(),
            has_schedule_key: own_key.is_some(),
            request,
        })
    }

    /// Gives a record its default delay as a header, so that it counts from the append like any other. The node handles tombstones.
    fn add_default_delay(&self, record: &mut Record<'_>) {
        if self.defaults.delay_ms == 0 {
            return;
        }
        let Implied {
            schedule_key,
            action,
        } = self.implied(record);
        let ImpliedAction::Delay(delay_ms) = action else {
            return;
        };
        // A copied schedule key would act beside the new time, and a copied time could contradict it.
        if let Some(key) = schedule_key {
            record.set(SCHEDULE_KEY, key);
        } else if command(record, SCHEDULE_KEY, applied::KEY).is_none() {
            record.remove(SCHEDULE_KEY);
        }
        record.remove(DELIVER_AT);
        record.set(DELIVER_AFTER, delay_ms.to_string().into_bytes());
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
        self.add_default_delay(&mut record);
        if let Some((key, schedule_key)) = record.key.zip(self.key_of_job(&record)) {
            record.set(SCHEDULE_KEY, schedule_key);
            if record.value.is_none() && self.stores_tombstones {
                self.remove_times(&mut record);
            } else if record.value.is_none() {
                make_cancel(&mut record);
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
                if let Some(key) = self.implied(&record).schedule_key {
                    record.set(SCHEDULE_KEY, key);
                }
                if record.header(SCHEDULE_KEY).is_none() {
                    return Ok(None);
                }
                make_cancel(&mut record);
            }
        }
        // A consumer may copy our own id without the header that marks it.
        let of_producer = record
            .header(MESSAGE_ID)
            .filter(|id| !unquoted(id).starts_with(PULLED_ID_PREFIX.as_bytes()));
        if of_producer
            .and(command(&record, MESSAGE_ID, applied::ID))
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

    /// Removes the headers that would hold a tombstone. Its producer may have copied them from the record that it cancels.
    fn remove_times(&self, record: &mut Record<'_>) {
        let own = [
            DELIVER_AT,
            DELIVER_AFTER,
            DELIVER_SPREAD,
            DELIVER_BY,
            SCHEDULER_EPOCH,
        ];
        let names = own
            .into_iter()
            .chain(self.aliases.iter().map(String::as_str));
        names.for_each(|name| record.remove(name));
        (record.headers).retain(|(name, _)| !name.starts_with(REPEAT.as_bytes()));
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
        if let Some(at) = command(record, DELIVER_AT, applied::AT) {
            return Ok(time_ms(at));
        }
        let due = match (
            command(record, DELIVER_AFTER, applied::AFTER),
            record.header(SCHEDULER_EPOCH),
        ) {
            (Some(after), _) if has_append_time => span_ms(after, recurrence::duration_ms)
                .and_then(|delay| due_after_append(record, delay)),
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
                due_after_append(record, 0)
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
            && self.aliases.iter().all(lacks)
    }
}

#[cfg(test)]
mod tests;
