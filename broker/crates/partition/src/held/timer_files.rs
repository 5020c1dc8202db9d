//! Writes and merges the timer files of a partition, and builds them again from the log if they are damaged.

use std::io;

use common::units::{Offset, TimestampMs};
use parking_lot::MutexGuard;
use scheduler::{Checkpoint, StoreError, TimerStore};
use storage::log::AppendError;

use super::{HeldRecords, HeldState, error::RecoveryError, recovery};
use crate::{OffsetAndEpoch, offset_and_epoch::replicas_lag};

/// The state of the timers at the log end.
struct Captured {
    checkpoint: Checkpoint,
    log_end: OffsetAndEpoch,
}

impl HeldRecords {
    /// Writes a checkpoint of the timers if any changed since the last one. Waits until the fire loop has no records in hand. Blocks on the
    /// disk.
    pub fn checkpoint_when_emptied(&self, now: TimestampMs) -> io::Result<()> {
        while !self.checkpoint_timers(1, now)? {
            self.wait_for_hand();
        }
        Ok(())
    }

    /// Writes the last checkpoint of the timers before the node stops. The fire loop has ended, perhaps before it moved the latest records
    /// to the timers. Blocks on the disk.
    pub fn checkpoint_at_stop(&self, now: TimestampMs) -> io::Result<bool> {
        self.promote_committed(now).map_err(io::Error::other)?;
        self.checkpoint_timers(1, now)
    }

    /// Writes a checkpoint of the timers if any changed since the last one. Returns the offset of the oldest HOLD frame that still has a held
    /// record; `None` if there is none. The frames that fired or cancelled the records of older HOLD frames are durable on all in-sync
    /// replicas, so the older ones can be removed. Blocks on the disk.
    ///
    /// # Errors
    /// [`io::ErrorKind::Interrupted`] if this node does not lead any more. The timers may lack records whose CANCEL or FIRE was truncated.
    pub fn checkpoint_for_removal(&self, now: TimestampMs) -> io::Result<Option<Offset>> {
        self.checkpoint_when_emptied(now)?;
        let state = self.lock();
        let oldest = state.oldest_hold();
        self.make_end_durable(state)?;
        Ok(oldest)
    }

