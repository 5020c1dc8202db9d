//! Replaces damaged logs by empty ones, when the metadata says so. [`replication::repair`] has the rules.
//!
//! ```text
//! partitions/.damaged/<topic id>.<index>/    the folder of a damaged replica, until its new log is in sync
//! partitions/.damaged/<topic id>.<index>.kept-<time>/    the same, if the partition has lost records meanwhile; only an operator removes it
//! ```

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use common::{Retry, units::PartitionKey};
use metadata::{Image, PartitionState, Topic};
use replication::repair::Condition;
use storage::{checkpoint, disk::read_all, journal, kv::KvError, log::Log};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Registry, Slot};
use crate::Replica;

/// The name of the folder that has the damaged ones.
pub(super) const FOLDER: &str = ".damaged";
/// The file in such a folder that has the leader epoch in which it was replaced.
const EPOCH_FILE: &str = "replaced-in-epoch";
/// The file in such a folder which says that its log has differed from the leader's.
const DIVERGED_FILE: &str = "diverged";

const FOUND_EARLIER: &str = "the node has logged the cause earlier";

/// The pauses between copies that the disk damages, too. Each copy begins a new leader epoch.
const PAUSES: Retry = Retry::doubling(Duration::from_secs(1), Duration::from_secs(30));

/// Repairs within this time of the first one count as one failure of the disk.
const FAILURE_MS: i64 = 600_000;
/// A disk that fails so often within [`FAILING_WITHIN_MS`] should be replaced.
const FAILURES_MAX: usize = 3;
const FAILING_WITHIN_MS: i64 = 7 * 24 * 3_600_000;

/// The repairs of this node.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    under_way: BTreeMap<PartitionKey, Repair>,
    /// The wall times of the disk's last failures.
    failures: VecDeque<i64>,
}

#[derive(Debug)]
struct Repair {
    why: Arc<str>,
    /// Whether this process has replaced the log, and the metadata still marks the replica as damaged.
    is_replaced: bool,
    /// The leader epoch in which the log was replaced, if that is known.
    epoch: Option<i32>,
    /// The earliest time of another copy, and the pauses after that.
    next: (Instant, Retry),
}

impl Repairs {
    fn note_failure(&mut self, now_ms: i64) {
        if self
            .failures
            .back()
            .is_none_or(|last| now_ms - last >= FAILURE_MS)
        {
            self.failures.push_back(now_ms);
        }
        if self.failures.len() > FAILURES_MAX {
            self.failures.pop_front();
        }
    }

    fn keeps_failing(&self, now_ms: i64) -> bool {
        let recent = self
            .failures
            .iter()
            .filter(|at| now_ms - **at < FAILING_WITHIN_MS);
        recent.count() >= FAILURES_MAX
    }
}

impl Slot {
    /// Returns the log, if it is open.
    pub fn log(&self) -> Option<&Arc<Log>> {
        match self {
            Self::Online(partition) => Some(partition.log()),
            Self::Following(replica) => Some(&replica.log),
            Self::Offline { .. } => None,
        }
    }

    /// Returns what is damaged in the replica, if anything is known to be. After a failed sync, nobody knows what the disk has.
    pub fn damage(&self) -> Option<String> {
        if let Self::Offline {
            why, is_damaged, ..
        } = self
        {
            return is_damaged.then(|| why.to_string());
        }
        let log = self.log()?;
        if log.offsets().poisoned {
            return log.is_poisoned();
        }
        let damage = log.first_damage()?;
        Some(format!(
            "offsets {} to {}: {}",
            damage.first, damage.last, damage.why
        ))
    }
}

impl Registry {
    /// Returns the replicas that are damaged, and those whose log was just replaced.
    pub fn conditions(&self) -> BTreeMap<PartitionKey, Condition> {
        let mut all = BTreeMap::new();
        let repairs = self.repairs.lock();
        let replaced = repairs.under_way.iter().filter(|(_, r)| r.is_replaced);
        all.extend(replaced.map(|(key, _)| (*key, Condition::Replaced)));
        drop(repairs);
        let slots = self.slots.read();
        let damaged = slots.iter().filter(|(_, slot)| slot.damage().is_some());
        all.extend(damaged.map(|(key, _)| (*key, Condition::Damaged)));
        all
    }

