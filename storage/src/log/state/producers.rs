//! The state of idempotent producers in a log: epoch, last five batches, and start of the open transaction.
//!
//! Source: Apache Kafka, `ProducerAppendInfo`, `ProducerStateEntry` (`NUM_BATCHES_TO_RETAIN` = 5).

use std::collections::VecDeque;

use common::units::Offset;
use foldhash::HashMap;
use serde::{Deserialize, Serialize};

use super::transactions::{EndedTransaction, TransactionStart, Transactions};
use crate::{
    batch::BatchHeader,
    control::{Marker, MarkerKind},
    log::{error::AppendError, unit::Origin},
    sealed::ordered,
};

const BATCHES_KEPT: usize = 5;
/// The coordinator epoch of a producer without a marker.
const NO_COORDINATOR: i32 = -1;
/// From this transaction version on, each transaction has a new producer epoch (KIP-890).
const EPOCH_PER_TRANSACTION: i16 = 2;

/// The state of all producers of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producers {
    #[serde(serialize_with = "ordered")]
    by_id: HashMap<i64, Producer>,
    /// Open transactions, and ended ones whose marker is above the high watermark.
    #[serde(default)]
    pub(crate) transactions: Transactions,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Producer {
    epoch: i16,
    /// Oldest first; empty after an epoch without batches.
    batches: VecDeque<Batch>,
    /// Append time of the last batch. The producer expires some time after it.
    last_ms: i64,
    /// The largest timestamp of its last batch or marker. Files of releases without transactions do not have it.
    #[serde(default = "none")]
    last_timestamp: Option<i64>,
    #[serde(default = "no_coordinator")]
    coordinator_epoch: i32,
}

fn none() -> Option<i64> {
    None
}

