//! A second copy of the latest leader epochs of a replica. No checksum covers the epoch of a batch, and if the first batch of an epoch claims the one
//! before, their order does not show that. Another replica could then keep other records at its offsets.
//!
//! `meta/epochs.json` is a sealed list with the offset, the epoch and the checksum of each such batch. It fits into a sector, is overwritten in place,
//! and is synced with the segment. No append fails with it.

use std::{
    io::{self, IoSlice},
    path::Path,
    sync::atomic::Ordering::Relaxed,
};

use common::units::{LeaderEpoch, Offset};

use crate::{
    batch::{BatchHeader, BatchView},
    disk::{Disk, OpenMode, read_all},
    log::log::{Log, Writer},
    sealed,
};

const FILE: &str = "meta/epochs.json";
/// The length of the JSON, with the spaces behind it.
const JSON_LEN: usize = 500;
/// So many starts fit into that length. The checkpoint has the earlier ones.
const STARTS_MAX: usize = 11;

/// The first batches of the latest leader epochs.
#[derive(Debug)]
pub(crate) struct EpochStarts(Vec<(i64, i32, u32)>);

impl EpochStarts {
    /// Reads the file. A missing or damaged one has no starts.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Self {
        let bytes = read_all(disk, &dir.join(FILE)).unwrap_or_default();
        Self(sealed::unseal(&bytes).unwrap_or_default())
    }

    fn write(&self, disk: &dyn Disk, dir: &Path) {
        let write = || -> io::Result<()> {
            let mut json = serde_json::to_vec(&self.0)?;
            json.resize(JSON_LEN, b' ');
            let file = disk.open(&dir.join(FILE), OpenMode::Create)?;
            file.write_all_at(&mut [IoSlice::new(&sealed::seal_json(json))], 0)
        };
        if let Err(error) = write() {
            tracing::debug!(log = %dir.display(), %error, "the start of a leader epoch has no second copy");
        }
    }

    /// Removes the starts from `log_end` on, durably: the log may get the same batches in earlier epochs.
    pub(crate) fn trim(disk: &dyn Disk, dir: &Path, log_end: Offset) -> io::Result<()> {
        let mut starts = Self::read(disk, dir);
        if starts
            .0
            .extract_if(.., |(offset, ..)| *offset >= log_end.0)
            .count()
            > 0
        {
            disk.remove_file(&dir.join(FILE))?;
            disk.sync_dir(&dir.join("meta"))?;
            starts.write(disk, dir);
        }
        Ok(())
    }

    /// Returns why the epoch of a unit is too low, or the `latest` one before it too high. The checksum rules out other batches, which an earlier release can have put in its place.
    pub(crate) fn contradict(&self, unit: &[BatchView], latest: LeaderEpoch) -> Option<String> {
        let header = &unit.first()?.header;
        let mut starts = self.0.iter();
        let (_, begun, _) =
            starts.rfind(|(offset, _, crc)| (*offset, *crc) == (header.base_offset, header.crc))?;
        let epoch = header.leader_epoch;
        (epoch < *begun || latest.0 >= *begun)
            .then(|| format!("leader epoch {epoch} follows {latest} where {begun} has begun"))
    }
}

impl Log {
    /// Notes the first frame of a unit that was written and is not applied yet, if it begins a leader epoch of a replica.
    pub(crate) fn note_epoch(&self, writer: &Writer, first: &BatchHeader) {
        if writer.epoch.is_none() || first.leader_epoch <= writer.state.epochs.latest().0.max(0) {
            return;
        }
        let mut starts = EpochStarts::read(&*self.disk, &self.dir);
        starts
            .0
            .push((first.base_offset, first.leader_epoch, first.crc));
        starts.0.drain(..starts.0.len().saturating_sub(STARTS_MAX));
        starts.write(&*self.disk, &self.dir);
        self.has_unsynced_epoch.store(true, Relaxed);
    }

    /// Syncs the starts if they have changed.
    pub(crate) fn sync_epoch_starts(&self) {
        if !self.has_unsynced_epoch.swap(false, Relaxed) {
            return;
        }
        let file = self.disk.open(&self.dir.join(FILE), OpenMode::ReadWrite);
        let synced = file
            .and_then(|file| file.sync_data())
            .and_then(|()| self.disk.sync_dir(&self.dir.join("meta")));
        if let Err(error) = synced {
            tracing::debug!(log = %self.dir.display(), %error, "the starts of leader epochs are not synced");
        }
    }
}
