//! Opens and removes partitions, so that this node has those of the metadata image.
//!
//! A folder is made when the image has the partition. [`super::missing_folder`] decides about folders that were lost, and [`super::removal`]
//! removes folders.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use metadata::{Image, Topic};
use replication::{lacking_ids::Lack, repair};
use scheduler::{StoreOptions, TimerStore};
use settings::{Config, TopicConfig};
use storage::{
    log::{Log, LogOptions, NeededRecords, Role, SegmentsLeft, segments_left},
    parallel::for_each_parallel,
    units::{LeaderEpoch, Offset, PartitionKey, TopicId},
};
use tracing::{error, info, warn};

use super::{
    BUSY_LOG_BYTES, Registry, Slot, folder_owner::claim, missing_folder::MissingFolder,
    open_failed::OpenFailed,
};
use crate::{
    dedup::DedupState,
    held::{HeldRecords, RecoveryError},
    message_ids,
    offset_and_epoch::has_replicas,
    partition::Partition,
    replica::Replica,
};

/// If a start changed more timers than this, it writes a checkpoint of them at once.
const CHANGED_TIMERS_MAX: u64 = 4 * 1024;
/// The number of partitions that are opened at the same time. With twice as many, two thousand partitions open a fifth sooner, but a megabyte more
/// of memory pages stays in use when their topic is gone.
const OPEN_THREADS: usize = 4;

/// A partition that is to be opened, or whose leader has changed.
struct Missing<'a> {
    topic: &'a Topic,
    key: PartitionKey,
    epoch: LeaderEpoch,
    /// The node that leads; `None` while there is no leader.
    leader: Option<i32>,
    has_other_copy: bool,
    lack: Option<Lack>,
    config: Arc<TopicConfig>,
    /// Why no new log may be made in the place of a lost one; `None` if the log can be opened.
    lost: Option<MissingFolder>,
}

impl Registry {
    /// Opens and removes partitions so that this node has those of the image. Returns the deleted topics whose folders are gone. Blocks on the disk.
    pub fn reconcile(&self, image: &Image) -> Vec<TopicId> {
        let removed = self.remove_deleted(image);
        self.options
            .config
            .follow(&image.broker_configs, &image.shared_settings.agreed);
        let is_new_level = self.follow_level(image);
        self.follow_inboxes(image);
        self.open_topics(image, is_new_level);
        self.forget_marked_losses(image);
        self.finish_repairs(image);
        self.reconciled.send_replace(image.version);
        removed
    }

    /// Gives the level of the image to the open partitions. Returns whether it allows more than the last one.
    fn follow_level(&self, image: &Image) -> bool {
        let changes = |known: &AtomicBool, now: bool| known.swap(now, Ordering::Relaxed) != now;
        let is_new = changes(&self.has_ended_level, image.has_copy_level())
            | changes(&self.has_cancel_level, image.has_cancel_level());
        if is_new {
            for partition in self.online() {
                self.give_level(partition.held());
            }
        }
        is_new
    }

    /// Tells the open partitions for which inboxes their deliveries wait.
    fn follow_inboxes(&self, image: &Image) {
        let awaited = image.awaited_inboxes();
        let before = std::mem::replace(&mut *self.awaited_inboxes.write(), awaited.clone());
        if before == awaited {
            return;
        }
        let jobs = telemetry::first_few(awaited.iter().map(|inbox| inbox.job.clone()));
        info!(jobs, "deliveries wait for the inboxes of these pull jobs");
        for partition in self.online() {
            if partition.set_awaited_inboxes(&awaited) {
                self.options.fire.watch(&partition);
            }
        }
    }

    fn give_level(&self, held: &HeldRecords) {
        held.set_ended_level(self.has_ended_level.load(Ordering::Relaxed));
        held.set_cancel_level(self.has_cancel_level.load(Ordering::Relaxed));
    }

    /// Returns whether the next [`Self::reconcile`] may do what the last one could not.
    pub fn wants_retry(&self) -> bool {
        let passing = |slot: &Slot| matches!(slot, Slot::Offline { passing: true, .. });
        // The old files of a repair must go when they fill the disk.
        !self.repairs().is_empty()
            || self.removal_failed.load(Ordering::Relaxed)
            || self.slots.read().values().any(passing)
    }

    fn open_topics(&self, image: &Image, is_new_level: bool) {
        let retry = self.wants_retry();
        let config = self.options.config.get();
        let mut followed = self.followed.lock();
        if followed.is_closed {
            return;
        }
        let same_config = followed
            .config
            .as_deref()
            .is_some_and(|c| c.is_same_as(&config));
        let lacks_notes = followed.config.is_none() && !self.created.has_folder();
        let mut work = Vec::new();
        for topic in image.topics.values() {
            let before = followed.topics.insert(topic.id, Arc::clone(topic));
            let unchanged = before.is_some_and(|before| Arc::ptr_eq(&before, topic));
            if retry || is_new_level || !same_config || !unchanged {
                self.follow_topic(image, topic, &config, lacks_notes, &mut work);
            }
        }
        followed.config = Some(config);
        if lacks_notes
            && work.is_empty()
            && self.options.is_member
            && let Err(error) = self.created.make_folder()
        {
            warn!(%error, "cannot make the folder topics; it is made with the first topic");
        }
        self.note_lost(&work);
        for_each_parallel(OPEN_THREADS, &work, |missing| self.open_missing(missing));
        if self.options.is_member {
            self.log_leaderships(&work);
        }
        work.dedup_by_key(|missing| missing.topic.id);
        for missing in &work {
            self.record_created(missing.topic);
        }
    }

