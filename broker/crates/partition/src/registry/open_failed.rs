//! Why a partition does not open, and what helps.

use std::io;

use common::units::LeaderEpoch;
use scheduler::StoreError;
use storage::{
    disk::is_of_place,
    kv::KvError,
    log::{AppendError, OpenError},
};
use thiserror::Error;

use super::missing_folder::MissingFolder;
use crate::{held::RecoveryError, message_ids};

/// Why a partition is offline.
#[derive(Debug, Error)]
pub(super) enum OpenFailed {
    #[error(transparent)]
    Log(#[from] OpenError),
    #[error("cannot take part in leader epoch: {0}")]
    Epoch(#[from] AppendError),
    #[error("the log has records of leader epoch {0}, which has not begun")]
    LaterEpoch(LeaderEpoch),
    #[error("moving the damaged log aside: {0:#}")]
    Replace(anyhow::Error),
    #[error("writing partition.json: {0}")]
    Claim(io::Error),
    #[error("removing a folder without segments: {0}")]
    Folder(#[from] io::Error),
    #[error(transparent)]
    Index(#[from] KvError),
    #[error(transparent)]
    Missing(MissingFolder),
    #[error(transparent)]
    Held(#[from] RecoveryError),
    #[error(transparent)]
    MessageIds(#[from] message_ids::RecoveryError),
}

impl OpenFailed {
    /// Returns whether a later attempt may succeed. The disk may have space again, a file descriptor may be free, or the folder of an older
    /// topic may be removed by then.
    pub(super) fn is_passing(&self) -> bool {
        match self {
            Self::Log(error) => {
                matches!(error, OpenError::Io { .. } | OpenError::WrongTopicId { .. })
            }
            // The next image has a later epoch.
            Self::Claim(_)
            | Self::Folder(_)
            | Self::Epoch(_)
            | Self::Index(_)
            | Self::Replace(_) => true,
            Self::LaterEpoch(_) => false,
            Self::Missing(folder) => folder.is_passing(),
            Self::Held(error) => error.is_passing(),
            Self::MessageIds(error) => error.is_passing(),
        }
    }

    /// Returns whether the replica's files are damaged, so that a copy of another replica helps. The node's indexes are not among them.
    pub(super) fn is_damage(&self) -> bool {
        use message_ids::RecoveryError as Ids;
        match self {
            Self::Log(error) => error.is_damage(),
            Self::Held(RecoveryError::Read(error)) | Self::MessageIds(Ids::Read(error)) => {
                error.is_damage()
            }
            Self::Folder(cause) | Self::Held(RecoveryError::Store(StoreError::Io(cause))) => {
                is_of_place(cause)
            }
            Self::LaterEpoch(_) => true,
            Self::Epoch(_)
            | Self::Replace(_)
            | Self::Claim(_)
            | Self::Index(_)
            | Self::Missing(_)
            | Self::Held(_)
            | Self::MessageIds(_) => false,
        }
    }
}
