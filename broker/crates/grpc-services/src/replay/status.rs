//! Converts the errors of a replay to the statuses of gRPC.

use jobs::replay::error::ReplayError;
use storage::log::ReadError;
use tonic::{Code, Status};

use crate::errors::{self, held_status, invalid, status, topic_not_found};

pub(crate) fn replay_status(error: &ReplayError) -> Status {
    let message = error.to_string();
    match error {
        ReplayError::OutOfRange {
            partition,
            log_start,
            log_end,
            ..
        } => {
            let about = [
                ("partition", partition.to_string()),
                ("log_start", log_start.to_string()),
                ("log_end", log_end.to_string()),
            ];
            let about = about.map(|(name, value)| (name.to_owned(), value));
            errors::with(
                Code::OutOfRange,
                "OFFSET_OUT_OF_RANGE",
                message,
                about.into(),
            )
        }
        ReplayError::Held(error) => held_status(error),
        ReplayError::Memory(_) => errors::exhausted("TOO_MANY_REQUESTS", message),
        ReplayError::NotLeader | ReplayError::DamagedReplica(..) => {
            errors::not_leader(format!("{message}; continue with the resume token"))
        }
        ReplayError::Deleted => topic_not_found(message),
        ReplayError::Token => invalid("resume_token", message),
        ReplayError::Read(_, ReadError::Corrupt { .. }) | ReplayError::Damaged { .. } => {
            status(Code::DataLoss, "STORAGE", message)
        }
        ReplayError::Read(..) => status(Code::Internal, "STORAGE", message),
    }
}
