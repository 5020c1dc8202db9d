//! The log of the crate `storage` on its crash-testing disk.
//!
//! A sync does its work when it ends, as one step. So a power loss before loses a random part of what was appended.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;
use common::units;
use storage::{
    disk::crash::CrashDisk,
    log::{self as stored, RetentionRules},
};

use super::log::{AppendError, Frame, Log, OutOfRange, ReadUpTo, Role, Unit};
use super::random::Random;
use super::simulated_log::SimulatedLog;
use super::stored_process::{NOW_MS, StoredProcess};
use super::stored_unit;
use crate::epochs::EpochHistory;
use crate::log::Offsets;
use crate::mutant::Mutant;
use crate::{LeaderEpoch, Offset};

/// About the size of a frame, for reads that are limited by a number of frames.
const FRAME_BYTES: usize = 160;
/// A log is checkpointed after so many bytes.
const CHECKPOINT_BYTES: u64 = 3_000;
/// Whole units of a log, as they are stored.
#[derive(Clone, Debug)]
pub struct StoredUnits {
    bytes: Bytes,
    units: Vec<Rc<Unit>>,
}

/// The real log on a disk of its own.
#[derive(Debug)]
pub struct StoredLog {
    acks_after_sync: bool,
    disk: CrashDisk,
    /// `None` after a power loss, until the log is opened again.
    running: Option<StoredProcess>,
    /// The offsets when the log was last used.
    offsets: Offsets,
    epochs: EpochHistory,
    /// The epoch in which this node leads, and the log end when it began.
    leads_from: Option<(LeaderEpoch, Offset)>,
    is_syncing: bool,
    /// Everything below was synced, or is as it was when the log was opened.
    synced_end: Offset,
    removed_to: Offset,
    /// The next start ends by another power loss, after so many changes of the disk.
    interrupted_start: Option<u64>,
    /// One of the next syncs fails. Then the process stops.
    has_bad_disk: bool,
    has_stopped: Cell<bool>,
    failure: RefCell<Option<String>>,
}

/// A sync under way.
#[derive(Debug)]
pub struct Sync(());

impl StoredLog {
    fn on(disk: CrashDisk, acks_after_sync: bool) -> Self {
        Self {
            acks_after_sync,
            disk,
            running: None,
            offsets: Offsets {
                epoch: -1,
                first_kept: 0,
                high_watermark: 0,
                synced_end: 0,
                acked_end: 0,
                log_end: 0,
            },
            epochs: EpochHistory::default(),
            leads_from: None,
            is_syncing: false,
            synced_end: 0,
            removed_to: 0,
            interrupted_start: None,
            has_bad_disk: false,
            has_stopped: Cell::new(false),
            failure: RefCell::default(),
        }
    }

    /// Notes the first error that the log must not have. Every operation fails after the process has stopped.
    fn fail(&self, what: &str, error: &dyn std::fmt::Display) {
        self.has_stopped
            .set(self.has_stopped() || self.has_bad_disk);
        if self.has_stopped() {
            return;
        }
        let mut failure = self.failure.borrow_mut();
        failure.get_or_insert_with(|| format!("{what}: {error}"));
    }

    /// Returns the value, or notes the error.
    fn expect<T, E: std::fmt::Display>(&self, what: &str, result: Result<T, E>) -> Option<T> {
        result.map_err(|error| self.fail(what, &error)).ok()
    }

    fn log(&self) -> Option<&stored::Log> {
        self.running.as_ref().map(|running| &*running.log)
    }

    /// Opens the log as a process does when it starts.
    fn start(&mut self, high_watermark: Offset) {
        self.leads_from = None;
        self.has_bad_disk = false;
        self.has_stopped.set(false);
        self.is_syncing = false;
        let started = StoredProcess::start(&self.disk, self.acks_after_sync, high_watermark);
        if let Some(process) = self.expect("the log does not open", started) {
            self.synced_end = process.log.offsets().log_end.0;
            self.running = Some(process);
            self.update();
        }
    }

    /// Takes over offsets and leader epochs of the log.
    fn update(&mut self) {
        let Some(log) = self.log() else {
            return;
        };
        let (offsets, first_kept) = (log.offsets(), log.first_kept().0);
        let mut epochs = EpochHistory::default();
        for (epoch, first) in log.leader_epochs() {
            epochs.begin(epoch.0, first.0);
        }
        if let Some((epoch, end)) = self.leads_from
            && epochs.start_of(epoch).is_none()
            && !Mutant::NoEpochEntryAtTakeover.is_on()
        {
            epochs.begin(epoch, end);
        }
        if offsets.poisoned {
            self.fail("the log is poisoned", &"");
        }
        if self.acks_after_sync {
            self.synced_end = offsets.synced_end.0;
        }
        self.epochs = epochs;
        self.offsets = Offsets {
            epoch: offsets.epoch.0,
            first_kept,
            high_watermark: offsets.high_watermark.0,
            synced_end: self.synced_end,
            acked_end: offsets.synced_end.0,
            log_end: offsets.log_end.0,
        };
    }

