//! Opens the files of one partition, and begins to lead or follow it. [`super::reconcile`] decides which partitions need that.

use std::{path::Path, sync::Arc};

use common::units::{LeaderEpoch, NodeId, Offset, PartitionKey};
use metadata::Topic;
use replication::lacking_ids::Lack;
use scheduler::{StoreOptions, TimerStore};
use storage::log::{Log, LogOptions, NeededRecords, Role, SegmentsLeft, segments_left};
use tracing::{error, info, warn};

use super::{
    BUSY_LOG_BYTES, Registry, Slot, folder_owner::claim, missing_folder::MissingFolder,
    open_failed::OpenFailed,
};
use crate::{
    TopicConfig,
    held::{HeldRecords, RecoveryError},
    message_ids::{self, dedup::DedupState},
    offset_and_epoch::has_replicas,
    partition::Partition,
    replica::Replica,
};

/// If a start changed more timers than this, it writes a checkpoint of them at once.
const CHANGED_TIMERS_MAX: u64 = 4 * 1024;

/// A partition that is to be opened, or whose leader has changed.
pub(super) struct Missing<'a> {
    pub(super) topic: &'a Topic,
    pub(super) key: PartitionKey,
    pub(super) epoch: LeaderEpoch,
    /// The node that leads; `None` while there is no leader.
    pub(super) leader: Option<NodeId>,
    pub(super) has_other_copy: bool,
    pub(super) lack: Option<Lack>,
    pub(super) config: Arc<TopicConfig>,
    /// Why no new log may be made in the place of a lost one; `None` if the log can be opened.
    pub(super) lost: Option<MissingFolder>,
}

impl Registry {
    /// Opens a partition, or changes its role.
    pub(super) fn open_missing(&self, missing: &Missing<'_>) {
        let opened = if self.options.is_member {
            self.take_role(missing)
        } else {
            self.open(missing).map(Slot::Online)
        };
        self.set_slot(missing.topic, missing.key, opened);
    }

    /// Stores an open partition, or why it is offline.
    pub(super) fn set_slot(
        &self,
        topic: &Topic,
        key: PartitionKey,
        opened: Result<Slot, OpenFailed>,
    ) {
        let slot = match opened {
            Ok(slot) => slot,
            Err(error) => {
                let passing = error.is_passing();
                let why: Arc<str> = error.to_string().into();
                let is_logged = matches!(self.get(key), Some(Slot::Offline { why: before, .. }) if before == why);
                if !is_logged {
                    error!(topic = topic.name, partition = key.index, %error, passing,
                           "partition is offline");
                }
                Slot::Offline {
                    topic: topic.name.as_str().into(),
                    why,
                    passing,
                    is_damaged: error.is_damage(),
                }
            }
        };
        self.slots.write().insert(key, slot);
    }

    /// Begins to lead or follow a partition of a cluster.
    fn take_role(&self, missing: &Missing<'_>) -> Result<Slot, OpenFailed> {
        let Missing {
            topic,
            key,
            epoch,
            leader,
            config,
            ..
        } = missing;
        let leads = *leader == Some(self.options.node_id);
        let log = match self.get(*key) {
            Some(Slot::Online(partition)) if leads => {
                partition.begin_epoch(*epoch)?;
                partition.set_config(Arc::clone(config));
                // The fire loop has stopped to wait for offsets of the earlier epoch.
                self.options.fire.watch(&partition);
                return Ok(Slot::Online(partition));
            }
            Some(Slot::Online(partition)) => {
                let log = partition.step_down(*epoch)?;
                // The fire loop drops the partition then. It would keep its files open until the next record is due.
                self.options.fire.watch(&partition);
                log
            }
            Some(Slot::Following(replica)) => {
                replica.preparation.stop();
                Arc::clone(&replica.log)
            }
            Some(Slot::Offline { .. }) | None => self.open_log(missing)?,
        };
        let role = if leads { Role::Leader } else { Role::Follower };
        log.set_config(config.log_config());
        log.begin_epoch(*epoch, role)?;
        if leads {
            // The next attempt opens the files again, or moves them aside.
            let led = self.lead(missing, &log).inspect_err(|_| log.abandon());
            return Ok(Slot::Online(led?));
        }
        self.keep_ids_for(*key, config);
        Ok(Slot::Following(Arc::new(Replica {
            key: *key,
            topic: topic.name.as_str().into(),
            log,
            epoch: *epoch,
            id: rand::random(),
            since_ms: self.now().0,
            leader: *leader,
            config: Arc::clone(config),
            preparation: Arc::default(),
            lacks_ids_to: Arc::default(),
        })))
    }

    fn open(&self, missing: &Missing<'_>) -> Result<Arc<Partition>, OpenFailed> {
        let log = self.open_log(missing)?;
        self.lead(missing, &log)
    }

