//! Finds the held records of a log when it is opened: those that were neither fired nor cancelled. The timer files have most of them. The
//! log is read from the checkpoint of the timer files on, or from its beginning if they are missing or damaged.
//!
//! A replica that another node leads [writes such checkpoints](prepare), too, so that it can begin to lead soon.

use std::ops::ControlFlow;

use common::units::{Offset, TimestampMs};
use scheduler::{Marks, StoreError, StoreOptions, TimerStore};
use storage::{batch::BatchView, log::Log};

use super::{HeldState, error::RecoveryError, key_index::PartitionKeys};
use crate::offset_and_epoch::has_replicas;

/// Returns the held records of an open log. Blocks on the disk.
pub(super) fn open(
    log: &Log,
    options: StoreOptions,
    keys: &PartitionKeys<'_>,
    now: TimestampMs,
) -> Result<HeldState, RecoveryError> {
    let log_end = log.offsets().log_end;
    let range = Range {
        end: None,
        // Another leader has appended the end of the log. Until that is committed, its held records must not fire.
        uncommitted: has_replicas(log).then(|| log.offsets().high_watermark.plus(1)),
    };
    let PartitionKeys { index, partition } = *keys;
    if index
        .is_ahead(partition, log_end)
        .map_err(RecoveryError::Keys)?
    {
        index
            .remove_lost(partition, log_end)
            .map_err(RecoveryError::Keys)?;
        let state = read_all(log, options, Some(keys), range, now)?;
        // This is written last. If the node crashes before, the next start does all of this again.
        index
            .end_at(partition, log_end)
            .map_err(RecoveryError::Keys)?;
        return Ok(state);
    }
    read_from_checkpoint(log, options, keys, range, now)
}

/// Writes a checkpoint of the timers of a log that another node leads, up to its high watermark `end`. Returns the held records at that offset; `None` if the caller must stop,
/// because `is_stopped` returns true. The log must be synced up to `end`. Blocks on the disk.
pub fn prepare(
    log: &Log,
    options: StoreOptions,
    keys: &PartitionKeys<'_>,
    (end, now): (Offset, TimestampMs),
    is_stopped: &dyn Fn() -> bool,
) -> Result<Option<HeldState>, RecoveryError> {
    let range = Range {
        end: Some((end, is_stopped)),
        uncommitted: None,
    };
    let mut state = read_from_checkpoint(log, options, keys, range, now)?;
    if is_stopped() {
        return Ok(None);
    }
    // After a kill, the checkpoint can be ahead of the high watermark.
    if state.timers.changes() == 0 || end < state.checkpoint.settled_to {
        return Ok(Some(state));
    }
    state.timers.flush(now)?;
    while !is_stopped() && state.timers.join_runs()? {}
    let marks = state.marks(end);
    let checkpoint = state.timers.capture(now, marks)?;
    keys.index.sync().map_err(RecoveryError::Keys)?;
    checkpoint.write().map_err(StoreError::Io)?;
    Ok(Some(state))
}

/// The part of a log that is read.
#[derive(Clone, Copy)]
struct Range<'a> {
    /// Frames that end behind this offset are left out; `None` if all are read. Reading also ends when the function returns true.
    end: Option<(Offset, &'a dyn Fn() -> bool)>,
    /// Records that are held, moved or copied by frames that end at this offset or later are not committed; `None` if all are.
    uncommitted: Option<Offset>,
}

fn read_from_checkpoint(
    log: &Log,
    options: StoreOptions,
    keys: &PartitionKeys<'_>,
    range: Range<'_>,
    now: TimestampMs,
) -> Result<HeldState, RecoveryError> {
    let log_end = log.offsets().log_end;
    // If the log began anew behind the checkpoint, its timers are those of frames that the log does not have.
    let fits = |(_, marks): &(TimerStore, Marks)| marks.settled_to >= log.first_kept();
    if let Some((timers, marks)) = TimerStore::open(options.clone(), log_end)?.filter(fits) {
        match read(log, timers, marks, Some(keys), range, now) {
            Err(RecoveryError::Store(StoreError::Damaged)) => {}
            read => return read,
        }
    }
    read_all(log, options, Some(keys), range, now)
}

/// Builds the timers again from the log alone. Records that are held, moved or copied by frames that end at `uncommitted` or later are left out,
/// since they are not committed. The index of schedule keys stays as it is: producers read it meanwhile. Blocks on the disk.
pub(super) fn rebuild(
    log: &Log,
    options: StoreOptions,
    uncommitted: Option<Offset>,
    now: TimestampMs,
) -> Result<TimerStore, RecoveryError> {
    let range = Range {
        end: None,
        uncommitted,
    };
    Ok(read_all(log, options, None, range, now)?.timers)
}

fn read_all(
    log: &Log,
    options: StoreOptions,
    keys: Option<&PartitionKeys<'_>>,
    range: Range<'_>,
    now: TimestampMs,
) -> Result<HeldState, RecoveryError> {
    let timers = TimerStore::create(options)?;
    read(log, timers, Marks::default(), keys, range, now)
}

/// Applies the frames of the log from `marks` on. Some held records may lie below the log start offset.
fn read(
    log: &Log,
    timers: TimerStore,
    marks: Marks,
    keys: Option<&PartitionKeys<'_>>,
    Range { end, uncommitted }: Range<'_>,
    now: TimestampMs,
) -> Result<HeldState, RecoveryError> {
    let mut state = HeldState::new(timers, marks, log.first_kept());
    let mut apply = |frame: &BatchView| -> Result<(), RecoveryError> {
        state.apply_frame(frame, log, keys)?;
        let end = Offset(frame.header.last_offset() + 1);
        // After a kill, the high watermark can be below the checkpoint, which has only committed frames. If their records counted as
        // uncommitted, those that the timers have would be held twice.
        if end <= marks.settled_to || uncommitted.is_none_or(|uncommitted| end < uncommitted) {
            state.promote(end)?;
        }
        if state.timers.is_full() {
            state.timers.flush(now)?;
        }
        Ok(())
    };
    let mut failed = None;
    let is_behind = |frame: &BatchView| {
        end.is_some_and(|(end, is_stopped)| frame.header.last_offset() >= end.0 || is_stopped())
    };
    log.scan_special(marks.replay_from, &mut |frame| {
        if is_behind(&frame) {
            return ControlFlow::Break(());
        }
        match apply(&frame) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    failed.map_or(Ok(state), Err)
}
