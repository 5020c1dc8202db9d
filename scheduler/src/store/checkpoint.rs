//! Writes checkpoints of a timer store, from which the next start continues.

use std::{collections::HashSet, io, path::PathBuf, sync::Arc};

use common::units::TimestampMs;
use storage::{
    checkpoint,
    disk::{Disk, DiskFile},
};

use super::{
    StoreError, TimerStore,
    manifest::{MANIFEST, Manifest, Marks},
    span::FileName,
};

/// A state of the store that is ready to be written to the disk; see [`TimerStore::capture`].
#[derive(Debug)]
pub struct Checkpoint {
    /// How far into the log this state goes.
    pub marks: Marks,
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    files: Vec<Arc<dyn DiskFile>>,
    manifest: Vec<u8>,
    obsolete: Vec<FileName>,
}

impl Checkpoint {
    /// Syncs the run files, replaces the manifest, and deletes old run files. Returns the number of deleted files,
    /// which [`TimerStore::written`] needs. The log must be synced up to `marks.settled_to` before. Blocks on the disk.
    pub fn write(self) -> io::Result<usize> {
        self.disk.create_dir_all(&self.dir)?;
        for file in self.files {
            file.sync_data()?;
        }
        checkpoint::replace(&*self.disk, &self.dir.join(MANIFEST), &self.manifest)?;
        let unlinked = self.obsolete.len();
        for name in self.obsolete {
            let path = name.path(&self.dir);
            if self.disk.exists(&path) {
                self.disk.remove_file(&path)?;
            }
        }
        Ok(unlinked)
    }
}

impl TimerStore {
    /// Writes the memtable as runs, and returns the state for a checkpoint. `marks` says how far into the log the state
    /// goes.
    pub fn capture(&mut self, now: TimestampMs, marks: Marks) -> Result<Checkpoint, StoreError> {
        self.flush(now)?;
        let runs = self.runs.iter().chain(&self.moved_runs);
        let runs: Vec<_> = runs.map(|run| run.info.clone()).collect();
        let live: HashSet<FileName> = runs.iter().map(|run| run.file).collect();
        let obsolete = &mut self.obsolete;
        self.files.retain(|_, file| {
            let lives = live.contains(&file.name);
            if !lives {
                obsolete.push(file.name);
            }
            lives
        });
        let mut files = Vec::new();
        for file in self.files.values_mut().filter(|file| file.unsynced) {
            file.unsynced = false;
            files.push(Arc::clone(&file.file));
        }
        let manifest = Manifest {
            marks,
            pending: self.pending,
            pending_bytes: self.pending_bytes,
            bookkeeping: self.bookkeeping,
            moved: self.moved.iter().map(|(id, due)| (*id, *due)).collect(),
            runs,
        };
        self.changes = 0;
        Ok(Checkpoint {
            marks,
            dir: self.options.dir.clone(),
            disk: Arc::clone(&self.options.disk),
            files,
            manifest: manifest.encode(),
            obsolete: self.obsolete.clone(),
        })
    }

    /// Must be called after [`Checkpoint::write`] has succeeded, with its result.
    pub fn written(&mut self, unlinked: usize) {
        self.obsolete.drain(..unlinked.min(self.obsolete.len()));
    }

    /// Must be called after [`Checkpoint::write`] has failed. The next checkpoint syncs the same files again.
    pub fn not_written(&mut self) {
        self.changes = self.changes.max(1);
        for file in self.files.values_mut() {
            file.unsynced = true;
        }
    }
}