fn no_coordinator() -> i32 {
    NO_COORDINATOR
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Batch {
    first_sequence: i32,
    last_sequence: i32,
    base_offset: i64,
    last_offset: i64,
    timestamp: i64,
    /// The offset in the response to the producer, if it is not that of the first record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    answer: Option<i64>,
}

/// The state of a producer, as DescribeProducers returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// Its id.
    pub id: i64,
    /// Its epoch.
    pub epoch: i16,
    /// The last sequence of its last batch; -1 without a batch.
    pub last_sequence: i32,
    /// The last offset of its last batch; -1 without a batch.
    pub last_offset: i64,
    /// The largest timestamp of its last batch or marker; -1 without one.
    pub last_timestamp: i64,
    /// The epoch of the coordinator that wrote its last marker; -1 without one.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// The decision about a batch.
#[derive(Debug)]
pub(crate) enum Verdict {
    Append,
    Duplicate {
        base_offset: Offset,
        next_offset: Offset,
        timestamp: i64,
    },
}

impl Producers {
    /// Checks whether a unit can be appended, by the header of its first frame. Does not change the state. `has_deleted` says that the log has
    /// lost its first units.
    pub(crate) fn validate(
        &self,
        header: &BatchHeader,
        origin: Origin,
        has_deleted: bool,
    ) -> Result<Verdict, AppendError> {
        if !header.has_producer_id() {
            return Ok(Verdict::Append);
        }
        if let Origin::Marker(marker) = origin {
            return self.validate_marker(header, marker);
        }
        let id = header.producer_id;
        // A replica that began behind the last batch of a transaction has only its marker, and does not know the sequence.
        let is_unknown = has_deleted && self.has_only_marker(header);
        let producer = self.by_id.get(&id).filter(|_| !is_unknown);
        let verdict = match (producer, origin) {
            (Some(producer), Origin::Client { .. }) => producer.validate(header)?,
            (Some(producer), _) => {
                producer.validate_epoch(header)?;
                Verdict::Append
            }
            // Like Kafka, the log accepts any sequence of an unknown producer, because its state may have expired. But if each transaction has a new
            // epoch, the first sequence must be 0.
            (None, Origin::Client { guard: Some(guard) })
                if guard.epoch_per_transaction && header.base_sequence != 0 =>
            {
                return Err(AppendError::OutOfOrderSequence {
                    producer_id: id,
                    sequence: header.base_sequence,
                    expected: 0,
                });
            }
            (None, _) => Verdict::Append,
        };
        if matches!(verdict, Verdict::Append) {
            self.transactions.validate(header, origin)?;
            let lowest = self.transactions.lowest_sequence(id);
            if let (Some(expected), Origin::Client { .. }) = (lowest, origin)
                && header.base_sequence > expected
            {
                return Err(AppendError::OutOfOrderSequence {
                    producer_id: id,
                    sequence: header.base_sequence,
                    expected,
                });
            }
        }
        Ok(verdict)
    }

    fn validate_marker(
        &self,
        header: &BatchHeader,
        marker: Marker,
    ) -> Result<Verdict, AppendError> {
        let id = header.producer_id;
        let Some(producer) = self.by_id.get(&id) else {
            return Ok(Verdict::Append);
        };
        let epoch = header.producer_epoch;
        let has_own_epoch = marker.transaction_version >= EPOCH_PER_TRANSACTION;
        let is_late = if has_own_epoch {
            // The coordinator sent the marker again, after it had ended the transaction (KAFKA-19999).
            let is_repeated = epoch == producer.epoch && self.transactions.start_of(id).is_none();
            epoch <= producer.epoch && !is_repeated
        } else {
            epoch < producer.epoch
        };
        if is_late {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id: id,
                epoch,
                current: producer.epoch,
            });
        }
        if marker.coordinator_epoch < producer.coordinator_epoch {
            return Err(AppendError::CoordinatorFenced {
                epoch: marker.coordinator_epoch,
                current: producer.coordinator_epoch,
            });
        }
        Ok(Verdict::Append)
    }

    /// Notes a unit that was appended at `began`, by the header of its first frame. `answer` is the offset that the producer got in the response,
    /// if it is that of an earlier record.
    pub(super) fn record(
        &mut self,
        header: &BatchHeader,
        began: TransactionStart,
        answer: Option<Offset>,
        now_ms: i64,
    ) {
        if !header.has_producer_id() || header.is_control() {
            return;
        }
        let id = header.producer_id;
        let producer = self.by_id.entry(id).or_insert_with(|| Producer {
            epoch: header.producer_epoch,
            batches: VecDeque::with_capacity(BATCHES_KEPT),
            last_ms: now_ms,
            last_timestamp: None,
            coordinator_epoch: NO_COORDINATOR,
        });
        producer.has_epoch(header.producer_epoch);
        // Batches that a coordinator writes in a transaction have no sequence.
        if header.base_sequence >= 0 {
            let (first_sequence, last_sequence) = sequences(header);
            if producer.batches.len() == BATCHES_KEPT {
                producer.batches.pop_front();
            }
            producer.batches.push_back(Batch {
                first_sequence,
                last_sequence,
                base_offset: began.offset.0,
                last_offset: began.offset.0 + i64::from(header.last_offset_delta),
                timestamp: header.max_timestamp,
                answer: answer.map(|earlier| earlier.0),
            });
        }
        producer.last_timestamp = Some(header.max_timestamp);
        producer.last_ms = now_ms;
        if header.is_transactional() {
            self.transactions.begin(id, began);
        }
    }

    /// Notes a marker that was appended at `at`. Returns the transaction that it ended.
    pub(super) fn record_marker(
        &mut self,
        header: &BatchHeader,
        marker: Marker,
        at: Offset,
        now_ms: i64,
    ) -> Option<EndedTransaction> {
        let id = header.producer_id;
        let producer = self.by_id.entry(id).or_insert_with(|| Producer {
            epoch: header.producer_epoch,
            batches: VecDeque::new(),
            last_ms: now_ms,
            last_timestamp: None,
            coordinator_epoch: NO_COORDINATOR,
        });
        producer.has_epoch(header.producer_epoch.max(producer.epoch));
        producer.coordinator_epoch = producer.coordinator_epoch.max(marker.coordinator_epoch);
        producer.last_timestamp = Some(header.max_timestamp);
        producer.last_ms = now_ms;
        self.transactions.end(
            (id, header.producer_epoch),
            at,
            marker.kind == MarkerKind::Abort,
        )
    }

    /// Whether a producer has an open transaction in this epoch.
    pub(crate) fn is_open(&self, producer_id: i64, epoch: i16) -> bool {
        let producer = self.by_id.get(&producer_id);
        producer.is_some_and(|p| p.epoch == epoch)
            && self.transactions.start_of(producer_id).is_some()
    }

    /// Whether a batch is a marker that ends a transaction with held records or commands.
    pub(super) fn arms(&self, header: &BatchHeader) -> bool {
        header.is_control() && self.transactions.has_holds(header.producer_id)
    }

    /// Whether a marker is all that the log has of the producer's epoch. If compaction removed it, the next start would not know the epoch.
    pub(crate) fn has_only_marker(&self, header: &BatchHeader) -> bool {
        let producer = self.by_id.get(&header.producer_id);
        producer.is_some_and(|p| p.epoch == header.producer_epoch && p.batches.is_empty())
    }

    /// Returns the last offset of a producer's last batch.
    pub(crate) fn last_offset(&self, producer_id: i64) -> Option<i64> {
        let last = self.by_id.get(&producer_id)?.batches.back()?;
        Some(last.last_offset)
    }

    /// Returns all producers, sorted by id.
    pub(crate) fn list(&self) -> Vec<ProducerInfo> {
        let mut list: Vec<ProducerInfo> = self
            .by_id
            .iter()
            .map(|(id, p)| ProducerInfo {
                id: *id,
                epoch: p.epoch,
                last_sequence: p.batches.back().map_or(-1, |b| b.last_sequence),
                last_offset: p.batches.back().map_or(-1, |b| b.last_offset),
                last_timestamp: p
                    .last_timestamp
                    .or(p.batches.back().map(|b| b.timestamp))
                    .unwrap_or(-1),
                coordinator_epoch: p.coordinator_epoch,
                transaction_start: self.transactions.start_of(*id),
            })
            .collect();
        list.sort_by_key(|p| p.id);
        list
    }

    /// Forgets producers that appended nothing for `after_ms` and have no open transaction.
    pub(crate) fn expire(&mut self, now_ms: i64, after_ms: i64) {
        let transactions = &self.transactions;
        self.by_id.retain(|id, p| {
            now_ms.saturating_sub(p.last_ms) < after_ms || transactions.start_of(*id).is_some()
        });
        self.transactions.expire(now_ms, after_ms);
    }

    /// Whether all batches and transactions in the state are below `end`.
    pub(crate) fn is_below(&self, end: Offset) -> bool {
        self.by_id
            .values()
            .flat_map(|p| &p.batches)
            .all(|b| b.last_offset < end.0)
            && self.transactions.is_below(end)
    }
}

