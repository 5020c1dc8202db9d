//! Removes the folders of deleted topics. They are renamed first, which is quick, and removed in the background.
//!
//! A file system takes half a second to free a file of a gigabyte, and clients get the response to a change of the metadata only when the
//! partition folders have followed it.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use parking_lot::Mutex;
use storage::{data_dir::DataDir, disk::Disk};
use tracing::warn;

/// The name of the folder that has those to be removed.
pub(super) const FOLDER: &str = ".deleted";

/// Moves folders of deleted topics out of the way, and removes them with a thread.
#[derive(Debug)]
pub(crate) struct DeletedFolders {
    data_dir: Arc<DataDir>,
    disk: Arc<dyn Disk>,
    waiting: Arc<Mutex<Waiting>>,
}

/// The folders that are still to be removed: at most one for each deleted partition.
#[derive(Debug, Default)]
struct Waiting {
    folders: Vec<PathBuf>,
    has_thread: bool,
}

impl DeletedFolders {
    /// Creates the remover for a node's data folder.
    pub(super) fn new(data_dir: Arc<DataDir>, disk: Arc<dyn Disk>) -> Self {
        Self {
            data_dir,
            disk,
            waiting: Arc::default(),
        }
    }

    /// Moves a partition's folder out of the way, durably, and removes it in the background.
    pub(super) fn take(&self, dir: &Path) -> io::Result<()> {
        let all = self.path();
        self.disk.create_dir_all(&all)?;
        let gone = all.join(format!("{:032x}", rand::random::<u128>()));
        self.disk.rename(dir, &gone)?;
        self.disk.sync_dir(&self.data_dir.partitions_dir())?;
        self.disk.sync_dir(&all)?;
        self.remove([gone]);
        Ok(())
    }

    /// Removes folders that the last run of the node did not finish removing.
    pub(super) fn sweep(&self) {
        let all = self.path();
        if !self.disk.exists(&all) {
            return;
        }
        match self.disk.list(&all) {
            Ok(left) => self.remove(left.iter().map(|(name, _)| all.join(name))),
            Err(error) => {
                warn!(folder = %all.display(), %error, "folders of deleted topics are still there");
            }
        }
    }

    fn path(&self) -> PathBuf {
        self.data_dir.partitions_dir().join(FOLDER)
    }

    /// Removes folders with one thread, one after another, since the partitions in use need the disk.
    fn remove(&self, folders: impl IntoIterator<Item = PathBuf>) {
        let mut waiting = self.waiting.lock();
        waiting.folders.extend(folders);
        if waiting.has_thread || waiting.folders.is_empty() {
            return;
        }
        let (data_dir, all) = (Arc::clone(&self.data_dir), Arc::clone(&self.waiting));
        let work = move || {
            remove_all(&all);
            // The node's data folder stays locked until then, so that no other process uses it.
            drop(data_dir);
        };
        let thread = thread::Builder::new().name("deleted-topics".into());
        let started = thread.spawn(work);
        waiting.has_thread = started.is_ok();
        if let Err(error) = started {
            warn!(%error, "folders of deleted topics stay until the next topic is deleted");
        }
    }
}

fn remove_all(waiting: &Mutex<Waiting>) {
    while let Some(folder) = next(waiting) {
        if let Err(error) = std::fs::remove_dir_all(&folder) {
            warn!(folder = %folder.display(), %error, "a deleted topic's folder stays until the next start");
        }
    }
}

fn next(waiting: &Mutex<Waiting>) -> Option<PathBuf> {
    let mut waiting = waiting.lock();
    let folder = waiting.folders.pop();
    waiting.has_thread = folder.is_some();
    if folder.is_none() {
        waiting.folders.shrink_to_fit();
    }
    folder
}

#[cfg(test)]
mod tests {
    use common::units::NodeId;

    use std::fs;

    use storage::disk::RealDisk;

    use super::*;

    /// Removes the folders of two partitions, and one that an earlier run left.
    #[test]
    fn deleted_folders_are_moved_at_once_and_removed_soon() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = Arc::new(DataDir::open(dir.path(), NodeId(1)).unwrap());
        let deleted = DeletedFolders::new(Arc::clone(&data_dir), Arc::new(RealDisk));
        deleted.sweep();
        fs::create_dir_all(deleted.path().join("left/segments")).unwrap();
        for partition in 0..2 {
            let folder = data_dir.partition_dir("t", partition);
            fs::create_dir_all(folder.join("segments")).unwrap();
            deleted.take(&folder).unwrap();
            assert!(!folder.exists());
        }
        deleted.sweep();
        while deleted.waiting.lock().has_thread {
            thread::yield_now();
        }
        assert_eq!(fs::read_dir(deleted.path()).unwrap().count(), 0);
    }
}
