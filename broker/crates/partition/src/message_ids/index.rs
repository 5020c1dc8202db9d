//! The message ids of all partitions of a node: the RocksDB store `index/message-ids`, and the filter in front of it.
//!
//! An owner is a number that stands for a partition. An id is stored as a hash with a secret key. An entry is the record that has the id.
//! ```text
//! key                                              value
//! owner u32 | hash of the id 16                    offset i64 (-1: the id was forgotten) | time of acceptance i64
//! 0 u32 | "p" | topic id 16 | partition i32        owner u32 | covered to i64: the store has all ids of records below this offset
//!                                                  | time of the last change i64 | time of the first id i64
//!                                                  | key of the hash 16, only if the ids were copied from another node
//! 0 u32 | "key"                                    key of the hash 16
//! 0 u32 | "next"                                   next owner u64 | name of the last run that has ids 16
//! 0 u32 | "unused"                                 owner u32 whose entries belong to no partition, or nothing
//! ```

mod copy;
mod loss;
mod mark;
mod upkeep;

use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use common::{blocking, units::PartitionKey};
use kafka_compat::message_ids::{MessageId, MessageIdHash};
use parking_lot::{Mutex, RwLock};
use scheduler::Clock;
use storage::kv::{
    KvError,
    runs::{Owner, Run, Runs},
};
use telemetry::{IndexStats, Metrics};
use tokio::sync::Notify;
use tracing::{info, warn};
use uuid::Uuid;

pub(crate) use self::copy::IncomingIds;
pub use self::{
    copy::{IdPage, PageRequest},
    mark::Mark,
};
use self::{
    loss::UnreportedLosses,
    mark::{PARTITION, mark_name, partition_of},
};
use super::{
    filter::Filter,
    saved_filter::{RunName, SavedFilter},
    state::{Leaving, Stored},
    taken::Taken,
};
use crate::background::pace;

/// When this many ids are in memory (4 MB or more), they are written to the index.
pub(super) const IDS_IN_MEMORY: u64 = 128 * 1024;
/// The most ids in memory. They can become so many if the index cannot be written, for example because its disk is full. Further records
/// with message ids are refused.
pub const IDS_IN_MEMORY_MAX: u64 = 2 * 1024 * 1024;
/// The most ids of open transactions in memory, of all partitions together.
pub const OPEN_IDS_MAX: u64 = 1024 * 1024;
/// The name of the mark that has the key of the hash.
const KEY: &[u8] = b"key";
/// The name of the mark that has the number of the next owner, and behind it the name of the last run with ids. Both are in one mark, since
/// releases that do not know run names write this mark with each run, too. After such a run, the mark has no name, and the saved filter is
/// not used.
const NEXT: &[u8] = b"next";

/// The message ids of all partitions. Their memory is limited, however many there are.
#[derive(Debug)]
pub struct MessageIdIndex {
    path: PathBuf,
    hash: MessageIdHash,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// Whether a start has found that the store was lost.
    pub(crate) loss: UnreportedLosses,
    /// Created with the first run.
    store: RwLock<Option<Arc<Runs>>>,
    filter: Filter,
    saved_filter: Mutex<SavedFilter>,
    /// A new filter that is being filled. It gets the ids of runs, too.
    filling: Mutex<Option<Arc<Filter>>>,
    /// Locked while the saved filter is read. Partitions that are being opened may need it, and so may the upkeep task.
    reading: Mutex<()>,
    /// Whether the filter has all ids of the store. Only then can lookups use it.
    filter_is_whole: AtomicBool,
    partitions: Mutex<BTreeMap<PartitionKey, Mark>>,
    windows: Windows,
    next_owner: AtomicU64,
    /// The number of ids in memory, of all partitions.
    in_memory: AtomicU64,
    /// The number of those ids that belong to open transactions.
    open: AtomicU64,
    /// Notified when many ids are in memory.
    pub crowded: Notify,
    /// Locked while a run is written to the store: there can be only one at a time.
    pub running: Mutex<()>,
}

/// How long the ids of each owner are kept, in milliseconds. RocksDB drops older ids when it merges files.
type Windows = Arc<RwLock<HashMap<Owner, i64>>>;

