//! Tracks what happened to the held records of a partition after a replay began. The log says which records were fired,
//! and which were rescheduled.
//!
//! The due time of a record at the beginning of the replay decides on its position in the replay, even if it is
//! rescheduled later. So each record is sent once. A resumed replay finds the same positions in the log again, without
//! any stored state.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
};

use common::units::{DueTime, Offset, ScheduleId};
use partition::{
    Partition,
    held::{
        HeldError,
        firing_order::Position,
        frames::{fired_key, fired_records},
    },
};
use scheduler::{TimerEntry, TimerKey};
use storage::{
    batch::{BatchHeader, BatchView},
    frame::{CancelAction, CancelFrame},
    log::AppendError,
};

use super::{Wanted, error::ReplayError, replayed::Replayed};

/// The most bytes of frames that one read takes, unless the first frame is larger.
const READ_BYTES: usize = 256 << 10;

/// The position in a log from which on its frames matter to a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogPosition {
    /// FIRE frames below this offset are already handled.
    pub(super) fires: Offset,
    /// Reschedules below this offset do not matter: they happened before the replay began, or their records are not
    /// held any more.
    pub(super) moves: Offset,
}

/// A record that was rescheduled after the replay began.
#[derive(Debug)]
struct Rescheduled {
    /// The due time when the replay began.
    due: DueTime,
    /// The offset of the first frame that rescheduled the record.
    at: Offset,
    /// Whether a lookup did not find the record any more. The log has been read again since that lookup.
    was_missing: bool,
}

/// Rescheduled records that have their position in the next part of the replay, with their current timers.
#[derive(Debug, Default)]
pub(super) struct RescheduledTimers {
    pub(super) timers: Vec<(Position, TimerEntry)>,
    /// The position of the first record that is not held any more. Before the replay reaches it, the log must be read
    /// again: it says what happened to the record.
    pub(super) missed: Option<Position>,
}

/// Reads the log of a partition for changes of held records.
#[derive(Debug)]
pub(super) struct HeldChanges {
    from: LogPosition,
    /// The next offset to read.
    next: Offset,
    /// The log must be read up to here.
    end: Offset,
    moved: BTreeMap<ScheduleId, Rescheduled>,
}

impl HeldChanges {
    pub(super) fn new(from: LogPosition) -> Self {
        let next = from.fires.min(from.moves);
        Self {
            from,
            next,
            end: next,
            moved: BTreeMap::new(),
        }
    }

    /// Returns the position from which a resumed replay reads the log, if all records that were found are sent.
    pub(super) fn place(&self) -> LogPosition {
        LogPosition {
            fires: self.from.fires.max(self.next),
            moves: self.from.moves,
        }
    }

    /// Sets how far the log must be read: the timers were looked up when it ended at `log_end`. All records that were
    /// found before are sent.
    pub(super) fn read_up_to(&mut self, log_end: Offset) {
        // A resumed replay must read the reschedules again that still matter.
        let first = self.moved.values().map(|moved| moved.at).min();
        self.from.moves = self.from.moves.max(first.unwrap_or(self.next));
        self.end = log_end;
    }

    /// Returns whether the log is read as far as necessary.
    pub(super) fn is_read(&self) -> bool {
        self.next >= self.end
    }

    /// Returns whether all frames to read are committed. Other frames may be lost in a crash, and their records would
    /// fire again. Fails if the frames will never be committed.
    pub(super) fn is_committed(&self, partition: &Partition) -> Result<bool, ReplayError> {
        let end = partition.in_epoch(self.end);
        end.is_committed(&partition.offsets())
            .map_err(|error| match error {
                AppendError::Closed => ReplayError::Deleted,
                error => ReplayError::Held(HeldError::Append(error)),
            })
    }

