//! Tells an outage from a refusal. An outage says nothing about the objects, and passes.

use std::{error::Error, io, iter};

use object_store::{RetryError, client::HttpError};
use rustix::io::Errno;

/// The errors of a network file system that is away, and those of a machine that lacks files or memory.
const PASSING: [Errno; 10] = [
    Errno::TIMEDOUT,
    Errno::STALE,
    Errno::NOTCONN,
    Errno::CONNABORTED,
    Errno::HOSTDOWN,
    Errno::HOSTUNREACH,
    Errno::AGAIN,
    Errno::MFILE,
    Errno::NFILE,
    Errno::NOMEM,
];

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The bucket is unreachable, slow, overloaded, or has an error of its own.
    #[error("{0}")]
    Outage(String),
    /// The bucket has refused the request.
    #[error("{0}")]
    Refusal(String),
}

fn is_outage(cause: &(dyn Error + 'static)) -> bool {
    if let Some(response) = cause.downcast_ref::<RetryError>() {
        return match response.status().map(|status| status.as_u16()) {
            // The server lacks a feature.
            Some(501) | None => false,
            Some(408 | 429 | 500..) => true,
            // S3 reports a stalled upload with the status 400.
            Some(_) => (response.body()).is_some_and(|body| body.contains("RequestTimeout")),
        };
    }
    let errno = cause.downcast_ref().and_then(Errno::from_io_error);
    cause.is::<HttpError>() || errno.is_some_and(|errno| PASSING.contains(&errno))
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        let causes = || iter::successors(Some(&error as &dyn Error), |&cause| cause.source());
        // The library repeats the causes in its text, but not always the root.
        let mut text = error.to_string();
        // The library's count of retries and its timeout would contradict the wait of a command.
        if let Some((request, retries)) = text.split_once(", after ")
            && let Some((_, response)) = retries.split_once(" - ")
        {
            text = format!("{request} - {response}");
        }
        let root = causes().last().map(ToString::to_string);
        if let Some(root) = root.filter(|root| !text.contains(root)) {
            text = format!("{text}: {root}");
        }
        let text = text.replace(char::is_control, " ");
        if causes().any(is_outage) {
            Self::Outage(text)
        } else {
            Self::Refusal(text)
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::from(object_store::Error::Generic {
            store: "folder",
            source: error.into(),
        })
    }
}
