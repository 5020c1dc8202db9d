//! Makes gRPC errors with details for programs: `google.rpc.ErrorInfo` with the domain `chronos`, and sometimes more.

use std::{collections::HashMap, time::Duration};

use partition::held::HeldError;
use storage::log::AppendError;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

const DOMAIN: &str = "chronos";
const NOT_LEADER: &str = "NOT_LEADER";
const TOPIC_NOT_FOUND: &str = "TOPIC_NOT_FOUND";
/// Kafka's name of the error while a coordinator loads its groups.
const LOADING: &str = "COORDINATOR_LOAD_IN_PROGRESS";
/// How long a client should wait before it tries again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Returns a status with a reason.
pub(super) fn status(code: Code, reason: &str, message: impl Into<String>) -> Status {
    with(code, reason, message, HashMap::new())
}

/// Returns a status with a reason and metadata.
pub(super) fn with(
    code: Code,
    reason: &str,
    message: impl Into<String>,
    metadata: HashMap<String, String>,
) -> Status {
    let details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
    Status::with_error_details(code, message, details)
}

/// Returns the status for a request with a wrong field.
pub(super) fn invalid(field: &str, why: impl Into<String>) -> Status {
    let why = why.into();
    let mut details = ErrorDetails::with_bad_request_violation(field, &why);
    details.set_error_info("INVALID_ARGUMENT", DOMAIN, HashMap::new());
    let message = format!("{field}: {why}");
    Status::with_error_details(Code::InvalidArgument, message, details)
}

/// Returns the status of a call that the stop of the node interrupts.
pub(super) fn stopping() -> Status {
    unavailable("PARTITION_OFFLINE", "the node is stopping")
}

/// Returns the status for a temporary error, after which the client can try again.
pub(super) fn unavailable(reason: &str, message: impl Into<String>) -> Status {
    retry(Code::Unavailable, reason, message)
}

/// Returns the status for a limit that may allow the call later.
pub(super) fn exhausted(reason: &str, message: impl Into<String>) -> Status {
    retry(Code::ResourceExhausted, reason, message)
}

/// Returns the status of a call that had no effect, because the node does not lead the partition. The client can try again.
pub(super) fn not_leader(message: impl Into<String>) -> Status {
    unavailable(NOT_LEADER, message)
}

/// Returns whether a call had no effect because the node does not lead the partition, or still loads the groups in it.
pub(super) fn is_not_leader(status: &Status) -> bool {
    status.code() == Code::Unavailable
        && (status.get_details_error_info())
            .is_some_and(|info| [NOT_LEADER, LOADING].contains(&info.reason.as_str()))
}

/// Returns the status for a topic or a partition that does not exist.
pub(super) fn topic_not_found(message: impl Into<String>) -> Status {
    status(Code::NotFound, TOPIC_NOT_FOUND, message)
}

/// Returns whether a call had no effect because the node does not know a topic or a partition.
pub(super) fn is_topic_not_found(status: &Status) -> bool {
    (status.get_details_error_info()).is_some_and(|info| info.reason == TOPIC_NOT_FOUND)
}

fn retry(code: Code, reason: &str, message: impl Into<String>) -> Status {
    let mut details = ErrorDetails::with_error_info(reason, DOMAIN, HashMap::new());
    details.set_retry_info(Some(RETRY_AFTER));
    Status::with_error_details(code, message, details)
}

pub(super) fn held_status(error: &HeldError) -> Status {
    let message = error.to_string();
    match error {
        HeldError::Closed
        | HeldError::Busy(_)
        | HeldError::NotCommitted
        | HeldError::Append(
            AppendError::Closed
            | AppendError::Poisoned
            | AppendError::Fenced { .. }
            | AppendError::LacksMessageIds,
        ) => status(Code::Unavailable, "PARTITION_OFFLINE", message),
        HeldError::Append(AppendError::StorageFull) => {
            retry(Code::ResourceExhausted, "DISK_FULL", message)
        }
        HeldError::DamagedReplica(_) => not_leader(message),
        HeldError::RequestIdReused => invalid("request_id", message),
        HeldError::Undecided(_) | HeldError::KeyUndecided => {
            unavailable("TRANSACTION_UNDECIDED", message)
        }
        HeldError::NotRecurring => status(Code::FailedPrecondition, "NOT_RECURRING", message),
        HeldError::Rule(_) => status(Code::FailedPrecondition, "INVALID_RULE", message),
        HeldError::Limit(_) => status(Code::ResourceExhausted, "POLICY_VIOLATION", message),
        HeldError::Read(_) | HeldError::Frame(..) | HeldError::Store(_) | HeldError::Append(_) => {
            status(Code::Internal, "STORAGE", message)
        }
    }
}
