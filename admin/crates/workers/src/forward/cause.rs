//! Says why the target refuses a record: in a sentence for the user, and in a kind for the worker.

use std::fmt;

use rdkafka::error::RDKafkaErrorCode as Code;

/// The causes that the worker treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CauseKind {
    /// The record is above the topic's `max.message.bytes`.
    TooLarge,
    /// The timestamp is outside `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`.
    WrongTimestamp,
    /// The topic is missing or forbidden, so the target would refuse any record.
    UnusableTopic,
    Other,
}

/// Why the target refuses a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) kind: CauseKind,
    /// A sentence with the cause, and with the fix if one is known.
    pub(super) text: String,
}

impl Cause {
    /// Explains an error code of the target.
    pub(super) fn of(code: Code) -> Self {
        let (kind, text) = match code {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidMessageSize => (
                CauseKind::TooLarge,
                "the record is larger than the topic's max.message.bytes allows; raise it, or compress records with -c compression.type=gzip",
            ),
            Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition => (
                CauseKind::UnusableTopic,
                "the target has no such topic, and does not create it; create it",
            ),
            Code::TopicAuthorizationFailed => (
                CauseKind::UnusableTopic,
                "the target's user may not write to the topic; allow WRITE and DESCRIBE",
            ),
            Code::InvalidTimestamp => (
                CauseKind::WrongTimestamp,
                "the target refuses the timestamp of the record; check the clocks",
            ),
            Code::InvalidRecord => (
                CauseKind::Other,
                "the target does not accept the record; a compacted topic needs keys",
            ),
            Code::TransactionalIdAuthorizationFailed | Code::ClusterAuthorizationFailed => (
                CauseKind::Other,
                "the target's user may not write in transactions; allow WRITE and DESCRIBE for the transactional id, or forward with --at-least-once",
            ),
            Code::UnsupportedFeature | Code::UnsupportedVersion => (
                CauseKind::Other,
                "the target does not support transactions; forward with --at-least-once",
            ),
            other => return Self::other(&other.to_string()),
        };
        Self {
            kind,
            text: text.to_owned(),
        }
    }

    /// Returns a cause that needs no special treatment.
    pub(super) fn other(text: &str) -> Self {
        Self {
            kind: CauseKind::Other,
            text: text.to_owned(),
        }
    }

    /// Adds the name of the topic to the sentence.
    pub(super) fn in_topic(self, topic: &str) -> Self {
        Self {
            kind: self.kind,
            text: format!("topic {topic}: {}", self.text),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}
