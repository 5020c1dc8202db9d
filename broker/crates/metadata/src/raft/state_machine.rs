//! Applies committed commands to the metadata in memory, and stores snapshots of it.
//!
//! ```text
//! kv: "s"    a snapshot: how far it reaches, the voters, and the image, JSON
//! ```
//! Between two snapshots the image is not stored. A start applies the entries behind the last snapshot again.

use std::{io, sync::Arc};

use futures::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend,
    storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::kv::{Kv, Writes};
use tokio::sync::watch;

use super::{
    log_store::parse,
    types::{LogId, Snapshot, SnapshotMeta, StoredMembership, Types, blocking},
};
use crate::{error::MetadataError, image::Image, outcome::Outcome};

pub(super) const SNAPSHOT: &[u8] = b"s";
const VERSION: u32 = 1;
/// The version of a snapshot with users, ACLs or quotas. A release without them refuses it; otherwise it would drop them.
const VERSION_WITH_ACCESS: u32 = 2;
/// The version of a snapshot above level 1. A release without levels refuses it; later ones check the level of the image.
const VERSION_WITH_LEVEL: u32 = 3;

/// A snapshot in its stored form.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredSnapshot {
    version: u32,
    pub(super) meta: SnapshotMeta,
    pub(super) image: Image,
}

impl StoredSnapshot {
    pub(super) fn new(meta: SnapshotMeta, image: Image) -> Self {
        let version = if !image.level.is_first() {
            VERSION_WITH_LEVEL
        } else if image.access.is_unused() {
            VERSION
        } else {
            VERSION_WITH_ACCESS
        };
        Self {
            version,
            meta,
            image,
        }
    }

    pub(super) fn read(kv: &Kv) -> Result<Option<Self>, MetadataError> {
        let Some(json) = kv.get(SNAPSHOT)? else {
            return Ok(None);
        };
        let stored: Self = parse("snapshot", &json)?;
        if !(VERSION..=VERSION_WITH_LEVEL).contains(&stored.version) {
            return Err(MetadataError::Unreadable {
                what: "snapshot".into(),
                why: format!(
                    "version {} is not {VERSION} to {VERSION_WITH_LEVEL}",
                    stored.version
                ),
            });
        }
        Ok(Some(stored))
    }
}

/// Writes snapshots. openraft builds one while it installs another. All clones share the store.
#[derive(Clone, Debug)]
struct SnapshotStore {
    kv: Arc<Kv>,
    /// The last entry of the stored snapshot. It is locked during a write.
    covered: Arc<Mutex<Option<LogId>>>,
}

impl SnapshotStore {
    /// Replaces the stored snapshot, unless that is newer: the log may be purged up to its last entry.
    async fn write(&self, meta: SnapshotMeta, image: Image) -> io::Result<()> {
        let stored = StoredSnapshot::new(meta, image);
        let Self { kv, covered } = self.clone();
        blocking(move || {
            let mut covered = covered.lock();
            if stored.meta.last_log_id < *covered {
                return Ok(());
            }
            let mut writes = Writes::default();
            let json = serde_json::to_vec(&stored).map_err(io::Error::other)?;
            writes.put(SNAPSHOT, &json);
            kv.write(&writes).map_err(io::Error::other)?;
            *covered = stored.meta.last_log_id;
            Ok(())
        })
        .await
    }
}

/// Creates all images of the metadata.
#[derive(Debug)]
pub(crate) struct StateMachine {
    snapshots: SnapshotStore,
    image: watch::Sender<Arc<Image>>,
    last_applied: Option<LogId>,
    membership: StoredMembership,
}

