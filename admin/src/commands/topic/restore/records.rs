//! Copies the delivered records of a partition, and finds the places of groups among the copies.
//!
//! Each copy names its original in a header, and one batch is in flight at a time. So the topic itself says where an interrupted copy continues.

use std::{borrow::Cow, collections::HashMap};

use anyhow::{Context, ensure};
use bytes::Bytes;
use common::{applied, effect::Effect};
use proto::admin::v1 as pb;
use rdkafka::{Message, message::BorrowedMessage};

use crate::{
    batch::Record,
    commands::{schedule::OtherNode, topic_reader::TopicReader},
    producer::Producer,
    record_headers::{self, APPLIED, COPIED_ID, MESSAGE_ID, SCHEDULE_ID},
};

/// The header with the id of the original's topic, a slash, and its offset.
const RESTORED_FROM: &str = "__restored.from";
/// So many records are read before they are sent, unless they have so many bytes.
const RECORDS_AT_ONCE: usize = 5_000;
const BYTES_AT_ONCE: usize = 4 << 20;

/// The place of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Place {
    /// The group had finished the originals below this offset.
    pub(super) in_backup: i64,
    /// Its offset in the new topic; 0 without one.
    pub(super) now: i64,
    /// The first record from there on that is no copy of a finished one.
    pub(super) unread: Option<i64>,
}

/// The records of a partition of the new topic.
#[derive(Debug, Default)]
pub(super) struct Contents {
    /// The offset behind the last original that has a copy.
    pub(super) copied_to: i64,
    /// The offset behind the last record.
    pub(super) end: i64,
}

impl Contents {
    /// Takes the next record, with the offset that its header names. A consumer that copies headers repeats an earlier offset.
    fn observe(&mut self, offset: i64, original: Option<i64>, places: &mut [Place]) {
        let original = original.filter(|original| *original >= self.copied_to);
        self.copied_to = original.map_or(self.copied_to, |original| original + 1);
        self.end = offset + 1;
        for place in places.iter_mut().filter(|place| place.now <= offset) {
            if original.is_none_or(|original| original >= place.in_backup) {
                place.unread.get_or_insert(offset);
            }
        }
    }

    /// Reads a partition of the new topic, and fills in [`Place::unread`].
    pub(super) async fn read(
        topic: &TopicReader,
        partition: i32,
        source_id: &str,
        places: &mut [Place],
    ) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        for record in topic.read_from(partition, 0) {
            let record = record?;
            let original = record_headers::value(&record, RESTORED_FROM).and_then(|value| {
                str::from_utf8(value)
                    .ok()?
                    .strip_prefix(source_id)?
                    .strip_prefix('/')?
                    .parse()
                    .ok()
            });
            contents.observe(record.offset(), original, places);
            // An interrupt is noticed only while the command waits.
            tokio::task::coop::consume_budget().await;
        }
        Ok(contents)
    }
}

/// The delivered records of the old topic.
pub(super) struct Originals<'a> {
    pub(super) records: &'a TopicReader,
    pub(super) node: &'a OtherNode,
    /// These dead letters are left out, because their copies would be open again.
    pub(super) redriven: pb::GetDeadLetterTopicResponse,
    /// Whether the new topic reads headers. Otherwise it stores each record as it is.
    pub(super) reads_headers: bool,
}

