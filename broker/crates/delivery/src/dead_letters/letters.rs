//! Makes dead letters of the records of a log.

use std::sync::Arc;

use anyhow::Context;
use common::header_aliases::Alias;
use kafka_compat::{
    compress::{Codec, compress},
    record_headers::PREFIX,
    records,
};
use partition::Partition;
use serde::{Deserialize, Serialize};
use storage::record::{Record, RecordRef, put_header, put_nullable_header};

use crate::{
    reader::Reader,
    state::{ParkedRecord, Reason},
};

/// The size of the source records of a batch, unless its only record is larger. With all headers, it fits the smallest segment.
const SOURCE_BYTES: usize = 128 << 10;
/// The most records of a batch.
pub(super) const RECORDS_MAX: usize = 256;
pub(super) const OWN_HEADERS: &[u8] = b"__dlq.";
pub(super) const RENAMED_HEADERS: &[u8] = b"__dlq.source.";

/// The records of a batch of dead letters.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Letters {
    pub(super) count: u16,
    pub(super) codec: u8,
    #[serde(with = "serde_bytes")]
    pub(super) records: Vec<u8>,
}

/// Selects whether a dead letter has the key, value and headers of its source record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Whole,
    /// The group has turned off the copying of records.
    Nothing,
}

/// The source partition, group and settings of a batch of dead letters.
#[derive(Debug)]
pub(super) struct Template {
    pub(super) source: Arc<Partition>,
    pub(super) group: Arc<str>,
    pub(super) aliases: Arc<[Alias]>,
    pub(super) content: Content,
}

impl Template {
    /// Returns the dead letters of all records if they `are_planned`, or else of the first ones that fit a batch. Blocks on the disk.
    pub(super) fn read(
        &self,
        records: &[ParkedRecord],
        are_planned: bool,
    ) -> anyhow::Result<Letters> {
        let (mut letters, mut bytes, mut codec) = (Letters::default(), 0, 0);
        let (mut reader, mut records) = (
            Reader::of_visible_records(&self.source),
            records.iter().peekable(),
        );
        'batch: while let Some(first) = records.peek() {
            let found = reader
                .next(first.offset)?
                .with_context(|| format!("the log ends before offset {}", first.offset))?;
            let plain = found
                .batch
                .as_ref()
                .map(records::plain)
                .transpose()?
                .unwrap_or_default();
            let header = found.batch.map(|batch| batch.header);
            let mut stored = RecordRef::all(&plain).peekable();
            while let Some(parked) = records.next_if(|next| next.offset < found.offsets.end) {
                let (delta, mut source) = (parked.offset - found.offsets.start, None);
                while let Some(record) = stored.next_if(|next| {
                    !next
                        .as_ref()
                        .is_ok_and(|next| i64::from(next.offset_delta) > delta)
                }) {
                    source = Some(record?).filter(|record| i64::from(record.offset_delta) == delta);
                }
                let copy = parked
                    .copy
                    .as_ref()
                    .map(|copy| (copy.records(), copy.header));
                let copy = copy
                    .as_ref()
                    .and_then(|(bytes, header)| Some((RecordRef::read(bytes).ok()?, *header)));
                // The log still has an aborted record that is removed for the group.
                let source = copy
                    .or(source.zip(header))
                    .filter(|_| parked.given_up != Some(Reason::Removed));
                bytes += source.map_or(0, |(record, _)| record.encoded.len());
                if bytes > SOURCE_BYTES && letters.count > 0 && !are_planned {
                    break 'batch;
                }
                codec = source
                    .filter(|_| bytes > SOURCE_BYTES)
                    .map_or(0, |(_, header)| header.compression());
                self.add(
                    parked,
                    source.map(|(record, header)| (record, header.leader_epoch)),
                    &mut letters,
                )?;
            }
        }
        if codec != 0 {
            (letters.codec, letters.records) = (
                codec,
                compress(
                    Codec::of(codec).context("the codec is unknown")?,
                    &letters.records,
                )?,
            );
        }
        Ok(letters)
    }

    /// Adds a dead letter. `source` is the record with its leader epoch, if the log has it.
    fn add(
        &self,
        parked: &ParkedRecord,
        source: Option<(RecordRef<'_>, i32)>,
        letters: &mut Letters,
    ) -> anyhow::Result<()> {
        let mut empty = Vec::new();
        let record = if let Some((record, _)) = source.filter(|_| self.content == Content::Whole) {
            record
        } else {
            Record::default().encode(&mut empty);
            RecordRef::read(&empty)?
        };
        let (mut headers, mut count) = (Vec::new(), 0);
        for header in record.headers() {
            let header = header?;
            if header.name.starts_with(OWN_HEADERS) {
                continue;
            }
            if header.name.starts_with(PREFIX.as_bytes())
                || self
                    .aliases
                    .iter()
                    .any(|alias| alias.name.as_bytes() == header.name)
            {
                put_nullable_header(
                    &mut headers,
                    &[RENAMED_HEADERS, header.name].concat(),
                    header.value,
                );
            } else {
                headers.extend_from_slice(header.encoded);
            }
            count += 1;
        }
        let own = [
            ("__dlq.errors.topic", self.source.topic.to_string()),
            ("__dlq.errors.topic.id", self.source.key.topic.to_string()),
            ("__dlq.errors.partition", self.source.key.index.to_string()),
            ("__dlq.errors.offset", parked.offset.to_string()),
            (
                "__dlq.errors.leader.epoch",
                source.map_or(-1, |(_, epoch)| epoch).to_string(),
            ),
            ("__dlq.errors.group", self.group.to_string()),
            ("__dlq.errors.delivery.count", parked.failures.to_string()),
            (
                "__dlq.errors.message",
                Self::message(
                    parked.given_up.context("the record is not given up")?,
                    parked.text.as_deref(),
                    source.is_some(),
                ),
            ),
        ];
        for (name, value) in &own {
            put_header(&mut headers, name.as_bytes(), value.as_bytes());
        }
        record.encode_with(
            0,
            letters.count.into(),
            (count + own.len(), &headers),
            &mut letters.records,
        );
        letters.count += 1;
        Ok(())
    }

    fn message(reason: Reason, text: Option<&String>, has_source: bool) -> String {
        let cause = match reason {
            Reason::Rejected => "rejected by a member",
            Reason::Exhausted => "delivery count limit reached",
            Reason::Removed => return "removed from its topic before its next try".into(),
        };
        let cause = text.map_or_else(|| cause.to_owned(), |text| format!("{cause}: {text}"));
        if has_source {
            cause
        } else {
            format!("{cause}; the record was then removed from its topic")
        }
    }
}