    /// Unlocks the state, and waits until all in-sync replicas have the frames that have changed it. Fails if this node does not lead any more.
    pub(super) fn make_end_durable(&self, state: MutexGuard<'_, HeldState>) -> io::Result<()> {
        if state.closed {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let log_end = OffsetAndEpoch::end_of(&self.log);
        drop(state);
        self.make_durable(log_end)
    }

    /// Writes a checkpoint of the timers if at least `changes` of them changed since the last one. This limits how much of the log the next
    /// start reads. Returns false without writing if the fire loop has records in hand. Blocks on the disk.
    ///
    /// # Errors
    /// [`io::ErrorKind::TimedOut`] if another replica lacks the end of the log. A later call tries it again.
    pub fn checkpoint_timers(&self, changes: u64, now: TimestampMs) -> io::Result<bool> {
        // Without this lock, a second call could return before the checkpoint is written, and an old checkpoint could replace a newer one.
        let mut lacking = self.checkpointing.lock();
        if let Some(log_end) = *lacking
            && matches!(log_end.is_committed(&self.log.offsets()), Ok(false))
        {
            return Err(replicas_lag());
        }
        *lacking = None;
        let Captured {
            checkpoint,
            log_end,
        } = {
            let mut state = self.lock();
            if state.is_damaged && state.in_hand.is_empty() && !state.closed {
                let rebuilt = self.rebuild_timers(&mut state, now);
                rebuilt.map_err(io::Error::other)?;
            }
            if state.timers.changes() < changes.max(1) || state.closed {
                return Ok(true);
            }
            if !state.in_hand.is_empty() {
                return Ok(false);
            }
            self.write_keys(&mut state).map_err(io::Error::other)?;
            self.capture_timers(&mut state, now)
                .map_err(io::Error::other)?
        };
        // A checkpoint must not have records that the log can still lose, nor lack records whose FIRE or CANCEL it can lose. The schedule keys are
        // synced, too: a start reads them from the log only behind the checkpoint.
        let written = self.make_durable(log_end).and_then(|()| {
            self.keys.sync().map_err(io::Error::other)?;
            checkpoint.write()
        });
        let mut state = self.lock();
        match written {
            Ok(unlinked) => {
                state.timers.written(unlinked);
                drop(state);
                self.join_timer_runs(now);
                Ok(true)
            }
            Err(error) => {
                state.timers.not_written();
                if error.kind() == io::ErrorKind::TimedOut {
                    *lacking = Some(log_end);
                }
                Err(error)
            }
        }
    }

    fn capture_timers(
        &self,
        state: &mut HeldState,
        now: TimestampMs,
    ) -> Result<Captured, StoreError> {
        let log_end = OffsetAndEpoch::end_of(&self.log);
        let marks = state.marks(log_end.offset);
        // The checkpoint has the stalled records as ordinary timers, so that the next start tries to fire them.
        let stalled: Vec<_> = state.stalled.values().copied().collect();
        for entry in &stalled {
            state.timers.insert(*entry);
        }
        let captured = state.timers.capture(now, marks);
        for entry in stalled {
            state.timers.remove(entry);
        }
        Ok(Captured {
            checkpoint: captured?,
            log_end,
        })
    }

    /// Syncs the log, and waits until all in-sync replicas have it up to `log_end`.
    fn make_durable(&self, log_end: OffsetAndEpoch) -> io::Result<()> {
        match log_end.make_durable(&self.log) {
            Ok(true) => Ok(()),
            Ok(false) => Err(replicas_lag()),
            Err(AppendError::Io(error)) => Err(error),
            Err(error @ AppendError::Fenced { .. }) => {
                Err(io::Error::new(io::ErrorKind::Interrupted, error))
            }
            Err(error) => Err(io::Error::other(error)),
        }
    }

    /// Joins runs of the timer files, so that there are only a few. The partition is locked for one join at a time, so that records can
    /// fire in between.
    fn join_timer_runs(&self, now: TimestampMs) {
        loop {
            let mut state = self.lock();
            if state.closed {
                return;
            }
            match self.or_rebuilt(&mut state, now, TimerStore::join_runs) {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::warn!(topic = %self.topic, partition = self.key.index, %error,
                        "runs of timers could not be joined; the next checkpoint tries it again");
                    return;
                }
            }
        }
    }

    /// Calls `ask` with the timers. If their files are damaged, builds them again from the log and repeats the call. Returns the error if
    /// the fire loop has records in hand: rebuilt timers would have these, too.
    pub(super) fn or_rebuilt<T>(
        &self,
        state: &mut HeldState,
        now: TimestampMs,
        ask: impl Fn(&mut TimerStore) -> Result<T, StoreError>,
    ) -> Result<T, RecoveryError> {
        match ask(&mut state.timers) {
            Err(StoreError::Damaged) if state.in_hand.is_empty() => {
                self.rebuild_timers(state, now)?;
                Ok(ask(&mut state.timers)?)
            }
            answer => Ok(answer?),
        }
    }

    /// Builds the timers of the partition again from its log. The fire loop must have no records in hand.
    fn rebuild_timers(&self, state: &mut HeldState, now: TimestampMs) -> Result<(), RecoveryError> {
        tracing::error!(topic = %self.topic, partition = self.key.index,
            "timer files are damaged: they are built again from the log");
        // Uncommitted records, copies, and records of open transactions are in memory. Only the timers are built again.
        let uncommitted = state.uncommitted.next_end().into_iter();
        let uncommitted = uncommitted.chain(state.copies.next_end()).min();
        // Copying forward works with the old timers, so it must start again.
        state.copying = None;
        let options = state.timers.options().clone();
        let timers = recovery::rebuild(&self.log, options, uncommitted, now)?;
        state.timers = timers;
        state.stalled.clear();
        state.is_damaged = false;
        Ok(())
    }
}
