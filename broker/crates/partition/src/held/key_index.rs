//! Which held record waits under a schedule key (`chronos-schedule-key`): the RocksDB store `index/keys`, made with the first key.
//!
//! ```text
//! key                                              value, behind its CRC32C u32
//! topic id 16 | partition i32 | schedule key       schedule id i64 | due time in its HOLD i64 | run of the process that wrote the entry u64
//!                                                  | 1 u8, only if the record is an occurrence of a schedule
//! topic id 16 | partition i32                      the highest offset of a record or a frame that was written i64
//! 16 zeros | number of a write u64                 nothing; see `sync_count.rs`
//! topic id 16 | -1 - partition i32                 the release of the zone data with which all schedules were compared
//! ```
//! The index is derived: its readers check an entry against the timers and the HOLD. Entries that a crash lost are read from the log again,
//! because a checkpoint of timers is written only when the index is durable up to it. After a power loss the index can have records that the
//! log lost. These hide older ones of their keys, so all keys of the partition are read from the log again then. The highest offset shows that.

mod open;
mod sync_count;
#[cfg(test)]
mod tests;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use bytes::{Buf, BufMut, Bytes};
use common::units::{DueTime, Offset, PartitionKey, ScheduleId, TopicId};
use kafka_compat::record_headers::{REPEAT_STATE, SCHEDULE_KEY};
use parking_lot::Mutex;
use storage::{
    frame::{CancelTarget, CommandsFrame, HoldFrame},
    kv::{Kv, KvError, Writes},
};
use tracing::error;

use self::{open::open_store, sync_count::SyncCount};
use super::error::RecoveryError;

/// An index with fewer than twice this many keys is never swept.
const SWEEP_LEAST: u64 = 5_000;
/// Keys that are read at once.
const KEYS_PER_READ: usize = 10_000;
/// The key of the entry with the last id of a partition: no record has an empty schedule key.
const LAST_ID: &[u8] = b"";
/// The position of the schedule key in an entry's name, after the topic id and the partition.
const KEY_AT: usize = 20;

/// The keys of all partitions.
#[derive(Debug)]
pub struct KeyIndex {
    path: PathBuf,
    /// Shows whether the index has lost writes that it had synced; `None` for an index outside a data folder.
    syncs: Option<SyncCount>,
    store: Mutex<Option<Arc<Kv>>>,
    run: u64,
    /// The approximate number of keys after the last sweep.
    left_by_sweep: AtomicU64,
    is_damaged: AtomicBool,
    has_failed_write: AtomicBool,
}

/// The entry of a schedule key in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keyed {
    /// The newest record with the key.
    pub id: ScheduleId,
    /// The due time of that record in its HOLD.
    pub due: DueTime,
    /// Whether this process wrote the entry.
    pub is_of_this_run: bool,
    /// Whether the record is an occurrence of a schedule.
    pub repeats: bool,
}

/// A record that has become the newest one of its schedule key.
#[derive(Clone, Debug)]
pub(crate) struct NewKey {
    pub(super) key: Bytes,
    pub(super) id: ScheduleId,
    pub(super) due: DueTime,
    pub(super) repeats: bool,
    /// The offset of the frame that gives the record its key. It lies behind the id after a commit, or if the record was copied forward.
    pub(super) frame: Offset,
}

impl KeyIndex {
    /// Writes to the store. The next sync counts it.
    fn write(&self, store: &Kv, writes: Writes) -> Result<(), KvError> {
        let written = match &self.syncs {
            Some(syncs) => syncs.write(store, writes),
            None => store.write_lazily(writes),
        };
        self.has_failed_write
            .store(written.is_err(), Ordering::Relaxed);
        self.checked(written)
    }

    /// Returns why the index refuses writes. After a failed write, an empty one finds out whether the store has recovered. Blocks on the disk.
    pub fn write_error(&self) -> Option<KvError> {
        if !self.has_failed_write.load(Ordering::Relaxed) {
            return None;
        }
        self.make_and_write(Writes::default()).err()
    }

    /// Writes to the store, and creates it first if there is none.
    fn make_and_write(&self, writes: Writes) -> Result<(), KvError> {
        let note_failure = |_: &KvError| self.has_failed_write.store(true, Ordering::Relaxed);
        self.write(&*self.made().inspect_err(note_failure)?, writes)
    }

