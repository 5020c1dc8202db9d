//! Reads from the log what has happened to the records of a schedule key, or to one record. It needs no index, and costs writes nothing.
//!
//! | module | job |
//! |---|---|
//! | `unit` | collects what the frames of one unit have about the subject |
//! | `tracker` | decides which events those facts are |

mod tracker;
mod unit;

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use bytes::Bytes;
use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use storage::log::ReadError;

use self::{tracker::Tracker, unit::UnitFacts};
use crate::{
    Partition,
    held::{HeldError, scan::try_scan},
};

/// The records whose history is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// All records with this schedule key.
    Key(Bytes),
    /// The record with this schedule id.
    Id(ScheduleId),
}

/// Something that has happened to a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The record was accepted, and is due at this time.
    Held(DueTime),
    /// The record was accepted, and waits for an operator for this reason.
    SetAside(String),
    /// A newer record of its key has taken its place.
    Replaced,
    /// The record has got this due time.
    Moved(DueTime),
    /// Its schedule was paused.
    Paused,
    /// Its schedule was resumed, and is due at this time.
    Resumed(DueTime),
    /// The record was cancelled, by a request with this id if that is not empty.
    Cancelled(String),
    /// The record was dropped after its deadline.
    Expired,
    /// So many occurrences of its schedule were left out.
    Missed(u64),
    /// Consumers get the record at this offset.
    Delivered(Offset),
    /// Its schedule has no further occurrence.
    Ended,
    /// Its transaction was aborted.
    Aborted,
}

/// An entry of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The time of the event. For a produced record, this is the timestamp of its batch.
    pub time: TimestampMs,
    /// The record.
    pub id: ScheduleId,
    /// The kind of the event.
    pub kind: EventKind,
    /// Whether it belongs to a transaction that has no marker yet.
    pub is_undecided: bool,
}

/// The history of a subject in one partition.
#[derive(Debug, Default)]
pub struct History {
    /// The last events, in the order of the log.
    pub events: Vec<Event>,
    /// The number of earlier events.
    pub omitted: u64,
    /// The schedule key of the subject, if it is known.
    pub key: Option<Bytes>,
    /// Retention or compaction may have removed records that were held before this time, and their events.
    pub known_since: Option<TimestampMs>,
}

impl Partition {
    /// Returns the last `max` events of a subject. Fails once `is_stopped` returns true. Blocks on the disk.
    pub fn history(
        &self,
        subject: Subject,
        (max, now): (usize, TimestampMs),
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<History, HeldError> {
        let (subject, from) = match subject {
            Subject::Id(id) => {
                let original = self.held.originals(&[id])?.pop().unwrap_or(id);
                (Subject::Id(original), Offset(original.0))
            }
            key @ Subject::Key(_) => (key, Offset(0)),
        };
        let config = self.config();
        let mut tracker = Tracker::new(subject, &config.zones, max);
        let end = self.offsets().high_watermark;
        let mut unit = UnitFacts::default();
        let scanned = try_scan(&self.log, from, &|_| true, |frame| {
            let at = Offset(frame.header.base_offset);
            if is_stopped() {
                return Err(HeldError::Closed);
            }
            if at != unit.offset {
                let next = UnitFacts::at(at);
                tracker.add(std::mem::replace(&mut unit, next), &self.log)?;
            }
            if at >= end || tracker.is_complete() {
                return Ok(ControlFlow::Break(()));
            }
            unit.read(frame, tracker.wanted())?;
            Ok(ControlFlow::Continue(()))
        });
        scanned.map_err(|error| self.held.read_failed(error))?;
        tracker.add(unit, &self.log)?;
        Ok(History {
            known_since: self.known_since(from, now)?,
            ..tracker.finish()
        })
    }

    /// Returns from when on the log has all frames, if it may lack some from the offset `from` on.
    fn known_since(
        &self,
        from: Offset,
        now: TimestampMs,
    ) -> Result<Option<TimestampMs>, ReadError> {
        let whole_from = self.log.first_kept().max(self.log.compacted_to());
        if whole_from <= from {
            return Ok(None);
        }
        let mut since = now;
        self.log.walk(whole_from, i64::MIN, &mut |_, appended| {
            since = TimestampMs(appended.from_ms);
            ControlFlow::Break(())
        })?;
        Ok(Some(since))
    }
}
