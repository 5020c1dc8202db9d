//! Keeps the log start directly behind the last deleted visible record.
//!
//! Hidden frames take offsets, too. The position of a consumer that has read everything is the visible end, before hidden frames that follow
//! it. If these are deleted, that position must stay in range, so that the consumer gets the next visible record. So the log does not start
//! behind them, and its first segment may begin after the log start.

use std::{
    io::{self, IoSlice},
    ops::ControlFlow,
    path::Path,
};

use common::units::Offset;
use serde::{Deserialize, Serialize};

use crate::{
    checkpoint,
    disk::{Disk, OpenMode, read_all},
    log::{
        error::{OpenError, ReadError, corrupt},
        log::Log,
        read::by_time::for_each_visible,
        segment::{files::SegmentFile, open::Segment},
    },
    sealed,
};

const FILE: &str = "meta/log_start.json";
/// The segments do not show where the log starts, so the file has a copy. Earlier releases do not update it.
const COPY: &str = "meta/log_start.copy";
const VERSION: u32 = 1;

/// The content of `meta/log_start.json`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogStart {
    version: u32,
    #[serde(rename = "log_start")]
    pub(crate) offset: i64,
    /// First offset of the first segment.
    pub(crate) first_segment: i64,
    /// All frames below were deleted, hidden ones too. Files of earlier releases do not have it: there it equals the log start.
    #[serde(default)]
    deleted_to: Option<i64>,
}

impl LogStart {
    pub(crate) fn new(log_start: Offset, deleted_to: Offset, first_segment: Offset) -> Self {
        Self {
            version: VERSION,
            offset: log_start.0,
            first_segment: first_segment.0,
            deleted_to: Some(deleted_to.0),
        }
    }

    /// Replaces the file; it is durable when this returns.
    pub(crate) fn write(&self, disk: &dyn Disk, dir: &Path) -> io::Result<()> {
        let bytes = sealed::seal(self)?;
        checkpoint::replace(disk, &dir.join(FILE), &bytes)?;
        write_copy(disk, dir, &bytes);
        Ok(())
    }

    /// Returns whether the file exists, even if it is damaged.
    pub(super) fn is_there(disk: &dyn Disk, dir: &Path) -> bool {
        disk.exists(&dir.join(FILE))
    }

    fn read_both(disk: &dyn Disk, dir: &Path) -> [Option<(Self, Vec<u8>)>; 2] {
        [FILE, COPY].map(|name| {
            let bytes = read_all(disk, &dir.join(name)).ok()?;
            Some((sealed::unseal::<Self>(&bytes)?, bytes))
        })
    }

    /// Reads the file and its copy, and restores one from the other. Returns `None` if nothing was ever deleted from the log, or both are damaged.
    pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Option<Self> {
        let path = dir.join(FILE);
        let [file, copy] = Self::read_both(disk, dir);
        match (&file, &copy) {
            (Some((_, bytes)), _) if file != copy => write_copy(disk, dir, bytes),
            (None, Some((_, bytes))) => {
                let is_restored = checkpoint::replace(disk, &path, bytes).is_ok();
                tracing::warn!(file = %path.display(), is_restored, "the file is damaged or missing; its copy is used");
            }
            _ => {}
        }
        let start = file.or(copy).map(|(start, _)| start);
        if start.is_none() && disk.exists(&path) {
            tracing::warn!(file = %path.display(), "the file is damaged: the log starts at its first segment, and deleted records may be visible again");
        }
        start.filter(|s| s.version == VERSION)
    }

    /// Returns the end of the deleted frames, hidden ones included.
    pub(crate) fn deleted_to(&self) -> Offset {
        Offset(self.deleted_to.unwrap_or(self.offset).max(self.offset))
    }
}

