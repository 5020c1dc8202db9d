//! Copies the delivered records of a partition, and finds the places of groups among the copies.
//!
//! Each copy names its original in a header, and one batch is in flight at a time. So the topic itself says where an interrupted copy continues.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
};

use admin_client::{
    batch::Record,
    producer::Producer,
    record_headers::{self, APPLIED, COPIED_ID, MESSAGE_ID, SCHEDULE_ID},
};
use anyhow::Context;
use bytes::Bytes;
use common::{applied, effect::Effect};
use proto::admin::v1 as pb;
use rdkafka::{Message, message::BorrowedMessage};

use crate::commands::{schedule::OtherNode, topic_reader::TopicReader};

/// The header with the id of the original's topic, a slash, and its offset.
const RESTORED_FROM: &str = "__restored.from";
/// So many records are read before they are sent, unless they have so many bytes.
const RECORDS_AT_ONCE: usize = 5_000;
const BYTES_AT_ONCE: usize = 4 << 20;

/// The place of a group in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupPosition {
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
    fn observe(&mut self, offset: i64, original: Option<i64>, places: &mut [GroupPosition]) {
        let original = original.filter(|original| *original >= self.copied_to);
        self.copied_to = original.map_or(self.copied_to, |original| original + 1);
        self.end = offset + 1;
        for place in places.iter_mut().filter(|place| place.now <= offset) {
            if original.is_none_or(|original| original >= place.in_backup) {
                place.unread.get_or_insert(offset);
            }
        }
    }

    /// Reads a partition of the new topic, and fills in [`GroupPosition::unread`].
    pub(super) async fn read(
        topic: &TopicReader,
        partition: i32,
        source_id: &str,
        places: &mut [GroupPosition],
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

/// The relation of a delivered record to its message id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IdUse {
    /// The record has taken the id. Its copy is a duplicate if the producer has sent it to the new topic.
    Own,
    /// The copy keeps the id, and takes it if it is free.
    Shared,
    /// The id is free, or belongs to another record, so the copy must not take it.
    Other,
}

/// The owners of message ids in a partition of the old topic.
struct Owners<'a> {
    /// The offset or the schedule id of the record of each taken id; `None` if the topic keeps no ids.
    by_id: Option<HashMap<Bytes, i64>>,
    /// The schedule ids of the held records.
    held: &'a HashSet<i64>,
}

impl Owners<'_> {
    /// A record that was held names its schedule id in a header, which consumers can have copied.
    fn use_of(&self, id: &[u8], offset: i64, schedule_id: Option<i64>) -> IdUse {
        match self.by_id.as_ref().map(|owners| owners.get(id)) {
            None => IdUse::Shared,
            Some(Some(owner)) if *owner == offset => IdUse::Own,
            Some(Some(owner)) if Some(*owner) == schedule_id && !self.held.contains(owner) => {
                IdUse::Shared
            }
            Some(_) => IdUse::Other,
        }
    }
}

/// Returns the copy of a record. It is marked as restored, so that none of its headers acts again.
fn copy_of<'a>(
    record: &'a BorrowedMessage<'_>,
    source: &Originals<'_>,
    owners: &Owners<'_>,
) -> anyhow::Result<Record<'a>> {
    let all = record_headers::of(record)
        .with_context(|| format!("cannot read the headers at offset {}", record.offset()))?;
    let mut headers: Vec<_> = all
        .map(|(name, value)| (Cow::from(name), value.map(Cow::from)))
        .collect();
    let mut mark = applied::RESTORED.to_vec();
    if let Some(id) = record_headers::value(record, MESSAGE_ID) {
        let schedule_id = record_headers::value(record, SCHEDULE_ID)
            .and_then(|id| str::from_utf8(id).ok()?.parse().ok());
        match owners.use_of(id, record.offset(), schedule_id) {
            IdUse::Own => {}
            IdUse::Shared => mark.extend(applied::entry(applied::ID, id)),
            IdUse::Other => {
                for (name, _) in headers
                    .iter_mut()
                    .filter(|(name, _)| *name == MESSAGE_ID.as_bytes())
                {
                    *name = COPIED_ID.as_bytes().into();
                }
            }
        }
    }
    let mut set = |name: &'static str, value: Vec<u8>| {
        headers.retain(|(other, _)| *other != name.as_bytes());
        headers.push((name.as_bytes().into(), Some(value.into())));
    };
    if source.reads_headers {
        set(APPLIED, mark);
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
    let held = source.node.held_ids(partition).await?;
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
        let by_id = source.node.owners_of(partition, ids).await?;
        let owners = Owners {
            by_id: source.node.keeps_ids().then_some(by_id),
            held: &held,
        };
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
            let stored = acks
                .iter()
                .filter(|ack| ack.effect != Some(Effect::Duplicate));
            count += stored.count();
            left = left.get(acks.len()..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owner_of_an_id_takes_it() {
        let held = HashSet::from([7]);
        let by_id = [("plain", 9), ("fired", 5), ("held", 7)].map(|(id, owner)| (id.into(), owner));
        let mut owners = Owners {
            by_id: Some(by_id.into()),
            held: &held,
        };
        for (id, schedule_id, expected) in [
            ("plain", None, IdUse::Own),
            ("fired", Some(5), IdUse::Shared),
            ("fired", Some(6), IdUse::Other),
            ("fired", None, IdUse::Other),
            ("held", Some(7), IdUse::Other),
            ("free", Some(5), IdUse::Other),
        ] {
            assert_eq!(
                owners.use_of(id.as_bytes(), 9, schedule_id),
                expected,
                "{id} {schedule_id:?}"
            );
        }
        owners.by_id = None;
        assert_eq!(owners.use_of(b"free", 9, None), IdUse::Shared);
    }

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
            let mut places = [GroupPosition {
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
