//! Parses the `__dlq.errors` headers of a dead letter.

use std::collections::BTreeMap;

use serde::Serialize;

/// The source of a dead letter, and why it was given up.
#[derive(Clone, Debug, Serialize)]
pub struct DeadLetter {
    /// The share group that gave the record up.
    pub group: String,
    /// The topic from which the group got the record.
    pub source_topic: String,
    /// The partition of that record.
    pub source_partition: i32,
    /// The offset of that record.
    pub source_offset: i64,
    /// The number of tries.
    pub tries: Option<i32>,
    /// Why the record was given up.
    pub reason: Option<String>,
    /// The id of the source topic. Apache Kafka writes neither this nor the leader epoch.
    #[serde(skip)]
    pub topic_id: Option<String>,
    /// The leader epoch of the source record.
    #[serde(skip)]
    pub leader_epoch: Option<i32>,
}

impl DeadLetter {
    /// Reads the headers of a record. Returns `None` if the record is not a dead letter.
    pub fn parse<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<Self> {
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
    pub fn matches(&self, group: Option<&str>) -> bool {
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
