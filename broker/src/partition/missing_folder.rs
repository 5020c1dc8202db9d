//! Decides what happens to a replica whose folder was lost or emptied.
//!
//! No new log is made while the metadata counts the replica as in sync. The missing folder is the only sign of the loss, so it has to stay
//! missing until the controller has taken the replica out of the ISR. After a kill at any moment, the next start finds the same sign.

use std::{io, path::PathBuf};

use thiserror::Error;

use super::Registry;
use crate::{
    metadata::{Image, PartitionState, Topic},
    settings::UNCLEAN_ELECTIONS,
};

/// Why no new log is made in the place of a lost one.
#[derive(Clone, Debug, Error)]
pub(super) enum MissingFolder {
    /// The node runs alone.
    #[error("{0} is missing, though it was made; restore it, nothing was changed")]
    Alone(PathBuf),
    /// The partition waits for this replica.
    #[error(
        "{dir} is missing, though it was made, and no other replica is in sync; restore it, nothing was changed; if it is lost, {}",
        how_to_give_up(.topic)
    )]
    Awaited { dir: PathBuf, topic: String },
    /// The replica must leave the ISR first.
    #[error(
        "{0} is missing, though it was made; a new log is made as soon as the controller has noted the loss"
    )]
    InSync(PathBuf),
}

impl MissingFolder {
    /// Returns whether later metadata may allow a new log.
    pub(super) fn is_passing(&self) -> bool {
        !matches!(self, Self::Alone(_))
    }
}

/// Returns whether only the replica of `node` has all committed records of a partition, and the settings do not allow to lose them.
pub fn waits_for_replica(
    image: &Image,
    topic: &Topic,
    partition: &PartitionState,
    node: i32,
) -> bool {
    // A default of the cluster is meant to let other replicas lead. Only a topic's own setting gives up a partition that has no other replica.
    let is_meant = partition.replicas != [node] || topic.configs.contains_key(UNCLEAN_ELECTIONS);
    partition.isr == [node] && !(is_meant && image.allows_unclean_elections(&topic.configs))
}

/// Returns the advice that ends [`waits_for_replica`] for a topic.
pub fn how_to_give_up(topic: &str) -> String {
    format!(
        "give up the records that only this node had with `chronosctl topic alter {topic} -c {UNCLEAN_ELECTIONS}=true`, and reset the setting afterwards"
    )
}

impl Registry {
    /// Returns why the log of a partition must not be opened; `None` if it has its folder, or may get a new one.
    pub(super) fn missing_folder(
        &self,
        image: &Image,
        topic: &Topic,
        index: i32,
        partition: &PartitionState,
    ) -> Option<MissingFolder> {
        let o = &self.options;
        let dir = o.data_dir.partition_dir(&topic.name, index);
        // In a cluster, an empty log in the place of a lost one would make the other replicas drop their records.
        let has_log = || {
            o.disk.list(&dir.join("segments")).map_or_else(
                |error| error.kind() != io::ErrorKind::NotFound,
                |files| !files.is_empty(),
            )
        };
        if index >= self.created.count(topic.id)
            || o.disk.exists(&dir) && (!o.is_member || has_log())
        {
            None
        } else if !o.is_member {
            Some(MissingFolder::Alone(dir))
        } else if waits_for_replica(image, topic, partition, o.node_id) {
            let topic = topic.name.clone();
            Some(MissingFolder::Awaited { dir, topic })
        } else {
            let is_in_sync = partition.isr.contains(&o.node_id);
            is_in_sync.then_some(MissingFolder::InSync(dir))
        }
    }
}