impl StateMachine {
    /// Loads the last snapshot, if there is one.
    pub(crate) fn open(kv: Arc<Kv>) -> Result<Self, MetadataError> {
        let (image, meta) = match StoredSnapshot::read(&kv)? {
            Some(stored) => (stored.image.restored(), stored.meta),
            None => (Image::default(), SnapshotMeta::default()),
        };
        let covered = Arc::new(Mutex::new(meta.last_log_id));
        Ok(Self {
            snapshots: SnapshotStore { kv, covered },
            image: watch::Sender::new(Arc::new(image)),
            last_applied: meta.last_log_id,
            membership: meta.last_membership,
        })
    }

    /// Returns the channel to which each new image is published.
    pub(crate) fn images(&self) -> watch::Sender<Arc<Image>> {
        self.image.clone()
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut image = Image::clone(&self.image.borrow());
        let mut answers = Vec::new();
        while let Some((entry, responder)) = entries.try_next().await? {
            let outcome = match entry.payload {
                EntryPayload::Blank => Outcome::Done,
                EntryPayload::Normal(command) => image.apply(command),
                EntryPayload::Membership(membership) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Outcome::Done
                }
            };
            self.last_applied = Some(entry.log_id);
            answers.extend(responder.map(|responder| (responder, outcome)));
        }
        // The image is published before the responses are sent, so that a client finds its change in the image.
        self.image.send_replace(Arc::new(image));
        for (responder, outcome) in answers {
            responder.send(outcome);
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            snapshots: self.snapshots.clone(),
            image: Arc::clone(&self.image.borrow()),
            meta: SnapshotMeta {
                last_log_id: self.last_applied,
                last_membership: self.membership.clone(),
            },
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Vec<u8>,
    ) -> Result<(), io::Error> {
        let image: Image = parse("snapshot", &snapshot).map_err(|error| {
            tracing::error!(%error, "cannot read a snapshot of the metadata; start the node with the release of the other nodes");
            io::Error::other(error)
        })?;
        self.snapshots.write(meta.clone(), image.clone()).await?;
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.image.send_replace(Arc::new(image.restored()));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(stored) = StoredSnapshot::read(&self.snapshots.kv).map_err(io::Error::other)?
        else {
            return Ok(None);
        };
        Ok(Some(Snapshot {
            meta: stored.meta,
            snapshot: serde_json::to_vec(&stored.image).map_err(io::Error::other)?,
        }))
    }
}

/// Writes the image of one moment as a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotBuilder {
    snapshots: SnapshotStore,
    image: Arc<Image>,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let snapshot = serde_json::to_vec(&*self.image).map_err(io::Error::other)?;
        let image = Image::clone(&self.image);
        self.snapshots.write(self.meta.clone(), image).await?;
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage::stored_form::assert_stored_form;

    use super::*;

    #[tokio::test]
    async fn a_snapshot_that_was_built_slowly_does_not_replace_an_installed_one() {
        let dir = tempfile::tempdir().unwrap();
        let kv = Arc::new(Kv::open(&dir.path().join("kv")).unwrap());
        let mut machine = StateMachine::open(Arc::clone(&kv)).unwrap();
        let mut builder = machine.get_snapshot_builder().await;
        let last = json!({"leader_id": {"term": 1, "node_id": 1}, "index": 700});
        let installed = SnapshotMeta {
            last_log_id: Some(serde_json::from_value(last).unwrap()),
            ..SnapshotMeta::default()
        };
        let image = serde_json::to_vec(&Image::default()).unwrap();
        machine.install_snapshot(&installed, image).await.unwrap();
        builder.build_snapshot().await.unwrap();
        let stored = StoredSnapshot::read(&kv).unwrap().unwrap();
        assert_eq!(stored.meta.last_log_id, installed.last_log_id);
    }

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<StoredSnapshot>(
            &json!({"version": 1, "meta": {"last_log_id": {"leader_id": {"term": 1, "node_id": 1}, "index": 5}, "last_membership": {"log_id": {"leader_id": {"term": 1, "node_id": 1}, "index": 5}, "membership": {"configs": [[1]], "nodes": {"1": {}}}}, "snapshot_id": ""}, "image": Image::default()}),
        );
    }
}
