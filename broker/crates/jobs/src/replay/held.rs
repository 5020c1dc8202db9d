//! Replays held records in the order of their due times, after the records that are in the log.
//!
//! Held records are looked up in small groups, and in the meantime some are fired or rescheduled. So with each lookup,
//! the logs are read for such changes ([`super::held_changes`]). A record that fired before its position was reached is sent
//! as a delivered record. A record that was already sent is not sent again.

use std::{collections::VecDeque, mem, sync::Arc};

use common::units::{DueTime, Offset, TimestampMs};
use partition::{
    Partition,
    held::{
        HeldError,
        firing_order::{self, Position},
        read::Loader,
    },
};
use scheduler::TimerEntry;

use super::{
    Wanted,
    error::ReplayError,
    held_changes::{HeldChanges, LogPosition},
    replayed::Replayed,
};

/// The number of timers that are looked up at once.
const PAGE: usize = 256;
/// See [`HeldReplay::read_bytes`].
const READ_BYTES: usize = 256 << 10;
/// While a paced replay waits for a held record, it reads the logs for changes this often.
const REFRESH_INTERVAL_MS: u64 = 5_000;

/// A timer: its position in the replay, the index of its partition, and its entry in the timer store.
type Timer = (Position, usize, TimerEntry);

/// The result of [`HeldReplay::read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    /// This many bytes were read.
    Bytes(usize),
    /// The next record depends on frames that are not committed yet.
    Uncommitted,
    /// There are no more held records.
    End,
}

/// Reads the held records of several partitions in the order of their due times.
#[derive(Debug)]
pub(super) struct HeldReplay {
    partitions: Vec<Arc<Partition>>,
    /// The changes of each partition. They are read before the timers are used.
    changes: Vec<HeldChanges>,
    /// Records before this position were sent when the timers were looked up.
    turn: Position,
    /// Records that fired before their position was reached. All are of one partition.
    delivered: VecDeque<Replayed>,
    /// The position of the next lookup; `None` if there are no more held records.
    next: Option<Position>,
    before: DueTime,
    /// Timers whose records are not read yet.
    timers: VecDeque<Timer>,
    /// Whether the timers still have to be sorted, because some records were rescheduled.
    is_unordered: bool,
    /// Whether some of the timers may be outdated.
    is_stale: bool,
    /// Records that were read and are not sent yet.
    ready: VecDeque<(Timer, Replayed)>,
    /// The most bytes of records that are read at once, unless the first record is larger.
    pub(super) read_bytes: usize,
    /// When [`HeldReplay::refresh_paced`] last looked up the timers again.
    refreshed: TimestampMs,
}

impl HeldReplay {
    /// Begins with the first held record of the wanted time range. `places` has the position in each log from which on
    /// changes matter.
    pub(super) fn begin(
        partitions: Vec<Arc<Partition>>,
        places: Vec<LogPosition>,
        wanted: &Wanted,
    ) -> Self {
        let start = Position::at(DueTime(wanted.start_ms.unwrap_or(0)));
        Self::at(partitions, places, wanted, Some(start))
    }

    /// Begins at a position of the replay; `None` is its end.
    pub(super) fn at(
        partitions: Vec<Arc<Partition>>,
        places: Vec<LogPosition>,
        wanted: &Wanted,
        next: Option<Position>,
    ) -> Self {
        Self {
            partitions,
            changes: places.into_iter().map(HeldChanges::new).collect(),
            turn: Position::at(DueTime(0)),
            delivered: VecDeque::new(),
            next,
            before: DueTime(wanted.end_ms.unwrap_or(i64::MAX)),
            timers: VecDeque::new(),
            is_unordered: false,
            is_stale: false,
            ready: VecDeque::new(),
            read_bytes: READ_BYTES,
            refreshed: TimestampMs(0),
        }
    }

    /// Returns the position of the next record to send; `None` at the end.
    pub(super) fn place(&self) -> Option<Position> {
        if !self.is_in_order() {
            return Some(self.turn);
        }
        let ready = self.ready.front().map(|(timer, _)| timer);
        let first = ready.or(self.timers.front());
        first.map(|(at, ..)| *at).or(self.next)
    }

    /// Returns whether the timers are sorted, and all changes are read and sent.
    fn is_in_order(&self) -> bool {
        let is_looked_through = self.changes.iter().all(HeldChanges::is_read);
        self.delivered.is_empty() && is_looked_through && !self.is_unordered
    }

    /// Returns the position in each log from which on changes matter.
    pub(super) fn places(&self) -> impl Iterator<Item = LogPosition> {
        let logs = self.partitions.iter().zip(&self.changes);
        logs.map(move |(partition, changes)| {
            let place = changes.place();
            let first = self.delivered.front();
            let first = first.filter(|first| first.partition == partition.key.index);
            LogPosition {
                fires: first.map_or(place.fires, |first| first.offset),
                ..place
            }
        })
    }

    pub(super) fn first(&self) -> Option<&Replayed> {
        let ready = self.ready.front().map(|(_, record)| record);
        self.delivered.front().or(ready)
    }

    /// Returns the due time that decides on the position of the first record, if that record is held. It may have been
    /// rescheduled.
    pub(super) fn position_ms(&self) -> Option<i64> {
        let ready = self.ready.front();
        let ready = ready.filter(|_| self.delivered.is_empty());
        ready.map(|((at, ..), _)| at.due.0)
    }

    pub(super) fn take(&mut self) -> Option<Replayed> {
        let delivered = self.delivered.pop_front();
        delivered.or_else(|| self.ready.pop_front().map(|(_, record)| record))
    }