    fn open_log(&self, missing: &Missing<'_>) -> Result<Arc<Log>, OpenFailed> {
        let Missing {
            topic, key, config, ..
        } = missing;
        let o = &self.options;
        let dir = o.data_dir.partition_dir(&topic.name, key.index);
        if let Some(folder) = &missing.lost {
            return Err(OpenFailed::Missing(folder.clone()));
        }
        if o.is_member {
            self.remove_namesake(&dir, *key);
        }
        if o.is_member
            && o.disk.exists(&dir)
            && segments_left(&*o.disk, &dir)? == SegmentsLeft::Nothing
        {
            // A new log would end before the log start that the other files have.
            self.deleted.take(&dir)?;
        }
        let options = LogOptions {
            dir: dir.clone(),
            topic_id: key.topic,
            partition: key.index,
            config: config.log_config(),
            disk: Arc::clone(&o.disk),
            syncer: o.syncer.clone(),
            now_ms: o.clock.wall().0,
        };
        let (log, report) = if o.is_member {
            Log::open_replica(options, Offset(0))?
        } else {
            Log::open(options)?
        };
        if report.cut_bytes > 0 {
            warn!(
                topic = topic.name,
                partition = key.index,
                cut_bytes = report.cut_bytes,
                "a torn tail was cut from the log"
            );
        }
        let replicas = usize::try_from(key.index)
            .ok()
            .and_then(|at| topic.partitions.get(at));
        if report.cut_bytes > 0 && replicas.is_some_and(|state| state.replicas.len() > 1) {
            // Other replicas have what this one has lost. If a mark stays, it counts only after a move to one replica.
            for mark in log.suspicious_cuts() {
                let _ = o.disk.remove_file(&mark);
            }
        }
        let latest = log.leader_epochs().pop().map(|(epoch, _)| epoch);
        if let Some(latest) = latest.filter(|latest| o.is_member && *latest > missing.epoch) {
            return Err(OpenFailed::LaterEpoch(latest));
        }
        claim(&*o.disk, &dir, topic, key.index).map_err(OpenFailed::Claim)?;
        if o.is_member {
            self.forget_behind(*key, &dir, log.offsets().log_end)?;
        }
        Ok(log)
    }

    /// Removes what was derived from a lost end of the log. When a replica has copied other records, nothing shows that any more.
    fn forget_behind(
        &self,
        key: PartitionKey,
        dir: &Path,
        log_end: Offset,
    ) -> Result<(), OpenFailed> {
        let o = &self.options;
        let timers = StoreOptions::new(dir.join("timers"), Arc::clone(&o.timer_disk));
        if o.keys.is_ahead(key, log_end)?
            || TimerStore::is_ahead(&timers, log_end).map_err(RecoveryError::Store)?
        {
            TimerStore::create(timers).map_err(RecoveryError::Store)?;
            self.forget_keys(key)?;
        }
        if log_end == Offset(0) {
            // The indexes can have entries of a folder that was lost.
            self.forget_indexed(key)?;
        }
        Ok(())
    }

    /// Returns the partition over an open log, which this node leads. Finds the held records and message ids of the log up to its end: with other
    /// replicas, all of it may be committed. In that case, the leader epoch must have begun in the log. Blocks on the disk.
    fn lead(&self, missing: &Missing<'_>, log: &Arc<Log>) -> Result<Arc<Partition>, OpenFailed> {
        let Missing {
            topic,
            key,
            epoch,
            config,
            ..
        } = missing;
        let key = *key;
        let o = &self.options;
        let dir = o.data_dir.partition_dir(&topic.name, key.index);
        let timers = StoreOptions::new(dir.join("timers"), Arc::clone(&o.timer_disk));
        let (name, keys) = (Arc::from(topic.name.as_str()), Arc::clone(&o.keys));
        let held = HeldRecords::open(key, name, Arc::clone(log), timers, keys, o.clock.wall())?;
        let time = o.clock.bounds();
        let rules = message_ids::Rules {
            partition: key,
            // Internal topics have no message ids.
            window_ms: if topic.internal {
                0
            } else {
                config.dedup_window_ms
            },
            now: time.latest,
            earliest: time.earliest,
        };
        self.note_dropped_ids(key, log, config)?;
        let recent = message_ids::open(log, &o.dedup, rules)?;
        let waiting = held.size().records;
        held.set_other_copy(missing.has_other_copy);
        let ids = DedupState {
            recent,
            index: Arc::clone(&o.dedup),
        };
        let metrics = o.metrics.topic(&topic.name);
        let partition = Partition::new(held, ids, *epoch, Arc::clone(config), metrics);
        partition.set_lack_of_ids(missing.lack.or(self.unmarked_lack(key)));
        partition.set_awaited_inboxes(&self.awaited_inboxes.read());
        // The first retention pass finds out which records are needed.
        partition.set_protections(vec![crate::Protection {
            by: crate::Protector::Unknown,
            records: NeededRecords::ALL,
        }]);
        let partition = Arc::new(partition);
        // A node that is killed again and again must not read more of the logs each time.
        let now = o.clock.wall();
        if let Err(error) = partition.log().checkpoint_if_long(BUSY_LOG_BYTES, now.0) {
            warn!(topic = topic.name, partition = key.index, %error, "the log could not be checkpointed");
        }
        // With replicas, it would have to wait until they have the log's end.
        if !has_replicas(partition.log())
            && let Err(error) = partition.held().checkpoint_timers(CHANGED_TIMERS_MAX, now)
        {
            warn!(topic = topic.name, partition = key.index, %error, "timers could not be checkpointed");
        }
        if waiting > 0 || partition.held().uncommitted_front().is_some() {
            info!(
                topic = topic.name,
                partition = key.index,
                pending = waiting,
                "held records found"
            );
            o.fire.watch(&partition);
        }
        Ok(partition)
    }
}
