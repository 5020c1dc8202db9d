//! The partitions that are open on this node.

mod created_partitions;
mod deleted;
mod folder_owner;
pub mod lacking_ids;
pub(crate) mod missing_folder;
mod open;
mod open_failed;
pub mod prepare;
mod reconcile;
mod removal;
mod repairs;
mod upkeep;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::{Arc, atomic::AtomicBool},
};

use common::units::{NodeId, PartitionKey, TimestampMs, TopicId};
use metadata::{Image, Topic};
use parking_lot::{Mutex, RwLock};
use scheduler::Clock;
use settings::{Config, LiveConfig};
use storage::{
    data_dir::DataDir,
    disk::{Disk, DiskSpace},
    log::{FlushPolicy, Log, Syncer},
};
use telemetry::Metrics;
use tokio::sync::watch;

use self::{created_partitions::CreatedPartitions, deleted::DeletedFolders, repairs::Repairs};
use crate::{
    Lease, TopicConfig,
    firing::fire_loop::FireHandle,
    held::{accept::PendingSize, key_index::KeyIndex},
    message_ids::MessageIdIndex,
    partition::Partition,
    replica::Replica,
};

/// A log gets a checkpoint when it has this many bytes since its last one. A start reads four such logs in less than 200 ms.
pub const BUSY_LOG_BYTES: u64 = 64 << 20;

/// If the flush policy of a log leaves syncs to the system, the broker syncs the log whenever this many bytes are not durable. After a
/// crash, a start must sync the rest. Without this limit, that took half a second on a busy disk.
pub const UNSYNCED_BYTES: u64 = 16 << 20;

/// The settings and services that partitions are opened with.
#[derive(Debug)]
pub struct RegistryOptions {
    /// The folder with the partition folders.
    pub data_dir: Arc<DataDir>,
    /// This node's id.
    pub node_id: NodeId,
    /// Whether the node belongs to a cluster of several nodes.
    pub is_member: bool,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The same disk for the files of timers, of which only some are open.
    pub timer_disk: Arc<dyn Disk>,
    /// The group commit that all logs share.
    pub syncer: Syncer,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The broker settings, which are also the defaults of topic settings.
    pub config: LiveConfig,
    /// Notifies the fire loops.
    pub fire: FireHandle,
    /// The metrics.
    pub metrics: Arc<Metrics>,
    /// The index of schedule keys.
    pub keys: Arc<KeyIndex>,
    /// The index of message ids.
    pub dedup: Arc<MessageIdIndex>,
}

/// A partition of this node.
#[derive(Clone, Debug)]
pub enum Slot {
    /// The partition is open, and this node leads it.
    Online(Arc<Partition>),
    /// Another node leads the partition, and this one copies its log.
    Following(Arc<Replica>),
    /// The partition could not be opened. The reason is in the log and in `/readyz`.
    Offline {
        /// The topic's name.
        topic: Arc<str>,
        /// The reason.
        why: Arc<str>,
        /// Whether the cause may go away by itself. Then the next reconcile tries again.
        passing: bool,
        /// Whether the files of the replica are damaged, so that a copy of another replica helps.
        is_damaged: bool,
    },
}

/// The partitions of this node. Request handlers look them up. Only [`Registry::reconcile`] opens and closes them, and one task calls it.
#[derive(Debug)]
pub struct Registry {
    pub(super) options: RegistryOptions,
    pub(super) created: CreatedPartitions,
    pub(super) deleted: DeletedFolders,
    pub(super) slots: RwLock<foldhash::HashMap<PartitionKey, Slot>>,
    /// The topics and settings of the last image.
    pub(super) followed: Mutex<Followed>,
    /// Is locked during a retention pass. Has the time at which the keys of settled records were last erased.
    pub(super) retaining: Mutex<Option<TimestampMs>>,
    /// Whether the last reconcile could not remove the folders of a deleted topic.
    pub(super) removal_failed: AtomicBool,
    /// The inboxes for which deliveries wait in the last image.
    pub(super) awaited_inboxes: RwLock<Vec<metadata::AwaitedInbox>>,
    /// The partitions whose folder is missing, and whose ISR this node must leave.
    pub(super) lost: watch::Sender<BTreeSet<(TopicId, i32)>>,
    pub(super) repairs: Mutex<Repairs>,
    /// The partitions that are not opened because their folder was missing or incomplete.
    pub(super) lost_folders: Mutex<BTreeSet<PartitionKey>>,
    /// The version of the last image.
    pub(super) reconciled: watch::Sender<u64>,
    /// A backup has the write guard while it cuts the logs. Changes that no cut may divide need a read guard: commits, and dead letters.
    pub cut_lock: Arc<tokio::sync::RwLock<()>>,
}

