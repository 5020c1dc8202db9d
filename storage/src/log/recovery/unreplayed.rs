//! Keeps a log closed whose damaged segment could not take the bytes of the journal. It would otherwise look intact, and lack acked records.

use std::{
    io::{self, IoSlice},
    path::{Path, PathBuf},
};

use crate::{
    disk::{Disk, OpenMode},
    log::error::{OpenError, corrupt},
};

fn path(log: &Path) -> PathBuf {
    log.join("meta/unreplayed.bytes")
}

/// Stores the bytes that only the journal has in the folder of their log, durably.
pub(crate) fn keep(disk: &dyn Disk, log: &Path, bytes: &[u8]) -> io::Result<()> {
    let meta = log.join("meta");
    disk.create_dir_all(&meta)?;
    let file = disk.open(&path(log), OpenMode::Create)?;
    file.write_all_at(&mut [IoSlice::new(bytes)], 0)?;
    file.sync_data()?;
    disk.sync_dir(&meta)?;
    disk.sync_dir(log)
}

/// Fails if a start has kept such bytes for a log.
pub(super) fn check(disk: &dyn Disk, log: &Path) -> Result<(), OpenError> {
    let path = path(log);
    if !disk.exists(&path) {
        return Ok(());
    }
    let why = "a segment was damaged or too short, so that these acked batches of the journal are not in the log; remove the file to give them up";
    Err(corrupt(&path, 0, why.to_owned()))
}