    /// Logs the partitions of a cluster that this node has begun to lead. The controller has logged why.
    fn log_leaderships(&self, work: &[Missing<'_>]) {
        let is_led =
            |missing: &&Missing<'_>| matches!(self.get(missing.key), Some(Slot::Online(_)));
        let led: Vec<_> = work.iter().filter(is_led).collect();
        if !led.is_empty() {
            let name = |of: &&Missing<'_>| {
                format!("{}-{} (epoch {})", of.topic.name, of.key.index, of.epoch.0)
            };
            let partitions = telemetry::first_few(led.iter().map(name));
            info!(count = led.len(), partitions, "this node leads");
        }
    }

    /// Publishes which replicas must leave the ISR. They are offline until then, so each reconcile has them in `work`.
    fn note_lost(&self, work: &[Missing<'_>]) {
        let lost: BTreeSet<_> = work
            .iter()
            .filter(|missing| matches!(missing.lost, Some(MissingFolder::InSync(_))))
            .map(|missing| (missing.key.topic, missing.key.index))
            .collect();
        if *self.lost.borrow() != lost {
            self.lost.send_replace(lost);
        }
    }

    /// Gives the topic's settings to its open partitions, and adds the partitions that are not open to `work`.
    fn follow_topic<'a>(
        &self,
        image: &Image,
        topic: &'a Topic,
        broker: &Config,
        lacks_notes: bool,
        work: &mut Vec<Missing<'a>>,
    ) {
        let mut config = TopicConfig::resolve(&topic.configs, broker);
        config.remembers_ended = topic.remembers_ended();
        let config = Arc::new(config);
        for (index, replica) in (0i32..).zip(&topic.partitions) {
            let key = PartitionKey {
                topic: topic.id,
                index,
            };
            if !replica.replicas.contains(&self.options.node_id) {
                if self.get(key).is_some()
                    && let Err(error) = self.remove_moved(topic, key)
                {
                    warn!(topic = topic.name, partition = index, %error, "the folder of a replica that other nodes have now cannot be removed");
                }
                continue;
            }
            if repair::must_replace(replica, self.options.node_id)
                && let Err(error) = self.replace(topic, key, replica.leader_epoch)
            {
                self.set_slot(topic, key, Err(OpenFailed::Replace(error)));
                continue;
            }
            let leader = replica.leader;
            let leads = !self.options.is_member || leader == Some(self.options.node_id);
            let slot = self.get(key);
            let has_other_copy = image.has_other_copy(replica, self.options.node_id);
            let mark = replica.lacking_ids.get(&self.options.node_id);
            let lack = mark.and_then(|_| image.rules(topic, replica).lack_of(self.options.node_id));
            if let Some(Slot::Online(partition)) = &slot {
                partition.set_lack_of_ids(lack.or(self.unmarked_lack(key)));
                partition.held().set_other_copy(has_other_copy);
            }
            let lost = match slot {
                Some(Slot::Online(partition))
                    if leads && partition.leader_epoch().0 == replica.leader_epoch =>
                {
                    if *partition.config() != *config {
                        partition.set_config(Arc::clone(&config));
                    }
                    continue;
                }
                Some(Slot::Following(following))
                    if !leads && following.epoch.0 == replica.leader_epoch =>
                {
                    if following.config != config {
                        self.configure_replica(key, &config);
                    }
                    continue;
                }
                Some(Slot::Offline { passing: false, .. }) => continue,
                Some(Slot::Online(_) | Slot::Following(_)) => None,
                Some(Slot::Offline { .. }) | None => {
                    self.missing_folder(image, topic, (index, replica), lacks_notes)
                }
            };
            work.push(Missing {
                topic,
                key,
                epoch: LeaderEpoch(replica.leader_epoch),
                leader,
                has_other_copy,
                lack,
                config: Arc::clone(&config),
                lost,
            });
        }
    }

    /// Writes down that a topic's partitions were created, once all of them are open.
    fn record_created(&self, topic: &Topic) {
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let here = (0i32..)
            .zip(&topic.partitions)
            .filter(|(_, partition)| partition.replicas.contains(&self.options.node_id));
        let mut keys = here.map(|(index, _)| PartitionKey {
            topic: topic.id,
            index,
        });
        let is_open = |slot| matches!(slot, Some(Slot::Online(_) | Slot::Following(_)));
        let all_open = keys.all(|key| is_open(self.get(key)));
        if all_open && let Err(error) = self.created.record(topic.id, count) {
            warn!(topic = topic.name, %error, "a partition folder that gets lost would not be missed");
        }
    }

    fn open_missing(&self, missing: &Missing<'_>) {
        let opened = if self.options.is_member {
            self.take_role(missing)
        } else {
            self.open(missing).map(Slot::Online)
        };
        self.set_slot(missing.topic, missing.key, opened);
    }

    fn set_slot(&self, topic: &Topic, key: PartitionKey, opened: Result<Slot, OpenFailed>) {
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
        if report.cut_damage {
            self.cut_short.lock().insert((key.topic, key.index));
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
        let timers = StoreOptions::new(dir.join("timers"), Arc::clone(&o.disk));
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
        let timers = StoreOptions::new(dir.join("timers"), Arc::clone(&o.disk));
        let (name, keys) = (Arc::from(topic.name.as_str()), Arc::clone(&o.keys));
        let held = HeldRecords::open(key, name, Arc::clone(log), timers, keys, o.clock.wall())?;
        let rules = message_ids::Rules {
            partition: key,
            // Internal topics have no message ids.
            window_ms: if topic.internal {
                0
            } else {
                config.dedup_window_ms
            },
            now: o.clock.wall(),
        };
        self.note_dropped_ids(key, log, config)?;
        let recent = message_ids::open(log, &o.dedup, rules)?;
        let waiting = held.size().records;
        self.give_level(&held);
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
        partition.set_needed([Some(NeededRecords::ALL); 3]);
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
