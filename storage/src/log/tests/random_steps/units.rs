//! Derives the expected state of a log from a list of its units.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{compacted_holds::found_held, *};
use crate::control::MarkerKind;

/// A unit that was appended.
#[derive(Clone, Debug, Default)]
pub(super) struct Written {
    pub(super) base: i64,
    pub(super) end: i64,
    /// The header of a producer's batch or marker.
    pub(super) header: Option<BatchHeader>,
    /// Offset, key and value of its visible records.
    pub(super) values: Vec<(i64, String, String)>,
    pub(super) held: Vec<i64>,
    /// Held records that it copies forward.
    pub(super) copied: Vec<i64>,
    /// A held record that it fires or cancels.
    pub(super) fired_or_cancelled: Option<i64>,
    /// Whether it commits or aborts a transaction.
    pub(super) marker: Option<MarkerKind>,
}

impl Written {
    fn producer(&self) -> Option<i64> {
        let header = self.header.filter(BatchHeader::has_producer_id);
        header.map(|header| header.producer_id)
    }

    fn is_in_transaction(&self) -> bool {
        self.marker.is_none() && self.header.is_some_and(|h| h.is_transactional())
    }
}

/// How the transaction of a unit ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Committed,
    Aborted,
    Open,
}

/// A held record: the HOLD that has it, and the log end that must be committed before it is fired.
#[derive(Clone, Copy, Debug)]
pub(super) struct Held {
    pub(super) hold: i64,
    pub(super) armed: i64,
}

/// The epoch and next sequence of a producer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sender {
    pub(super) epoch: i16,
    pub(super) sequence: i32,
}

#[derive(Debug, Default)]
pub(super) struct Units(pub(super) Vec<Written>);

impl Units {
    pub(super) fn end(&self) -> i64 {
        self.0.last().map_or(0, |unit| unit.end)
    }

    pub(super) fn sender(&self, id: i64) -> Sender {
        let own = self.0.iter().filter(|unit| unit.producer() == Some(id));
        let own = own.filter_map(|unit| unit.header);
        own.fold(Sender::default(), |before, header| {
            let epoch = header.producer_epoch;
            let sequence = if !header.is_control() {
                header.base_sequence + header.last_offset_delta + 1
            } else if epoch == before.epoch {
                before.sequence
            } else {
                0
            };
            Sender { epoch, sequence }
        })
    }

    /// Returns the held records by id, and the first HOLD of open transactions.
    pub(super) fn held(&self, high_watermark: i64) -> (BTreeMap<i64, Held>, Option<i64>) {
        let mut held = BTreeMap::new();
        let mut open: BTreeMap<_, Vec<(i64, i64)>> = BTreeMap::new();
        for unit in &self.0 {
            let armed = unit.end;
            if let Some(kind) = unit.marker {
                let ended = open.remove(&unit.producer()).unwrap_or_default();
                let ended = ended.into_iter().filter(|_| kind == MarkerKind::Commit);
                held.extend(ended.map(|(id, hold)| (id, Held { hold, armed })));
            } else if unit.is_in_transaction() {
                let ids = unit.held.iter().map(|id| (*id, unit.base));
                open.entry(unit.producer()).or_default().extend(ids);
            } else {
                let hold = unit.base;
                held.extend(unit.held.iter().map(|id| (*id, Held { hold, armed })));
            }
            for id in unit.copied.iter().filter(|_| unit.end <= high_watermark) {
                if let Some(held) = held.get_mut(id) {
                    held.hold = unit.base;
                }
            }
            unit.fired_or_cancelled.and_then(|id| held.remove(&id));
        }
        let first = open.values().flatten().map(|(_, hold)| *hold).min();
        (held, first)
    }

    fn outcome(&self, at: usize, high_watermark: i64) -> Outcome {
        let unit = &self.0[at];
        if !unit.is_in_transaction() {
            return Outcome::Committed;
        }
        let later = self.0[at..].iter();
        let mut own = later.filter(|later| later.producer() == unit.producer());
        match own.find_map(|later| Some((later.marker?, later.base))) {
            Some((kind, marker)) if marker < high_watermark => match kind {
                MarkerKind::Commit => Outcome::Committed,
                MarkerKind::Abort => Outcome::Aborted,
            },
            _ => Outcome::Open,
        }
    }

