//! Finds out whether a partition's folder has lost segments, before the log is opened.

use std::{io, path::Path};

use super::checkpoint_file::read_position;
use crate::{
    disk::{Disk, OpenMode},
    log::segment::files,
};

/// Whether a partition's folder still has the segments that its checkpoint describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentsLeft {
    /// The folder has no segment.
    Nothing,
    /// The segments end before the last checkpoint, so committed records are gone.
    Part,
    /// Nothing is known to be missing.
    All,
}

/// Compares the segments of a log that is not open with its checkpoint. Changes nothing, so the next start finds the same.
pub fn segments_left(disk: &dyn Disk, dir: &Path) -> io::Result<SegmentsLeft> {
    let segments = match files::list(disk, &dir.join("segments")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        segments => segments?,
    };
    let Some((last, path)) = segments.last() else {
        return Ok(SegmentsLeft::Nothing);
    };
    let len = disk.open(path, OpenMode::Read)?.len()?;
    let at = read_position(disk, &dir.join("meta"));
    let is_shorter = at.is_some_and(|at| (last.0, len) < (at.segment, at.position));
    Ok(if is_shorter {
        SegmentsLeft::Part
    } else {
        SegmentsLeft::All
    })
}