/// A partition that cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offline {
    /// The partition.
    pub key: PartitionKey,
    /// The topic and the partition's index, for example `orders-3`.
    pub partition: String,
    /// The reason.
    pub why: String,
}

/// The topics and settings that the last reconcile applied. The next one skips topics that have not changed.
#[derive(Debug, Default)]
pub(super) struct Followed {
    pub(super) topics: HashMap<TopicId, Arc<Topic>>,
    pub(super) config: Option<Arc<Config>>,
    /// The deleted topics whose folders are gone, and for which the metadata still waits.
    pub(super) removed: HashSet<TopicId>,
    /// Whether the node stops. No partition is opened or changes its role any more.
    pub(super) is_closed: bool,
}

impl Registry {
    /// Creates a registry without open partitions.
    pub fn new(options: RegistryOptions) -> Self {
        let folder = options.data_dir.path();
        options
            .fire
            .reserve()
            .folder
            .get_or_init(|| folder.to_owned());
        let topics = folder.join("topics");
        Self {
            created: CreatedPartitions::new(topics, Arc::clone(&options.disk)),
            deleted: DeletedFolders::new(Arc::clone(&options.data_dir), Arc::clone(&options.disk)),
            options,
            slots: RwLock::default(),
            followed: Mutex::default(),
            cut_lock: Arc::default(),
            retaining: Mutex::default(),
            removal_failed: AtomicBool::new(false),
            awaited_inboxes: RwLock::default(),
            lost: watch::Sender::default(),
            repairs: Mutex::default(),
            lost_folders: Mutex::default(),
            reconciled: watch::Sender::new(0),
        }
    }

    /// Returns the time until which this node may answer as a leader.
    pub fn lease(&self) -> &Lease {
        self.options.fire.lease()
    }

    /// Returns this node's id.
    pub fn node_id(&self) -> NodeId {
        self.options.node_id
    }

    /// Returns whether the node belongs to a cluster of several nodes.
    pub fn is_member(&self) -> bool {
        self.options.is_member
    }

    /// Returns a partition, if this node has it.
    pub fn get(&self, key: PartitionKey) -> Option<Slot> {
        self.slots.read().get(&key).cloned()
    }

    /// Returns the number and size of the held records in a topic's partitions on this node that count for its limits.
    pub fn pending_size(&self, topic: TopicId) -> PendingSize {
        self.slots_where(|key| key.topic == topic)
            .iter()
            .map(|(_, slot)| match slot {
                Slot::Online(partition) => partition.held().size_for_limits(),
                Slot::Following(_) | Slot::Offline { .. } => PendingSize::default(),
            })
            .fold(PendingSize::default(), |sum, size| sum + size)
    }

    /// Returns all open partitions.
    pub fn online(&self) -> Vec<Arc<Partition>> {
        let slots = self.slots.read();
        slots
            .values()
            .filter_map(|slot| match slot {
                Slot::Online(partition) => Some(Arc::clone(partition)),
                Slot::Following(_) | Slot::Offline { .. } => None,
            })
            .collect()
    }

    /// Returns the partitions that other nodes lead.
    pub fn following(&self) -> Vec<Arc<Replica>> {
        let slots = self.slots.read();
        let following = slots.values().filter_map(|slot| match slot {
            Slot::Following(replica) => Some(Arc::clone(replica)),
            Slot::Online(_) | Slot::Offline { .. } => None,
        });
        following.collect()
    }

    /// Returns the logs of all open partitions, whichever node leads them, each with its topic and index.
    pub fn logs(&self) -> Vec<(Arc<Log>, Arc<str>, i32)> {
        let slots = self.slots.read();
        let logs = slots.iter().filter_map(|(key, slot)| match slot {
            Slot::Online(partition) => {
                let (log, topic) = (partition.log(), &partition.topic);
                Some((Arc::clone(log), Arc::clone(topic), key.index))
            }
            Slot::Following(replica) => {
                let topic = Arc::clone(&replica.topic);
                Some((Arc::clone(&replica.log), topic, key.index))
            }
            Slot::Offline { .. } => None,
        });
        logs.collect()
    }

    /// Returns the partitions whose logs cannot continue.
    pub fn failed_logs(&self) -> BTreeSet<(TopicId, i32)> {
        let has_failed = |slot: &Slot| slot.log().is_none_or(|log| log.offsets().poisoned);
        let slots = self.slots.read();
        let failed = slots.iter().filter(|(_, slot)| has_failed(slot));
        failed.map(|(key, _)| (key.topic, key.index)).collect()
    }