    /// Compares a log with these units. Records below `compacted_to` can be missing if their key has a later one.
    pub(super) fn check(&self, log: &Log, compacted_to: i64, what: &str) {
        assert_eq!(log.offsets().log_end.0, self.end(), "{what}");
        self.check_records(log, compacted_to, what);
        self.check_producers(log, what);
        let held: BTreeSet<_> = self.held(0).0.into_keys().collect();
        assert_eq!(found_held(log), held, "{what}");
    }

    fn check_records(&self, log: &Log, compacted_to: i64, what: &str) {
        let offsets = log.offsets();
        let (start, stable) = (offsets.log_start.0, offsets.last_stable.0);
        let high_watermark = offsets.high_watermark.0;
        let (mut open, mut expected, mut last) = (None, Vec::new(), BTreeMap::new());
        for (at, unit) in self.0.iter().enumerate() {
            match self.outcome(at, high_watermark) {
                Outcome::Committed => {
                    let values = unit.values.iter().filter(|value| value.0 < stable);
                    for (offset, key, value) in values {
                        last.insert(key, *offset);
                        expected.push((*offset, value.clone()));
                    }
                }
                Outcome::Aborted => {}
                Outcome::Open if unit.values.is_empty() => {}
                Outcome::Open => _ = open.get_or_insert(unit.base),
            }
        }
        // A transaction can begin before the log start.
        if open.is_none_or(|open| open >= start) {
            let expected = open.map_or(high_watermark, |open| open.min(high_watermark));
            assert_eq!(stable, expected, "{what}");
        }
        expected.retain(|(offset, _)| *offset >= start);
        let seen = read_committed(log);
        let is_known = |record| expected.contains(record);
        assert!(seen.iter().all(is_known), "{what}: {seen:?}, {expected:?}");
        for record in &expected {
            let is_last = last.values().any(|offset| *offset == record.0);
            let may_be_gone = record.0 < compacted_to && !is_last;
            assert!(may_be_gone || seen.contains(record), "{what}: {record:?}");
        }
    }

    /// Checks that each producer can continue, and that batches that it sends again are not appended twice, unless its last batch was deleted.
    fn check_producers(&self, log: &Log, what: &str) {
        let known = log.producers();
        for id in 0..super::PRODUCERS {
            let Sender { epoch, sequence } = self.sender(id);
            let is_last = |unit: &&Written| {
                let header = unit.header.filter(|header| header.producer_epoch == epoch);
                unit.producer() == Some(id) && unit.marker.is_none() && header.is_some()
            };
            let Some(last) = self.0.iter().rfind(is_last) else {
                continue;
            };
            if last.base >= log.first_kept().0 {
                let found = known.iter().find(|producer| producer.id == id);
                let found = found.map(|producer| (producer.epoch, producer.last_sequence));
                assert_eq!(found, Some((epoch, sequence - 1)), "{what}: {id}");
                assert!(last.header.is_some_and(|header| log.has(&header)), "{what}");
            }
        }
    }
}

/// Returns the records that a consumer with `read_committed` gets.
fn read_committed(log: &Log) -> Vec<(i64, String)> {
    let offsets = log.offsets();
    let mut batches = read_from(log, offsets.log_start.0, ReadUpTo::Stable);
    let aborted = log.aborted_transactions(offsets.log_start, offsets.visible_stable);
    batches.retain(|batch| {
        let header = &batch.header;
        assert!(header.last_offset() < offsets.visible_stable.0);
        let is_aborted = aborted.iter().any(|aborted| {
            let span = aborted.first_offset.0..aborted.marker.0;
            aborted.producer_id == header.producer_id && span.contains(&header.base_offset)
        });
        !(header.is_control() || header.is_transactional() && is_aborted)
    });
    let mut records = records_of(&batches);
    // The log start can be inside a batch.
    records.retain(|(offset, _)| *offset >= offsets.log_start.0);
    records
}