impl MessageIdIndex {
    /// Opens the index in the folder of a node. If there is none, it is created with the first run. A damaged index is deleted, and
    /// built again from the logs.
    pub fn open(
        folder: &Path,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
    ) -> Result<Self, KvError> {
        let path = &folder.join("index/message-ids");
        let windows = Windows::default();
        let filter = path.with_extension("filter");
        let opened = path
            .join("CURRENT")
            .exists()
            .then(|| open_store(path, &windows, &clock).and_then(Opened::read));
        let opened = match opened.transpose() {
            Err(error) if !error.lacks_resources() => {
                warn!(%error, "the index of message ids cannot be read: it is made anew from the logs");
                None
            }
            opened => opened?,
        };
        let loss = UnreportedLosses::find(folder, path, opened.is_some(), clock.wall().0)?;
        let opened = opened.unwrap_or_else(Opened::nothing);
        let is_empty = opened.store.is_none();
        let saved = SavedFilter::open(filter, opened.key, opened.last_run);
        let index = Self {
            path: path.clone(),
            hash: MessageIdHash { key: opened.key },
            clock,
            metrics,
            loss,
            store: RwLock::new(opened.store),
            filter: Filter::default(),
            saved_filter: Mutex::new(saved),
            filling: Mutex::default(),
            reading: Mutex::new(()),
            filter_is_whole: AtomicBool::new(is_empty),
            partitions: Mutex::new(opened.partitions),
            windows,
            next_owner: AtomicU64::new(opened.next_owner),
            in_memory: AtomicU64::new(0),
            open: AtomicU64::new(0),
            crowded: Notify::new(),
            running: Mutex::new(()),
        };
        index.try_remove_unused();
        Ok(index)
    }

    /// Returns the hash function for the message ids of a partition. It does not change while this node leads.
    pub fn hash(&self, partition: PartitionKey) -> MessageIdHash {
        self.mark(partition)
            .and_then(|mark| mark.hash)
            .unwrap_or(self.hash)
    }

    /// Returns how much of a partition's log the index covers; `None` if it never had ids of the partition.
    pub fn mark(&self, partition: PartitionKey) -> Option<Mark> {
        self.partitions.lock().get(&partition).copied()
    }

    /// Removes all ids of a partition from the index, durably. This is needed if the index has ids of records that the log does not have.
    pub fn disown(&self, partition: PartitionKey) -> Result<(), KvError> {
        self.remove_partition(partition, Runs::sync)
    }

    /// Removes the ids of a partition from the store, calls `finish`, and removes its mark from memory.
    fn remove_partition(
        &self,
        partition: PartitionKey,
        finish: fn(&Runs) -> Result<(), KvError>,
    ) -> Result<(), KvError> {
        let Some(mark) = self.mark(partition) else {
            return Ok(());
        };
        // If this fails, the next attempt must still find the mark.
        if let Some(store) = &*self.store.read() {
            store.remove_owner(mark.owner, &[mark_name(partition)])?;
            finish(store)?;
        }
        self.partitions.lock().remove(&partition);
        self.windows.write().remove(&mark.owner);
        Ok(())
    }

    /// Removes the ids of a deleted topic.
    pub fn remove_topic(&self, topic: common::units::TopicId) -> Result<(), KvError> {
        // A run that is being written could add ids of the topic again.
        let _one = self.running.lock();
        let of_topic: Vec<PartitionKey> = {
            let partitions = self.partitions.lock();
            let keys = partitions.keys();
            keys.filter(|key| key.topic == topic).copied().collect()
        };
        // No sync is needed, because the id of a topic never returns.
        of_topic
            .into_iter()
            .try_for_each(|key| self.remove_partition(key, |_| Ok(())))
    }

    /// Sets how long the ids of an owner are kept.
    pub fn keep_for(&self, owner: Option<Owner>, window_ms: i64) {
        if let Some(owner) = owner {
            self.windows.write().insert(owner, window_ms);
        }
    }

    /// Looks up the records of these ids in the index. The result has the given generation. May read from the disk.
    pub fn stored(
        &self,
        owner: Option<Owner>,
        ids: &[(i32, MessageId)],
        generation: u64,
    ) -> Result<Stored, KvError> {
        let nothing = Stored {
            taken: Vec::new(),
            generation,
        };
        let (Some(owner), Some(store)) = (owner, self.store.read().clone()) else {
            return Ok(nothing);
        };
        let places = if self.filter_is_whole.load(Relaxed) {
            let mixed = ids.iter().map(|(_, id)| mixed(owner, *id));
            self.filter.may_have_of(mixed)
        } else {
            (0..ids.len()).collect()
        };
        if places.is_empty() {
            return Ok(nothing);
        }
        let started = pace::now();
        let mut asked: Vec<(MessageId, usize)> = places
            .iter()
            .filter_map(|at| Some((ids.get(*at)?.1, *at)))
            .collect();
        asked.sort_unstable();
        let names: Vec<MessageId> = asked.iter().map(|(id, _)| *id).collect();
        let values = blocking::run_in_place(|| store.get_many(owner, &names))?;
        let mut taken = vec![None; ids.len()];
        for ((_, at), value) in asked.iter().zip(values) {
            if let (Some(slot), Some(value)) = (taken.get_mut(*at), value) {
                *slot = Some(Taken::from_value(&value));
            }
        }
        self.metrics.dedup().looked_up(started.elapsed());
        Ok(Stored { taken, generation })
    }