    /// Returns the replicas that are copied again, each with its damage.
    pub fn repairs(&self) -> Vec<(PartitionKey, Arc<str>)> {
        let repairs = self.repairs.lock();
        let all = repairs.under_way.iter();
        all.map(|(key, repair)| (*key, Arc::clone(&repair.why)))
            .collect()
    }

    /// Returns whether the disk has damaged logs again and again since this process started.
    pub fn keeps_failing(&self) -> bool {
        self.repairs.lock().keeps_failing(self.now().0)
    }

    /// Returns whether an index of the node is damaged. Only a start builds it again.
    pub fn has_damaged_index(&self) -> bool {
        self.options.keys.is_damaged() || self.options.dedup.is_damaged()
    }

    /// Returns why the index of schedule keys refuses writes. Blocks on the disk.
    pub fn key_index_error(&self) -> Option<KvError> {
        self.options.keys.write_error()
    }

    /// Returns whether a start has given up a damaged journal, so that any log may lack its end.
    pub fn has_lost_journal(&self) -> bool {
        journal::damaged::exists(&*self.options.disk, self.options.data_dir.path())
    }

    /// Removes a damaged journal, when no log can lack its records any more.
    pub fn forget_lost_journal(&self) -> io::Result<()> {
        journal::damaged::remove(&*self.options.disk, self.options.data_dir.path())
    }

    /// Counts a replica as damaged whose committed records differ from the leader's. Its old files are kept, since they may be the right ones. Blocks on the disk.
    pub fn reject_diverged(&self, replica: &Replica) -> io::Result<()> {
        if !replica.log.offsets().poisoned {
            let dir = self
                .options
                .data_dir
                .partition_dir(&replica.topic, replica.key.index);
            checkpoint::replace(&*self.options.disk, &dir.join(DIVERGED_FILE), &[])?;
            replica
                .log
                .reject("the log differs from the leader's below the high watermark");
        }
        Ok(())
    }

    /// Closes a damaged replica and moves its folder aside, unless that is done, or the last copy has only just begun. The caller then opens a new log.
    pub(super) fn replace(
        &self,
        topic: &Topic,
        key: PartitionKey,
        epoch: i32,
    ) -> anyhow::Result<()> {
        let damage = self.get(key).and_then(|slot| slot.damage());
        let is_replaced =
            |repairs: &Repairs| repairs.under_way.get(&key).is_some_and(|r| r.is_replaced);
        if damage.is_none() && is_replaced(&self.repairs.lock()) {
            return Ok(());
        }
        let now = Instant::now();
        let next = self.repairs.lock().under_way.get(&key).map(|r| r.next);
        let (not_before, mut pauses) = next.unwrap_or((now, PAUSES));
        if now < not_before {
            return Ok(());
        }
        let why: Arc<str> = damage.as_deref().unwrap_or(FOUND_EARLIER).into();
        self.close_partition(key);
        let (o, aside) = (&self.options, self.aside(key));
        let dir = o.data_dir.partition_dir(&topic.name, key.index);
        if o.disk.exists(&dir) && o.disk.exists(&aside) {
            // This log is only a part of a copy.
            self.deleted.take(&dir)?;
        } else if o.disk.exists(&dir) {
            o.disk.create_dir_all(&self.damaged_folder())?;
            // Without this note, a restart keeps the old files after any earlier unclean election.
            let _full_or_failing = checkpoint::replace(
                &*o.disk,
                &dir.join(EPOCH_FILE),
                epoch.to_string().as_bytes(),
            );
            o.disk.rename(&dir, &aside)?;
            o.disk.sync_dir(&self.damaged_folder())?;
            o.disk.sync_dir(&o.data_dir.partitions_dir())?;
        }
        self.forget_indexed(key)?;
        warn!(topic = topic.name, partition = key.index, why = &*why, folder = %aside.display(),
            "a damaged replica is copied again; its old files stay until it is in sync");
        let mut repairs = self.repairs.lock();
        let repair = Repair {
            why,
            is_replaced: true,
            epoch: Some(epoch),
            next: (now + pauses.next_pause(), pauses),
        };
        repairs.under_way.insert(key, repair);
        repairs.note_failure(self.now().0);
        o.metrics.count_repair();
        Ok(())
    }

