//! Defines the messages of Raft whose JSON is not that of openraft's types, because nodes of release 0.2.0 must understand them.

use openraft::raft::{AppendError, AppendResult, VoteRequest};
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

/// A request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct VoteCall {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether a leader has handed over to the candidate.
    #[serde(default)]
    leadership_transfer: bool,
    /// The vote of that leader. Release 0.2.0 neither sends nor reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    leadership_transfer_from: Option<Vote>,
}

impl From<VoteRequest<Types>> for VoteCall {
    fn from(request: VoteRequest<Types>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
            leadership_transfer_from: request.leadership_transfer_from,
        }
    }
}

impl VoteCall {
    /// Returns the request for a voter with the vote `own`. A hand-over that names no leader comes from that of the term before the candidate's.
    pub(super) fn into_request(self, own: Vote) -> VoteRequest<Types> {
        let is_next = own.leader_id.term.checked_add(1) == Some(self.vote.leader_id.term);
        let implied = (self.leadership_transfer && is_next).then_some(own);
        VoteRequest {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.leadership_transfer_from.or(implied),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_hand_over_is_understood_in_both_directions() {
        let leader = Vote::new_committed(2, 1);
        let mut request = VoteRequest::<Types>::new(Vote::new(3, 2), None);
        request.leadership_transfer_from = Some(leader);
        let mut sent = serde_json::to_value(VoteCall::from(request)).unwrap();
        assert_eq!(sent["leadership_transfer"], json!(true));
        let received = |sent: &serde_json::Value, own| {
            let call: VoteCall = serde_json::from_value(sent.clone()).unwrap();
            call.into_request(own).leadership_transfer_from
        };
        let later = Vote::new_committed(3, 3);
        assert_eq!(received(&sent, later), Some(leader));
        // As release 0.2.0 sends it.
        let fields = sent.as_object_mut().unwrap();
        fields.remove("leadership_transfer_from");
        assert_eq!(received(&sent, leader), Some(leader));
        assert_eq!(received(&sent, later), None);
        sent["leadership_transfer"] = json!(false);
        assert_eq!(received(&sent, leader), None);
    }
}
