//! Prepares this node to lead the partitions that it follows.
//!
//! A new leader needs the held records and message ids of the whole log. The timer files and the index of message ids have those up to some
//! offset, and the rest is read from the log. A leader brings these files up to date with its checkpoints. For the partitions that another node
//! leads, this module does it, so that a failover does not take longer the more records are held. Then it removes the segments
//! that the leader has removed.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use common::units::{Offset, PartitionKey};
use parking_lot::{Mutex, MutexGuard};
use scheduler::{StoreError, StoreOptions, TimerStore};
use storage::{kv::KvError, log::RetentionRules};
use thiserror::Error;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::upkeep::until;
use crate::{
    Registry, Replica, Slot, TopicConfig,
    held::{self, HeldState, key_index::PartitionKeys},
    message_ids,
};

/// The interval at which replicas are checked.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A new leader reads about this many bytes of the log at most.
const UNPREPARED_MAX: u64 = 8 << 20;

/// How far a replica is prepared to lead.
#[derive(Debug, Default)]
pub struct Preparation {
    /// Whether a running preparation must end.
    is_stopped: AtomicBool,
    /// Whether the leader's message ids are being copied. No segments are removed meanwhile: the copy may lack their ids.
    pub(super) is_copying_ids: AtomicBool,
    /// Whether that copy is finished.
    pub(super) has_copied_ids: AtomicBool,
    /// The segments that wait for their removal.
    removal: Mutex<Option<Removal>>,
    /// The segments below this offset were removed.
    removed_to: AtomicI64,
    /// Locked while the files are written. They are up to date with the log up to this offset.
    prepared_to: Mutex<Offset>,
}

/// Segments that the leader has removed.
#[derive(Clone, Copy, Debug)]
struct Removal {
    first_kept: Offset,
    /// The frames below this offset have settled their held records, or have copied them forward.
    settled_by: Offset,
}

impl Preparation {
    /// Asks to remove the segments that end at `first_kept` or before. They stay until the timer files and the index of message ids do not refer
    /// to them. The leader has settled their held records, or copied them forward, below `settled_by`.
    pub fn remove_before(&self, first_kept: Offset, settled_by: Offset) {
        if first_kept.0 > self.removed_to.load(Relaxed) {
            *self.removal.lock() = Some(Removal {
                first_kept,
                settled_by,
            });
        }
    }

    /// Returns whether the replica has copied the message ids of its leader, for this log and in this leader epoch.
    pub fn has_copied_ids(&self) -> bool {
        self.has_copied_ids.load(Relaxed)
    }

    /// Waits for a running preparation, and delays the next one until the guard is dropped. Returns `None` if the files have another owner.
    pub(super) fn pause(&self) -> Option<MutexGuard<'_, Offset>> {
        // The stop may come while this thread waits for the lock.
        let paused = self.prepared_to.lock();
        (!self.is_stopped.load(Relaxed)).then_some(paused)
    }

    /// Ends a running preparation, and prevents further ones: the files of the partition get another owner. Blocks until the preparation has ended.
    pub(super) fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        drop(self.prepared_to.lock());
    }

    /// Ends a running preparation. The next one begins after the guard is dropped.
    fn interrupt(&self) -> MutexGuard<'_, Offset> {
        self.is_stopped.store(true, Relaxed);
        let prepared_to = self.prepared_to.lock();
        self.is_stopped.store(false, Relaxed);
        prepared_to
    }
}

