//! `meta/compaction.json`: how far the log is compacted, and the swap that is under way. Each write replaces the file.

use std::{io, path::Path};

use common::units::Offset;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint,
    disk::{Disk, read_all},
    sealed,
};

const FILE: &str = "meta/compaction.json";
const VERSION: u32 = 1;

/// The state of a log's compaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CleanState {
    /// Passes have compacted everything below.
    pub(super) clean_to: Offset,
    /// See [`Log::compacted_to`](crate::log::Log::compacted_to).
    pub(super) compacted_to: Offset,
    /// The swap that is under way.
    pub(super) swap: Option<Swap>,
}

/// The replacement of several segments by one, which gets the name of the first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Swap {
    /// The first offset of the first segment.
    pub(super) first: i64,
    /// The first offsets of the other segments, which are removed.
    pub(super) others: Vec<i64>,
    /// The number of rewrites in the header of the new segment. It distinguishes the new segment from the old one of the same name.
    pub(super) rewritten: u32,
}

#[derive(Serialize, Deserialize)]
struct File {
    version: u32,
    clean_to: i64,
    swap: Option<Swap>,
    /// Releases of level 1 leave it out. They may have removed tombstones and markers up to `clean_to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    compacted_to: Option<i64>,
}

/// Returns the stored value of [`Log::compacted_to`](crate::log::Log::compacted_to).
pub(in crate::log) fn compacted_to(disk: &dyn Disk, dir: &Path) -> Offset {
    CleanState::read(disk, dir).compacted_to
}

impl CleanState {
    /// Reads the state. If the file is missing or damaged, the whole log counts as not compacted.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Self {
        let path = dir.join(FILE);
        if !disk.exists(&path) {
            return Self::default();
        }
        let file: Option<File> = read_all(disk, &path).ok().and_then(|b| sealed::unseal(&b));
        let Some(file) = file.filter(|file| file.version == VERSION) else {
            tracing::warn!(file = %path.display(), "the state of the compaction cannot be read; the next pass compacts the whole log");
            return Self::default();
        };
        Self {
            clean_to: Offset(file.clean_to),
            compacted_to: Offset(file.compacted_to.unwrap_or(file.clean_to)),
            swap: file.swap,
        }
    }

    /// Makes the state that [`Self::read`] returns durable. A process that was killed may have replaced the file without doing so.
    pub(super) fn sync(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        disk.sync_dir(&dir.join("meta"))
    }

    /// Replaces the file. The state is durable when this returns.
    pub(super) fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let file = File {
            version: VERSION,
            clean_to: self.clean_to.0,
            swap: self.swap.clone(),
            compacted_to: Some(self.compacted_to.0),
        };
        checkpoint::replace(disk, &dir.join(FILE), &sealed::seal(&file)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored_form::assert_stored_form;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<File>(
            &json!({"version": 1, "clean_to": 9, "swap": {"first": 0, "others": [3, 5], "rewritten": 2}}),
        );
        assert_stored_form::<File>(
            &json!({"version": 1, "clean_to": 9, "swap": null, "compacted_to": 4}),
        );
    }
}