    /// Lets the next start build the index again if a result shows damage.
    fn checked<T>(&self, result: Result<T, KvError>) -> Result<T, KvError> {
        if let (Err(error), Some(syncs)) = (&result, &self.syncs)
            && error.is_damage()
            && !self.is_damaged()
        {
            error!(%error, "an index is damaged");
            syncs.spoil()?;
            self.is_damaged.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Returns whether a call has met damage. The next start builds the index again.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    fn existing(&self) -> Option<Arc<Kv>> {
        self.store.lock().clone()
    }

    fn made(&self) -> Result<Arc<Kv>, KvError> {
        let mut store = self.store.lock();
        if let Some(store) = &*store {
            return Ok(Arc::clone(store));
        }
        let made = open_store(&self.path)?;
        self.syncs.iter().try_for_each(|syncs| syncs.begin(&made))?;
        *store = Some(Arc::clone(&made));
        Ok(made)
    }

    /// Returns the newest record with a schedule key.
    pub fn get(&self, partition: PartitionKey, key: &[u8]) -> Result<Option<Keyed>, KvError> {
        let Some(store) = self.existing() else {
            return Ok(None);
        };
        let value = self.checked(store.get(&entry(partition, key)))?;
        Ok(value.and_then(|value| self.decode(&value)))
    }

    /// Returns the newest records of those schedule keys that have one, sorted by key.
    pub(super) fn get_all<'a>(
        &self,
        partition: PartitionKey,
        keys: &'a [Bytes],
    ) -> Result<Vec<(Keyed, &'a Bytes)>, KvError> {
        let Some(store) = self.existing() else {
            return Ok(Vec::new());
        };
        let mut keys: Vec<_> = keys.iter().collect();
        keys.sort_unstable();
        let names: Vec<_> = keys.iter().map(|key| entry(partition, key)).collect();
        let values = self
            .checked(store.get_sorted(&names))?
            .into_iter()
            .zip(keys);
        Ok(values
            .filter_map(|(value, key)| Some((self.decode(&value?)?, key)))
            .collect())
    }

    fn decode(&self, mut value: &[u8]) -> Option<Keyed> {
        (value.len() >= 24).then(|| Keyed {
            id: ScheduleId(value.get_i64()),
            due: DueTime(value.get_i64()),
            is_of_this_run: value.get_u64() == self.run,
            repeats: value == [1],
        })
    }

    /// Notes that these records are the newest ones with their schedule keys.
    pub(super) fn put<'a>(
        &self,
        partition: PartitionKey,
        keyed: impl IntoIterator<Item = &'a NewKey>,
    ) -> Result<(), KvError> {
        let mut keyed: Vec<_> = keyed.into_iter().collect();
        // Most appends have no schedule keys. They need neither a store nor a write.
        if keyed.is_empty() {
            return Ok(());
        }
        // The sort is stable, because the later record of a key counts.
        keyed.sort_by_key(|new| &new.key);
        let mut writes = Writes::default();
        // Recovery writes older records again, while the index can have newer ones.
        let mut last = self.last_id(partition)?.unwrap_or(ScheduleId(0));
        let mut value = Vec::new();
        for NewKey {
            key,
            id,
            due,
            repeats,
            frame,
        } in keyed
        {
            value.clear();
            value.put_i64(id.0);
            value.put_i64(due.0);
            value.put_u64(self.run);
            value.extend(repeats.then_some(1));
            writes.put(&entry(partition, key), &value);
            last = last.max(*id).max(ScheduleId(frame.0));
        }
        writes.put(&entry(partition, LAST_ID), &last.0.to_be_bytes());
        self.make_and_write(writes)
    }

    fn last_id(&self, partition: PartitionKey) -> Result<Option<ScheduleId>, KvError> {
        let Some(store) = self.existing() else {
            return Ok(None);
        };
        let last = self.checked(store.get(&entry(partition, LAST_ID)))?;
        Ok(last.and_then(|id| Some(ScheduleId(i64::from_be_bytes(*id.first_chunk()?)))))
    }

