//! A stand-in for the node's timer store.

use std::collections::BTreeMap;

use crate::{Millis, Offset};

/// A held record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HeldRecord {
    due: Millis,
    /// The offset of the frame that fires or cancels it.
    settled_at: Option<Offset>,
}

/// The held records of a partition, by schedule id.
///
/// A record whose fire or cancel is not committed and synced is still pending for everything that is written to disk or removed from there: the frame may be lost. Only
/// firing and cancelling skip it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct HeldRecords {
    records: BTreeMap<Offset, HeldRecord>,
}

impl HeldRecords {
    /// Applies a HOLD frame.
    pub(super) fn hold(&mut self, schedule: Offset, due: Millis) {
        let settled_at = None;
        self.records
            .insert(schedule, HeldRecord { due, settled_at });
    }

    /// Applies the frame at `offset`, which fires or cancels a record. Returns whether the record was pending.
    pub(super) fn settle(&mut self, schedule: Offset, offset: Offset) -> bool {
        let record = self.records.get_mut(&schedule);
        let Some(record) = record.filter(|r| r.settled_at.is_none()) else {
            return false;
        };
        record.settled_at = Some(offset);
        true
    }

    /// Forgets the records whose fire or cancel is committed and synced here.
    pub(super) fn durable(&mut self, durable_end: Offset) {
        let is_settled = |r: &HeldRecord| r.settled_at.is_some_and(|at| at < durable_end);
        self.records.retain(|_, record| !is_settled(record));
    }

    /// Returns whether the record can be fired or cancelled.
    pub(super) fn is_open(&self, schedule: Offset) -> bool {
        let record = self.records.get(&schedule);
        record.is_some_and(|r| r.settled_at.is_none())
    }

    /// Returns the records to fire: held below the high watermark, and due at `time`.
    pub(super) fn due(&self, high_watermark: Offset, time: Millis) -> Vec<(Offset, Millis)> {
        let committed = self.records.range(..high_watermark);
        let due = committed.filter(|(_, r)| r.settled_at.is_none() && r.due <= time);
        due.map(|(schedule, record)| (*schedule, record.due))
            .collect()
    }

    /// Returns the first pending record. Retention keeps the log from there on.
    pub(super) fn first_pending(&self) -> Option<Offset> {
        self.records.keys().next().copied()
    }

    /// Returns all pending records with their due times, as a checkpoint up to `durable_end` has them.
    pub(super) fn pending(&self, durable_end: Offset) -> impl Iterator<Item = (Offset, Millis)> {
        let committed = self.records.range(..durable_end);
        committed.map(|(schedule, record)| (*schedule, record.due))
    }
}
