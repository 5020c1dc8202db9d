//! Reads and writes `raft/hard_state.json`: the vote of this node, and the last acked entry of the metadata log. The
//! file is replaced as a whole before a vote or an entry is acked.
//!
//! The file is not in the key-value store because it checks that store. A store that has lost the end of its own log
//! opens without an error, since this looks like an interrupted write. This file then shows that acked entries are
//! missing. See [`super::log_store`].

use std::{
    io::{self, IoSlice},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use storage::{
    disk::{Disk, OpenMode, RealDisk, read_all},
    sealed,
};

use super::types::{LogId, Vote};
use crate::error::MetadataError;

const FILE: &str = "hard_state.json";
const VERSION: u32 = 1;
/// The next version of the file.
const NEXT: &str = "hard_state.json.new";
/// Blocks are allocated for this size; the file has a few hundred bytes.
const NEXT_BYTES: u64 = 4096;

/// The state that Raft must not lose, apart from the entries of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HardState {
    version: u32,
    /// The last vote of this node.
    pub(super) vote: Option<Vote>,
    /// The last entry that was durable when the file was written. The log may be longer, but never shorter.
    pub(super) last_log: Option<LogId>,
}

/// Reads and writes the file.
#[derive(Debug)]
pub(crate) struct HardStateFile {
    path: PathBuf,
    state: HardState,
}

impl HardStateFile {
    /// Reads the file in `dir`. Also returns true if there is none yet.
    pub(crate) fn open(dir: &Path) -> Result<(Self, bool), MetadataError> {
        let path = dir.join(FILE);
        let io = |source| MetadataError::Io {
            path: path.clone(),
            source,
        };
        RealDisk.create_dir_all(dir).map_err(io)?;
        if !RealDisk.exists(&path) {
            let state = HardState {
                version: VERSION,
                ..HardState::default()
            };
            return Ok((Self { path, state }, true));
        }
        let bytes = read_all(&RealDisk, &path).map_err(io)?;
        let state: HardState = sealed::unseal(&bytes).ok_or_else(|| MetadataError::Unreadable {
            what: path.display().to_string(),
            why: "it is damaged; if this is a single node, restore a backup of its whole folder"
                .into(),
        })?;
        if state.version != VERSION {
            return Err(MetadataError::Unreadable {
                what: path.display().to_string(),
                why: format!("version {} is not {VERSION}", state.version),
            });
        }
        Ok((Self { path, state }, false))
    }

    /// Creates the file. This happens before the first entry is written, so that a missing file is noticed from then
    /// on.
    pub(super) fn create(&mut self) -> Result<(), MetadataError> {
        let path = self.path.clone();
        self.replace(self.state.clone())
            .map_err(|source| MetadataError::Io { path, source })
    }

    pub(super) fn get(&self) -> &HardState {
        &self.state
    }

    /// Saves the vote and the id of the last entry. They are durable when this returns.
    pub(super) fn save(&mut self, vote: Option<Vote>, last_log: Option<LogId>) -> io::Result<()> {
        self.replace(HardState {
            version: self.state.version,
            vote,
            last_log,
        })
    }

    /// Writes to a file whose blocks are allocated already. openraft stops for good if a write fails, and the disk can become full at any time.
    fn replace(&mut self, state: HardState) -> io::Result<()> {
        let next = self.path.with_file_name(NEXT);
        let file = RealDisk.open(&next, OpenMode::Create)?;
        if file.len()? > 0 {
            // A write that failed, or a crash, left a part of another version.
            file.set_len(0)?;
        }
        file.write_all_at(&mut [IoSlice::new(&sealed::seal(&state)?)], 0)?;
        file.sync_data()?;
        RealDisk.rename(&next, &self.path)?;
        if let Some(folder) = self.path.parent() {
            RealDisk.sync_dir(folder)?;
        }
        self.state = state;
        let allocated = RealDisk
            .open(&next, OpenMode::Create)
            .and_then(|file| file.allocate(0, NEXT_BYTES));
        if let Err(error) = allocated {
            tracing::debug!(%error, "the next change of the metadata needs free disk space");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use serde_json::json;
    use storage::stored_form::assert_stored_form;

    use super::*;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<HardState>(
            &json!({"version": 1, "vote": {"leader_id": {"term": 1, "node_id": 1}, "committed": true}, "last_log": {"leader_id": {"term": 1, "node_id": 1}, "index": 5}}),
        );
    }

    #[test]
    fn the_next_version_needs_no_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, _) = HardStateFile::open(dir.path()).unwrap();
        // A crash left a part of a longer version.
        fs::write(dir.path().join(NEXT), [b'x'; 2_000]).unwrap();
        file.create().unwrap();
        file.save(None, None).unwrap();
        let next = fs::metadata(dir.path().join(NEXT)).unwrap();
        assert!(next.blocks() * 512 >= NEXT_BYTES, "{}", next.blocks());
        assert_eq!(next.len(), 0);
        assert!(!HardStateFile::open(dir.path()).unwrap().1);
    }
}
