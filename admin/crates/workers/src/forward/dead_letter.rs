//! Defines the headers of records in the dead-letter topic.

use admin_client::{record_headers, wire::TopicPartition};
use rdkafka::{
    Message,
    message::{BorrowedMessage, Header, OwnedHeaders},
};
use uuid::Uuid;

use super::progress::Job;

const ERROR: &str = "chronos-forward-error";
const TOPIC: &str = "chronos-forward-topic";
const PARTITION: &str = "chronos-forward-partition";
const OFFSET: &str = "chronos-forward-offset";
/// The cluster, the job, the id of the topic and the timestamp of the record, as `CLUSTER/JOB/ID@TIME`. Several jobs can share a dead-letter topic. Release 0.3.0 does not write this header.
const SOURCE: &str = "__forward.source";
/// The headers that a dead letter has besides those of its record.
pub(super) const ADDED: [&str; 5] = [ERROR, TOPIC, PARTITION, OFFSET, SOURCE];

/// Where the record of a dead letter is in the node.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub(super) place: TopicPartition,
    pub(super) offset: i64,
    /// Absent in a dead letter of release 0.3.0.
    pub(super) identity: Option<Identity>,
}

/// Tells a record from those that a new topic or a restored log has at its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) topic_id: Uuid,
    pub(super) timestamp: i64,
}

impl Identity {
    pub(super) fn of(record: &BorrowedMessage<'_>, topic_id: Uuid) -> Self {
        Self {
            topic_id,
            timestamp: record.timestamp().to_millis().unwrap_or(-1),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (topic_id, timestamp) = text.split_once('@')?;
        Some(Self {
            topic_id: topic_id.parse().ok()?,
            timestamp: timestamp.parse().ok()?,
        })
    }
}

impl Source {
    /// Reads the source of a dead letter. Returns `None` for other records, and for the dead letters of other jobs.
    pub(super) fn of(letter: &BorrowedMessage<'_>, job: &Job) -> Option<Self> {
        let text = |name| str::from_utf8(record_headers::value(letter, name)?).ok();
        let identity = match text(SOURCE).and_then(|source| source.rsplit_once('/')) {
            Some((owner, _)) if owner != job.owner_key() => return None,
            source => source.and_then(|(_, id)| Identity::parse(id)),
        };
        Some(Self {
            place: TopicPartition {
                topic: text(TOPIC)?.to_owned(),
                partition: text(PARTITION)?.parse().ok()?,
            },
            offset: text(OFFSET)?.parse().ok()?,
            identity,
        })
    }

    /// Returns whether a record of the partition is the one of the dead letter.
    pub(super) fn is(&self, offset: i64, identity: Identity) -> bool {
        offset == self.offset && self.identity.is_none_or(|own| own == identity)
    }

    /// Returns the headers of a dead letter: those of its record, why the target has refused it, and this source.
    pub(super) fn headers(
        &self,
        job: &Job,
        record: &BorrowedMessage<'_>,
        cause: &str,
    ) -> OwnedHeaders {
        let own = record_headers::for_copy(record, &ADDED);
        let identity = self
            .identity
            .map(|own| format!("{}@{}", own.topic_id, own.timestamp));
        let identity = identity.unwrap_or_default();
        [
            (ERROR, cause),
            (TOPIC, &self.place.topic),
            (PARTITION, &self.place.partition.to_string()),
            (OFFSET, &self.offset.to_string()),
            (SOURCE, &format!("{}/{identity}", job.owner_key())),
        ]
        .into_iter()
        .fold(own.unwrap_or_default(), |headers, (key, value)| {
            let value = Some(value);
            headers.insert(Header { key, value })
        })
    }
}

/// Returns whether a dead letter has only its source, because its record was too large. Only releases up to 0.4.0 write such dead letters.
pub(super) fn lacks_record(letter: &BorrowedMessage<'_>) -> bool {
    let is_added = |name: &[u8]| ADDED.iter().any(|added| added.as_bytes() == name);
    let mut headers = record_headers::of(letter).into_iter().flatten();
    letter.key().is_none() && letter.payload().is_none() && headers.all(|(name, _)| is_added(name))
}