/// Returns the copy of a record. Its headers count as copied, so none acts again. `owners` has the message ids that are taken in the old topic.
fn copy_of<'a>(
    record: &'a BorrowedMessage<'_>,
    source: &Originals<'_>,
    owners: &HashMap<Bytes, i64>,
) -> anyhow::Result<Record<'a>> {
    let all = record_headers::of(record)
        .with_context(|| format!("cannot read the headers at offset {}", record.offset()))?;
    let mut headers: Vec<_> = all
        .map(|(name, value)| (Cow::from(name), value.map(Cow::from)))
        .collect();
    let schedule_id = record_headers::value(record, SCHEDULE_ID)
        .and_then(|id| str::from_utf8(id).ok()?.parse().ok());
    let owner = record_headers::value(record, MESSAGE_ID).and_then(|id| owners.get(id).copied());
    let is_owner = owner.is_some() && [Some(record.offset()), schedule_id].contains(&owner);
    // The copy would take an id that is free, or that belongs to another record.
    if source.node.keeps_ids() && !is_owner {
        for (name, _) in headers
            .iter_mut()
            .filter(|(name, _)| *name == MESSAGE_ID.as_bytes())
        {
            *name = COPIED_ID.as_bytes().into();
        }
    }
    let mut set = |name: &'static str, value: Vec<u8>| {
        headers.retain(|(other, _)| *other != name.as_bytes());
        headers.push((name.as_bytes().into(), Some(value.into())));
    };
    if source.reads_headers {
        let commands = applied::COMMANDS.iter().filter_map(|(letter, name)| {
            Some(applied::entry(
                *letter,
                record_headers::value(record, name)?,
            ))
        });
        set(
            APPLIED,
            commands.chain([applied::RESTORED]).flatten().collect(),
        );
    }
    set(
        RESTORED_FROM,
        format!("{}/{}", source.node.topic.topic_id, record.offset()).into_bytes(),
    );
    Ok(Record {
        key: record.key(),
        value: record.payload(),
        timestamp: record.timestamp().to_millis().unwrap_or(-1),
        headers,
    })
}

/// Copies the records of a partition from an offset on. Returns their number.
pub(super) async fn copy(
    source: &Originals<'_>,
    producer: &mut Producer,
    partition: i32,
    from: i64,
) -> anyhow::Result<usize> {
    let mut records = source.records.read_from(partition, from);
    let mut count = 0;
    loop {
        let mut originals = Vec::new();
        let mut bytes = 0;
        while originals.len() < RECORDS_AT_ONCE
            && bytes < BYTES_AT_ONCE
            && let Some(record) = records.next().transpose()?
        {
            if !source.redriven.is_redriven(partition, record.offset()) {
                bytes += record.payload_len();
                originals.push(record);
            }
        }
        if originals.is_empty() {
            return Ok(count);
        }
        let ids = originals
            .iter()
            .filter_map(|record| record_headers::value(record, MESSAGE_ID));
        let owners = source.node.owners_of(partition, ids).await?;
        let copies = originals
            .iter()
            .map(|record| copy_of(record, source, &owners));
        let copies = copies.collect::<anyhow::Result<Vec<_>>>()?;
        let mut left = copies.as_slice();
        while !left.is_empty() {
            let acks = producer
                .send(left, &|_| partition)
                .await
                .map_err(|failure| failure.error)?;
            let other = acks
                .iter()
                .find(|ack| ack.effect.is_some_and(|effect| effect != Effect::Delivered));
            ensure!(
                other.is_none(),
                "the topic has not stored a copy as a delivered record: {other:?}"
            );
            left = left.get(acks.len()..).unwrap_or_default();
            count += acks.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_passes_only_over_copies_of_finished_records() {
        // The offsets in the new topic, each with its original.
        let records = [
            (0, None),
            (10, Some(3)),
            (11, Some(7)),
            (12, Some(9)),
            (13, Some(3)),
        ];
        for (in_backup, now, unread) in [
            (8, 0, Some(0)),
            (8, 1, Some(12)),
            (7, 1, Some(11)),
            (0, 12, Some(12)),
            (99, 1, Some(13)),
            (99, 14, None),
        ] {
            let mut contents = Contents::default();
            let mut places = [Place {
                in_backup,
                now,
                unread: None,
            }];
            for (offset, original) in records {
                contents.observe(offset, original, &mut places);
            }
            assert_eq!(
                (places[0].unread, contents.copied_to, contents.end),
                (unread, 10, 14),
                "{in_backup} {now}"
            );
        }
    }
}
