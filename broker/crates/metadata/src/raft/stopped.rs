//! Reads and replaces the metadata of a node that does not run, for a recovery or a restore.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

use common::units::NodeId;
use openraft::{EntryPayload, Membership};
use storage::kv::{Kv, Writes};

use super::{
    hard_state::HardStateFile,
    log_store::{LogStore, parse},
    log_writer::{ENTRY, PURGED, entry_key},
    state_machine::{SNAPSHOT, StoredSnapshot},
    types::{Entry, LogId, RaftNode, SnapshotMeta, StoredMembership},
};
use crate::{
    error::MetadataError,
    handle::{Metadata, not_agreed},
    image::Image,
};

/// The metadata in the folder of a stopped node.
#[derive(Debug)]
pub struct StoppedMetadata {
    kv: Arc<Kv>,
    /// The last entry of the log.
    last: LogId,
    /// The result of all entries. The other voters may have committed those that this node does not know to be committed.
    pub image: Image,
    /// The ids of the logs that vote.
    pub voters: BTreeSet<u64>,
}

impl StoppedMetadata {
    /// Reads the metadata, with the checks of a start.
    pub fn read(dir: &Path) -> Result<Self, MetadataError> {
        let forgotten = || MetadataError::Forgotten(dir.to_path_buf());
        if !dir.join("kv").exists() {
            return Err(forgotten());
        }
        let kv = Arc::new(Kv::open(&dir.join("kv"))?);
        LogStore::open(Arc::clone(&kv), HardStateFile::open(&dir.join("raft"))?)?;
        let (mut image, meta) = match StoredSnapshot::read(&kv)? {
            Some(stored) => (stored.image.restored(), stored.meta),
            None => (Image::default(), SnapshotMeta::default()),
        };
        let (mut last, mut members) = (meta.last_log_id, meta.last_membership.membership().clone());
        let first = entry_key(last.map_or(0, |id| id.index + 1));
        for (_, json) in kv.scan(&first, &[ENTRY + 1])? {
            let entry: Entry = parse("entry", &json)?;
            last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(command) => drop(image.apply(command)),
                EntryPayload::Membership(changed) => members = changed,
            }
        }
        Ok(Self {
            kv,
            last: last.ok_or_else(forgotten)?,
            image,
            voters: members.voter_ids().collect(),
        })
    }

    /// Gives the empty folder of a single node this metadata.
    pub async fn create(dir: &Path, node_id: NodeId, image: Image) -> Result<(), MetadataError> {
        Metadata::read_alone(dir, node_id).await?;
        Self::read(dir)?.replace(image, node_id.0.unsigned_abs().into(), RaftNode::default())
    }

    /// Replaces the log by a snapshot of `image` in which the log with this id is the only voter. That is one atomic write.
    pub fn replace(self, image: Image, id: u64, node: RaftNode) -> Result<(), MetadataError> {
        let alone = Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, node)]));
        let meta = SnapshotMeta {
            last_log_id: Some(self.last),
            last_membership: StoredMembership::new(Some(self.last), alone.map_err(not_agreed)?),
        };
        let snapshot = serde_json::to_vec(&StoredSnapshot::new(meta, image));
        let mut writes = Writes::default();
        writes.put(SNAPSHOT, &snapshot.map_err(not_agreed)?);
        // New nodes must get the snapshot: the entries do not lead to its image.
        writes.put(PURGED, &serde_json::to_vec(&self.last).map_err(not_agreed)?);
        writes.delete_range(&[ENTRY], &[ENTRY + 1]);
        Ok(self.kv.write(&writes)?)
    }
}
