//! Finds out whether a partition's folder has lost segments, before the log is opened.

use std::{io, path::Path};

use super::{checkpoint_file::read_position, segment::first_offset_of};
use crate::disk::{Disk, OpenMode};

/// Whether a partition's folder still has the segments that its checkpoint describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remains {
    /// The folder has no segment.
    Nothing,
    /// The segments end before the last checkpoint, so committed records are gone.
    Part,
    /// Nothing is known to be missing.
    All,
}

/// Compares the segments of a log that is not open with its checkpoint. Changes nothing, so the next start finds the same.
pub fn remains(disk: &dyn Disk, dir: &Path) -> io::Result<Remains> {
    let segments = dir.join("segments");
    let files = match disk.list(&segments) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        files => files?,
    };
    let firsts = files
        .iter()
        .filter_map(|(name, _)| Some((first_offset_of(name)?.0, name)));
    let Some((last, name)) = firsts.max() else {
        return Ok(Remains::Nothing);
    };
    let len = disk.open(&segments.join(name), OpenMode::Read)?.len()?;
    let at = read_position(disk, &dir.join("meta"));
    let is_shorter = at.is_some_and(|at| (last, len) < (at.segment, at.position));
    Ok(if is_shorter {
        Remains::Part
    } else {
        Remains::All
    })
}
