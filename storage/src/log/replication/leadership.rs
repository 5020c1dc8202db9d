//! The leader epoch of a log, and up to where other replicas let it commit.
//!
//! The log of a single node knows neither: it takes each append, and commits what it has synced. With replicas, the broker begins each leader epoch
//! here. From then on appends of other epochs fail, and the high watermark stays where it is until [`Log::limit_commit`] moves it.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use common::units::{LeaderEpoch, Offset};

use super::role::Role;
use crate::log::{
    append::sequence_gaps::SequenceGaps,
    error::AppendError,
    log::{Log, Status, Writer},
    offsets::Offsets,
};

/// Other replicas usually sync the log's end as fast as this node does.
pub(crate) const REPLICA_TIMEOUT_MIN: Duration = Duration::from_millis(500);

impl Log {
    /// Begins a leader epoch. Waits for an append that is under way; later appends of other epochs, or for the other role, fail. To begin the
    /// current epoch again changes nothing. An earlier epoch is refused, and so is another role in the same epoch.
    pub fn begin_epoch(&self, epoch: LeaderEpoch, role: Role) -> Result<Offsets, AppendError> {
        let mut writer = self.writer();
        writer.check_open()?;
        let latest = writer.state.epochs.latest();
        match writer.epoch {
            Some(current) if current == (epoch, role) => return Ok(self.offsets()),
            Some((current, _)) if current >= epoch => return Err(AppendError::Fenced { current }),
            _ if latest > epoch => return Err(AppendError::Fenced { current: latest }),
            _ => {}
        }
        writer.epoch = Some((epoch, role));
        // A follower can truncate these units.
        writer.uncommitted.clear();
        writer.sequence_gaps = SequenceGaps::new(writer.state.log_end);
        let high_watermark = self.committed().high_watermark;
        writer.progress.limit(high_watermark);
        self.publish(&mut writer);
        Ok(self.offsets())
    }

    /// Lets the log commit up to `end`, as far as it is synced here. On a leader, that is the end which all other in-sync replicas have synced, and
    /// `i64::MAX` if there are none; on a follower, it is the leader's high watermark. Returns false if the log is in another epoch: then nothing
    /// changes.
    pub fn limit_commit(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        self.set_commit_limit(&mut self.writer(), epoch, end)
    }

    /// Works like [`Self::limit_commit`], but also returns false if the log is locked. The holder of the lock may be waiting for the disk.
    pub fn try_limit_commit(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        let writer = self.writer.try_lock();
        writer.is_some_and(|mut writer| self.set_commit_limit(&mut writer, epoch, end))
    }

    fn set_commit_limit(&self, writer: &mut Writer, epoch: LeaderEpoch, end: Offset) -> bool {
        if writer.epoch.is_none_or(|(current, _)| current != epoch) {
            return false;
        }
        writer.progress.limit(end);
        self.advance_high_watermark(writer);
        true
    }

    /// Notes that all replicas have the log up to `end` on their disks, also those that are not in sync. Compaction removes no tombstone, marker or FIRE
    /// behind it: a replica that lacked them would keep deleted keys, commit aborted records, or deliver held records again.
    pub fn set_replicated_to(&self, end: Offset) {
        self.replicated_to.store(end.0, Relaxed);
    }

    /// Returns up to where all replicas have the log on their disks, as far as this node knows.
    pub fn replicated_to(&self) -> Offset {
        Offset(self.replicated_to.load(Relaxed))
    }

    /// Raises [`Self::replica_timeout`] for slow links or disks.
    pub fn set_replica_timeout(&self, timeout: Duration) {
        *self.replica_timeout.lock() = timeout.max(REPLICA_TIMEOUT_MIN);
    }

    /// Returns how long background work, such as retention, waits for replicas in sync that make no progress.
    pub fn replica_timeout(&self) -> Duration {
        *self.replica_timeout.lock()
    }

    /// Stops commits until [`Self::limit_commit`] is called. Returns up to where the log is durable on the replicas in sync: requests below were answered.
    /// `None` if the log is in another epoch.
    pub fn freeze_commit(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let mut writer = self.writer();
        writer.epoch.filter(|(current, _)| *current == epoch)?;
        let high_watermark = self.committed().high_watermark;
        let end = high_watermark.max(writer.progress.durable_end());
        writer.progress.limit(end);
        Some(end)
    }

    /// Returns the leader epochs that the log has, each with its first offset.
    pub fn leader_epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        self.writer().state.epochs.list().to_vec()
    }
}

impl Writer {
    /// Returns an error if the log takes no appends.
    pub(crate) fn check_open(&self) -> Result<(), AppendError> {
        match &self.status {
            Status::Open => Ok(()),
            Status::Poisoned(_) => Err(AppendError::Poisoned),
            Status::Closed => Err(AppendError::Closed),
        }
    }

    /// Returns an error if an append of this epoch and role is not allowed.
    pub(crate) fn check_epoch(&self, epoch: LeaderEpoch, role: Role) -> Result<(), AppendError> {
        match self.epoch {
            Some((current, as_role)) if (current, as_role) != (epoch, role) => {
                Err(AppendError::Fenced { current })
            }
            _ => Ok(()),
        }
    }
}
