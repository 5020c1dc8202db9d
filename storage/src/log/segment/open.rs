//! The segments of an open log.

use std::{
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use common::units::Offset;
use parking_lot::{Mutex, RwLock};

use super::{fresh_tail::FreshTail, index::SegmentIndex};
use crate::disk::{DiskFile, is_of_place};

/// A damaged part of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// Where it starts in the file.
    pub start: u64,
    /// Where it ends: at the next valid batch, or at the end of the file.
    pub end: u64,
    /// The first offset that can be damaged.
    pub first: Offset,
    /// The last offset that can be damaged.
    pub last: Offset,
    /// What is wrong with the first damaged batch.
    pub why: String,
}

/// An open segment. Readers share it with the writer, which appends to the last one.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) first_offset: Offset,
    pub(crate) created_ms: i64,
    /// As in [`SegmentHeader`](crate::log::SegmentHeader). If it is not 0, the journal takes no tails of the segment.
    pub(crate) rewritten: u32,
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) index: RwLock<SegmentIndex>,
    /// Damage that a scrub found, by position.
    pub(crate) damages: RwLock<Vec<Damage>>,
    /// Whether a read has failed since the last scrub. That proves no damage: a reader can meet a truncation.
    pub(crate) is_suspect: AtomicBool,
    pub(crate) fresh_tail: Mutex<FreshTail>,
}

impl Segment {
    /// Asks for a scrub of this segment.
    pub(crate) fn suspect(&self) {
        self.is_suspect.store(true, Relaxed);
    }

    /// Fills `buf` from a position. A bad sector, or a file that ends before, makes the segment suspect.
    pub(crate) fn read_exact_at(&self, buf: &mut [u8], position: u64) -> io::Result<()> {
        let read = self.file.read_exact_at(buf, position);
        if read.as_ref().is_err_and(is_of_place) {
            self.suspect();
        }
        read
    }

    /// Returns the damage at a position.
    pub(crate) fn damage_at(&self, position: u64) -> Option<Damage> {
        let damages = self.damages.read();
        let found = damages
            .iter()
            .find(|d| (d.start..d.end).contains(&position));
        found.cloned()
    }

    /// Returns where the next damage behind a position starts.
    pub(crate) fn damage_after(&self, position: u64) -> Option<u64> {
        let damages = self.damages.read();
        damages
            .iter()
            .map(|d| d.start)
            .find(|start| *start > position)
    }
}
