//! Reads dead letters for a redrive, and makes their source records again.

use common::units::PartitionKey;
use kafka_compat::protocol::error::ResponseError as Kafka;
use partition::Partition;
use serde::{Deserialize, Serialize};
use storage::{
    batch::{BatchHeader, build_batch},
    record::{RecordRef, put_nullable_header},
};

use super::letters::{OWN_HEADERS, RENAMED_HEADERS};
use crate::reader::Reader;

/// Asks for dead letters of one partition that a group has made of records of another.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LetterRequest {
    pub(crate) partition: PartitionKey,
    pub(crate) group: String,
    pub(crate) source: PartitionKey,
    pub(crate) wanted: Vec<Wanted>,
    /// The most bytes of one copy, and of all.
    pub(crate) bytes_max: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Wanted {
    pub(crate) offset: i64,
    pub(crate) source_offset: i64,
    pub(crate) needs_copy: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Letter {
    /// The offset has no dead letter of that group and source record.
    Missing,
    /// No copy is needed, or the dead letter has none that can be stored.
    WithoutCopy,
    /// The response has too many bytes of other copies.
    Postponed,
    /// A batch with the source record.
    Copy(#[serde(with = "serde_bytes")] Vec<u8>),
}

/// Returns a batch that has one record at `offset`, with these headers.
pub(crate) fn copy_of(
    (batch, record): (&BatchHeader, &RecordRef<'_>),
    (offset, leader_epoch): (i64, i32),
    headers: (usize, &[u8]),
) -> Vec<u8> {
    let mut encoded = Vec::new();
    record.encode_with(0, 0, headers, &mut encoded);
    let header = BatchHeader {
        base_offset: offset,
        leader_epoch,
        ..BatchHeader::plain(1, batch.timestamp_of(record.timestamp_delta))
    };
    build_batch(header, &encoded).into()
}

impl LetterRequest {
    /// Returns a result for each wanted dead letter. Blocks on the disk.
    pub(crate) fn read(&self, partition: &Partition) -> Result<Vec<Letter>, Kafka> {
        let (mut bytes, first) = (0, self.wanted.first().map(|first| first.offset));
        let letters = Reader::of_visible_records(partition).pick(
            &self.wanted,
            |wanted| wanted.offset,
            |wanted, batch, record| {
                if !self.matches(wanted, record) {
                    return Letter::Missing;
                }
                let copy = wanted
                    .needs_copy
                    .then(|| restore(batch, record, wanted.source_offset));
                copy.flatten()
                    .filter(|copy| copy.len() <= self.bytes_max)
                    .map_or(Letter::WithoutCopy, |copy| {
                        bytes += copy.len();
                        // No record is redriven before the first one.
                        if bytes > self.bytes_max && Some(wanted.offset) != first {
                            Letter::Postponed
                        } else {
                            Letter::Copy(copy)
                        }
                    })
            },
        )?;
        Ok(letters
            .into_iter()
            .map(|letter| letter.unwrap_or(Letter::Missing))
            .collect())
    }

    fn matches(&self, wanted: &Wanted, letter: &RecordRef<'_>) -> bool {
        let expected = [
            ("__dlq.errors.group", self.group.clone()),
            ("__dlq.errors.topic.id", self.source.topic.to_string()),
            ("__dlq.errors.partition", self.source.index.to_string()),
            ("__dlq.errors.offset", wanted.source_offset.to_string()),
        ];
        expected.iter().all(|(name, value)| {
            letter.headers().map_while(Result::ok).any(|header| {
                (header.name, header.value) == (name.as_bytes(), Some(value.as_bytes()))
            })
        })
    }
}

/// Returns the source record of a dead letter; `None` if it has nothing of it.
fn restore(batch: &BatchHeader, letter: &RecordRef<'_>, offset: i64) -> Option<Vec<u8>> {
    let (mut headers, mut count) = (Vec::new(), 0);
    for header in letter.headers() {
        let header = header.ok()?;
        let name = header
            .name
            .strip_prefix(RENAMED_HEADERS)
            .unwrap_or(header.name);
        if !name.starts_with(OWN_HEADERS) {
            put_nullable_header(&mut headers, name, header.value);
            count += 1;
        }
    }
    (count > 0 || letter.key_value() != (None, None)).then_some(())?;
    Some(copy_of((batch, letter), (offset, -1), (count, &headers)))
}