    /// Returns whether the index has records of a partition that its log lost.
    pub fn is_ahead(&self, partition: PartitionKey, log_end: Offset) -> Result<bool, KvError> {
        let last = self.last_id(partition)?;
        Ok(last.is_some_and(|last| last.0 >= log_end.0))
    }

    /// Removes the records that a partition's log lost.
    pub fn remove_lost(&self, partition: PartitionKey, log_end: Offset) -> Result<(), KvError> {
        let mut after = None;
        loop {
            let mut keys = self.list(partition, after.as_ref(), KEYS_PER_READ)?;
            let Some((last, _)) = keys.last() else {
                return Ok(());
            };
            after = Some(last.clone());
            keys.retain(|(_, id)| id.0 >= log_end.0);
            self.remove(partition, &keys)?;
        }
    }

    /// Removes keys whatever their records are.
    pub(super) fn remove_all<'a>(
        &self,
        partition: PartitionKey,
        keys: impl Iterator<Item = &'a Bytes>,
    ) -> Result<(), KvError> {
        let mut writes = Writes::default();
        keys.for_each(|key| writes.delete(&entry(partition, key)));
        self.make_and_write(writes)
    }

    /// Notes that the index has no record of a partition at or behind `log_end`.
    pub fn end_at(&self, partition: PartitionKey, log_end: Offset) -> Result<(), KvError> {
        let mut writes = Writes::default();
        let last = log_end.0 - 1;
        writes.put(&entry(partition, LAST_ID), &last.to_be_bytes());
        self.make_and_write(writes)
    }

    /// Removes the keys of records that are not held any more. A key with a newer record stays.
    pub fn remove(
        &self,
        partition: PartitionKey,
        settled: &[(Bytes, ScheduleId)],
    ) -> Result<(), KvError> {
        let Some(store) = self.existing() else {
            return Ok(());
        };
        let mut writes = Writes::default();
        let mut is_empty = true;
        for (key, id) in settled {
            if self.get(partition, key)?.is_some_and(|k| k.id == *id) {
                writes.delete(&entry(partition, key));
                is_empty = false;
            }
        }
        if is_empty {
            return Ok(());
        }
        self.write(&store, writes)
    }

    /// Returns up to `max` keys of a partition that follow `after`, sorted, each with the id of its newest record.
    pub fn list(
        &self,
        partition: PartitionKey,
        after: Option<&Bytes>,
        max: usize,
    ) -> Result<Vec<(Bytes, ScheduleId)>, KvError> {
        let from = [after.map_or(LAST_ID, |key| key), &[0]].concat();
        let entries = self.entries(partition, &from, max)?.into_iter();
        Ok(entries.map(|(key, keyed)| (key, keyed.id)).collect())
    }

    /// Returns up to `max` keys of a partition from `from` on, sorted.
    pub(super) fn entries(
        &self,
        partition: PartitionKey,
        from: &[u8],
        max: usize,
    ) -> Result<Vec<(Bytes, Keyed)>, KvError> {
        let Some(store) = self.existing() else {
            return Ok(Vec::new());
        };
        // The empty key has the last id.
        let from = entry(partition, from.max(&[0]));
        let to = PartitionKey {
            index: partition.index.saturating_add(1),
            ..partition
        };
        let found = self
            .checked(store.scan_some(&from, &entry(to, b""), max))?
            .into_iter();
        let keyed = found.filter_map(|(mut name, value)| {
            let key = name.split_off(KEY_AT.min(name.len()));
            Some((key.into(), self.decode(&value)?))
        });
        Ok(keyed.collect())
    }

    /// Returns whether a partition has keys, and its schedules were not compared with this release of the zone data.
    pub(super) fn may_have_other_zones(
        &self,
        partition: PartitionKey,
        version: &str,
    ) -> Result<bool, KvError> {
        if self.last_id(partition)?.is_none() {
            return Ok(false);
        }
        let compared = self.checked(self.made()?.get(&zones_entry(partition)))?;
        Ok(compared.as_deref() != Some(version.as_bytes()))
    }

    /// Notes that the schedules of a partition were compared with this release of the zone data.
    pub(super) fn note_zones(&self, partition: PartitionKey, version: &str) -> Result<(), KvError> {
        let mut writes = Writes::default();
        writes.put(&zones_entry(partition), version.as_bytes());
        self.make_and_write(writes)
    }

    /// Returns whether the index probably has so many keys without a held record that a sweep is worthwhile. `pending` is the number of all
    /// held records.
    pub fn needs_sweep(&self, pending: u64) -> bool {
        let keys = self.existing().map_or(0, |store| store.count());
        let left = self.left_by_sweep.load(Ordering::Relaxed);
        keys > 2 * pending.max(left).max(SWEEP_LEAST)
    }

    /// Notes that the keys of all partitions were swept.
    pub fn finish_sweep(&self) {
        let keys = self.existing().map_or(0, |store| store.count());
        self.left_by_sweep.store(keys, Ordering::Relaxed);
    }

    /// Rewrites the files of the index without the removed keys, if the disk `has_space` for so many bytes. Blocks on the disk.
    pub fn erase_removed(&self, has_space: impl FnOnce(u64) -> bool) {
        if let Some(store) = self.existing().filter(|store| has_space(store.bytes())) {
            store.compact();
        }
    }

    /// Removes all keys of a partition, and its last id.
    pub fn remove_partition(&self, partition: PartitionKey) -> Result<(), KvError> {
        let index = partition.index + 1;
        let next = PartitionKey { index, ..partition };
        self.remove_range(&entry(partition, b""), &entry(next, b""))
    }

    /// Removes the keys of a deleted topic.
    pub fn remove_topic(&self, topic: TopicId) -> Result<(), KvError> {
        let from = topic.as_bytes().to_vec();
        let mut to = from.clone();
        // This name sorts behind all partitions of the topic.
        to.extend_from_slice(&[0xff; 5]);
        self.remove_range(&from, &to)
    }

    fn remove_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError> {
        let Some(store) = self.existing() else {
            return Ok(());
        };
        let mut writes = Writes::default();
        writes.delete_range(from, to);
        self.write(&store, writes)
    }

    /// Makes all entries durable.
    pub fn sync(&self) -> Result<(), KvError> {
        match (self.existing(), &self.syncs) {
            (Some(store), Some(syncs)) => self.checked(syncs.sync(&store)),
            (Some(store), None) => store.sync(),
            (None, _) => Ok(()),
        }
    }
}

