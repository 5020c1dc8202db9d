//! Remembers over a restart of the process that a sync of a log failed.
//!
//! After such a sync the page cache has bytes that the disk does not have, and later syncs do not write them, because the kernel marks the
//! pages as written. The log is poisoned, but the next start would read these pages and trust them. So a file tells it to write again what
//! it reads. The file needs no sync, since a power loss removes it together with the page cache.

use std::{
    io::{self, IoSlice},
    path::{Path, PathBuf},
};

use crate::disk::{Disk, DiskFile, OpenMode};

const PIECE_BYTES: u64 = 1 << 20;

fn path(log: &Path) -> PathBuf {
    log.join("meta").join("sync-failed")
}

/// Notes that a sync of the log failed.
pub(super) fn note(disk: &dyn Disk, log: &Path) {
    if let Err(error) = disk.open(&path(log), OpenMode::Create) {
        tracing::error!(log = %log.display(), %error,
            "the failure cannot be noted for the next start; unless another replica repairs the log, reboot the machine before the node starts again");
    }
}

/// Syncs a segment. If that fails, it is noted for the next start.
pub(crate) fn sync(segment: &dyn DiskFile, disk: &dyn Disk, log: &Path) -> io::Result<()> {
    let synced = segment.sync_data();
    if synced.is_err() {
        note(disk, log);
    }
    synced
}

/// Whether a sync has failed since the log was last read.
pub(crate) fn is_noted(disk: &dyn Disk, log: &Path) -> bool {
    disk.exists(&path(log))
}

/// Forgets the failed sync, after everything that was read was written and synced again.
pub(crate) fn forget(disk: &dyn Disk, log: &Path) -> io::Result<()> {
    disk.remove_file(&path(log))
}

/// Writes the bytes of a file from `from` on again, to the same places.
pub(crate) fn rewrite(file: &dyn DiskFile, from: u64) -> io::Result<()> {
    let end = file.len()?;
    let mut at = from;
    while at < end {
        let len = usize::try_from(PIECE_BYTES.min(end - at)).map_err(io::Error::other)?;
        let bytes = file.read_vec(len, at)?;
        file.write_all_at(&mut [IoSlice::new(&bytes)], at)?;
        at += bytes.len() as u64;
    }
    Ok(())
}
