//! Appends to the log of a partition that this node leads. Nothing else in the broker appends to it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering::Relaxed},
};

use common::units::{LeaderEpoch, Offset, TimestampMs};
use parking_lot::Mutex;
use storage::log::{AppendError, Appended, Log, Noted, Offsets, Origin, Role, Unit};

use crate::{
    OffsetAndEpoch,
    confirmations::{Confirmation, Confirmations},
};

const NO_EPOCH: i32 = i32::MIN;

/// The result of an append, and the log end that must be committed before the client gets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedUnit {
    /// The offset for the response: that of the first record. If the batch is a retry or has only duplicates, it is the offset of the original.
    pub base_offset: Offset,
    /// The first offset of the unit.
    pub unit_base: Offset,
    /// The response may be sent when the high watermark has reached this offset, in this epoch.
    pub committed_at: OffsetAndEpoch,
    /// If nothing was appended, the response also waits until the replicas have confirmed this.
    pub confirmation: Option<Confirmation>,
    /// The log start offset.
    pub log_start: Offset,
    /// The timestamp of the original batch, if this is a retry of one of the producer's last five batches. Then nothing was appended.
    pub duplicate_of: Option<TimestampMs>,
}

/// The right to append to a partition's log.
///
/// On a single node, no epoch is begun in the log, which then takes all appends.
#[derive(Debug)]
pub(super) struct Leadership {
    log: Arc<Log>,
    epoch: AtomicI32,
    /// The log end when this node began to lead. Until it is committed, what the last leader has committed is not known.
    began_at: AtomicI64,
    /// The epoch that is about to end. Clients' records are refused in it, so that all earlier ones are acked before.
    ending_epoch: AtomicI32,
    /// Whether as many replicas are alive as `min.insync.replicas` demands.
    has_enough_replicas: AtomicBool,
    /// The highest log start of the followers in sync.
    pub(super) followers_start: AtomicI64,
    /// The offsets at the end of the last epoch in which this node led.
    last_offsets: Mutex<Option<Offsets>>,
    pub(super) confirmations: Confirmations,
}

impl Leadership {
    pub(super) fn new(log: Arc<Log>, epoch: LeaderEpoch) -> Self {
        let began_at = log.offsets().log_end.0;
        Self {
            log,
            epoch: AtomicI32::new(epoch.0),
            began_at: AtomicI64::new(began_at),
            ending_epoch: AtomicI32::new(NO_EPOCH),
            has_enough_replicas: AtomicBool::new(true),
            followers_start: AtomicI64::new(0),
            last_offsets: Mutex::default(),
            confirmations: Confirmations::new(epoch),
        }
    }

    /// Returns the last leader epoch in which this node led.
    pub(super) fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch(self.epoch.load(Relaxed))
    }

    /// Returns whether no later epoch was begun, in which another node may lead.
    pub(super) fn leads(&self) -> bool {
        self.log.offsets().epoch <= self.epoch()
    }

    /// Continues to lead in a later epoch.
    pub(super) fn begin_epoch(&self, epoch: LeaderEpoch) -> Result<Offsets, AppendError> {
        let offsets = self.end_epoch(epoch, Role::Leader)?;
        // An append between these lines fails, because it has the earlier epoch.
        self.began_at.store(offsets.log_end.0, Relaxed);
        self.confirmations.begin_epoch(epoch);
        self.epoch.store(epoch.0, Relaxed);
        Ok(offsets)
    }

    /// Ends the current epoch: the log continues in the `next` one.
    pub(super) fn end_epoch(&self, next: LeaderEpoch, role: Role) -> Result<Offsets, AppendError> {
        let offsets = self.log.offsets();
        if offsets.epoch == self.epoch() {
            *self.last_offsets.lock() = Some(offsets);
        }
        self.log.begin_epoch(next, role)
    }

    /// Returns whether the response to an append may be sent; an error if the unit may never be committed.
    ///
    /// The responses of a connection are sent in order, so the epoch of a committed unit can have ended by its turn. An error would make the
    /// producer send it again.
    pub(super) fn may_answer(
        &self,
        unit: &AppendedUnit,
        offsets: &Offsets,
    ) -> Result<bool, AppendError> {
        unit.committed_at.is_committed(offsets).or_else(|error| {
            // The log is not truncated while this node leads, so the offsets of its later epochs count, too.
            let epoch = unit.committed_at.epoch;
            let last = self
                .last_offsets
                .lock()
                .map(|last| Offsets { epoch, ..last });
            match last.map(|last| unit.committed_at.is_committed(&last)) {
                Some(Ok(true)) => Ok(true),
                _ => Err(error),
            }
        })
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.ending_epoch.load(Relaxed) == self.epoch().0
    }

    pub(super) fn leave(&self, epoch: LeaderEpoch) {
        self.ending_epoch.fetch_max(epoch.0, Relaxed);
    }

    pub(super) fn stay(&self, epoch: LeaderEpoch) {
        let ending = &self.ending_epoch;
        // An error means that a later epoch is ending.
        let _ = ending.compare_exchange(epoch.0, NO_EPOCH, Relaxed, Relaxed);
    }

    /// Returns the log end at which this node began to lead.
    pub(super) fn began_at(&self) -> Offset {
        Offset(self.began_at.load(Relaxed))
    }

    pub(super) fn has_enough_replicas(&self) -> bool {
        self.has_enough_replicas.load(Relaxed)
    }

    pub(super) fn set_enough_replicas(&self, enough: bool) {
        self.has_enough_replicas.store(enough, Relaxed);
    }

    /// Appends a unit, with the checks that its origin requires.
    pub(super) fn append(
        &self,
        unit: Unit,
        noted: Noted<'_>,
        now: TimestampMs,
        origin: Origin,
    ) -> Result<AppendedUnit, AppendError> {
        let epoch = self.epoch();
        let appended = self
            .log
            .append_produced(unit, noted, epoch, now.0, origin)?;
        let (base_offset, next_offset, log_start, duplicate_of) = match appended {
            Appended::New {
                base_offset,
                next_offset,
                log_start,
            } => (base_offset, next_offset, log_start, None),
            Appended::Duplicate {
                base_offset,
                next_offset,
                timestamp,
            } => {
                let log_start = self.log.offsets().log_start;
                (base_offset, next_offset, log_start, Some(timestamp))
            }
        };
        Ok(AppendedUnit {
            base_offset,
            unit_base: base_offset,
            committed_at: OffsetAndEpoch {
                offset: next_offset,
                epoch,
            },
            confirmation: None,
            log_start,
            duplicate_of: duplicate_of.map(TimestampMs),
        })
    }
}
