//! The stored state of a group in a partition. Its record is Kafka's `ShareSnapshot`, with tagged fields of ours.
//!
//! ```text
//! key    type 0 i16 | group | topic uuid | partition i32
//! value  version 0 i16 | snapshot epoch, state epoch i32, here 0 | leader epoch i32 | start offset i64 | created, written i64
//!        | batches (first, last i64, state i8: 0 unfinished, 2 finished, deliveries i16)
//!        | tag 1000: writer uuid, number i64, process uuid, leader epochs (epoch i32, first offset i64)
//!        | tag 1001: the summary of the parked records, if there are any
//! ```

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use common::units::{PartitionKey, TimestampMs};
use coordinators::KeyValue;
use kafka_compat::fields::{FieldReader, FieldWriter};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{history::LogHistory, redriven::LetterPosition, summary::ParkedSummary};

const SNAPSHOT: i16 = 0;
const PAGE: i16 = 1000;
const REDRIVEN: i16 = 1001;
const VERSION: i16 = 0;
const AVAILABLE: i8 = 0;
const ACKNOWLEDGED: i8 = 2;
const OWN_TAG: u32 = 1000;
const PARKED_TAG: u32 = 1001;

/// How far a group is in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The first offset that was not seen.
    pub(crate) end: i64,
    /// The unfinished records below `end` that are not parked, ascending, with their failed deliveries.
    pub(crate) unfinished: Vec<(Range<i64>, i16)>,
    pub(crate) parked: ParkedSummary,
}

impl Progress {
    /// Returns the progress of a group that begins at `offset`.
    pub(crate) fn at(offset: i64) -> Self {
        Self {
            end: offset,
            unfinished: Vec::new(),
            parked: ParkedSummary::default(),
        }
    }

    /// Returns the first unfinished offset, with its failed tries.
    pub(crate) fn oldest(&self) -> (i64, i16) {
        let first = self
            .unfinished
            .first()
            .map(|(offsets, failures)| (offsets.start, *failures));
        first
            .into_iter()
            .chain(self.parked.first)
            .min()
            .unwrap_or((self.end, 0))
    }

    /// Returns the first unfinished offset that is not parked.
    fn start(&self) -> i64 {
        self.unfinished
            .first()
            .map_or(self.end, |(first, _)| first.start)
    }

    /// Returns the unfinished records, and the offsets that were not seen, within the offsets of a log.
    pub(crate) fn lag(&self, log: &Range<i64>) -> i64 {
        let unseen = self.end..log.end;
        let all = self
            .unfinished
            .iter()
            .map(|(offsets, _)| offsets)
            .chain([&unseen]);
        all.map(|offsets| (offsets.end - offsets.start.max(log.start)).max(0))
            .sum::<i64>()
            + self.parked.waiting
            + self.parked.given_up
    }

    /// Forgets everything from `end` on. The window does so with the parked records.
    pub(crate) fn truncate(&mut self, end: i64) {
        self.end = self.end.min(end);
        self.unfinished.retain_mut(|(offsets, _)| {
            offsets.end = offsets.end.min(end);
            offsets.start < offsets.end
        });
    }

    /// Returns all offsets from the start to the end, with their states and deliveries.
    fn batches(&self) -> Vec<(Range<i64>, i8, i16)> {
        let (mut batches, mut next) = (Vec::new(), self.start());
        for (offsets, failures) in &self.unfinished {
            batches.push((next..offsets.start, ACKNOWLEDGED, 0));
            batches.push((offsets.clone(), AVAILABLE, *failures));
            next = offsets.end;
        }
        batches.push((next..self.end, ACKNOWLEDGED, 0));
        batches.retain(|(offsets, ..)| !offsets.is_empty());
        batches
    }
}

/// The stored state of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    /// The highest leader epoch in which the state was loaded.
    pub(crate) leader_epoch: i32,
    /// Identifies the last load. Only its leader may write.
    pub(crate) writer: Uuid,
    /// The number of that leader's last write.
    pub(crate) number: i64,
    /// `None` until the first fetch.
    pub(crate) progress: Option<Progress>,
    /// The log that the progress refers to.
    pub(crate) history: LogHistory,
}

/// The content of a record; `None` removes it.
pub(super) enum Content {
    Snapshot(Option<Box<Snapshot>>),
    Page(u16, Option<Vec<u8>>),
    Redriven(i64, Option<Vec<u8>>),
}

fn key_of(kind: i16, group: &str, key: PartitionKey) -> FieldWriter {
    FieldWriter::new()
        .i16(kind)
        .string(group)
        .uuid(key.topic)
        .i32(key.index)
}