    /// Marks the records that were read as outdated, because time has passed. They are read again.
    pub(super) fn refresh(&mut self) {
        self.is_stale = true;
        while let Some((timer, _)) = self.ready.pop_back() {
            self.timers.push_front(timer);
        }
    }

    /// Marks records as outdated, as [`HeldReplay::refresh`] does, and regularly looks up the timers again. A paced
    /// replay may wait for days with a few timers in memory. By then retention could have deleted the frames that say
    /// what happened to all other records.
    pub(super) fn refresh_paced(&mut self, now: TimestampMs) {
        // Without a record in between, a busy log would be read forever.
        let has_record = !self.ready.is_empty();
        self.refresh();
        let is_time = now.0.abs_diff(self.refreshed.0) >= REFRESH_INTERVAL_MS;
        if has_record && is_time && self.is_in_order() {
            self.next = self.place();
            self.timers.clear();
            self.refreshed = now;
        }
    }

    /// Reads more records, if none are left in memory. Blocks on the disk.
    pub(super) fn read(&mut self, wanted: &Wanted) -> Result<Read, ReplayError> {
        if let Some(which) = self.changes.iter().position(|changes| !changes.is_read()) {
            return self.read_changes(which, wanted);
        }
        let read = if self.is_unordered {
            self.order()
        } else if !self.timers.is_empty() {
            self.read_some(wanted)
        } else if let Some(from) = self.next {
            self.look_up(from)
        } else {
            return Ok(Read::End);
        };
        read.map(Read::Bytes).map_err(ReplayError::Held)
    }

    /// Looks up the held records from a position on. Also notes how far the logs must be read for records that are not
    /// held any more.
    fn look_up(&mut self, from: Position) -> Result<usize, HeldError> {
        let held = self.partitions.iter().map(|partition| partition.held());
        let page = firing_order::page(held, from, self.before, PAGE)?;
        let (timers, next, log_ends) = page;
        for (changes, log_end) in self.changes.iter_mut().zip(log_ends) {
            changes.read_up_to(log_end);
        }
        self.turn = from;
        self.timers = timers.into();
        self.next = next;
        self.is_unordered = true;
        self.is_stale = false;
        Ok(1)
    }

    /// Reads a part of the changes of one partition.
    fn read_changes(&mut self, which: usize, wanted: &Wanted) -> Result<Read, ReplayError> {
        let (Some(partition), Some(changes)) =
            (self.partitions.get(which), self.changes.get_mut(which))
        else {
            return Ok(Read::End);
        };
        if !changes.is_committed(partition)? {
            return Ok(Read::Uncommitted);
        }
        let read = changes.read(partition, self.turn, wanted, &mut self.delivered);
        read.map(Read::Bytes)
    }

    /// Sorts the timers by position. Rescheduled records get the position of their original due time.
    fn order(&mut self) -> Result<usize, HeldError> {
        let mut timers = Vec::from(mem::take(&mut self.timers));
        timers.retain(|(_, which, entry)| {
            let changes = self.changes.get(*which);
            changes.is_none_or(|changes| !changes.has_moved(entry.key.id))
        });
        let logs = self.partitions.iter().zip(&mut self.changes);
        for (which, (partition, changes)) in logs.enumerate() {
            let turns = changes.turns(partition, self.turn, self.next)?;
            let moved = turns.timers.into_iter();
            timers.extend(moved.map(|(at, entry)| (at, which, entry)));
            // The missed record comes before the next lookup.
            self.next = turns.missed.or(self.next);
        }
        if let Some(next) = self.next {
            timers.retain(|(at, ..)| *at < next);
        }
        timers.sort_unstable_by_key(|(at, ..)| *at);
        self.timers = timers.into();
        self.is_unordered = false;
        Ok(1)
    }

    fn read_some(&mut self, wanted: &Wanted) -> Result<usize, HeldError> {
        let mut loaders: Vec<_> = self
            .partitions
            .iter()
            .map(|p| Loader::new(p.held()))
            .collect();
        // A lookup counts as one byte, so that a filter without matches also uses up the budget.
        let mut bytes = 1;
        while bytes < self.read_bytes
            && let Some(timer) = self.timers.pop_front()
        {
            let (at, which, entry) = timer;
            let (Some(partition), Some(loader)) =
                (self.partitions.get(which), loaders.get_mut(which))
            else {
                continue;
            };
            if self.is_stale && !is_pending(partition, &entry)? {
                // The record was cancelled or fired. The next lookup finds the change in the log.
                self.timers.clear();
                self.next = Some(at);
                break;
            }
            bytes += entry.place.bytes as usize;
            // `None` means that the record was fired or cancelled and its frame is deleted, or that it is damaged and
            // will not be delivered.
            let Some(held) = loader.load_if_whole(&entry)? else {
                continue;
            };
            if wanted.fits(at.due.0, &held.record) {
                let record = Replayed {
                    partition: at.partition,
                    offset: Offset(held.id.0),
                    timestamp: held.due.0,
                    record: held.record,
                    is_pending: true,
                };
                self.ready.push_back((timer, record));
            }
        }
        Ok(bytes)
    }
}

/// Returns whether the record is held and still has the due time of this timer.
fn is_pending(partition: &Partition, entry: &TimerEntry) -> Result<bool, HeldError> {
    let found = partition.held().locate(entry.key.id, Some(entry.key.due))?;
    Ok(found.is_some_and(|found| found.key == entry.key))
}
