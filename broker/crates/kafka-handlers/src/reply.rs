//! Turns the response of a handler into a reply for the connection.

use futures::FutureExt;
use kafka_compat::{
    response::{Response, ResponseBody, first_error},
    service::Reply,
};

/// The error codes in a response, 0 for success. Metrics count each response by its first error.
pub(super) trait ErrorCodes {
    fn error_codes(&self) -> impl Iterator<Item = i16>;
}

/// Returns a response with its first error.
fn response<B: ErrorCodes + Into<ResponseBody>>(body: B) -> Response {
    let first = first_error(body.error_codes());
    Response::new(body, first)
}

/// Replies with a response that is ready.
pub(super) fn now(body: impl ErrorCodes + Into<ResponseBody>) -> Reply {
    Reply::Now(response(body))
}

/// Replies with a response that may have to wait. Later requests of the connection can be handled meanwhile.
pub(super) fn later<B: ErrorCodes + Into<ResponseBody> + 'static>(
    body: impl Future<Output = B> + Send + 'static,
) -> Reply {
    Reply::Later(body.map(response).boxed())
}
