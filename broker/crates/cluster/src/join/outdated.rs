//! Keeps a node out for good once it has met a later recovery of its cluster. Otherwise such nodes would continue with each other.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::ensure;
use peers::{Identity, OUTDATED_MESSAGE};
use storage::{checkpoint, disk::RealDisk};
use tracing::error;

fn path(dir: &Path) -> PathBuf {
    dir.join("outdated")
}

/// Fails if the folder is marked. Otherwise lets the process mark it and end, as soon as a recovered node proves itself.
pub(crate) fn watch(dir: &Path, identity: &Arc<Identity>) -> anyhow::Result<()> {
    let (path, identity) = (path(dir), Arc::clone(identity));
    let why = format!(
        "node {} {OUTDATED_MESSAGE}. Move the old folder aside: it may have records that the cluster lacks",
        identity.node_id
    );
    ensure!(!path.exists(), why);
    tokio::spawn(async move {
        identity.found_outdated.notified().await;
        if let Err(error) = checkpoint::replace(&RealDisk, &path, why.as_bytes()) {
            error!(%error, path = %path.display(), "cannot mark the data folder");
        }
        error!("{why}");
        // A proper stop would ack and deliver more records.
        std::process::exit(1);
    });
    Ok(())
}

/// Refuses to recover from a marked folder: its cluster has continued without it.
pub(super) fn check_unmarked(dir: &Path) -> anyhow::Result<()> {
    let path = path(dir);
    ensure!(
        !path.exists(),
        "the cluster was recovered from another node, and has continued without this one; if that data is lost, too, remove {}, and run this again",
        path.display()
    );
    Ok(())
}
