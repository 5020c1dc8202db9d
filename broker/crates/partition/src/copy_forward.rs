//! Empties old segments: the held records in them are copied to the log's end, so that the segments can be deleted. See
//! `docs/adr/0009-copy-forward.md`.
//!
//! The timers and records are read while others may change them. Then the held records are locked. Records that were changed meanwhile are
//! left out, and the copies are appended, so each copied record is held at that point of the log. When the copies are committed, the timers
//! get the new places. Until then, and if anything fails, the old places count and keep their segments.

use std::{collections::BTreeMap, io, sync::atomic::Ordering, time::Duration};

use common::units::{DueTime, Offset, TimestampMs};
use scheduler::{HoldPlace, Snapshot, StoreError, TimerKey};
use storage::{
    disk::DiskSpace,
    log::{AppendError, Pinned, Retained, Unit},
};
use thiserror::Error;

use crate::{
    Partition,
    background::block_on::block_on,
    held::{
        CopyingForward, RecoveryError,
        copy_forward::{self, Batch, CopyFrame},
        hold_cache::{HoldCache, HoldError},
    },
    reserve,
};

/// The bytes of HOLD frames that are kept while their records are read.
const HOLDS_BYTES_MAX: usize = 1 << 20;
/// If all timers were read and no segment was worth emptying, they are read again after this time.
const LOOK_AGAIN_MS: i64 = 3_600_000;
/// A synced frame is committed within this time, unless the log is poisoned.
const COMMITTED_WITHIN: Duration = Duration::from_secs(1);
const END: DueTime = DueTime(i64::MAX);

/// Reads the space of the disk.
type ReadSpace<'a> = &'a dyn Fn() -> Option<DiskSpace>;

