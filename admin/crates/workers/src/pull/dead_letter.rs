//! Defines the records of the topic `dlq.pull.JOB`. **This is a disk format.**

use admin_client::{
    batch::Record,
    record_headers::{APPLIED, MESSAGE_ID},
};
use common::applied;

use super::state::Origin;

/// The prefix of the record's own headers, so that none acts.
const SOURCE: &[u8] = b"__dlq.source.";
const MESSAGE: &str = "__dlq.errors.message";
/// Only the dead letter of a record with `LogAppendTime` has this header.
const TIMESTAMP_TYPE: &str = "__dlq.errors.timestamp.type";

/// A refused record, and its place in the inbox.
#[derive(Clone, Debug)]
pub(super) struct Letter<'a> {
    pub(super) record: Record<'a>,
    pub(super) partition: i32,
    pub(super) origin: Origin,
    pub(super) has_append_time: bool,
    /// The message id that the job gives to this place.
    pub(super) id: Vec<u8>,
}

impl<'a> Letter<'a> {
    /// Returns the record for the dead-letter topic. With `again`, it replaces the dead letter at that offset, and must not be its duplicate.
    pub(super) fn to_record(
        &self,
        inbox: &str,
        why: &str,
        again: Option<i64>,
        now: i64,
    ) -> Record<'a> {
        let mut record = Record {
            timestamp: now,
            ..self.record.clone()
        };
        for (name, _) in &mut record.headers {
            *name = [SOURCE, &**name].concat().into();
        }
        for (name, value) in [
            ("__dlq.errors.topic", inbox.to_owned()),
            ("__dlq.errors.partition", self.partition.to_string()),
            ("__dlq.errors.offset", self.origin.offset.to_string()),
            (MESSAGE, why.to_owned()),
        ] {
            record.set(name, value.into_bytes());
        }
        if self.has_append_time {
            record.set(TIMESTAMP_TYPE, b"LogAppendTime");
        }
        let suffix = again.map_or_default(|offset| format!("/{offset}"));
        record.set(MESSAGE_ID, [&self.id, suffix.as_bytes()].concat());
        // The defaults of the dead-letter topic must not delay or replace a dead letter.
        record.set(APPLIED, applied::RESTORED.to_vec());
        record
    }

    /// Reads a record of the dead-letter topic; `None` if no job has written it.
    pub(super) fn of(stored: &Record<'a>) -> Option<Self> {
        let id = str::from_utf8(stored.header(MESSAGE_ID)?).ok()?;
        let parts: Vec<_> = id.split('/').take(6).collect();
        let [_, _, partition, offset, epoch, timestamp] = parts[..] else {
            return None;
        };
        let origin = Origin {
            offset: offset.parse().ok()?,
            epoch: epoch.parse().ok().filter(|epoch| *epoch >= 0),
            timestamp: timestamp.parse().ok()?,
        };
        let headers = stored.headers.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix(SOURCE)?.to_vec().into(), value.clone()))
        });
        Some(Self {
            record: Record {
                key: stored.key,
                value: stored.value,
                timestamp: origin.timestamp,
                headers: headers.collect(),
            },
            partition: partition.parse().ok()?,
            origin,
            has_append_time: stored.header(TIMESTAMP_TYPE).is_some(),
            id: parts.join("/").into_bytes(),
        })
    }

    /// Returns whether the dead letter has only its place, because its record was too large or unreadable.
    pub(super) fn lacks_record(&self) -> bool {
        let Record {
            key,
            value,
            headers,
            ..
        } = &self.record;
        key.is_none() && value.is_none() && headers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_gives_its_record_back_also_after_it_was_written_again() {
        let mut record = Record {
            value: Some(b"v"),
            timestamp: 5,
            ..Record::default()
        };
        record.set(MESSAGE_ID, b"own");
        let letter = Letter {
            record,
            partition: 2,
            origin: Origin {
                offset: 7,
                epoch: None,
                timestamp: 5,
            },
            has_append_time: true,
            id: b"pull/inbox/2/7/-1/5".to_vec(),
        };
        let [first, second] = [None, Some(0)].map(|again| letter.to_record("in", "why", again, 9));
        assert_ne!(first.header(MESSAGE_ID), second.header(MESSAGE_ID));
        for stored in [first, second] {
            assert_eq!(
                format!("{:?}", Letter::of(&stored).unwrap()),
                format!("{letter:?}")
            );
        }
    }
}
