//! Keeps the bytes that a truncation removes, for an operator who doubts an election. The node never reads them.

use std::{
    io::{self, IoSlice},
    sync::Arc,
};

use common::units::Offset;

use crate::{
    disk::OpenMode,
    log::{
        log::Log,
        segment::{SEGMENT_HEADER_LEN, open::Segment},
    },
};

const PREFIX: &str = "truncated-";
/// The most bytes that are kept of one truncation, from its beginning.
const BYTES_MAX: u64 = 16 << 20;
/// The most truncations that are kept of one log.
const FILES_MAX: usize = 4;
const AGE_MS_MAX: i64 = 7 * 24 * 60 * 60 * 1000;

impl Log {
    /// Copies the units from `position` of the first of `segments` on, which begin at offset `from`. The file is not synced, since
    /// producers wait for this replica.
    pub(super) fn keep_truncated(
        &self,
        segments: &[Arc<Segment>],
        mut position: u64,
        from: Offset,
        now_ms: i64,
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        for segment in segments {
            let size = segment.index.read().size;
            let len = size
                .saturating_sub(position)
                .min(BYTES_MAX - bytes.len() as u64);
            segment.file.read_more(
                &mut bytes,
                usize::try_from(len).map_err(io::Error::other)?,
                position,
            )?;
            position = SEGMENT_HEADER_LEN as u64;
        }
        let space = segments.first().and_then(|s| s.file.disk_space());
        if space.is_some_and(|space| !space.keeps(1, bytes.len() as u64)) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let path = self
            .dir
            .join(format!("meta/{PREFIX}{now_ms:020}-{from}.bytes"));
        let file = self.disk.open(&path, OpenMode::Create)?;
        file.write_all_at(&mut [IoSlice::new(&bytes)], 0)?;
        self.remove_old_truncated(now_ms)
    }

    /// Removes the kept bytes of truncations that are too old or too many. Blocks on the disk.
    pub fn remove_old_truncated(&self, now_ms: i64) -> io::Result<()> {
        let meta = self.dir.join("meta");
        let mut names: Vec<String> = self
            .disk
            .list(&meta)?
            .into_iter()
            .map(|(name, _)| name)
            .collect();
        names.retain(|name| name.starts_with(PREFIX));
        names.sort_unstable_by(|a, b| b.cmp(a));
        let oldest = format!("{PREFIX}{:020}", (now_ms - AGE_MS_MAX).max(0));
        for (newer, name) in names.iter().enumerate() {
            if newer >= FILES_MAX || *name < oldest {
                self.disk.remove_file(&meta.join(name))?;
            }
        }
        Ok(())
    }
}
