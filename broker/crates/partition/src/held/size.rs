//! Counts held records, and those that are overdue. Finds the oldest HOLD frame that the log must keep.

use std::ops::Add;

use common::units::{DueTime, Offset, TimestampMs};
use scheduler::{StoreError, TimerKey};
use storage::log::AppendError;

use super::{
    HeldRecords, HeldState,
    accept::{Accepted, PendingSize},
};

/// The records of a partition that are due but not fired yet.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    /// The number of these records.
    pub due: u64,
    /// The earliest due time of these records.
    pub since: Option<DueTime>,
    /// The number of timers that the partition has in memory, due or not.
    pub timers_in_memory: usize,
}

impl HeldRecords {
    /// Returns the number and size of all held records, committed or not, including those of open transactions.
    pub fn size(&self) -> PendingSize {
        self.size_with(false)
    }

    /// Returns [`Self::size`] together with the records that the broker holds for itself.
    pub(crate) fn stored_size(&self) -> PendingSize {
        self.size_with(true)
    }

    fn size_with(&self, has_bookkeeping: bool) -> PendingSize {
        let state = self.lock();
        let (own, own_bytes) = if has_bookkeeping {
            (0, 0)
        } else {
            state.timers.bookkeeping()
        };
        let in_stores = PendingSize {
            records: (state.timers.len() as u64).saturating_sub(own),
            bytes: state.timers.bytes().saturating_sub(own_bytes),
        };
        let uncommitted = state.uncommitted.iter();
        uncommitted
            .chain(&state.in_hand)
            .chain(state.stalled.values())
            .chain(state.transactional.iter())
            .filter(|entry| has_bookkeeping || !entry.key.is_bookkeeping())
            .map(|entry| PendingSize {
                records: 1,
                bytes: u64::from(entry.place.bytes),
            })
            .fold(in_stores, PendingSize::add)
    }

    /// Returns the size that counts for the topic's limits. A record that a commit would drop does not count, so that a transaction can do what
    /// the same batches can do outside it. Its size is taken to be the average.
    pub fn size_for_limits(&self) -> PendingSize {
        let all = self.size();
        let named = (self.lock().commands.named_count() as u64).min(all.records);
        PendingSize {
            records: all.records - named,
            bytes: all.bytes - all.bytes.checked_div(all.records).unwrap_or(0) * named,
        }
    }

    /// Returns how many held records a batch cancels or replaces, and their size. Blocks on the disk.
    pub fn size_settled_by(&self, accepted: &Accepted) -> Result<PendingSize, AppendError> {
        let (state, found) = self.lock_and_find(accepted)?;
        let freed = state.freed_by(accepted, &found);
        Ok(PendingSize {
            records: freed.len() as u64,
            bytes: freed.iter().map(|entry| u64::from(entry.place.bytes)).sum(),
        })
    }

    /// Counts the records that are due at `now` but not fired, up to about `max`. Blocks on the disk.
    pub fn backlog(&self, now: TimestampMs, max: u64) -> Result<Backlog, StoreError> {
        let mut state = self.lock();
        let next = state.timers.first_due(DueTime(now.0))?;
        let upserted = state
            .uncommitted
            .iter()
            .filter(|entry| state.has_upserts && entry.key.due.0 <= now.0);
        let taken_out = state
            .in_hand
            .iter()
            .chain(state.stalled.values())
            .chain(upserted);
        let dues: Vec<_> = taken_out.map(|entry| entry.key.due).collect();
        let not_committed = state.uncommitted.iter().chain(state.transactional.iter());
        let outside_store = not_committed.count() + state.in_hand.len();
        let mut backlog = Backlog {
            due: dues.len() as u64,
            since: dues.into_iter().min(),
            timers_in_memory: state.timers.in_memory() + outside_store,
        };
        // The next due time is usually in memory. A scan would open the timer files.
        if next.is_none() {
            return Ok(backlog);
        }
        state
            .timers
            .for_each(TimerKey::FIRST, DueTime(now.0 + 1), &mut |entry| {
                backlog.due += 1;
                let since = backlog.since.get_or_insert(entry.key.due);
                *since = entry.key.due.min(*since);
                backlog.due < max
            })?;
        Ok(backlog)
    }
}

impl HeldState {
    /// Returns the offset of the oldest HOLD frame that has a record without an appended FIRE or CANCEL.
    pub(crate) fn oldest_hold(&self) -> Option<Offset> {
        [
            self.timers.oldest_hold(),
            self.in_hand.iter().map(|e| e.place.hold).min(),
            self.stalled.values().map(|e| e.place.hold).min(),
            self.first_outside(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
