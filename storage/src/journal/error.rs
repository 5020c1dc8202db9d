//! The error of a journal that cannot be used.

use std::{io, path::PathBuf};

use thiserror::Error;

/// Why a journal, or its part for one segment, cannot be replayed. No journal file was changed.
#[derive(Debug, Error)]
pub enum JournalError {
    /// The file is damaged, or has a format that this release does not know.
    #[error(
        "{file}: {why}; it may be the only place that has what was acked last. To start without it, move the folder away"
    )]
    Unreadable {
        /// The journal file.
        file: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// A segment is damaged, or shorter than it was when the journal was written.
    #[error("{segment}: {why}, and the journal continues at {position}")]
    Segment {
        /// The segment's file.
        segment: PathBuf,
        /// Position of the journal's bytes in the segment.
        position: u64,
        /// What is wrong with the segment.
        why: String,
    },
    /// The file system refused.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl JournalError {
    /// Returns whether a file is damaged or unreadable for good, so that trying again does not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Unreadable { .. } | Self::Segment { .. } => true,
            Self::Io { source, .. } => crate::disk::is_of_place(source),
        }
    }
}

pub(super) fn io_at(path: &std::path::Path) -> impl FnOnce(io::Error) -> JournalError {
    let path = path.to_path_buf();
    move |source| JournalError::Io { path, source }
}
