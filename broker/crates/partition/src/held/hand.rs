//! The records that the fire loop has in hand: they are due and taken out of the timers, but their FIRE frames are not appended yet.

use common::units::{DueTime, Offset, TimestampMs};
use parking_lot::MutexGuard;
use scheduler::{BOOKKEEPING, TimerEntry, TimerKey, TimerStore};

use super::{HeldRecords, HeldState, error::RecoveryError, recurring::FIRED_AHEAD_MS_MAX};

impl HeldRecords {
    /// Moves committed records to the timers. Returns when the next record is due.
    pub fn promote_committed(&self, now: TimestampMs) -> Result<Option<DueTime>, RecoveryError> {
        let committed = self.log.offsets().high_watermark;
        let mut state = self.lock();
        let early = state.due_before_commit(now);
        state.promote(early.map_or(committed, |early| early.max(committed)))?;
        if state.closed {
            return Ok(None);
        }
        if state.timers.is_full() && state.in_hand.is_empty() {
            state.timers.flush(now)?;
        }
        let next = self.or_rebuilt(&mut state, now, TimerStore::next_due)?;
        Ok(next.filter(|next| !BOOKKEEPING.contains(next)))
    }

    /// Returns the log end at which the oldest uncommitted records are committed.
    pub fn uncommitted_front(&self) -> Option<Offset> {
        self.lock().uncommitted.next_end()
    }

    /// Takes due records out of the timers, in firing order. The fire loop has them in hand until it calls [`Self::empty_hand`]. Those
    /// that the command of a transaction names wait for its end instead.
    pub fn pop_due(&self, now: TimestampMs, max: usize) -> Result<Vec<TimerEntry>, RecoveryError> {
        let mut state = self.lock();
        if state.closed || state.hand_waiters > 0 {
            return Ok(Vec::new());
        }
        assert!(
            state.in_hand.is_empty(),
            "the fire loop returns its records before it takes others"
        );
        // Later records must not overtake an occurrence that an upsert has just replaced.
        if let Some(early) = state.due_before_commit(now) {
            state.promote(early)?;
        }
        let mut due = self.or_rebuilt(&mut state, now, |timers| timers.pop_due(now, max))?;
        state.add_changed(&due);
        if !state.commands.is_empty() {
            let named = due.extract_if(.., |entry| state.is_named(entry.key.id));
            let named: Vec<_> = named.map(|entry| (entry.key.id, entry)).collect();
            state.stalled.extend(named);
        }
        if let Some(last) = due.last() {
            let was_set_back = state.fired_to.0 > now.0 + FIRED_AHEAD_MS_MAX;
            if was_set_back || state.fired_to < last.key.due {
                state.fired_to = last.key.due;
            }
        }
        state.in_hand.clone_from(&due);
        Ok(due)
    }

    /// Ends the turn of the fire loop that [`Self::pop_due`] began. The log has FIRE frames of the records in `fired`; the other records
    /// are held again.
    pub fn empty_hand(&self, fired: &[TimerKey]) {
        let mut state = self.lock();
        if state.fire(fired).is_err() {
            state.is_damaged = true;
        }
        let copied = std::mem::take(&mut state.copied_in_hand);
        for TimerEntry { key, place } in std::mem::take(&mut state.in_hand) {
            let place = copied.get(&key.id).copied().unwrap_or(place);
            state.timers.insert(TimerEntry { key, place });
        }
        drop(state);
        self.hand_emptied.notify_all();
    }

    /// Waits until the fire loop has fewer records in hand; returns at once if it has none. It may have taken other records by then, so the
    /// caller must check again.
    pub fn wait_for_hand(&self) {
        let mut state = self.lock();
        if !state.in_hand.is_empty() {
            self.hand_emptied.wait(&mut state);
        }
    }

    /// Waits until the fire loop has fewer records in hand, and keeps it from taking others before the lock is back.
    pub(crate) fn wait_ahead_of_fire_loop(&self, state: &mut MutexGuard<'_, HeldState>) {
        state.hand_waiters += 1;
        self.hand_emptied.wait(state);
        state.hand_waiters -= 1;
    }

    /// Removes a record that cannot be read from the fire loop's hand. The record is still held, so its HOLD stays in the log, but the fire
    /// loop does not read it again and again.
    pub fn set_aside(&self, TimerEntry { key, place }: TimerEntry) {
        let first_kept = self.log.first_kept();
        let mut state = self.lock();
        state.in_hand.retain(|held| held.key != key);
        let place = state.copied_in_hand.remove(&key.id).unwrap_or(place);
        // If its segment is gone, there is nothing to keep.
        if place.hold >= first_kept {
            state.stalled.insert(key.id, TimerEntry { key, place });
        } else {
            state.copies.remove(key.id);
        }
        drop(state);
        self.hand_emptied.notify_all();
    }

    /// Lets the fire loop try the unreadable records again. The disk may be able to read them by then.
    pub fn retry_unreadable(&self) {
        let mut state = self.lock();
        for (_, entry) in std::mem::take(&mut state.stalled) {
            state.timers.insert(entry);
        }
    }
}