impl Producer {
    fn has_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
        }
    }

    fn validate_epoch(&self, header: &BatchHeader) -> Result<(), AppendError> {
        if header.producer_epoch < self.epoch {
            return Err(AppendError::InvalidProducerEpoch {
                producer_id: header.producer_id,
                epoch: header.producer_epoch,
                current: self.epoch,
            });
        }
        Ok(())
    }

    fn validate(&self, header: &BatchHeader) -> Result<Verdict, AppendError> {
        self.validate_epoch(header)?;
        let (first, last) = sequences(header);
        let out_of_order = |expected| AppendError::OutOfOrderSequence {
            producer_id: header.producer_id,
            sequence: first,
            expected,
        };
        if header.producer_epoch > self.epoch {
            return if first == 0 {
                Ok(Verdict::Append)
            } else {
                Err(out_of_order(0))
            };
        }
        let same = |b: &&Batch| b.first_sequence == first && b.last_sequence == last;
        if let Some(original) = self.batches.iter().find(same) {
            return Ok(Verdict::Duplicate {
                base_offset: Offset(original.answer.unwrap_or(original.base_offset)),
                next_offset: Offset(original.last_offset + 1),
                timestamp: original.timestamp,
            });
        }
        // The producer may have sent nothing in this epoch yet, if a marker began it.
        let newest = self.batches.back();
        let expected = newest.map_or(0, |newest| next_sequence(newest.last_sequence));
        if first == expected {
            return Ok(Verdict::Append);
        }
        // Duplicates that are older than the last five batches get this error, too. Source: Apache Kafka, `ProducerAppendInfo.checkSequence`.
        Err(out_of_order(expected))
    }
}