/// Why the files of a replica are not up to date. A new leader reads more of the log then.
#[derive(Debug, Error)]
enum NotPrepared {
    #[error(transparent)]
    Held(#[from] held::RecoveryError),
    #[error(transparent)]
    MessageIds(#[from] message_ids::RecoveryError),
    #[error("the log could not be synced")]
    Unsynced,
    #[error("old segments cannot be removed: {0}")]
    Removal(io::Error),
}

/// Why the state of records that the log loses could not be removed.
#[derive(Debug, Error)]
pub enum NotForgotten {
    /// The timer files could not be removed.
    #[error(transparent)]
    Timers(#[from] StoreError),
    /// An index could not be changed.
    #[error(transparent)]
    Index(#[from] KvError),
}

/// Prepares replicas until the node stops.
pub async fn run(registry: Arc<Registry>, stopped: CancellationToken) {
    loop {
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            () = tokio::time::sleep(CHECK_EVERY) => {}
        }
        let (registry, stopped) = (Arc::clone(&registry), stopped.clone());
        if let Err(error) =
            tokio::task::spawn_blocking(move || registry.prepare_replicas(&stopped)).await
        {
            error!(%error, "replicas are not prepared to lead; a failover takes longer");
        }
    }
}

impl Registry {
    /// Prepares each replica whose log has grown much, or whose old segments are to be removed, until the node is `stopped`. Blocks on the disk.
    pub(super) fn prepare_replicas(&self, stopped: &CancellationToken) {
        for replica in until(stopped, self.following()) {
            let Some(mut prepared_to) = replica.preparation.prepared_to.try_lock() else {
                continue;
            };
            let end = replica.log.offsets().high_watermark;
            let has_grown =
                || end > *prepared_to && replica.log.bytes_from(*prepared_to) >= UNPREPARED_MAX;
            let may_remove = !replica.preparation.is_copying_ids.load(Relaxed);
            let removal = replica.preparation.removal.lock().take_if(|_| may_remove);
            let is_due = removal.is_some() || has_grown();
            if !is_due || replica.preparation.is_stopped.load(Relaxed) {
                continue;
            }
            if let Err(error) = self.prepare(&replica, end, removal) {
                warn!(topic = %replica.topic, partition = replica.key.index, %error, "the replica is not prepared to lead; a failover takes longer");
            }
            // After an error, the next attempt waits until the log has grown again.
            *prepared_to = end;
        }
    }

    fn prepare(
        &self,
        replica: &Replica,
        end: Offset,
        removal: Option<Removal>,
    ) -> Result<(), NotPrepared> {
        let is_stopped = || replica.preparation.is_stopped.load(Relaxed);
        let Some(held) = self.prepare_timers(replica, end)? else {
            return Ok(());
        };
        self.save_ids(replica, &is_stopped)?;
        if let Some(removal) = removal.filter(|_| !is_stopped()) {
            // The oldest HOLD is only a lower limit. It counts until this replica has what the leader had when it removed the segments.
            let needed = held.oldest_hold().filter(|_| end < removal.settled_by);
            self.remove_segments(replica, removal.first_kept.min(needed.unwrap_or(end)))
                .map_err(NotPrepared::Removal)?;
        }
        Ok(())
    }

    /// Writes a checkpoint of the timers at `end`, and returns them; `None` if the preparation was stopped.
    fn prepare_timers(
        &self,
        replica: &Replica,
        end: Offset,
    ) -> Result<Option<HeldState>, NotPrepared> {
        let is_stopped = || replica.preparation.is_stopped.load(Relaxed);
        if !replica.log.sync() {
            return Err(NotPrepared::Unsynced);
        }
        let keys = self.keys_of(replica);
        let (log, timers, at) = (&replica.log, self.timers_of(replica), (end, self.now()));
        Ok(held::prepare(log, timers, &keys, at, &is_stopped)?)
    }

    fn save_ids(
        &self,
        replica: &Replica,
        is_stopped: &dyn Fn() -> bool,
    ) -> Result<(), message_ids::RecoveryError> {
        if !has_message_ids(replica) {
            return Ok(());
        }
        let time = self.options.clock.bounds();
        let rules = message_ids::Rules {
            partition: replica.key,
            window_ms: replica.config.dedup_window_ms,
            now: time.latest,
            earliest: time.earliest,
        };
        message_ids::prepare(&replica.log, &self.options.dedup, rules, is_stopped)
    }

    /// Writes the message ids of a replica to the index if its log cannot get a checkpoint, because its end is not committed. The next start does not
    /// know which records behind the last checkpoint are committed, and the leader may have removed them by then. Blocks on the disk.
    pub(super) fn save_ids_at_stop(&self, replica: &Replica) {
        let offsets = replica.log.offsets();
        if offsets.high_watermark == offsets.log_end {
            return;
        }
        let _one = replica.preparation.interrupt();
        if let Err(error) = self.save_ids(replica, &|| false) {
            warn!(topic = %replica.topic, partition = replica.key.index, %error,
                "the last message ids are not in the index; the next start reads them from the log");
        }
    }

    /// Returns the records that a replica holds at its high watermark. The timer files have them, too, so the frames of all others can be removed.
    /// Blocks on the disk.
    ///
    /// # Errors
    /// [`io::ErrorKind::Interrupted`] if this node does not follow in the replica's epoch any more.
    pub fn held_state_of(&self, replica: &Replica) -> io::Result<HeldState> {
        self.with_held(replica, |held, _| Ok(held))
    }

    /// Removes the schedule keys of a replica that have no held record; returns their number. Fails like [`Self::held_state_of`].
    pub(super) fn sweep_keys_of(&self, replica: &Replica) -> io::Result<usize> {
        let is_stopped = || replica.preparation.is_stopped.load(Relaxed);
        self.with_held(replica, |mut held, end| {
            held.sweep_keys(self.keys_of(replica), end, &is_stopped)
        })
    }

    /// Calls `work` with the held records of a replica and its high watermark, while no other preparation runs.
    fn with_held<T>(
        &self,
        replica: &Replica,
        work: impl FnOnce(HeldState, Offset) -> io::Result<T>,
    ) -> io::Result<T> {
        let _one = replica.preparation.prepared_to.lock();
        let end = replica.log.offsets().high_watermark;
        let mut held = None;
        if !replica.preparation.is_stopped.load(Relaxed) {
            held = self
                .prepare_timers(replica, end)
                .map_err(io::Error::other)?;
        }
        work(held.ok_or(io::ErrorKind::Interrupted)?, end)
    }

    /// Removes the segments of a replica that end at `first_kept` or before, as far as the index has their message ids.
    fn remove_segments(&self, replica: &Replica, first_kept: Offset) -> io::Result<()> {
        let mut end = first_kept;
        if has_message_ids(replica) {
            end = end.min(self.ids_covered_to(replica.key));
        }
        // The leader has applied the limits.
        let rules = RetentionRules {
            retention_ms: None,
            retention_bytes: None,
            ..replica.config.retention
        };
        replica
            .log
            .retain(&rules, self.now().0, &|| Ok(Some(end)))?;
        replica.preparation.removed_to.store(end.0, Relaxed);
        Ok(())
    }

    /// Returns the offset below which the index has the message ids of a partition.
    pub fn ids_covered_to(&self, key: PartitionKey) -> Offset {
        let mark = self.options.dedup.mark(key);
        mark.map_or(Offset(0), |mark| mark.covered_to)
    }

    /// Tells the index how long it keeps the message ids of a replica.
    pub(super) fn keep_ids_for(&self, key: PartitionKey, config: &TopicConfig) {
        let index = &self.options.dedup;
        let owner = index.mark(key).map(|mark| mark.owner);
        index.keep_for(owner, config.dedup_window_ms);
    }

    fn keys_of(&self, replica: &Replica) -> PartitionKeys<'_> {
        PartitionKeys {
            index: &self.options.keys,
            partition: replica.key,
        }
    }

    fn timers_of(&self, replica: &Replica) -> StoreOptions {
        let o = &self.options;
        let dir = o.data_dir.partition_dir(&replica.topic, replica.key.index);
        StoreOptions::new(dir.join("timers"), Arc::clone(&o.timer_disk))
    }

    /// Must be called before the log of a replica loses the units from `to` on, because the new leader lacks them. Removes the schedule keys of
    /// their records: they hide older records with the same keys. Blocks on the disk.
    pub fn forget_lost(&self, replica: &Replica, to: Offset) -> Result<(), NotForgotten> {
        if self.options.keys.is_ahead(replica.key, to)? {
            let mut prepared_to = replica.preparation.interrupt();
            *prepared_to = Offset(0);
            let (topic, partition) = (&replica.topic, replica.key.index);
            match held::roll_back_keys(
                &replica.log,
                self.timers_of(replica),
                self.keys_of(replica),
                to,
            ) {
                Ok(Some(keys)) => {
                    info!(%topic, partition, keys, "rolled back the schedule keys of uncommitted records");
                }
                Ok(None) => {
                    info!(%topic, partition, "uncommitted records had schedule keys; all keys are read from the log again");
                    self.forget_timers(replica)?;
                }
                Err(error) => {
                    warn!(%topic, partition, %error, "cannot roll back schedule keys; all of them are read from the log again");
                    self.forget_timers(replica)?;
                }
            }
        }
        Ok(())
    }

    /// Must be called before a replica gets a new log. Removes what was derived from the old one, except its message ids: their window can be
    /// longer than retention. With `drops_ids`, they are removed, too: the leader may lack their records, or may have forgotten them. Blocks on the disk.
    pub fn forget_log(&self, replica: &Replica, drops_ids: bool) -> Result<(), NotForgotten> {
        replica.preparation.stop();
        self.forget_timers(replica)?;
        if drops_ids {
            return Ok(self.forget_ids(replica.key)?);
        }
        if let Some(Slot::Following(replica)) = self.get(replica.key)
            && let Err(error) = self.save_ids(&replica, &|| false)
        {
            warn!(topic = %replica.topic, partition = replica.key.index, %error,
                "the replica loses message ids of records that the leader has removed");
        }
        Ok(())
    }

    /// Removes the schedule keys and the message ids of a partition whose log is gone.
    pub(super) fn forget_indexed(&self, partition: PartitionKey) -> Result<(), KvError> {
        self.forget_keys(partition)?;
        self.forget_ids(partition)
    }

    /// Removes the message ids of a partition from the index. Blocks on the disk.
    pub fn forget_ids(&self, partition: PartitionKey) -> Result<(), KvError> {
        let index = &self.options.dedup;
        if index.mark(partition).is_some() {
            let _one = index.running.lock();
            index.disown(partition)?;
        }
        Ok(())
    }

    fn forget_timers(&self, replica: &Replica) -> Result<(), NotForgotten> {
        let timers = self.timers_of(replica);
        if self.options.disk.exists(&timers.dir) {
            TimerStore::create(timers)?;
        }
        Ok(self.forget_keys(replica.key)?)
    }

    /// Removes the schedule keys of a partition, durably: the log may soon have other records at their offsets.
    pub(super) fn forget_keys(&self, partition: PartitionKey) -> Result<(), KvError> {
        let keys = &self.options.keys;
        if keys.is_ahead(partition, Offset(0))? {
            keys.remove_partition(partition)?;
            keys.sync()?;
        }
        Ok(())
    }
}

/// Returns whether message ids of the partition's records may count.
fn has_message_ids(replica: &Replica) -> bool {
    replica.keeps_message_ids() && replica.log.may_have_message_ids()
}