/// The schedule keys of one partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionKeys<'a> {
    /// The keys of all partitions.
    pub index: &'a KeyIndex,
    /// The partition.
    pub partition: PartitionKey,
}

impl NewKey {
    /// Returns the records of a HOLD frame that have schedule keys.
    pub(super) fn all_in(hold: &HoldFrame) -> Result<Vec<Self>, RecoveryError> {
        let mut keyed = Vec::new();
        for (entry, record) in hold.entries.iter().zip(hold.records()) {
            let record = record.map_err(|e| RecoveryError::Frame(hold.base_offset, e))?;
            if let Some(Some(key)) = record.last_header(SCHEDULE_KEY) {
                keyed.push(Self {
                    key: key.clone(),
                    id: entry.id,
                    due: entry.due,
                    repeats: record.last_header(REPEAT_STATE).is_some(),
                    frame: hold.base_offset,
                });
            }
        }
        Ok(keyed)
    }

    /// Returns the records that get their keys from the settled commands at the offset `frame`.
    pub(crate) fn all_settled(commands: &CommandsFrame, frame: Offset) -> Vec<Self> {
        let keyed = commands.entries.iter().filter_map(|(target, command)| {
            let CancelTarget::Key(key) = target else {
                return None;
            };
            let (id, due) = command.held_successor()?;
            Some(Self {
                key: key.clone(),
                id,
                due,
                repeats: command.repeats(),
                frame,
            })
        });
        keyed.collect()
    }
}

fn entry(partition: PartitionKey, key: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(KEY_AT + key.len() + 1);
    entry.extend_from_slice(partition.topic.as_bytes());
    entry.put_i32(partition.index);
    entry.extend_from_slice(key);
    entry
}

fn zones_entry(partition: PartitionKey) -> Vec<u8> {
    let index = -1 - partition.index;
    entry(PartitionKey { index, ..partition }, b"")
}
