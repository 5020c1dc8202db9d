//! The record that a form copies, or the schedule that it edits.

use bytes::Bytes;
use common::headers::{DELIVER_AFTER, MESSAGE_ID, PREFIX, REPEAT_STATE};
use proto::admin::v1 as pb;

use crate::{
    Error, Params, Result, Visit,
    pages::{record, schedules},
};

pub(super) struct Source {
    pub(super) is_schedule: bool,
    pub(super) topic: String,
    pub(super) partition: i32,
    pub(super) key: Option<Bytes>,
    pub(super) value: Option<Bytes>,
    /// The headers that the new record keeps.
    pub(super) headers: Vec<pb::Header>,
    /// The names of the others.
    pub(super) left_out: Vec<String>,
}

/// Returns whether an address edits a schedule.
pub(in crate::actions) fn is_edit(address: &Params) -> bool {
    address.word("source") == "schedule"
}

impl Source {
    /// Returns the source that the address names, if it names one. The form has the changes.
    pub(super) async fn of(visit: &Visit) -> Result<Option<Self>> {
        let address = Visit {
            params: visit.link.params.clone(),
            ..visit.clone()
        };
        let (is_schedule, mut has_begun) = (is_edit(&address.params), false);
        let (partition, key, value, mut headers) = if is_schedule {
            let found = schedules::find(&address).await?;
            let schedule = found.into_iter().next().unwrap_or_default();
            has_begun = schedule.delivered > 0;
            let held = schedule.message.unwrap_or_default();
            (held.partition, held.key, held.value, held.headers)
        } else if address.params.has("source") {
            let record = record::find(&address).await?;
            (record.partition, record.key, record.value, record.headers)
        } else {
            return Ok(None);
        };
        // The API replaces the bytes of a name that are not UTF-8.
        if (headers.iter()).any(|header| header.key.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(Error::invalid(
                "the name of a header is not UTF-8, and the form would change it; send the record with a Kafka client",
            ));
        }
        headers.retain(|header| header.key != REPEAT_STATE);
        // With these headers, a copy would be held, dropped as a duplicate, or taken for a dead letter.
        // A schedule that has begun would wait for its first delay again.
        let (left_out, headers): (Vec<_>, _) = headers.into_iter().partition(|header| {
            header.key == MESSAGE_ID
                || has_begun && header.key == DELIVER_AFTER
                || !is_schedule
                    && (header.key.starts_with(PREFIX) || header.key.starts_with("__dlq."))
        });
        Ok(Some(Self {
            is_schedule,
            topic: address.params.word("topic"),
            partition,
            key,
            value,
            headers,
            left_out: left_out.into_iter().map(|header| header.key).collect(),
        }))
    }
}