fn sequences(header: &BatchHeader) -> (i32, i32) {
    let first = header.base_sequence;
    (first, add_sequence(first, header.last_offset_delta))
}

fn next_sequence(last: i32) -> i32 {
    add_sequence(last, 1)
}

/// Sequences wrap from 2^31 - 1 to 0.
fn add_sequence(sequence: i32, by: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(by);
    i32::try_from(sum % (i64::from(i32::MAX) + 1)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_form::assert_stored_form;
    use serde_json::json;

    fn batch(epoch: i16, first: i32, count: i32) -> BatchHeader {
        BatchHeader {
            producer_id: 9,
            producer_epoch: epoch,
            base_sequence: first,
            ..BatchHeader::plain(count, 77)
        }
    }

    fn at(offset: i64) -> TransactionStart {
        TransactionStart {
            offset: Offset(offset),
            ..TransactionStart::default()
        }
    }

    fn verdict(p: &Producers, h: &BatchHeader) -> String {
        match p.validate(h, Origin::CLIENT, false) {
            Ok(Verdict::Append) => "append".into(),
            Ok(Verdict::Duplicate { base_offset, .. }) => format!("duplicate of {base_offset}"),
            Err(AppendError::OutOfOrderSequence { expected, .. }) => format!("expected {expected}"),
            Err(AppendError::InvalidProducerEpoch { .. }) => "fenced".into(),
            Err(e) => e.to_string(),
        }
    }

    /// Seven batches of two records each, then each kind of next batch.
    #[test]
    fn sequences_are_checked_like_in_kafka() {
        let mut p = Producers::default();
        assert_eq!(
            verdict(&p, &batch(0, 40, 1)),
            "append",
            "an unknown producer may start anywhere"
        );
        for i in 0..7 {
            let h = batch(1, i * 2, 2);
            assert_eq!(verdict(&p, &h), "append");
            p.record(&h, at(i64::from(i) * 10), None, 0);
        }
        let table = [
            (batch(1, 14, 3), "append"),
            (batch(1, 12, 2), "duplicate of 60"),
            (batch(1, 4, 2), "duplicate of 20"),
            (batch(1, 2, 2), "expected 14"),
            (batch(1, 12, 1), "expected 14"),
            (batch(1, 15, 1), "expected 14"),
            (batch(0, 14, 1), "fenced"),
            (batch(2, 0, 1), "append"),
            (batch(2, 14, 1), "expected 0"),
        ];
        for (header, expected) in table {
            assert_eq!(verdict(&p, &header), expected, "{header:?}");
        }
        assert!(p.is_below(Offset(62)) && !p.is_below(Offset(61)));
    }

    #[test]
    fn sequences_wrap() {
        let mut p = Producers::default();
        p.record(&batch(0, i32::MAX - 1, 4), at(0), None, 0);
        assert_eq!(verdict(&p, &batch(0, 2, 1)), "append");
        assert_eq!(verdict(&p, &batch(0, 3, 1)), "expected 2");
        assert_eq!(verdict(&p, &batch(0, i32::MAX - 1, 4)), "duplicate of 0");
    }

    #[test]
    fn an_idle_producer_is_forgotten() {
        let mut p = Producers::default();
        p.record(&batch(0, 0, 1), at(0), None, 1_000);
        p.expire(1_999, 1_000);
        assert_eq!(verdict(&p, &batch(0, 5, 1)), "expected 1");
        p.expire(2_000, 1_000);
        assert_eq!(verdict(&p, &batch(0, 5, 1)), "append");
    }

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<Producers>(
            &json!({"by_id": {"4": {"epoch": 1, "batches": [{"first_sequence": 0, "last_sequence": 2, "base_offset": 10, "last_offset": 12, "timestamp": 5, "answer": 11}], "last_ms": 6, "last_timestamp": 5, "coordinator_epoch": 3}}, "transactions": {"open": {"10": {"producer_id": 4, "began": {"offset": 10, "visible_before": 9, "segment": 0, "position": 700, "holds": true, "is_hidden": true}, "first_visible": {"offset": 12, "visible_before": 9, "segment": 0, "position": 900, "holds": false}}}, "by_producer": {"4": 10}}}),
        );
    }
}
