//! Closes partitions that this node does not have any more, and removes their folders.
//!
//! A folder is removed only if its topic is known to be deleted. A folder that the image does not know at a start stays, with a warning: lost
//! metadata must not cost the data. In a cluster, a folder is also removed if the image says that other nodes have the replica, or that a new
//! topic has the folder's name.

use std::{io, path::Path, sync::atomic::Ordering};

use common::units::{PartitionKey, TopicId};
use metadata::{Image, Topic};
use tracing::{error, info, warn};

use super::{
    Registry, Slot, deleted,
    folder_owner::{belongs_to, has_owner, owner},
    repairs,
};

impl Registry {
    /// Removes the partitions of deleted topics. Returns the topics for which the metadata waits for this node, and whose folders are gone.
    pub(super) fn remove_deleted(&self, image: &Image) -> Vec<TopicId> {
        self.removal_failed.store(false, Ordering::Relaxed);
        // Other nodes may need longer than this one.
        let is_awaited = |id: &TopicId| image.deleting.get(id).is_some_and(|t| self.has_folders(t));
        self.followed.lock().topics.retain(|id, topic| {
            if image.topic_by_id(*id).is_some() {
                return true;
            }
            if is_awaited(id) {
                return false;
            }
            // The replicas were moved away before the deletion. This node may have missed the move, and then still has them.
            let had_folders = self.has_folders(topic) || self.created.count(*id) > 0;
            had_folders && !self.try_remove_topic(image, topic)
        });
        // A topic stays in the image until its report is committed, which can take many reconciles.
        let before = std::mem::take(&mut self.followed.lock().removed);
        let awaited = image
            .deleting
            .values()
            .filter(|topic| is_awaited(&topic.id));
        let removed = awaited
            .filter(|topic| before.contains(&topic.id) || self.try_remove_topic(image, topic));
        let removed: Vec<_> = removed.map(|topic| topic.id).collect();
        self.followed.lock().removed = removed.iter().copied().collect();
        removed
    }

    /// Removes the partitions of a deleted topic. Returns false if the next reconcile must try it again.
    fn try_remove_topic(&self, image: &Image, topic: &Topic) -> bool {
        if let Err(error) = self.remove_topic(topic) {
            error!(topic = topic.name, %error, "a deleted topic's folders cannot be removed yet");
            self.removal_failed.store(true, Ordering::Relaxed);
            return false;
        }
        if !image.topics.contains_key(&topic.name) {
            self.options.metrics.forget_topic(&topic.name);
        }
        true
    }

    /// Removes folders of deleted topics that the last run did not finish removing. In a cluster it also removes what changed while this node was
    /// down: folders of replicas that other nodes have, and those of which a new topic has the name. Logs folders that belong to no topic. Called once at start.
    pub fn sweep(&self, image: &Image) {
        self.deleted.sweep();
        self.find_repairs();
        let Ok(folders) = self
            .options
            .disk
            .list(&self.options.data_dir.partitions_dir())
        else {
            return;
        };
        for (name, is_dir) in folders {
            if !is_dir || [deleted::FOLDER, repairs::FOLDER].contains(&name.as_str()) {
                continue;
            }
            let dir = self.options.data_dir.partitions_dir().join(&name);
            let outdated = self
                .options
                .is_member
                .then(|| owner(&*self.options.disk, &dir))
                .flatten();
            let outdated = outdated.filter(|key| self.is_outdated(image, *key, &name));
            if let Some(key) = outdated {
                match self.remove_outdated(&dir, key) {
                    Ok(()) => info!(
                        folder = name,
                        "removed a replica that this node does not have any more"
                    ),
                    Err(error) => {
                        warn!(folder = name, %error, "a replica that this node does not have any more cannot be removed");
                    }
                }
            } else if !has_owner(image, &name) {
                warn!(
                    folder = name,
                    "no topic owns this partition folder; it is left as it is"
                );
            }
        }
    }

    /// Returns whether other nodes have the replica of a folder, or a new topic needs the folder.
    fn is_outdated(&self, image: &Image, key: PartitionKey, folder: &str) -> bool {
        if let Some(deleted) = image.deleting.get(&key.topic) {
            // Otherwise, the first reconcile removes the folder, and reports that.
            return !self.has_folders(deleted);
        }
        match image.partition((key.topic, key.index)) {
            Some(state) => !state.replicas.contains(&self.options.node_id),
            None => has_owner(image, folder),
        }
    }

    /// Removes a folder that the new partition `key` needs, if it is left from a topic that was deleted while this node was down.
    pub(super) fn remove_namesake(&self, dir: &Path, key: PartitionKey) {
        let is_left =
            |old: &PartitionKey| old.topic != key.topic && !self.slots.read().contains_key(old);
        if let Some(old) = owner(&*self.options.disk, dir).filter(is_left)
            && let Err(error) = self.remove_outdated(dir, old)
        {
            warn!(folder = %dir.display(), %error, "the folder of a deleted topic cannot be removed");
        }
    }

    /// Removes the folder of a replica, and all that was derived from its log.
    fn remove_outdated(&self, dir: &Path, key: PartitionKey) -> anyhow::Result<()> {
        self.deleted.take(dir)?;
        Ok(self.forget_indexed(key)?)
    }

    /// Returns whether this node has, or may have, folders of a deleted topic.
    fn has_folders(&self, topic: &Topic) -> bool {
        let mut partitions = topic.partitions.iter();
        partitions.any(|partition| partition.replicas.contains(&self.options.node_id))
    }

    /// Removes a replica that other nodes have now, and all that was derived from its log.
    pub(super) fn remove_moved(&self, topic: &Topic, key: PartitionKey) -> anyhow::Result<()> {
        self.remove_partition(topic, key.index)?;
        Ok(self.forget_indexed(key)?)
    }

    /// Closes a partition without a sync, because its folder is about to go.
    pub(super) fn close_partition(&self, key: PartitionKey) {
        let slot = self.slots.write().remove(&key);
        match slot {
            Some(Slot::Online(partition)) => {
                partition.close();
                // The fire loop drops the partition then, and with it the open files.
                self.options.fire.watch(&partition);
            }
            Some(Slot::Following(replica)) => {
                replica.preparation.stop();
                replica.log.abandon();
            }
            Some(Slot::Offline { .. }) | None => {}
        }
    }

    /// Closes a partition, and removes its folder.
    fn remove_partition(&self, topic: &Topic, index: i32) -> io::Result<()> {
        self.close_partition(PartitionKey {
            topic: topic.id,
            index,
        });
        let dir = self.options.data_dir.partition_dir(&topic.name, index);
        let disk = &*self.options.disk;
        if disk.exists(&dir) && belongs_to(disk, &dir, topic.id)? {
            self.deleted.take(&dir)?;
        }
        Ok(())
    }

    fn remove_topic(&self, topic: &Topic) -> io::Result<()> {
        for index in (0i32..).take(topic.partitions.len()) {
            self.remove_partition(topic, index)?;
        }
        self.slots.write().shrink_to_fit();
        let o = &self.options;
        o.keys.remove_topic(topic.id).map_err(io::Error::other)?;
        o.dedup.remove_topic(topic.id).map_err(io::Error::other)?;
        self.created.forget(topic.id)?;
        info!(topic = topic.name, topic_id = %topic.id, "deleted topic's folders are gone");
        Ok(())
    }
}
