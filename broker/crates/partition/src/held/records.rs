//! The held records of a partition, and the log that they are derived from.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use common::{
    blocking,
    units::{Offset, PartitionKey, TimestampMs},
};
use parking_lot::{Condvar, Mutex, MutexGuard};
use scheduler::StoreOptions;
use storage::log::{Log, Offsets};

use super::{
    error::RecoveryError,
    key_index::{KeyIndex, PartitionKeys},
    recovery,
    state::HeldState,
};
use crate::OffsetAndEpoch;

static OPENED: AtomicU64 = AtomicU64::new(0);

/// Fewer records than this are looked up under the partition's lock, which takes less time than a copy of the timer files' index.
pub(super) const BULK_LOOKUP_MIN: usize = 16;

/// The held records of a partition. They are derived from its log alone.
#[derive(Debug)]
pub struct HeldRecords {
    /// The partition.
    pub key: PartitionKey,
    /// The topic's name.
    pub topic: Arc<str>,
    /// A number that no other instance has. Each time the node begins to lead, it opens a new one, and the log may have been truncated since.
    pub(super) instance: u64,
    pub(super) log: Arc<Log>,
    /// The schedule keys of all partitions.
    pub(super) keys: Arc<KeyIndex>,
    /// Whether the partition had schedule keys when it was opened.
    pub(crate) had_keys: bool,
    /// See [`Self::has_other_copy`].
    pub(super) has_other_copy: AtomicBool,
    state: Mutex<HeldState>,
    /// Notified when the fire loop has fewer records in hand. Its mutex is that of `state`.
    pub(super) hand_emptied: Condvar,
    /// Locked while a checkpoint of the timers is written. Closing the partition waits for it. Has the log end that another replica lacked at
    /// the last checkpoint.
    pub(super) checkpointing: Mutex<Option<OffsetAndEpoch>>,
}

impl HeldRecords {
    /// Finds the held records of an open log: its timer files have most of them, and the log has the rest. Blocks on the disk.
    pub fn open(
        key: PartitionKey,
        topic: Arc<str>,
        log: Arc<Log>,
        timers: StoreOptions,
        keys: Arc<KeyIndex>,
        now: TimestampMs,
    ) -> Result<Self, RecoveryError> {
        let of = PartitionKeys {
            index: &keys,
            partition: key,
        };
        let state = recovery::open(&log, timers, &of, now)?;
        Ok(Self {
            key,
            topic,
            instance: OPENED.fetch_add(1, Ordering::Relaxed),
            log,
            had_keys: keys.is_ahead(key, Offset(0)).map_err(RecoveryError::Keys)?,
            keys,
            has_other_copy: AtomicBool::new(false),
            state: Mutex::new(state),
            hand_emptied: Condvar::new(),
            checkpointing: Mutex::default(),
        })
    }

    /// Returns the log of the partition.
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    pub(super) fn offsets(&self) -> Offsets {
        self.log.offsets()
    }

    /// Locks the state. An append that holds or settles records keeps the lock until it is in the log, so that the state changes in log
    /// order. Waits for an append in progress, which may have to wait for the disk.
    pub fn lock(&self) -> MutexGuard<'_, HeldState> {
        blocking::lock_in_place(&self.state)
    }

    /// Forgets the records of a deleted topic, after its log was closed: nothing is appended or fired any more.
    pub fn close(&self) {
        self.lock().close();
    }

    /// Waits until no checkpoint of the timers is being written. A checkpoint writes to the partition's folder by its path, and a new topic
    /// may soon use that path.
    pub fn wait_for_checkpoint(&self) {
        drop(self.checkpointing.lock());
    }
}
