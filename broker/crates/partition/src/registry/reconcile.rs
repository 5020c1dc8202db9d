//! Opens and removes partitions, so that this node has those of the metadata image.
//!
//! A folder is made when the image has the partition. [`super::open`] opens it, [`super::missing_folder`] decides about folders that were lost, and [`super::removal`]
//! removes folders.

use std::{
    collections::BTreeSet,
    sync::{Arc, atomic::Ordering},
};

use common::{
    parallel::for_each_parallel,
    units::{LeaderEpoch, PartitionKey, TopicId},
};
use metadata::{Image, Topic};
use replication::repair;
use settings::Config;
use tracing::{info, warn};

use super::{
    Registry, Slot, missing_folder::MissingFolder, open::Missing, open_failed::OpenFailed,
};
use crate::TopicConfig;

/// The number of partitions that are opened at the same time. With twice as many, two thousand partitions open a fifth sooner, but a megabyte more
/// of memory pages stays in use when their topic is gone.
const OPEN_THREADS: usize = 4;

impl Registry {
    /// Opens and removes partitions so that this node has those of the image. Returns the deleted topics whose folders are gone. Blocks on the disk.
    pub fn reconcile(&self, image: &Image) -> Vec<TopicId> {
        let removed = self.remove_deleted(image);
        self.options
            .config
            .follow(&image.broker_configs, &image.shared_settings.agreed);
        self.follow_inboxes(image);
        self.open_topics(image);
        self.forget_marked_losses(image);
        self.finish_repairs(image);
        self.reconciled.send_replace(image.version);
        removed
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

    /// Returns whether the next [`Self::reconcile`] may do what the last one could not.
    pub fn wants_retry(&self) -> bool {
        let passing = |slot: &Slot| matches!(slot, Slot::Offline { passing: true, .. });
        // The old files of a repair must go when they fill the disk.
        !self.repairs().is_empty()
            || self.removal_failed.load(Ordering::Relaxed)
            || self.slots.read().values().any(passing)
    }

    fn open_topics(&self, image: &Image) {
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
            if retry || !same_config || !unchanged {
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
        // Each topic has a file of its own, and parallel syncs share their commits.
        for_each_parallel(OPEN_THREADS, &work, |missing| {
            self.record_created(missing.topic);
        });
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
            let has_other_copy = replica.has_other_copy(self.options.node_id);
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
}