    fn refused(&self, error: &stored::AppendError) -> AppendError {
        match error {
            stored::AppendError::Fenced { .. } => AppendError::Fenced,
            stored::AppendError::Unfit(_) => AppendError::NotContiguous,
            other => {
                self.fail("an append failed", other);
                AppendError::Fenced
            }
        }
    }

    /// Reads units from `from` on, up to the end of a segment or a number of bytes.
    fn read_some(&self, from: Offset, bytes_max: usize) -> Result<(Bytes, Offset), OutOfRange> {
        let log = self.log().ok_or(OutOfRange)?;
        let read = match log.read_for_replica(units::Offset(from), bytes_max, true) {
            Err(stored::ReadError::OutOfRange { .. }) => return Err(OutOfRange),
            read => self.expect("a read failed", read).ok_or(OutOfRange)?,
        };
        let bytes = self.expect("a read failed", read.to_bytes());
        Ok((bytes.ok_or(OutOfRange)?, read.end.0))
    }

    /// Notes that the log may end at `end`, also if the process has stopped within a truncation.
    fn shorten(&mut self, end: Offset) {
        self.synced_end = self.synced_end.min(end);
        for known in [&mut self.offsets.synced_end, &mut self.offsets.log_end] {
            *known = end.min(*known);
        }
    }

    /// Syncs everything.
    fn sync(&mut self) {
        let synced = self.running.as_mut().map_or(Ok(()), StoredProcess::sync);
        if self.expect("a sync failed", synced).is_some() {
            self.synced_end = self.log().map_or(0, |log| log.offsets().log_end.0);
        }
    }
}

impl Log for StoredLog {
    type Slice = StoredUnits;
    type Sync = Sync;

    fn offsets(&self) -> Offsets {
        self.offsets
    }

    fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    fn begin_epoch(&mut self, epoch: LeaderEpoch, role: Role) {
        let Some(log) = self.log() else {
            return;
        };
        let stored_role = match role {
            Role::Leader => stored::Role::Leader,
            Role::Follower => stored::Role::Follower,
        };
        let begun = log.begin_epoch(units::LeaderEpoch(epoch), stored_role);
        self.expect("an epoch does not begin", begun);
        self.leads_from = (role == Role::Leader).then_some((epoch, self.offsets.log_end));
        self.update();
    }

    fn append(&mut self, frames: Vec<Frame>, epoch: LeaderEpoch) -> Result<Offset, AppendError> {
        let log = self.log().ok_or(AppendError::Fenced)?;
        let base = self.offsets.log_end;
        let unit = stored_unit::encode(&frames);
        // As for a fetch that waits, the log keeps a copy of the unit.
        let _waiting = log.watch_extent();
        let appended = log.append(unit, units::LeaderEpoch(epoch), NOW_MS);
        appended.map_err(|error| self.refused(&error))?;
        self.update();
        Ok(base)
    }

    fn append_copied(
        &mut self,
        slice: &StoredUnits,
        epoch: LeaderEpoch,
    ) -> Result<(), AppendError> {
        let log = self.log().ok_or(AppendError::Fenced)?;
        let appended = log.append_copied(
            slice.bytes.clone(),
            &stored::LogDescription::default(),
            units::LeaderEpoch(epoch),
            NOW_MS,
        );
        let refused = appended.map_err(|error| self.refused(&error));
        self.update();
        if self.has_stopped() {
            return Ok(());
        }
        refused.map(|_| ())
    }

    fn read(
        &self,
        from: Offset,
        up_to: ReadUpTo,
        frames_max: usize,
    ) -> Result<StoredUnits, OutOfRange> {
        let reads_all = frames_max == usize::MAX;
        let bytes_max = frames_max.saturating_mul(FRAME_BYTES).min(1 << 20);
        let end = match up_to {
            ReadUpTo::HighWatermark => self.offsets.high_watermark,
            ReadUpTo::Replica => self.offsets.log_end,
        };
        let (mut bytes, mut at) = (vec![], from);
        loop {
            let (more, next) = self.read_some(at, bytes_max)?;
            let is_end = more.is_empty() || next >= end;
            bytes.push(more);
            if is_end || !reads_all {
                break;
            }
            at = next;
        }
        let bytes = Bytes::from(bytes.concat());
        let units = stored_unit::decode(bytes.clone());
        let mut units = self.expect("units are damaged", units).unwrap_or_default();
        units.retain(|unit| unit.end() <= end);
        Ok(StoredUnits { bytes, units })
    }