    /// Reads a part of the log, and adds the records to `delivered` that fired before their position in the replay was
    /// reached. Returns the number of bytes read. Blocks on the disk.
    pub(super) fn read(
        &mut self,
        partition: &Partition,
        turn: Position,
        wanted: &Wanted,
        delivered: &mut VecDeque<Replayed>,
    ) -> Result<usize, ReplayError> {
        let index = partition.key.index;
        let (start, end, from) = (self.next, self.end, self.from);
        let matters = |header: &BatchHeader| {
            if header.is_fire() {
                header.last_offset() >= from.fires.0
            } else {
                CancelFrame::may_be(header) && header.base_offset >= from.moves.0
            }
        };
        let (mut next, mut bytes) = (end, 1);
        let scanned = partition
            .log()
            .scan_special_where(start, &matters, &mut |frame| {
                let base = frame.header.base_offset;
                if base >= end.0 || bytes >= READ_BYTES {
                    next = end.min(Offset(base));
                    return ControlFlow::Break(());
                }
                bytes += frame.header.total_len();
                if frame.header.is_fire() {
                    self.fired(&frame, index, turn, wanted, delivered);
                } else {
                    self.changed(&frame);
                }
                ControlFlow::Continue(())
            });
        scanned.map_err(|e| ReplayError::Read(index, e))?;
        // The log start is checked after the read: if the log still has the first offset, it also had it during the
        // read. Retention may have removed hidden frames beyond the log start as well.
        let offsets = partition.offsets();
        let log_start = offsets.log_start.max(partition.log().first_kept());
        if start < log_start {
            return Err(ReplayError::OutOfRange {
                partition: index,
                offset: start,
                log_start,
                log_end: offsets.log_end,
            });
        }
        self.next = next;
        Ok(bytes)
    }

    fn fired(
        &mut self,
        frame: &BatchView,
        partition: i32,
        turn: Position,
        wanted: &Wanted,
        delivered: &mut VecDeque<Replayed>,
    ) {
        let base = frame.header.base_offset;
        let records = fired_records(frame).into_iter().flatten().flatten();
        for (offset, record) in (base..).map(Offset).zip(records) {
            let Some(TimerKey { due, id }) = fired_key(&record) else {
                continue;
            };
            let moved = self.moved.remove(&id);
            let at = Position {
                due: moved.map_or(due, |moved| moved.due),
                partition,
                id,
            };
            // The first records of the first frame may be sent already.
            if offset >= self.from.fires && at >= turn && wanted.fits(at.due.0, &record) {
                delivered.push_back(Replayed {
                    partition,
                    offset,
                    timestamp: due.0,
                    record,
                    is_pending: false,
                });
            }
        }
    }

    /// Applies a CANCEL frame. The header filter may also pass a HOLD frame, which is ignored.
    fn changed(&mut self, frame: &BatchView) {
        let Ok(Some(cancel)) = CancelFrame::parse(frame) else {
            return;
        };
        let at = Offset(frame.header.base_offset);
        for entry in cancel.entries {
            match (entry.action, entry.due) {
                (CancelAction::Cancelled | CancelAction::Replaced, _) => {
                    self.moved.remove(&entry.id);
                }
                (CancelAction::Rescheduled(_), Some(due)) => {
                    // If the record was rescheduled before, its first due time still decides on its position.
                    self.moved.entry(entry.id).or_insert(Rescheduled {
                        due,
                        at,
                        was_missing: false,
                    });
                }
                // Frames of an early release lack the old due time. They are older than the replay, so they do not
                // matter.
                (CancelAction::Rescheduled(_), None) => {}
            }
        }
    }

    /// Returns whether a record was rescheduled. Then its position is not given by its due time.
    pub(super) fn has_moved(&self, id: ScheduleId) -> bool {
        self.moved.contains_key(&id)
    }

    /// Returns the rescheduled records with positions from `from` on, and before `to` if it is given. Blocks on the
    /// disk.
    pub(super) fn turns(
        &mut self,
        partition: &Partition,
        from: Position,
        to: Option<Position>,
    ) -> Result<RescheduledTimers, HeldError> {
        let mut turns = RescheduledTimers::default();
        let mut gone = Vec::new();
        for (id, moved) in &mut self.moved {
            let at = Position {
                due: moved.due,
                partition: partition.key.index,
                id: *id,
            };
            if at < from || to.is_some_and(|to| at >= to) {
                continue;
            }
            if let Some(entry) = partition.held().locate(*id, Some(moved.due))? {
                turns.timers.push((at, entry));
            } else if moved.was_missing {
                // The log has been read since the last lookup and does not say what happened to the record. It was sent
                // before the replay was resumed, or its frame was deleted.
                gone.push(*id);
            } else {
                moved.was_missing = true;
                turns.missed = Some(turns.missed.map_or(at, |missed| missed.min(at)));
            }
        }
        for id in gone {
            self.moved.remove(&id);
        }
        Ok(turns)
    }
}