    /// Returns whether the record of one of an owner's ids `fits`. Blocks on the disk.
    pub fn has_any(
        &self,
        owner: Option<Owner>,
        fits: impl Fn(&Taken) -> bool,
    ) -> Result<bool, KvError> {
        let (Some(owner), Some(store)) = (owner, self.store.read().clone()) else {
            return Ok(false);
        };
        let mut found = false;
        store.for_each_from(owner, 0, &mut |of, _, value| {
            found = of == owner && fits(&Taken::from_value(value));
            of == owner && !found
        })?;
        Ok(found)
    }

    /// Returns an error if so many more ids cannot be kept in memory.
    pub fn has_space(&self, ids: usize, of_transaction: bool) -> Result<(), Crowded> {
        let more = ids as u64;
        if self.in_memory.load(Relaxed) + more > IDS_IN_MEMORY_MAX {
            return Err(Crowded::Memory);
        }
        if of_transaction && self.open.load(Relaxed) + more > OPEN_IDS_MAX {
            return Err(Crowded::Open);
        }
        Ok(())
    }

    /// Updates the counts of ids in memory after those of a partition changed. `before` and `after` each have the number of its ids, and of
    /// those in open transactions.
    pub fn count(&self, before: (usize, usize), after: (usize, usize)) {
        let moved = |counter: &AtomicU64, before: usize, after: usize| {
            let (before, after) = (before as u64, after as u64);
            counter.fetch_add(after.wrapping_sub(before), Relaxed);
        };
        moved(&self.open, before.1, after.1);
        moved(&self.in_memory, before.0, after.0);
        if self.is_crowded() {
            self.crowded.notify_one();
        }
    }

    /// Returns whether so many ids are in memory that they must be written to the store.
    pub fn is_crowded(&self) -> bool {
        self.in_memory.load(Relaxed) >= IDS_IN_MEMORY + self.open.load(Relaxed)
    }

    /// Writes ids that partitions had in memory to the store, and how much of their logs it covers then. The store gets all of that or
    /// nothing. The caller must hold `running`, and the records of the ids must be synced in their logs. Returns the owner of each
    /// partition.
    pub fn take_in(&self, leaving: &[(PartitionKey, Leaving, i64)]) -> Result<Vec<Owner>, KvError> {
        let store = self.made()?;
        let now = self.clock.wall().0;
        let mut run = Run::default();
        let mut owners = Vec::with_capacity(leaving.len());
        let mut marks = BTreeMap::new();
        for (partition, leaving, since_ms) in leaving {
            let known = self.mark(*partition);
            let owner = known.map_or_else(|| self.new_owner(), |mark| mark.owner);
            let mark = Mark {
                owner,
                covered_to: leaving.covers_to,
                at_ms: now,
                since_ms: known.map_or(*since_ms, |mark| mark.since_ms.min(*since_ms)),
                hash: known.and_then(|mark| mark.hash),
            };
            if !leaving.ids.is_empty() {
                let ids = leaving.ids.iter();
                let entries = ids.map(|(id, taken)| (*id, taken.to_value()));
                run.entries.insert(owner, entries.collect());
            }
            run.marks.insert(mark_name(*partition), mark.encode());
            marks.insert(*partition, mark);
            owners.push(owner);
        }
        if run.entries.is_empty() {
            run.marks.insert(KEY.to_vec(), self.hash.key.to_vec());
            let last = self.saved_filter.lock().last();
            run.marks.insert(NEXT.to_vec(), self.next_mark(last));
            store.mark_lazily(&run.marks)?;
        } else {
            self.take_in_run(&store, run)?;
        }
        self.partitions.lock().extend(marks);
        Ok(owners)
    }

    fn next_mark(&self, last_run: Option<RunName>) -> Vec<u8> {
        let mut mark = self.next_owner.load(Relaxed).to_be_bytes().to_vec();
        mark.extend(last_run.into_iter().flat_map(RunName::to_be_bytes));
        mark
    }

