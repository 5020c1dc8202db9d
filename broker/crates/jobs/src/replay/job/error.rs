//! Why a job does not continue, or is not created.

use metadata::MetadataError;
use storage::log::AppendError;
use thiserror::Error;

use super::JOBS_MAX;
use crate::replay::error::ReplayError;

/// The reason why a job does not continue, or is not created.
#[derive(Debug, Error)]
pub enum JobError {
    /// A temporary problem: the job tries again by itself.
    #[error("{0}")]
    Passing(String),
    /// The source or the target topic was deleted.
    #[error("the {0} topic was deleted")]
    Gone(&'static str),
    /// The target refuses a record.
    #[error("the target refuses a record: {0}")]
    Refused(String),
    /// The retention of the target would delete a copy at once.
    #[error(
        "the record at {partition}:{offset} is older than retention.ms of the target, which would delete its copy at once; raise that setting, or start the job with --new-timestamps or a later --from"
    )]
    Expired {
        /// The source partition.
        partition: i32,
        /// The offset in the source.
        offset: i64,
    },
    /// A partition of the target ends before the records that the job has appended.
    #[error(
        "{0} has lost records of this job: was there an unclean election or a recovery? A new job appends all records again, so give it an empty topic"
    )]
    TargetTruncated(String),
    /// The source cannot be read.
    #[error(transparent)]
    Source(#[from] ReplayError),
    /// Another node, which leads a partition, has found a problem that stays.
    #[error("{0}")]
    Elsewhere(String),
    /// Another job has this id.
    #[error("there is another job of that id")]
    Exists,
    /// There is no job with this id.
    #[error("there is no such job")]
    NotFound,
    /// The job has ended.
    #[error("the job has ended")]
    Ended,
    /// The job has not ended.
    #[error("the job has not ended: cancel it first")]
    NotEnded,
    /// The highest number of jobs is reached.
    #[error("there are {JOBS_MAX} jobs: delete some that have ended")]
    TooMany,
    /// The metadata could not be changed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
}

impl JobError {
    /// Returns whether the job can continue later.
    pub(super) fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Passing(_)
                | Self::Expired { .. }
                | Self::Metadata(_)
                | Self::Source(ReplayError::DamagedReplica(..))
        )
    }

    pub(super) fn stopping() -> Self {
        Self::Passing("the node stops".to_owned())
    }
}

/// Records could not be appended or committed. The metadata knows whether the topic was deleted, and who leads the partition.
impl From<AppendError> for JobError {
    fn from(error: AppendError) -> Self {
        Self::Passing(error.to_string())
    }
}
