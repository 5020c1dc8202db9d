//! Lets a replica start without a journal that cannot be replayed. Its logs may then lack their ends, which other replicas have.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::file::folder;
use crate::disk::Disk;

fn path(node_dir: &Path) -> PathBuf {
    node_dir.join("journal.damaged")
}

/// Moves the journal out of the way, durably.
pub fn move_aside(disk: &dyn Disk, node_dir: &Path) -> io::Result<()> {
    remove(disk, node_dir)?;
    disk.rename(&folder(node_dir), &path(node_dir))?;
    disk.sync_dir(node_dir)
}

/// Returns whether a journal was moved aside.
pub fn exists(disk: &dyn Disk, node_dir: &Path) -> bool {
    disk.exists(&path(node_dir))
}

/// Removes a journal that was moved aside, if there is one.
pub fn remove(disk: &dyn Disk, node_dir: &Path) -> io::Result<()> {
    if exists(disk, node_dir) {
        std::fs::remove_dir_all(path(node_dir))?;
    }
    Ok(())
}