    /// Returns the size of the index.
    pub fn stats(&self) -> IndexStats {
        let store = self.store.read().clone();
        IndexStats {
            store: store.map_or_default(|store| store.usage()),
            in_memory: self.in_memory.load(Relaxed),
            filter_bytes: self.filter.memory(),
            filter_is_whole: self.filter_is_whole.load(Relaxed),
        }
    }

    /// Returns approximately how many ids of a partition are in the store, and their size in bytes.
    pub fn stored_size(&self, owner: Option<Owner>) -> (u64, u64) {
        let store = self.store.read().clone();
        match (owner, store) {
            (Some(owner), Some(store)) => store.size_of(owner),
            _ => (0, 0),
        }
    }

    fn made(&self) -> Result<Arc<Runs>, KvError> {
        if let Some(store) = &*self.store.read() {
            return Ok(Arc::clone(store));
        }
        let made = open_store(&self.path, &self.windows, &self.clock)?;
        info!(folder = %self.path.display(), "made the index of message ids");
        self.loss.note_store();
        *self.store.write() = Some(Arc::clone(&made));
        Ok(made)
    }

    fn new_owner(&self) -> Owner {
        let number = self.next_owner.fetch_add(1, Relaxed);
        Owner(u32::try_from(number).unwrap_or(u32::MAX))
    }
}

/// Why a record with a message id is refused for now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crowded {
    /// Too many ids are in memory, since the index cannot be written: its disk is full, or fails.
    Memory,
    /// Open transactions have too many ids.
    Open,
}

/// The content of an opened store.
struct Opened {
    store: Option<Arc<Runs>>,
    key: [u8; 16],
    next_owner: u64,
    last_run: Option<RunName>,
    partitions: BTreeMap<PartitionKey, Mark>,
}

impl Opened {
    fn nothing() -> Self {
        Self {
            store: None,
            key: *Uuid::new_v4().as_bytes(),
            next_owner: 1,
            last_run: None,
            partitions: BTreeMap::new(),
        }
    }

    fn read(store: Arc<Runs>) -> Result<Self, KvError> {
        let key = store.mark(KEY)?;
        let Some(key) = key.and_then(|key| <[u8; 16]>::try_from(key).ok()) else {
            // The node stopped before the first run was written.
            return Ok(Self {
                store: Some(store),
                ..Self::nothing()
            });
        };
        let next = store.mark(NEXT)?.unwrap_or_default();
        let (next, last_run) = match next.split_first_chunk() {
            Some((next, run)) => (Some(u64::from_be_bytes(*next)), run.first_chunk()),
            None => (None, None),
        };
        let last_run = last_run.map(|run| RunName::from_be_bytes(*run));
        let marks = store.marks(PARTITION)?;
        let partitions: BTreeMap<_, _> = marks
            .iter()
            .filter_map(|(name, mark)| Some((partition_of(name)?, Mark::decode(mark)?)))
            .collect();
        let largest = partitions
            .values()
            .map(|mark| u64::from(mark.owner.0))
            .max();
        Ok(Self {
            store: Some(store),
            key,
            next_owner: next.unwrap_or(1).max(largest.map_or(1, |owner| owner + 1)),
            last_run,
            partitions,
        })
    }
}

fn open_store(
    path: &Path,
    windows: &Windows,
    clock: &Arc<dyn Clock>,
) -> Result<Arc<Runs>, KvError> {
    let (windows, clock) = (Arc::clone(windows), Arc::clone(clock));
    // RocksDB calls the rule for each entry that it merges. Successive entries mostly have the same owner, so its window is remembered.
    let last = Mutex::new((Owner(0), None, 0u32, 0i64));
    let rule = move |owner: Owner, value: &[u8; 16]| {
        let mut last = last.lock();
        let (whose, window, asked, now) = &mut *last;
        if *whose != owner || *asked == 0 {
            (*whose, *window) = (owner, windows.read().get(&owner).copied());
            (*asked, *now) = (1024, clock.expiry_time().map_or(0, |now| now.0));
        }
        *asked -= 1;
        // The window of a partition that is not open yet is unknown. Its ids are kept.
        window.is_some_and(|window| Taken::from_value(value).is_past(*now, window))
    };
    Runs::open(path, Arc::new(rule)).map(Arc::new)
}

/// Returns an id as the filter has it. The same id differs between partitions.
fn mixed(owner: Owner, id: MessageId) -> u128 {
    const SPREAD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    id ^ u128::from(owner.0).wrapping_mul(SPREAD)
}
