//! Why a page, a part of it or an action has failed.

use std::time::Duration;

use axum::http::StatusCode;
use tonic::{Code, Status};

use crate::view::numbers::counted;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The longest message. A message can quote what a user has typed.
const MESSAGE_BYTES_MAX: usize = 2_000;

/// An error with a message for the user.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Self { status, message }
    }

    /// Returns the error for a wrong input.
    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, message)
    }

    /// Returns the error of an action that has already changed so many things.
    pub(crate) fn after(number: usize, noun: &str, status: Status) -> Self {
        let error = Self::from(status);
        if number == 0 {
            return error;
        }
        let done = counted(number, noun);
        Self::new(error.status, format!("after {done}: {}", error.message))
    }

    pub(crate) fn timed_out(after: Duration) -> Self {
        let why = format!(
            "there is no result after {after:?}; an action that you confirmed keeps running"
        );
        Self::new(StatusCode::GATEWAY_TIMEOUT, why)
    }
}

impl From<Status> for Error {
    fn from(error: Status) -> Self {
        let status = match error.code() {
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::AlreadyExists | Code::FailedPrecondition | Code::Aborted => StatusCode::CONFLICT,
            Code::Unimplemented => {
                let why = "a node of the cluster runs an earlier release; this works when all nodes are upgraded";
                return Self::new(StatusCode::SERVICE_UNAVAILABLE, why);
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.message())
    }
}
