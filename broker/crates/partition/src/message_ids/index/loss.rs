//! Notices that message ids were lost, and remembers that until the metadata says which replicas lack ids.
//!
//! The empty file `message-ids.initialised` shows that there was an index. `index/message-ids.lost` has the [`Note`].

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use common::units::PartitionKey;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{
    checkpoint,
    disk::RealDisk,
    kv::{self, KvError},
    sealed,
};
use tracing::warn;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Note {
    /// When a start has found the whole index lost. The ids of records that were removed by then are gone with it.
    pub(crate) at_ms: Option<i64>,
    /// The partitions whose ids were dropped, each with the time by which its removed records were appended.
    pub(crate) dropped: Vec<(PartitionKey, i64)>,
}

/// The losses that the controller may not know.
#[derive(Debug)]
pub(crate) struct UnreportedLosses {
    witness: PathBuf,
    file: PathBuf,
    note: Mutex<Note>,
}

impl UnreportedLosses {
    /// Finds out whether the `index` in the `folder` of a node is lost. If so, notes that, and removes what is left of it.
    pub(super) fn find(
        folder: &Path,
        index: &Path,
        is_open: bool,
        now_ms: i64,
    ) -> Result<Self, KvError> {
        let file = index.with_extension("lost");
        let noted = fs::read(&file)
            .ok()
            .and_then(|bytes| sealed::unseal(&bytes));
        let note = noted.unwrap_or(Note {
            at_ms: file.exists().then_some(now_ms),
            dropped: Vec::new(),
        });
        let loss = Self {
            witness: folder.join("message-ids.initialised"),
            file,
            note: Mutex::new(note),
        };
        if is_open {
            loss.note_store();
            return Ok(loss);
        }
        // A folder without any of these is left from a creation that has failed.
        if has_tables(index) || index.with_extension("filter").exists() || loss.witness.exists() {
            loss.note_loss(index, now_ms);
        }
        unless_missing(fs::remove_dir_all(index)).map_err(|source| KvError::Io {
            path: index.to_path_buf(),
            source,
        })?;
        Ok(loss)
    }

    fn note_loss(&self, index: &Path, now_ms: i64) {
        // On a full disk, the note needs this space.
        let _ = fs::remove_file(kv::spare(index));
        let mut note = self.note.lock();
        note.at_ms = Some(now_ms);
        let noted = fs::create_dir_all(index).and_then(|()| self.write(&note));
        if let Err(error) = noted.and_then(|()| unless_missing(fs::remove_file(&self.witness))) {
            warn!(file = %self.file.display(), %error, "the loss of the index of message ids cannot be noted");
        }
    }

    /// Notes that there is an index.
    pub(super) fn note_store(&self) {
        if !self.witness.exists()
            && let Err(error) = checkpoint::replace(&RealDisk, &self.witness, &[])
        {
            warn!(file = %self.witness.display(), %error, "a loss of the folder index would not be noticed; the next start tries again");
        }
    }

    /// Returns the losses.
    pub(crate) fn note(&self) -> Note {
        self.note.lock().clone()
    }

    /// Notes durably that the ids of a partition are about to be dropped.
    pub(crate) fn note_drop(&self, key: PartitionKey, appended_by: i64) -> Result<(), KvError> {
        let mut note = self.note.lock();
        note.dropped.push((key, appended_by));
        self.write(&note).map_err(|source| KvError::Io {
            path: self.file.clone(),
            source,
        })
    }

    /// Forgets the losses that `remove` takes from the note.
    pub(crate) fn forget(&self, remove: impl FnOnce(&mut Note)) {
        let mut note = self.note.lock();
        let before = note.clone();
        remove(&mut note);
        if *note != before
            && let Err(error) = self.write(&note)
        {
            warn!(file = %self.file.display(), %error, "the note cannot be changed; the next start reports the loss of message ids again");
        }
    }

    fn write(&self, note: &Note) -> io::Result<()> {
        if *note == Note::default() {
            return unless_missing(fs::remove_file(&self.file));
        }
        checkpoint::replace(&RealDisk, &self.file, &sealed::seal(note)?)
    }
}

fn has_tables(index: &Path) -> bool {
    let mut files = fs::read_dir(index).into_iter().flatten().flatten();
    files.any(|file| file.path().extension().is_some_and(|kind| kind == "sst"))
}

fn unless_missing(removed: io::Result<()>) -> io::Result<()> {
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
