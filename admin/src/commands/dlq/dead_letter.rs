//! Parses the `__dlq.errors` headers of a dead letter.

use std::collections::BTreeMap;

use rdkafka::message::BorrowedMessage;
use serde::Serialize;

use crate::record_headers::{self, Header};

/// The source of a dead letter, and why it was given up.
#[derive(Serialize)]
pub(super) struct DeadLetter {
    pub(super) group: String,
    pub(super) source_topic: String,
    pub(super) source_partition: i32,
    pub(super) source_offset: i64,
    tries: Option<i32>,
    reason: Option<String>,
    /// Apache Kafka writes neither the topic id nor the leader epoch.
    #[serde(skip)]
    pub(super) topic_id: Option<String>,
    #[serde(skip)]
    pub(super) leader_epoch: Option<i32>,
}

impl DeadLetter {
    /// Returns `None` if the record is not a dead letter.
    pub(super) fn of(record: &BorrowedMessage<'_>) -> Option<Self> {
        Self::parse(record_headers::of(record)?)
    }

    fn parse<'a>(headers: impl Iterator<Item = Header<'a>>) -> Option<Self> {
        let headers: BTreeMap<&[u8], &[u8]> = headers
            .filter_map(|(name, value)| name.strip_prefix(b"__dlq.errors.").zip(value))
            .collect();
        let text =
            |name: &str| Some(String::from_utf8_lossy(headers.get(name.as_bytes())?).into_owned());
        let number = |name: &str| text(name)?.parse::<i32>().ok();
        Some(Self {
            group: text("group")?,
            source_topic: text("topic")?,
            source_partition: number("partition")?,
            source_offset: text("offset")?.parse().ok()?,
            tries: number("delivery.count"),
            reason: text("message"),
            topic_id: text("topic.id"),
            leader_epoch: number("leader.epoch"),
        })
    }

    /// Returns whether the dead letter passes the filter `--group`.
    pub(super) fn matches(&self, group: Option<&str>) -> bool {
        group.is_none_or(|group| group == self.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_letter_needs_its_group_and_its_source() {
        let headers = [
            ("__dlq.errors.group", "g"),
            ("__dlq.errors.topic", "t"),
            ("__dlq.errors.partition", "1"),
            ("__dlq.errors.offset", "7"),
        ];
        let headers = headers.map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
        let letter = DeadLetter::parse(headers.into_iter()).unwrap();
        assert_eq!((letter.source_partition, letter.source_offset), (1, 7));
        assert!(letter.matches(None) && letter.matches(Some("g")) && !letter.matches(Some("h")));
        assert!(DeadLetter::parse(headers.into_iter().take(3)).is_none());
    }
}
