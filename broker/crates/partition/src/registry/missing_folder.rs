//! Decides what happens to a replica whose folder was lost, emptied or cut short.
//!
//! No new log is made while the metadata counts the replica as in sync. The missing folder is the only sign of the loss, so it has to stay
//! missing until the controller has taken the replica out of the ISR. After a kill at any moment, the next start finds the same sign.

use std::path::PathBuf;

use common::units::{NodeId, PartitionKey};
use metadata::{Image, PartitionState, Topic};
use settings::UNCLEAN_ELECTIONS;
use storage::{
    disk::Disk,
    log::{SegmentsLeft, segments_left},
};
use thiserror::Error;

use crate::Registry;

/// Why no new log is made in the place of a lost one.
#[derive(Clone, Debug, Error)]
pub(super) enum MissingFolder {
    /// The node runs alone.
    #[error("{0} is missing, though it was made; restore it, nothing was changed")]
    Alone(PathBuf),
    /// The node runs alone, and would give out the offsets of lost records again.
    #[error(
        "{dir} has lost its last records; restore it, or {remedy} to give them up, and restart the node; nothing was changed. New records then get their offsets: first move the groups that are past the end with chronosctl group seek"
    )]
    Shorter { dir: PathBuf, remedy: &'static str },
    /// The partition waits for this replica.
    #[error(
        "{dir} is missing, though it was made, or it lacks records, and no other replica is in sync; restore it and restart the node, nothing was changed; if it is lost, {}",
        how_to_give_up(.topic)
    )]
    Awaited { dir: PathBuf, topic: String },
    /// The replica must leave the ISR first.
    #[error(
        "{0} is missing, though it was made, or it lacks records; the log is copied as soon as the controller has noted the loss"
    )]
    InSync(PathBuf),
}

impl MissingFolder {
    /// Returns whether later metadata may allow a new log.
    pub(super) fn is_passing(&self) -> bool {
        !matches!(self, Self::Alone(_) | Self::Shorter { .. })
    }
}

/// Returns whether only the replica of `node` has all committed records of a partition, and the settings do not allow to lose them.
pub fn waits_for_replica(
    image: &Image,
    topic: &Topic,
    partition: &PartitionState,
    node: NodeId,
) -> bool {
    partition.isr == [node]
        && !image.allows_unclean_elections(&topic.configs, partition.replica_count() > 1)
}

/// Returns the advice that ends [`waits_for_replica`] for a topic.
pub fn how_to_give_up(topic: &str) -> String {
    format!(
        "give up the records that only this node had with `chronosctl topic alter {topic} -c {UNCLEAN_ELECTIONS}=true`, and reset the setting afterwards"
    )
}

/// Returns what a single node has lost of a partition that it has created.
fn lost_alone(disk: &dyn Disk, dir: PathBuf) -> Option<MissingFolder> {
    if !disk.exists(&dir) {
        return Some(MissingFolder::Alone(dir));
    }
    // An empty folder could be a disk that is not mounted.
    let is_given_up = || disk.exists(&dir.join("segments")) && !disk.exists(&dir.join("meta"));
    // A log that cannot be read does not open.
    let remedy = match segments_left(disk, &dir).ok()? {
        SegmentsLeft::Part => "remove its file meta/checkpoint.json",
        SegmentsLeft::Nothing if is_given_up() => return None,
        SegmentsLeft::Nothing => "leave only an empty folder `segments` in it",
        SegmentsLeft::All => return None,
    };
    Some(MissingFolder::Shorter { dir, remedy })
}

impl Registry {
    /// Returns why the log of a partition must not be opened; `None` if it has its folder, or may get a new one. `lacks_notes` says that
    /// this start has found no notes of created partitions.
    pub(super) fn missing_folder(
        &self,
        image: &Image,
        topic: &Topic,
        (index, partition): (i32, &PartitionState),
        lacks_notes: bool,
    ) -> Option<MissingFolder> {
        let o = &self.options;
        let dir = o.data_dir.partition_dir(&topic.name, index);
        let was_created = index < self.created.count(topic.id);
        if !o.is_member {
            return was_created.then(|| lost_alone(&*o.disk, dir))?;
        }
        let key = PartitionKey {
            topic: topic.id,
            index,
        };
        // A folder that returns while the node runs may be copied only in part.
        let was_lost = self.lost_folders.lock().remove(&key);
        // The notes can be lost with the folders. The last replica in sync cannot tell that from a new partition.
        let may_be_lost = was_created || (lacks_notes || was_lost) && partition.isr.len() > 1;
        // A shorter log in the place of a lost one would make the other replicas drop their records. If it cannot be read, it does not open.
        let lacks_records =
            || segments_left(&*o.disk, &dir).is_ok_and(|left| left != SegmentsLeft::All);
        if !may_be_lost || !partition.isr.contains(&o.node_id) || !(was_lost || lacks_records()) {
            return None;
        }
        self.lost_folders.lock().insert(key);
        Some(if waits_for_replica(image, topic, partition, o.node_id) {
            let topic = topic.name.clone();
            MissingFolder::Awaited { dir, topic }
        } else {
            MissingFolder::InSync(dir)
        })
    }
}