    fn decode(slice: &StoredUnits) -> Vec<Rc<Unit>> {
        slice.units.clone()
    }

    fn limit_commit(&mut self, epoch: LeaderEpoch, end: Offset) {
        if let Some(log) = self.log() {
            log.limit_commit(units::LeaderEpoch(epoch), units::Offset(end));
            self.update();
        }
    }

    fn truncate(&mut self, to: Offset) -> Result<(), OutOfRange> {
        let log = self.log().ok_or(OutOfRange)?;
        match log.truncate(units::Offset(to), NOW_MS) {
            Err(stored::TruncateError::OutOfRange { .. }) => return Err(OutOfRange),
            truncated => self.expect("a truncation failed", truncated),
        };
        self.update();
        self.shorten(to);
        Ok(())
    }

    fn start_anew(&mut self, first: Offset) {
        let Some(log) = self.log() else {
            return;
        };
        let anew = log.start_anew(
            &stored::LogDescription::beginning_at(units::Offset(first)),
            NOW_MS,
        );
        let anew = self.expect("the log does not start anew", anew);
        let Some(log) = anew else {
            self.shorten(0);
            return;
        };
        if let Some(running) = &mut self.running {
            running.log = log;
        }
        self.synced_end = first;
        self.removed_to = first;
        self.begin_epoch(self.offsets.epoch, Role::Follower);
    }

    fn remove_before(&mut self, first_kept: Offset) {
        let Some(log) = self.log() else {
            return;
        };
        let before = units::Offset(first_kept);
        if first_kept <= self.removed_to || first_kept > self.offsets.high_watermark {
            return;
        }
        let rules = RetentionRules {
            retention_ms: None,
            retention_bytes: None,
            file_delete_delay_ms: 0,
        };
        let deleted = log.delete_records(before);
        self.expect("records are not deleted", deleted);
        let retained = log.retain(&rules, NOW_MS, &|| Ok(Some(before)));
        self.expect("segments are not removed", retained);
        self.removed_to = first_kept;
        self.update();
    }

    fn start_sync(&mut self) -> Option<Sync> {
        let is_behind = self.synced_end < self.offsets.log_end;
        if self.is_syncing || !is_behind || self.running.is_none() {
            return None;
        }
        self.is_syncing = true;
        Some(Sync(()))
    }

    fn finish_sync(&mut self, _: Sync) {
        self.is_syncing = false;
        self.sync();
        if let Some(log) = self.log() {
            let checkpoint = log.checkpoint_if_long(CHECKPOINT_BYTES, NOW_MS);
            self.expect("no checkpoint", checkpoint);
        }
        self.update();
    }
}

impl SimulatedLog for StoredLog {
    fn create(acks_after_sync: bool) -> Self {
        let mut log = Self::on(CrashDisk::new(), acks_after_sync);
        log.start(0);
        log
    }

    fn open(&mut self, recorded_high_watermark: Offset) {
        let before = self.offsets;
        let was_killed = self.running.take().is_some();
        if was_killed {
            self.disk = self.disk.kill();
        }
        let kept = if was_killed {
            before.log_end
        } else {
            self.synced_end
        };
        if let Some(changes) = self.interrupted_start.take() {
            self.disk.stop_after(changes);
            self.start(recorded_high_watermark);
            self.running = None;
            self.disk = self.disk.crash(changes);
        }
        self.start(recorded_high_watermark);
        if self.offsets.log_end < kept {
            let ends = format!("{kept}, {:?}", self.offsets);
            self.fail("the log lost units that were synced", &ends);
        }
    }

    fn lose_power(&mut self, random: &mut Random) {
        self.running = None;
        let seed = random.range(0, i64::MAX).cast_unsigned();
        self.disk = self.disk.crash(seed);
        let changes = random.range(0, 60).unsigned_abs();
        self.interrupted_start = (changes < 30).then_some(changes);
    }

    fn promised_end(&self) -> Offset {
        self.offsets.acked_end
    }

    fn copy(&self) -> Self {
        Self {
            offsets: self.offsets,
            synced_end: self.synced_end,
            ..Self::on(self.disk.kill(), self.acks_after_sync)
        }
    }

    fn stop_later(&mut self, random: &mut Random) -> bool {
        self.cancel_stop();
        self.has_bad_disk = random.chance(250);
        if self.has_bad_disk {
            self.disk.fail_sync(random.range(1, 9).unsigned_abs());
        } else {
            self.disk.stop_after(random.range(0, 40).unsigned_abs());
        }
        self.running.is_some()
    }

    fn cancel_stop(&mut self) {
        self.has_bad_disk = false;
        self.disk.fail_sync(u64::MAX);
        self.disk.stop_after(u64::MAX);
    }

    fn has_stopped(&self) -> bool {
        self.has_stopped.get() || self.disk.has_stopped()
    }

    fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }
}
