//! Defines the errors of reading and changing metadata.

use std::path::PathBuf;

use peers::level::LevelTooLow;
use storage::kv::KvError;
use thiserror::Error;

use crate::outcome::Outcome;

/// Why nothing can be agreed. A node with an empty data folder gets a vote only from a majority.
pub const NO_MAJORITY: &str = "no node leads the metadata; most of the voters must be running with their data; if their disks are lost for good, see chronosdb recover --help";

/// An error while reading or changing the cluster metadata.
#[derive(Debug, Error)]
pub enum MetadataError {
    /// The key-value store failed.
    #[error(transparent)]
    Store(#[from] KvError),
    /// A file of the metadata could not be read or written.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A part of the metadata is missing, damaged, or written by a later release.
    #[error("metadata {what}: {why}; nothing was changed")]
    Unreadable {
        /// The part that cannot be read.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// The data folder has partitions but no metadata. If the node started with new metadata, it would delete the
    /// partitions.
    #[error(
        "{0} has partitions, but its metadata (kv/ and raft/) is gone; restore it, nothing was changed"
    )]
    Forgotten(PathBuf),
    /// The node would wait for the votes of nodes that it does not call.
    #[error(
        "the metadata is that of a cluster, but cluster.json is gone; let the node join again with an empty data folder, and keep the old one, which has the only copy of topics with one replica"
    )]
    OfCluster,
    /// Raft did not confirm the change: it may or may not take effect.
    #[error("the metadata change was not agreed: {0}")]
    NotAgreed(String),
    /// The level of the cluster does not allow the change. Nothing has changed.
    #[error(transparent)]
    Level(#[from] LevelTooLow),
    /// The disk has too little space for a change.
    #[error("no space left on the disk for metadata")]
    StorageFull,
    /// A command had an outcome that is impossible for it. This is a bug in the broker.
    #[error("a metadata change ended as {0:?}")]
    Unexpected(Outcome),
}

impl MetadataError {
    /// Returns the error for an outcome that is impossible for a command.
    pub fn unexpected(outcome: &Outcome) -> Self {
        Self::Unexpected(outcome.clone())
    }
}
