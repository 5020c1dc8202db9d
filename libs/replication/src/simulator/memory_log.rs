//! A log in memory that loses what was not synced.

use std::collections::VecDeque;
use std::rc::Rc;

use super::log::{AppendError, Frame, Log, OutOfRange, ReadUpTo, Role, Unit};
use super::random::Random;
use super::simulated_log::SimulatedLog;
use crate::epochs::EpochHistory;
use crate::log::Offsets;
use crate::mutant::Mutant;
use crate::{LeaderEpoch, Offset};

#[derive(Clone, Debug)]
struct Stored {
    unit: Rc<Unit>,
    /// Counts the appends. A sync covers those before it.
    number: u64,
    on_disk: bool,
}

/// A log in memory.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    acks_after_sync: bool,
    role: Role,
    offsets: Offsets,
    limit: Offset,
    epochs: EpochHistory,
    units: VecDeque<Stored>,
    appends: u64,
    truncations: u64,
    is_syncing: bool,
}

/// A sync under way.
#[derive(Debug)]
pub struct Sync {
    appends: u64,
    end: Offset,
    truncations: u64,
}

impl MemoryLog {
    fn push(&mut self, unit: Rc<Unit>) {
        self.epochs.begin(unit.epoch, unit.base);
        self.offsets.log_end = unit.end();
        self.appends += 1;
        self.units.push_back(Stored {
            unit,
            number: self.appends,
            on_disk: false,
        });
        self.commit();
    }

    fn commit(&mut self) {
        let Offsets {
            synced_end,
            log_end,
            ..
        } = self.offsets;
        self.offsets.acked_end = if self.acks_after_sync {
            synced_end
        } else {
            log_end
        };
        let committed = self.limit.min(self.offsets.acked_end);
        self.offsets.high_watermark = self.offsets.high_watermark.max(committed);
    }

    /// Removes the units from `to` on.
    fn cut(&mut self, to: Offset) {
        while self.units.back().is_some_and(|s| s.unit.base >= to) {
            self.units.pop_back();
        }
        let last = self.units.back();
        self.offsets.log_end = last.map_or(self.offsets.first_kept, |s| s.unit.end());
        self.offsets.synced_end = self.offsets.synced_end.min(self.offsets.log_end);
        self.offsets.acked_end = self.offsets.acked_end.min(self.offsets.log_end);
        self.epochs.truncate(self.offsets.log_end);
        self.truncations += 1;
    }
}

impl Log for MemoryLog {
    type Slice = Vec<Rc<Unit>>;
    type Sync = Sync;

    fn offsets(&self) -> Offsets {
        self.offsets
    }

    fn epochs(&self) -> &EpochHistory {
        &self.epochs
    }

    fn begin_epoch(&mut self, epoch: LeaderEpoch, role: Role) {
        self.offsets.epoch = epoch;
        self.role = role;
        self.limit = self.offsets.high_watermark;
        if role == Role::Leader && !Mutant::NoEpochEntryAtTakeover.is_on() {
            self.epochs.begin(epoch, self.offsets.log_end);
        }
    }

    fn append(&mut self, frames: Vec<Frame>, epoch: LeaderEpoch) -> Result<Offset, AppendError> {
        if self.role != Role::Leader || epoch != self.offsets.epoch {
            return Err(AppendError::Fenced);
        }
        let base = self.offsets.log_end;
        self.push(Rc::new(Unit {
            base,
            epoch,
            frames,
        }));
        Ok(base)
    }

    fn append_copied(
        &mut self,
        slice: &Self::Slice,
        epoch: LeaderEpoch,
    ) -> Result<(), AppendError> {
        if self.role != Role::Follower || epoch != self.offsets.epoch {
            return Err(AppendError::Fenced);
        }
        for unit in slice {
            if unit.base != self.offsets.log_end {
                return Err(AppendError::NotContiguous);
            }
            if unit.epoch > epoch {
                return Err(AppendError::NewerEpoch);
            }
            self.push(Rc::clone(unit));
        }
        Ok(())
    }

    fn read(
        &self,
        from: Offset,
        up_to: ReadUpTo,
        frames_max: usize,
    ) -> Result<Self::Slice, OutOfRange> {
        let end = match up_to {
            ReadUpTo::HighWatermark => self.offsets.high_watermark,
            ReadUpTo::Replica => self.offsets.log_end,
        };
        if from < self.offsets.first_kept || from > self.offsets.log_end {
            return Err(OutOfRange);
        }
        let first = self.units.partition_point(|s| s.unit.end() <= from);
        let mut frames = 0;
        let fits = |unit: &&Rc<Unit>| {
            let is_first = frames == 0;
            frames += unit.frames.len();
            unit.end() <= end && (is_first || frames <= frames_max)
        };
        let units = self.units.range(first..).map(|s| &s.unit);
        Ok(units.take_while(fits).cloned().collect())
    }

