//! Remembers when the index was lost, since the node can be killed before the metadata says which replicas lack ids.
//!
//! `index/message-ids.lost` has that wall time, in milliseconds.

use std::{fs, io, path::Path};

use storage::{checkpoint, disk::RealDisk, kv::KvError};
use tracing::warn;

const EXTENSION: &str = "lost";

/// Notes the loss, and removes what is left of the index. Returns the time of the loss.
pub(super) fn give_up(index: &Path, now_ms: i64) -> Result<i64, KvError> {
    let note = index.with_extension(EXTENSION);
    if let Err(error) = checkpoint::replace(&RealDisk, &note, now_ms.to_string().as_bytes()) {
        warn!(file = %note.display(), %error, "the loss of the index of message ids cannot be noted");
    }
    match fs::remove_dir_all(index) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            let path = index.to_path_buf();
            Err(KvError::Io { path, source })
        }
        _ => Ok(now_ms),
    }
}

/// Returns the time of the last loss, if there was one.
pub(super) fn last_time(index: &Path) -> Option<i64> {
    let note = fs::read_to_string(index.with_extension(EXTENSION));
    note.ok()?.parse().ok()
}
