//! Defines the response of Raft to new entries. The nodes of all releases send it in this form, which is not that of openraft's type.

use openraft::raft::{AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::types::{LogId, Types, Vote};

/// The response to `AppendEntries`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum AppendResponse {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Returns the result of a request with the entries after `previous`, up to `last`. Returns `None` for a conflict before the first entry,
    /// which no log can have.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<Types>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict {
                log_id: previous?,
                hint: None,
            }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}
