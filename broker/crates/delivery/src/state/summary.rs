//! The part of a snapshot that describes the parked records, so that only the leader needs their pages.
//!
//! ```text
//! first (offset i64, failed tries i16) | waiting, given up i64 | next try (i64) | problem | plan (topic uuid, partition i32,
//! offset, producer id i64, sequence i32, source offsets (i64))
//! ```
//! Each optional field is a list with at most one entry.

use bytes::Bytes;
use common::units::PartitionKey;
use kafka_compat::fields::{FieldReader, FieldWriter};
use serde::{Deserialize, Serialize};

/// The start of the problem that names the key with the most blocked records.
pub(crate) const FULL_OF_KEY: &str = "chronos.share.parked.max is reached";

/// The parked records of a group in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParkedSummary {
    /// The lowest offset, with its failed tries.
    pub(crate) first: Option<(i64, i16)>,
    /// The records that wait for another try, or for their key.
    pub waiting: i64,
    /// The records whose dead letters are not written yet.
    pub given_up: i64,
    /// When the next wait ends.
    pub next_try: Option<i64>,
    /// Why dead letters cannot be written, or else the key that fills the partition.
    pub problem: Option<String>,
    pub(crate) plan: Option<Plan>,
}

/// One batch of dead letters. It is committed before it is sent, so that each leader sends the same one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) target: PartitionKey,
    /// The target does not have the batch below this offset.
    pub(crate) from: i64,
    pub(crate) producer_id: i64,
    /// The sequence of the first record.
    pub(crate) sequence: i32,
    /// The offsets of the source records, ascending.
    pub(crate) offsets: Vec<i64>,
}

impl ParkedSummary {
    /// Returns whether the problem names a key.
    pub fn names_key(&self) -> bool {
        self.problem
            .as_ref()
            .is_some_and(|text| text.starts_with(FULL_OF_KEY))
    }

    pub(super) fn encode(&self) -> Bytes {
        let out = FieldWriter::flexible().array(self.first.iter(), |out, (offset, failures)| {
            out.i64(*offset).i16(*failures)
        });
        let out = out
            .i64(self.waiting)
            .i64(self.given_up)
            .array(self.next_try.into_iter(), FieldWriter::i64);
        let out =
            out.nullable_string(self.problem.as_deref())
                .array(self.plan.iter(), |out, plan| {
                    let out = out.uuid(plan.target.topic).i32(plan.target.index);
                    let out = out.i64(plan.from).i64(plan.producer_id).i32(plan.sequence);
                    out.array(plan.offsets.iter().copied(), FieldWriter::i64)
                });
        out.finish()
    }

    pub(super) fn decode(field: Bytes) -> Option<Self> {
        let mut from = FieldReader::flexible(field);
        let plan = |from: &mut FieldReader| {
            Some(Plan {
                target: PartitionKey {
                    topic: from.uuid()?,
                    index: from.i32()?,
                },
                from: from.i64()?,
                producer_id: from.i64()?,
                sequence: from.i32()?,
                offsets: from.array(FieldReader::i64)?,
            })
        };
        Some(Self {
            first: from.array(|from| Some((from.i64()?, from.i16()?)))?.pop(),
            waiting: from.i64()?,
            given_up: from.i64()?,
            next_try: from.array(FieldReader::i64)?.pop(),
            problem: from.nullable_string()?,
            plan: from.array(plan)?.pop(),
        })
    }
}
