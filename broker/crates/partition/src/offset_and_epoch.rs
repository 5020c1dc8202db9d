//! Waits until a log is committed up to an offset.
//!
//! All waits are for an offset in a leader epoch. Another leader can truncate the log and append other records at the same offsets.

use std::{io, time::Duration};

use common::units::{LeaderEpoch, Offset};
use replication::waits::{self, WaitState};
use storage::log::{AppendError, Log, Offsets};

use crate::background::block_on::block_on;

/// An offset in a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAndEpoch {
    /// The offset.
    pub offset: Offset,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

impl OffsetAndEpoch {
    /// Returns the end of a log that this node leads.
    pub(crate) fn end_of(log: &Log) -> Self {
        let offsets = log.offsets();
        Self {
            offset: offsets.log_end,
            epoch: offsets.epoch,
        }
    }

    /// Returns whether the high watermark has reached the offset. If it never will, returns the error that an append would get.
    pub fn is_committed(self, offsets: &Offsets) -> Result<bool, AppendError> {
        let high_watermark = (offsets.epoch.0, offsets.high_watermark);
        match waits::state((self.epoch.0, self.offset), high_watermark) {
            WaitState::Reached => Ok(true),
            WaitState::EpochEnded => Err(AppendError::Fenced {
                current: offsets.epoch,
            }),
            WaitState::Waiting if offsets.poisoned => Err(AppendError::Poisoned),
            WaitState::Waiting if offsets.closed => Err(AppendError::Closed),
            WaitState::Waiting => Ok(false),
        }
    }

    /// Syncs the log, and waits until all in-sync replicas have it up to this offset, too. Returns false if they make no progress for
    /// [`Log::replica_timeout`]. Only then may state that was derived from the log be written to the disk: no other leader can truncate the log below. Blocks on the
    /// disk.
    pub(crate) fn make_durable(self, log: &Log) -> Result<bool, AppendError> {
        if log.sync() {
            self.wait_until_durable(log, log.replica_timeout())
        } else {
            Err(AppendError::Poisoned)
        }
    }

    /// Waits until all in-sync replicas have synced the log up to this offset, as [`Self::make_durable`] does, but does not sync this one. `timeout` replaces
    /// that of the log.
    pub(crate) fn wait_until_durable(
        self,
        log: &Log,
        timeout: Duration,
    ) -> Result<bool, AppendError> {
        loop {
            let before = log.offsets();
            if self.is_committed(&before)? {
                return Ok(true);
            }
            // With slow links or disks, the log end needs several fetches and syncs.
            let has_moved = |offsets: &Offsets| {
                Ok(self.is_committed(offsets)? || offsets.high_watermark > before.high_watermark)
            };
            if block_on(timeout, reached(log, has_moved))
                .transpose()?
                .is_none()
            {
                return Ok(false);
            }
        }
    }
}

/// Returns the error of a change that must wait until the log is durable.
pub(crate) fn replicas_lag() -> io::Error {
    let why = "other replicas lack the end of the log";
    io::Error::new(io::ErrorKind::TimedOut, why)
}

/// Returns whether other nodes have replicas of a log. A single node begins no leader epoch in its logs.
pub(crate) fn has_replicas(log: &Log) -> bool {
    log.offsets().epoch >= LeaderEpoch(0)
}

/// Waits until `is_there` returns true or an error.
pub(crate) async fn reached(
    log: &Log,
    is_there: impl Fn(&Offsets) -> Result<bool, AppendError>,
) -> Result<(), AppendError> {
    let mut watch = log.watch();
    let offsets = watch.wait_for(|offsets| !matches!(is_there(offsets), Ok(false)));
    match offsets.await {
        Ok(offsets) => is_there(&offsets).map(|_| ()),
        Err(_dropped) => Err(AppendError::Closed),
    }
}
