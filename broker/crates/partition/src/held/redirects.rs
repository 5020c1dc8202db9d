//! Lets the schedule id in the ack of a duplicate name the original (ADR 36).
//!
//! A response has one offset for a whole batch, so a resent record among new ones gets an offset of its own. The broker holds a *redirect* there: a record
//! that never fires, and has the id of the original. It is replicated, recovered and copied forward like any held record.
//!
//! Its value is **a disk format**: eight bytes, big-endian. They have the id of the original, or a negative distance to it if both are of one batch.

use std::collections::HashMap;

use bytes::Bytes;
use scheduler::{REDIRECTS, TimerEntry};
use storage::{
    frame::{Hold, Holds},
    record::{Record, RecordRef},
    units::{DueTime, ScheduleId, TimestampMs},
};

use super::{
    HeldError, HeldRecords,
    own_unit::encoded,
    read::{HeldRecord, Loader},
};

/// Schedule ids, each with the due time of its HOLD.
type DueTimes = Vec<(ScheduleId, Option<DueTime>)>;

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
        let bytes = encoded(&Record {
            value: Some(Bytes::copy_from_slice(&value.to_be_bytes())),
            ..Record::default()
        });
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

/// The originals of those ids of a request that are redirects.
#[derive(Debug, Default)]
pub(crate) struct Redirected(HashMap<ScheduleId, ScheduleId>);

impl Redirected {
    /// Returns the id of the record that an id of the request names.
    pub(crate) fn original(&self, id: ScheduleId) -> ScheduleId {
        self.0.get(&id).copied().unwrap_or(id)
    }
}

fn original_of(redirect: &HeldRecord) -> Option<ScheduleId> {
    let value = i64::from_be_bytes(*redirect.record.value.as_ref()?.first_chunk()?);
    Some(ScheduleId(if value < 0 { redirect.id.0 + value } else { value }))
}

impl HeldRecords {
    /// Returns the [due times](Self::due_times) of the records that a client names. Follows redirects. Blocks on the disk.
    pub(crate) fn due_times_of_originals(&self, ids: &[ScheduleId]) -> Result<(DueTimes, Redirected), HeldError> {
        let records = self.due_times(ids)?;
        let (mut loader, mut redirected) = (Loader::new(self), Redirected::default());
        for (id, due) in &records {
            if due.is_some_and(|due| REDIRECTS.contains(&due))
                && let Some(timer) = self.locate_any(*id, *due)?
                && let Some(original) = loader.load(&timer)?.as_ref().and_then(original_of)
            {
                redirected.0.insert(*id, original);
            }
        }
        if redirected.0.is_empty() {
            return Ok((records, redirected));
        }
        let originals: Vec<_> = ids.iter().map(|id| redirected.original(*id)).collect();
        Ok((self.due_times(&originals)?, redirected))
    }

    /// Returns the due times of those records that are held. Blocks on the disk.
    pub(crate) fn still_held(&self, ids: &[ScheduleId]) -> Result<HashMap<ScheduleId, DueTime>, HeldError> {
        let mut held = HashMap::new();
        for (id, hold_due) in self.due_times(ids)? {
            held.extend(self.locate(id, hold_due)?.map(|timer| (id, timer.key.due)));
        }
        Ok(held)
    }

    /// Returns those redirects whose originals are not held any more. Blocks on the disk.
    pub(crate) fn useless_redirects(&self, timers: &[TimerEntry]) -> Result<Vec<TimerEntry>, HeldError> {
        let (mut loader, mut redirects) = (Loader::new(self), Vec::new());
        for timer in timers {
            redirects.push((*timer, loader.load_if_whole(timer)?.as_ref().and_then(original_of)));
        }
        let originals: Vec<_> = redirects.iter().filter_map(|(_, original)| *original).collect();
        let held = self.still_held(&originals)?;
        redirects.retain(|(_, original)| original.is_none_or(|id| !held.contains_key(&id)));
        Ok(redirects.into_iter().map(|(timer, _)| timer).collect())
    }
}