/// Why segments were not emptied. No record is lost: the segments stay.
#[derive(Debug, Error)]
enum CopyError {
    /// A record could not be read.
    #[error(transparent)]
    Read(#[from] HoldError),
    /// The timer files could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The copies could not be appended.
    #[error("appending: {0}")]
    Append(#[from] AppendError),
    /// The timers could not be updated.
    #[error(transparent)]
    Timers(#[from] RecoveryError),
    /// The copies are in the log, but may never be committed.
    #[error("the copies are not committed")]
    NotCommitted,
    /// Others have used the space that the copies needed.
    #[error("the disk is nearly full")]
    NoSpace,
    /// Too many records were settled or rescheduled meanwhile, or the timers were built again.
    #[error("too many records changed meanwhile")]
    GivenUp,
}

/// The result of a pass over the timers.
#[derive(Default)]
struct Copied {
    records: usize,
    /// Records that cannot be read: they keep their segments.
    unread: usize,
}

impl Partition {
    /// Removes the records that the topic's retention does not keep, up to those that are needed. If held records keep segments that are worth emptying
    /// or overdue, these records are copied forward first. Blocks on the disk.
    pub fn retain_or_copy_forward(
        &self,
        now: TimestampMs,
        disk: Option<ReadSpace<'_>>,
    ) -> io::Result<Retained> {
        let retained = self.retain(now.0)?;
        if retained.pinned.is_empty() {
            return Ok(retained);
        }
        match self.copy_forward(&retained.pinned, now, disk.unwrap_or(&|| None)) {
            Ok(true) => self.retain(now.0),
            Ok(false) => Ok(retained),
            Err(error) => {
                tracing::warn!(topic = %self.topic, partition = self.key.index, %error,
                    "held records could not be copied forward; they keep their segments");
                Ok(retained)
            }
        }
    }

    /// Lets the next retention check empty the segments up to `end`, however many held records they have.
    pub fn rewrite_below(&self, end: Offset) {
        self.trimmed_to.fetch_max(end.0, Ordering::Relaxed);
    }

    /// Copies held records forward from old segments. Returns whether the segments can be deleted. Blocks on the disk.
    fn copy_forward(
        &self,
        pinned: &[Pinned],
        now: TimestampMs,
        read_space: ReadSpace<'_>,
    ) -> Result<bool, CopyError> {
        let disk = read_space();
        let Some(below) = self.end_to_empty(pinned, now, disk)? else {
            return Ok(false);
        };
        let snapshot = {
            let mut held = self.held.lock();
            if held.closed || held.copying.is_some() {
                return Ok(false);
            }
            held.copying = Some(CopyingForward::new(below));
            held.timers.snapshot()
        };
        let floor = disk.map_or(0, reserve::floor_of_copies);
        let has_space = || read_space().is_none_or(|disk| disk.free >= floor);
        let copied = self.copy_all(&snapshot, below, now, has_space);
        let mut held = self.held.lock();
        let copying = held.copying.take();
        let Copied { records, unread } = copied?;
        if copying.is_none() {
            return Err(CopyError::GivenUp);
        }
        if unread == 0 {
            held.timers.none_below(&snapshot, below);
        }
        drop(held);
        tracing::info!(topic = %self.topic, partition = self.key.index, records, below = below.0,
            "held records were copied forward");
        Ok(unread == 0)
    }

    /// Returns the end of the segments that are worth emptying, or overdue.
    fn end_to_empty(
        &self,
        pinned: &[Pinned],
        now: TimestampMs,
        disk: Option<DiskSpace>,
    ) -> Result<Option<Offset>, StoreError> {
        // Segments are deleted in order, so copies from behind a record that stays would free nothing.
        let fixed = self.held.lock().first_fixed_hold();
        let count = pinned.partition_point(|segment| fixed.is_none_or(|hold| segment.end <= hold));
        let (is_cut, pinned) = (count < pinned.len(), pinned.split_at(count).0);
        let Some(all) = pinned.last().map(|segment| segment.end) else {
            return Ok(None);
        };
        let bytes_max = disk.map_or(u64::MAX, reserve::bytes_for_copies);
        let size = self.held.stored_size();
        let overdue = self.count_overdue(pinned, now, disk);
        if size.with_entries() <= bytes_max
            && (overdue == pinned.len() || copy_forward::is_little(size.with_entries(), pinned))
        {
            return Ok(Some(all));
        }
        // Only this search finds segments whose records were all delivered while others of their run of timers are still held.
        let is_scarce = disk.is_some_and(|disk| !disk.keeps(1, 0));
        if overdue == 0 && !is_scarce && now.0 < self.copy_again_at.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let snapshot = self.held.lock().timers.snapshot();
        let mut held_bytes = vec![0; pinned.len()];
        snapshot.for_each(TimerKey::FIRST, END, &mut |entry| {
            let at = pinned.partition_point(|segment| segment.end <= entry.place.hold);
            if let Some(bytes) = held_bytes.get_mut(at) {
                *bytes += copy_forward::size(entry.place);
            }
            true
        })?;
        let to_empty = |held_bytes: &[u64]| {
            copy_forward::worth_emptying(pinned, held_bytes).max(overdue.min(held_bytes.len()))
        };
        let wanted = to_empty(&held_bytes);
        let mut sum = 0;
        held_bytes.retain(|bytes| {
            sum += bytes;
            sum <= bytes_max
        });
        let count = to_empty(&held_bytes);
        if count == 0 && wanted > 0 {
            tracing::warn!(topic = %self.topic, partition = self.key.index,
                "held records keep old segments, and the disk lacks the space to copy them forward; free some space, or cancel them");
        } else if count == 0 && !is_cut {
            self.copy_again_at
                .store(now.0.saturating_add(LOOK_AGAIN_MS), Ordering::Relaxed);
        }
        let last = count.checked_sub(1).and_then(|last| pinned.get(last));
        Ok(last.map(|segment| segment.end))
    }

    /// Returns how many segments must be emptied now. They wait while an undo keeps them anyway, or while their copies would make the disk low.
    fn count_overdue(&self, pinned: &[Pinned], now: TimestampMs, disk: Option<DiskSpace>) -> usize {
        let undoable = self.log.kept_for_undo(now.0).map(|kept| kept.first_hold);
        let free =
            pinned.partition_point(|segment| undoable.is_none_or(|hold| segment.end <= hold));
        let trimmed_to = Offset(self.trimmed_to.load(Ordering::Relaxed));
        let overdue = copy_forward::overdue(pinned.split_at(free).0, trimmed_to, now);
        let bytes = overdue.iter().map(|segment| segment.bytes).sum();
        let has_space = disk.is_none_or(|disk| disk.keeps(reserve::RESERVES_LOW, bytes));
        if has_space { overdue.len() } else { 0 }
    }

    fn copy_all(
        &self,
        snapshot: &Snapshot,
        below: Offset,
        now: TimestampMs,
        has_space: impl Fn() -> bool,
    ) -> Result<Copied, CopyError> {
        let mut holds = HoldCache::new(HOLDS_BYTES_MAX);
        let mut copied = Copied::default();
        // After a restore, the ids of records with similar times can be far apart.
        let mut batches = BTreeMap::<_, Batch>::new();
        let mut failed = None;
        let mut copy = |batch| {
            if !has_space() {
                return Err(CopyError::NoSpace);
            }
            self.copy_batch(batch, &mut holds, now, &mut copied)
        };
        snapshot.for_each(TimerKey::FIRST, END, &mut |entry| {
            if entry.place.hold >= below {
                return true;
            }
            let batch = batches.entry(Batch::range_of(entry.key.id)).or_default();
            if !batch.takes(&entry) {
                let full = std::mem::take(batch);
                if let Err(error) = copy(full) {
                    failed = Some(error);
                    return false;
                }
            }
            batch.push(entry);
            true
        })?;
        if let Some(error) = failed {
            return Err(error);
        }
        batches.into_values().try_for_each(copy)?;
        Ok(copied)
    }

    fn copy_batch(
        &self,
        batch: Batch,
        holds: &mut HoldCache,
        now: TimestampMs,
        copied: &mut Copied,
    ) -> Result<(), CopyError> {
        let mut entries = batch.into_entries();
        loop {
            {
                let held = self.held.lock();
                let copying = held.copying.as_ref().ok_or(CopyError::GivenUp)?;
                entries.retain(|entry| !copying.has_changed(entry));
            }
            let Some(copy) = copy_forward::build(&self.held, holds, &entries, now)? else {
                return Ok(());
            };
            for (entry, error) in &copy.unread {
                tracing::error!(topic = %self.topic, partition = self.key.index,
                    schedule_id = entry.key.id.0, %error, "a held record cannot be copied forward");
            }
            let (count, unread) = (copy.records.len(), copy.unread.len());
            if count == 0 || self.append_copy(copy, now)? {
                copied.records += count;
                copied.unread += unread;
                break;
            }
        }
        if !self.log.sync() {
            return Err(CopyError::NotCommitted);
        }
        // The copies are synced here, but the other replicas may still lack them.
        if let Some(end) = self.uncommitted_copy()? {
            block_on(
                COMMITTED_WITHIN.max(self.log.replica_timeout()),
                self.committed(self.in_epoch(end)),
            )
            .transpose()?;
        }
        self.held.promote_committed(now)?;
        match self.uncommitted_copy()? {
            None => Ok(()),
            Some(_) => Err(CopyError::NotCommitted),
        }
    }

    /// Returns the log end at which all copies are committed; `None` if they are already.
    fn uncommitted_copy(&self) -> Result<Option<Offset>, CopyError> {
        let held = self.held.lock();
        held.copying.as_ref().ok_or(CopyError::GivenUp)?;
        Ok(held.uncommitted_copies_end())
    }

    /// Appends the frame. Returns false if one of its records was changed since the frame was built.
    fn append_copy(&self, copy: CopyFrame, now: TimestampMs) -> Result<bool, CopyError> {
        let mut held = self.held.lock();
        if held.closed {
            return Err(CopyError::GivenUp);
        }
        let copying = held.copying.as_ref().ok_or(CopyError::GivenUp)?;
        let mut records = copy.records.iter();
        if records.any(|(entry, _)| copying.has_changed(entry)) {
            return Ok(false);
        }
        let unit = Unit {
            frames: vec![copy.frame],
        };
        let end = self.append_own(unit, now)?.committed_at.offset;
        let bytes = copy.records.iter().map(|(_, place)| u64::from(place.bytes));
        self.metrics.carried(copy.records.len(), bytes.sum());
        // The frame takes one offset.
        let hold = Offset(end.0 - 1);
        let records = copy.records.into_iter();
        let records = records.map(|(entry, place)| (entry, HoldPlace { hold, ..place }));
        held.copy_forward(end, records.collect());
        Ok(true)
    }
}