/// Overwrites the copy. It may be torn while the file is whole, so it needs no rename. A failure must not keep retention from freeing a full disk.
fn write_copy(disk: &dyn Disk, dir: &Path, bytes: &[u8]) {
    let path = dir.join(COPY);
    let is_new = !disk.exists(&path);
    let written = disk.open(&path, OpenMode::Create).and_then(|copy| {
        copy.write_all_at(&mut [IoSlice::new(bytes)], 0)?;
        copy.set_len(bytes.len() as u64)?;
        copy.sync_data()?;
        if is_new {
            disk.sync_dir(&dir.join("meta"))?;
        }
        Ok(())
    });
    if let Err(cause) = written {
        let is_removed = disk.remove_file(&path).is_ok();
        tracing::warn!(file = %path.display(), %cause, is_removed, "the copy of the log start cannot be written");
    }
}

/// Refuses a log without its first segments, unless retention or DeleteRecords removed them: these write the new log start before.
pub(crate) fn check_front(
    disk: &dyn Disk,
    dir: &Path,
    begins: Option<LogStart>,
    files: &[SegmentFile],
) -> Result<(), OpenError> {
    let Some(first) = files.first() else {
        return Ok(());
    };
    let why = missing_before(disk, dir, begins, first.header.first_offset);
    why.map_or(Ok(()), |why| Err(corrupt(&first.path, 0, why)))
}

/// Returns which segments a log lacks before its `first` one, if any. Changes nothing, so a node may have the log open.
pub fn missing_front(disk: &dyn Disk, dir: &Path, first: Offset) -> Option<String> {
    let [file, copy] = LogStart::read_both(disk, dir);
    missing_before(disk, dir, file.or(copy).map(|(start, _)| start), first)
}

fn missing_before(
    disk: &dyn Disk,
    dir: &Path,
    begins: Option<LogStart>,
    first: Offset,
) -> Option<String> {
    let expected = match begins {
        Some(begins) => begins.first_segment,
        None if LogStart::is_there(disk, dir) => return None,
        None => 0,
    };
    (first.0 > expected).then(|| {
        format!("it is the first segment, and begins at {first}: those from {expected} on are missing, and were not taken by retention")
    })
}

impl Log {
    /// Returns the log start after all records below `before` are deleted. It is directly behind the last visible one of them, so that a
    /// consumer that has read them stays in range.
    pub fn start_without(&self, before: Offset) -> Result<Offset, ReadError> {
        let log_start = self.offsets().log_start;
        for segment in self.segments_from(Offset(0)).iter().rev() {
            if segment.first_offset >= before {
                continue;
            }
            match visible_end_below(segment, before) {
                Ok(Some(end)) => return Ok(end.max(log_start)),
                Ok(None) => {}
                // Damaged records can be deleted like any others.
                Err(error) if error.is_damage() => return Ok(before.max(log_start)),
                Err(error) => return Err(error),
            }
        }
        Ok(log_start)
    }
}

/// Returns the end of the last visible record of a segment that is below `before`; `None` if there is none.
fn visible_end_below(segment: &Segment, before: Offset) -> Result<Option<Offset>, ReadError> {
    let (last, limit) = {
        let index = segment.index.read();
        if index.visible_end <= before {
            return Ok(index.visible_end());
        }
        // A visible record follows, mostly directly behind.
        (index.position_for_offset(before.plus(-1)), index.size)
    };
    let mut start = last;
    loop {
        let mut end = None;
        for_each_visible(segment, start, limit, |_, header| {
            if header.base_offset >= before.0 {
                return ControlFlow::Break(());
            }
            // If `before` is inside a batch, only the first records of the batch are deleted.
            end = Some(before.min(Offset(header.last_offset() + 1)));
            ControlFlow::Continue(())
        })?;
        if end.is_some() {
            return Ok(end);
        }
        match segment.index.read().visible_before(start) {
            Some(earlier) => start = earlier,
            None => return Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::stored_form::assert_stored_form;

    #[test]
    fn stored_names_do_not_change() {
        assert_stored_form::<LogStart>(
            &json!({"version": 1, "log_start": 9, "first_segment": 5, "deleted_to": 8}),
        );
    }
}
