//! Notices that the index was lost, and remembers that until the metadata says which replicas lack ids.
//!
//! The empty file `message-ids.initialised` shows that there was an index. `index/message-ids.lost` has the wall time of its loss, in milliseconds.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use storage::{checkpoint, disk::RealDisk, kv::KvError};
use tracing::warn;

/// A loss of the index that the controller may not know.
#[derive(Debug)]
pub(crate) struct Loss {
    witness: PathBuf,
    note: PathBuf,
    at_ms: Mutex<Option<i64>>,
}

impl Loss {
    /// Finds out whether the `index` in the `folder` of a node is lost. If so, notes that, and removes what is left of it.
    pub(super) fn find(
        folder: &Path,
        index: &Path,
        is_open: bool,
        now_ms: i64,
    ) -> Result<Self, KvError> {
        let note = index.with_extension("lost");
        let noted = || fs::read_to_string(&note).ok()?.parse().ok();
        let loss = Self {
            witness: folder.join("message-ids.initialised"),
            at_ms: Mutex::new(note.exists().then(|| noted().unwrap_or(now_ms))),
            note,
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
        let _ = fs::remove_file(index.with_extension("spare"));
        *self.at_ms.lock() = Some(now_ms);
        let noted = fs::create_dir_all(index).and_then(|()| {
            checkpoint::replace(&RealDisk, &self.note, now_ms.to_string().as_bytes())
        });
        if let Err(error) = noted.and_then(|()| unless_missing(fs::remove_file(&self.witness))) {
            warn!(file = %self.note.display(), %error, "the loss of the index of message ids cannot be noted");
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

    /// Returns when a start has found the index lost. The ids of records that were removed by then are gone with it.
    pub(crate) fn at_ms(&self) -> Option<i64> {
        *self.at_ms.lock()
    }

    /// Forgets the loss.
    pub(crate) fn forget(&self) {
        *self.at_ms.lock() = None;
        if let Err(error) = unless_missing(fs::remove_file(&self.note)) {
            warn!(file = %self.note.display(), %error, "the note cannot be removed; the next start copies message ids again");
        }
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