    /// Returns the partitions whose log may have lost committed records in a power loss, also those that are not open.
    pub fn synced_late(&self, image: &Image) -> BTreeSet<(TopicId, i32)> {
        let defaults = self.options.config.get();
        let mut late = BTreeSet::new();
        for topic in image.topics.values() {
            let config = TopicConfig::resolve(&topic.configs, &defaults);
            if config.log_config().flush_policy != FlushPolicy::Ack {
                let partitions = (0i32..).zip(&topic.partitions);
                let here = partitions.filter(|(_, p)| p.replicas.contains(&self.options.node_id));
                late.extend(here.map(|(index, _)| (topic.id, index)));
            }
        }
        late
    }

    /// Returns a receiver for the partitions whose folder is missing. Each gets a new log when this node has left its ISR.
    pub fn lost(&self) -> watch::Receiver<BTreeSet<(TopicId, i32)>> {
        self.lost.subscribe()
    }

    /// Replaces the log of a partition that another node leads, because it was copied anew. Returns the partition with the new log.
    pub fn replace_log(&self, replica: &Replica, log: &Arc<Log>) -> Arc<Replica> {
        let with_log = |old: &Replica| {
            // The settings may have changed since the new log was made.
            log.set_config(old.config.log_config());
            Arc::new(Replica {
                log: Arc::clone(log),
                preparation: Arc::default(),
                ..old.clone()
            })
        };
        if let Some(Slot::Following(old)) = self.slots.write().get_mut(&replica.key)
            && old.epoch == replica.epoch
        {
            *old = with_log(old);
            return Arc::clone(old);
        }
        with_log(replica)
    }

    /// Changes the settings of a partition that another node leads. Copying its log continues.
    pub(super) fn configure_replica(&self, key: PartitionKey, config: &Arc<TopicConfig>) {
        if let Some(Slot::Following(replica)) = self.slots.write().get_mut(&key) {
            replica.log.set_config(config.log_config());
            self.keep_ids_for(key, config);
            *replica = Arc::new(Replica {
                config: Arc::clone(config),
                ..Replica::clone(replica)
            });
        }
    }

    /// Returns the partitions that could not be opened or whose logs have failed, each with the reason.
    pub fn offline(&self) -> Vec<Offline> {
        self.slots_where(|_| true)
            .iter()
            .filter_map(|(key, slot)| match slot {
                Slot::Offline { topic, why, .. } => Some(Offline {
                    key: *key,
                    partition: format!("{topic}-{}", key.index),
                    why: why.to_string(),
                }),
                Slot::Following(replica) => replica.log.is_poisoned().map(|why| Offline {
                    key: *key,
                    partition: format!("{}-{}", replica.topic, key.index),
                    why,
                }),
                Slot::Online(p) => p.log().is_poisoned().map(|why| Offline {
                    key: *key,
                    partition: format!("{}-{}", p.topic, p.key.index),
                    why,
                }),
            })
            .collect()
    }

    /// Returns copies of slots. The caller may wait for a partition's locks, and must not keep the map locked meanwhile.
    fn slots_where(&self, wanted: impl Fn(&PartitionKey) -> bool) -> Vec<(PartitionKey, Slot)> {
        let slots = self.slots.read();
        let found = slots.iter().filter(|(key, _)| wanted(key));
        found.map(|(key, slot)| (*key, slot.clone())).collect()
    }

    /// Returns a receiver for the versions of the metadata that the partitions of this node follow.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.reconciled.subscribe()
    }

    /// Waits until the partitions of this node follow the metadata image of this version.
    pub async fn reconciled_to(&self, version: u64) {
        // An error means that the node stops. Then no client gets the caller's response.
        let _ = self
            .reconciled
            .subscribe()
            .wait_for(|v| *v >= version)
            .await;
    }

    /// Returns the wall time.
    pub fn now(&self) -> TimestampMs {
        self.options.clock.wall()
    }

    /// Returns the time by which data expires; `None` while nothing may expire.
    pub fn expiry_time(&self) -> Option<TimestampMs> {
        self.options.clock.expiry_time()
    }

    /// Returns the part of an age that must not count for expiry.
    pub fn doubted_ms(&self) -> i64 {
        self.options.clock.doubted_ms()
    }

    /// Returns how far a test has moved the node's clock ahead of that of clients.
    pub fn moved_ms(&self) -> i64 {
        self.options.clock.moved_ms()
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        crate::reserve::disk_space(self.options.data_dir.path())
    }

    /// Returns the size of the file system and its free space, in bytes.
    pub fn disk_bytes(&self) -> Option<(i64, i64)> {
        let DiskSpace { total, free } = self.disk_space()?;
        Some((total.try_into().ok()?, free.try_into().ok()?))
    }

    /// Returns whether records of clients must be refused, so that held records can still be delivered and cancelled.
    pub fn lacks_space(&self, now: TimestampMs) -> bool {
        self.options.fire.reserve().lacks_space(now)
    }
}

#[cfg(test)]
mod tests;