/// Returns the record that removes a state.
pub(super) fn removal(group: &str, key: PartitionKey) -> KeyValue {
    KeyValue {
        key: key_of(SNAPSHOT, group, key).finish(),
        value: None,
    }
}

/// Returns the record that stores a page, or removes an empty one.
pub(super) fn page(group: &str, key: PartitionKey, number: u16, page: Vec<u8>) -> KeyValue {
    KeyValue {
        key: key_of(PAGE, group, key).i32(number.into()).finish(),
        value: (!page.is_empty()).then(|| page.into()),
    }
}

/// Returns the record that stores or removes a block of redriven dead letters.
pub(super) fn redriven(
    group: &str,
    (key, first): LetterPosition,
    bits: Option<Vec<u8>>,
) -> KeyValue {
    KeyValue {
        key: key_of(REDRIVEN, group, key).i64(first).finish(),
        value: bits.map(Into::into),
    }
}

/// Returns the group, the partition and the content of a record; `None` if this release does not know its type.
pub(super) fn read(record: &KeyValue) -> Option<(String, PartitionKey, Content)> {
    let mut from = FieldReader::new(record.key.clone());
    let (kind, group, topic, index) = (from.i16()?, from.string()?, from.uuid()?, from.i32()?);
    let content = match (kind, &record.value) {
        (SNAPSHOT, Some(value)) => Content::Snapshot(Some(Snapshot::read(value.clone())?.into())),
        (SNAPSHOT, None) => Content::Snapshot(None),
        (PAGE, value) => Content::Page(
            from.i32()?.try_into().ok()?,
            value.as_deref().map(Vec::from),
        ),
        (REDRIVEN, value) => Content::Redriven(from.i64()?, value.as_deref().map(Vec::from)),
        _ => return None,
    };
    Some((group, PartitionKey { topic, index }, content))
}

impl Snapshot {
    /// Returns the record that stores this state.
    pub(super) fn record(&self, group: &str, key: PartitionKey, now: TimestampMs) -> KeyValue {
        let own = FieldWriter::flexible()
            .uuid(self.writer)
            .i64(self.number)
            .uuid(self.history.process);
        let own = own.array(self.history.epochs.iter(), |out, (epoch, start)| {
            out.i32(*epoch).i64(*start)
        });
        let (start, batches) = self
            .progress
            .as_ref()
            .map_or((-1, Vec::new()), |at| (at.start(), at.batches()));
        let out = FieldWriter::flexible().i16(VERSION).i32(0).i32(0);
        let out = out.i32(self.leader_epoch).i64(start).i64(now.0).i64(now.0);
        let out = out.array(batches.into_iter(), |out, (offsets, state, deliveries)| {
            let out = out.i64(offsets.start).i64(offsets.end - 1);
            out.i8(state).i16(deliveries).tags([])
        });
        let parked = self.progress.iter().filter(|at| at.parked.first.is_some());
        let tags = [(OWN_TAG, own.finish())]
            .into_iter()
            .chain(parked.map(|at| (PARKED_TAG, at.parked.encode())));
        KeyValue {
            value: Some(out.tags(tags).finish()),
            ..removal(group, key)
        }
    }

    fn read(value: Bytes) -> Option<Self> {
        let mut from = FieldReader::flexible(value);
        from.i16().filter(|version| *version == VERSION)?;
        let (_, _, leader_epoch) = (from.i32()?, from.i32()?, from.i32()?);
        let (start, _, _) = (from.i64()?, from.i64()?, from.i64()?);
        let mut progress = Progress::at(start);
        for _ in 0..from.length()?? {
            let (first, last, state, deliveries) =
                (from.i64()?, from.i64()?, from.i8()?, from.i16()?);
            from.end()?;
            progress.end = last.checked_add(1)?;
            if state == AVAILABLE {
                progress.unfinished.push((first..progress.end, deliveries));
            }
        }
        let mut tags: BTreeMap<_, _> = from.tags()?.into_iter().collect();
        if let Some(parked) = tags.remove(&PARKED_TAG) {
            progress.parked = ParkedSummary::decode(parked)?;
        }
        let mut own = FieldReader::flexible(tags.remove(&OWN_TAG)?);
        Some(Self {
            leader_epoch,
            writer: own.uuid()?,
            number: own.i64()?,
            progress: (start >= 0).then_some(progress),
            history: LogHistory {
                process: own.uuid()?,
                epochs: own.array(|from| Some((from.i32()?, from.i64()?)))?,
            },
        })
    }
}