    fn decode(slice: &Self::Slice) -> Vec<Rc<Unit>> {
        slice.clone()
    }

    fn limit_commit(&mut self, epoch: LeaderEpoch, end: Offset) {
        if epoch == self.offsets.epoch {
            self.limit = end;
            self.commit();
        }
    }

    fn truncate(&mut self, to: Offset) -> Result<(), OutOfRange> {
        if to < self.offsets.high_watermark || to > self.offsets.log_end {
            return Err(OutOfRange);
        }
        self.cut(to);
        Ok(())
    }

    fn start_anew(&mut self, first: Offset) {
        self.units.clear();
        self.epochs = EpochHistory::default();
        self.truncations += 1;
        self.limit = first;
        self.offsets = Offsets {
            epoch: self.offsets.epoch,
            first_kept: first,
            high_watermark: first,
            synced_end: first,
            acked_end: first,
            log_end: first,
        };
    }

    fn remove_before(&mut self, first_kept: Offset) {
        while self
            .units
            .front()
            .is_some_and(|s| s.unit.end() <= first_kept)
        {
            self.units.pop_front();
        }
        let first = self.units.front();
        self.offsets.first_kept = first.map_or(self.offsets.log_end, |s| s.unit.base);
        self.epochs.start_at(self.offsets.first_kept);
    }

    fn start_sync(&mut self) -> Option<Sync> {
        // After a truncation the result of a sync is dropped, so another one follows.
        let is_behind = self.offsets.synced_end < self.offsets.log_end;
        let has_new = is_behind || self.units.back().is_some_and(|s| !s.on_disk);
        if self.is_syncing || !has_new {
            return None;
        }
        self.is_syncing = true;
        Some(Sync {
            appends: self.appends,
            end: self.offsets.log_end,
            truncations: self.truncations,
        })
    }

    fn finish_sync(&mut self, sync: Sync) {
        self.is_syncing = false;
        for stored in self.units.iter_mut().rev() {
            stored.on_disk |= stored.number <= sync.appends;
        }
        if sync.truncations == self.truncations || Mutant::SyncOutlivesTruncation.is_on() {
            let synced_end = sync.end.min(self.offsets.log_end);
            self.offsets.synced_end = self.offsets.synced_end.max(synced_end);
        }
        self.commit();
    }
}

impl SimulatedLog for MemoryLog {
    fn create(acks_after_sync: bool) -> Self {
        Self {
            acks_after_sync,
            role: Role::Follower,
            offsets: Offsets {
                epoch: 0,
                first_kept: 0,
                high_watermark: 0,
                synced_end: 0,
                acked_end: 0,
                log_end: 0,
            },
            limit: 0,
            epochs: EpochHistory::default(),
            units: VecDeque::new(),
            appends: 0,
            truncations: 0,
            is_syncing: false,
        }
    }

    fn open(&mut self, recorded_high_watermark: Offset) {
        self.is_syncing = false;
        self.role = Role::Follower;
        for stored in &mut self.units {
            stored.on_disk = true;
        }
        self.offsets.synced_end = self.offsets.log_end;
        self.offsets.acked_end = self.offsets.log_end;
        self.offsets.high_watermark = recorded_high_watermark.min(self.offsets.log_end);
        self.limit = self.offsets.high_watermark;
    }

    fn lose_power(&mut self, random: &mut Random) {
        let Some(lost) = self.units.iter().find(|s| !s.on_disk) else {
            return;
        };
        // Some of the unsynced records may have reached the disk.
        let lost = lost.unit.base;
        let cut = random.range(lost, self.offsets.log_end + 1);
        let ends = self.units.iter().map(|s| s.unit.end());
        let cut = ends.filter(|end| *end <= cut).max().unwrap_or(lost);
        self.cut(cut.max(lost));
    }

    fn lose_tail(&mut self, to: Offset) {
        self.cut(to);
    }

    fn promised_end(&self) -> Offset {
        if !self.acks_after_sync {
            return self.offsets.log_end;
        }
        let lost = self.units.iter().rev().take_while(|s| !s.on_disk).last();
        lost.map_or(self.offsets.log_end, |s| s.unit.base)
    }

    fn copy(&self) -> Self {
        self.clone()
    }
}