    /// Continues the repairs of an earlier run. Called once at start.
    pub(super) fn find_repairs(&self) {
        let names = self.options.disk.list(&self.damaged_folder());
        let keys = names.into_iter().flatten().filter_map(|(name, _)| {
            let (topic, index) = name.split_once('.')?;
            let (topic, index) = topic.parse().ok().zip(index.parse().ok())?;
            Some(PartitionKey { topic, index })
        });
        let epoch = |key| {
            let bytes = read_all(&*self.options.disk, &self.aside(key).join(EPOCH_FILE));
            str::from_utf8(&bytes.ok()?).ok()?.parse().ok()
        };
        let repair = |key| Repair {
            why: FOUND_EARLIER.into(),
            is_replaced: false,
            epoch: epoch(key),
            next: (Instant::now(), PAUSES),
        };
        self.repairs
            .lock()
            .under_way
            .extend(keys.map(|key| (key, repair(key))));
    }

    /// Ends the repairs of replicas that are in sync again, or are gone.
    pub(super) fn finish_repairs(&self, image: &Image) {
        let node = self.options.node_id;
        for (key, _) in self.repairs() {
            let state = image.partition((key.topic, key.index));
            let state = state.filter(|state| state.replicas.contains(&node));
            let is_over = state.is_none_or(|state| state.is_intact(node));
            if let Err(error) = self.release_old_files(image, key, state, is_over) {
                warn!(folder = %self.aside(key).display(), %error, "the files of a damaged replica cannot be removed");
            }
            let mut repairs = self.repairs.lock();
            if is_over {
                repairs.under_way.remove(&key);
                if let Some(topic) = image.topic_by_id(key.topic).filter(|_| state.is_some()) {
                    info!(
                        topic = topic.name,
                        partition = key.index,
                        "a damaged replica is repaired"
                    );
                }
            } else if let Some(repair) = repairs.under_way.get_mut(&key) {
                repair.is_replaced &= state.is_some_and(|state| state.damaged.contains(&node));
            }
        }
        let under_way = self.repairs.lock().under_way.len();
        self.options.metrics.set_repairs(under_way);
    }

    /// Removes the old files of a repair that is over; on a full disk, as soon as two other replicas are intact. After a divergence, an unclean election or a
    /// recovery they may have the last copy of records, and are kept.
    fn release_old_files(
        &self,
        image: &Image,
        key: PartitionKey,
        state: Option<&PartitionState>,
        is_over: bool,
    ) -> io::Result<()> {
        let (disk, aside) = (&self.options.disk, self.aside(key));
        if !disk.exists(&aside) {
            return Ok(());
        }
        let epoch = self
            .repairs
            .lock()
            .under_way
            .get(&key)
            .and_then(|r| r.epoch);
        if state.is_some_and(|state| {
            state.survivor.is_some()
                || state.unclean_epoch >= epoch.or(Some(0))
                || disk.exists(&aside.join(DIVERGED_FILE))
        }) {
            let kept = aside.with_added_extension(format!("kept-{}", self.now()));
            warn!(folder = %kept.display(), "the partition may have lost records that the old files of a damaged replica have; remove them when you do not need them");
            return disk.rename(&aside, &kept);
        }
        let has_copies = |state: &PartitionState| {
            let intact = image.live_isr(state).into_iter();
            intact.filter(|other| state.is_intact(*other)).count() >= 2
        };
        if is_over || state.is_some_and(has_copies) && self.lacks_space(self.now()) {
            self.deleted.take(&aside)?;
        }
        Ok(())
    }

    fn damaged_folder(&self) -> PathBuf {
        self.options.data_dir.partitions_dir().join(FOLDER)
    }

    fn aside(&self, key: PartitionKey) -> PathBuf {
        self.damaged_folder()
            .join(format!("{}.{}", key.topic, key.index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_keeps_failing_after_three_separate_failures_within_a_week() {
        let mut repairs = Repairs::default();
        for now_ms in [0, 1, 2, FAILURE_MS] {
            repairs.note_failure(now_ms);
        }
        assert!(!repairs.keeps_failing(FAILURE_MS));
        repairs.note_failure(2 * FAILURE_MS);
        assert!(repairs.keeps_failing(2 * FAILURE_MS));
        assert!(!repairs.keeps_failing(FAILING_WITHIN_MS));
    }
}
