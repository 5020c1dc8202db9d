//! `meta/checkpoint.json` and `meta/producers.snapshot`: the position where recovery can start, and the state of the log there.
//!
//! Both files have the log end at which they were written. Recovery uses them only if their log ends are equal and the log still has everything
//! below. A checkpoint is written after the log was synced up to it.

use std::{io, path::Path, sync::Arc};

use common::units::Offset;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint,
    disk::{Disk, read_all},
    log::{
        offsets::Committed,
        segment::{index::SegmentIndex, manifest::Manifest, open::Segment},
        state::{leader_epochs::LeaderEpochs, producers::Producers, undoable::Undoable},
    },
    sealed,
};

/// The position where recovery can start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub(super) version: u32,
    /// First offset of the segment that was active.
    pub(crate) segment: i64,
    /// Size of that segment.
    pub(crate) position: u64,
    /// The log end.
    pub(crate) log_end: i64,
    /// One past the last visible batch.
    pub(crate) visible_end: i64,
    pub(super) leader_epochs: LeaderEpochs,
    pub(super) written_ms: i64,
    /// Time of the latest append below `log_end`, or a later time. Files of earlier releases do not have it.
    #[serde(default)]
    pub(super) appended_ms: Option<i64>,
    /// Whether records below can have a message id. Files of releases without message ids do not have it; then the records are searched.
    #[serde(default = "may_have")]
    pub(super) message_ids: bool,
    /// No FORGET frame lies between this offset and `log_end`. Releases of level 1 leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) forgets_end: Option<i64>,
    /// The recent cancels of operators below `log_end`.
    #[serde(default, skip_serializing_if = "Undoable::is_empty")]
    pub(super) undoable: Undoable,
    /// Whether a record was held below `log_end`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_held: bool,
}

fn may_have() -> bool {
    true
}

/// The content of `meta/producers.snapshot`.
#[derive(Debug, Serialize, Deserialize)]
struct Snapshot {
    version: u32,
    log_end: i64,
    producers: Producers,
}

const VERSION: u32 = 1;

impl Checkpoint {
    pub(super) const VERSION: u32 = VERSION;
}

/// Writes both files. They are durable when this returns.
pub(super) fn write(
    disk: &dyn Disk,
    meta: &Path,
    at: &Checkpoint,
    producers: &Producers,
) -> io::Result<()> {
    let snapshot = Snapshot {
        version: VERSION,
        log_end: at.log_end,
        producers: producers.clone(),
    };
    checkpoint::replace_one_of_many(
        disk,
        &meta.join("producers.snapshot"),
        &sealed::seal(&snapshot)?,
    )?;
    checkpoint::replace(disk, &meta.join("checkpoint.json"), &sealed::seal(at)?)
}

/// Removes the checkpoint, if there is one. The removal is durable when this returns.
pub(crate) fn remove(disk: &dyn Disk, meta: &Path) -> io::Result<()> {
    let path = meta.join("checkpoint.json");
    if disk.exists(&path) {
        disk.remove_file(&path)?;
        disk.sync_dir(meta)?;
    }
    Ok(())
}

/// Reads the checkpoint without the snapshot; `None` if it is missing or damaged.
pub(super) fn read_position(disk: &dyn Disk, meta: &Path) -> Option<Checkpoint> {
    sealed::unseal(&read_all(disk, &meta.join("checkpoint.json")).ok()?)
}

/// Reads both files; `None` if one is missing or damaged, or if their log ends differ.
pub(crate) fn read(disk: &dyn Disk, meta: &Path) -> Option<(Checkpoint, Producers)> {
    let at = read_position(disk, meta)?;
    let fits = |snapshot: &Snapshot| {
        at.version == VERSION && snapshot.version == VERSION && at.log_end == snapshot.log_end
    };
    let snapshot = checkpoint::versions(disk, &meta.join("producers.snapshot"))
        .filter_map(|bytes| sealed::unseal(&bytes))
        .find(fits)?;
    Some((at, snapshot.producers))
}

/// The state of a log at the end that it had at one moment.
#[derive(Debug)]
pub(crate) struct Captured {
    pub(super) mark: Committed,
    pub(super) producers: Producers,
    pub(super) epochs: LeaderEpochs,
    /// The active segment, and its index.
    pub(super) active: (Arc<Segment>, SegmentIndex),
    pub(super) manifest: Manifest,
    pub(super) appended_ms: i64,
    pub(super) message_ids: bool,
    pub(super) forgets_end: Offset,
    pub(super) undoable: Undoable,
    pub(super) has_held: bool,
    /// Bytes between the last checkpoint and this state.
    pub(super) bytes: u64,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored_form::assert_stored_form;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<Checkpoint>(
            &json!({"version": 1, "segment": 7, "position": 100, "log_end": 9, "visible_end": 8, "leader_epochs": [[0, 0], [3, 8]], "written_ms": 5, "appended_ms": 4, "message_ids": false}),
        );
        assert_stored_form::<Snapshot>(
            &json!({"version": 1, "log_end": 9, "producers": {"by_id": {}, "transactions": {"open": {}, "by_producer": {}}}}),
        );
    }
}
