//! The record that the log has for a [redirect](super::redirects).
//!
//! Its value is **a disk format**: eight bytes, big-endian. They have the id of the original, or a negative distance to it if both are of one batch.

use bytes::Bytes;
use common::units::{DueTime, ScheduleId, TimestampMs};
use scheduler::REDIRECTS;
use storage::{
    frame::{Hold, Holds},
    record::{Record, RecordRef},
};

/// The record of which another one is a duplicate.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Original {
    /// A record of an earlier batch.
    Earlier(ScheduleId),
    /// The record with this offset delta in the same batch.
    InBatch(i32),
}

/// A redirect that is about to be appended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Redirect {
    /// The place of the duplicate in its batch.
    pub(crate) offset_delta: i32,
    pub(crate) original: Original,
    /// When the original is due.
    pub(crate) due: DueTime,
}

/// Adds redirects to the records of a HOLD.
pub(super) fn add_to(holds: &mut Holds, redirects: &[Redirect], now: TimestampMs) {
    for redirect in redirects {
        let value = match redirect.original {
            Original::Earlier(id) => id.0,
            Original::InBatch(place) => i64::from(place - redirect.offset_delta),
        };
        let mut bytes = Vec::new();
        let record = Record {
            value: Some(Bytes::copy_from_slice(&value.to_be_bytes())),
            ..Record::default()
        };
        record.encode(&mut bytes);
        // A record that waits for an operator can be gone at any time.
        let due = Some(DueTime(REDIRECTS.start.0.saturating_add(redirect.due.0)));
        let due = due.filter(|due| REDIRECTS.contains(due));
        let hold = Hold {
            offset_delta: redirect.offset_delta,
            due: due.unwrap_or(REDIRECTS.start),
            created: now,
            schedule_key: None,
            repeats: false,
        };
        if let Ok(record) = RecordRef::read(&bytes) {
            holds.push(hold, &record, None);
        }
    }
    if !redirects.is_empty() {
        holds.sort();
    }
}

/// Returns the original that the redirect with this id names.
pub(super) fn original(id: ScheduleId, record: &Record) -> Option<ScheduleId> {
    let value = i64::from_be_bytes(*record.value.as_ref()?.first_chunk()?);
    Some(ScheduleId(if value < 0 { id.0 + value } else { value }))
}
