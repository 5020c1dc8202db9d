//! Ends calls at the deadline in their `grpc-timeout` header, when the client stops waiting.
//!
//! The status is `DEADLINE_EXCEEDED`. With `CANCELLED`, a client that gets the response before its own timeout would assume that the server
//! cancelled the call.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use tonic::{
    Status,
    codegen::{Service, http},
};

/// A layer that makes a [`Timed`] of a service.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines;

impl<S> tower::Layer<S> for Deadlines {
    type Service = Timed<S>;

    fn layer(&self, inner: S) -> Timed<S> {
        Timed(inner)
    }
}

/// A service whose calls end at their deadlines.
#[derive(Clone, Debug)]
pub(super) struct Timed<S>(S);

impl<S, A, B> Service<http::Request<A>> for Timed<S>
where
    S: Service<http::Request<A>, Response = http::Response<B>>,
    S::Future: Send + 'static,
    B: Default,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<A>) -> Self::Future {
        let patience = patience(request.headers());
        let answer = self.0.call(request);
        let Some(patience) = patience else {
            return Box::pin(answer);
        };
        let over = tokio::time::sleep(patience);
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = answer => answer,
                () = over => {
                    let why = format!("no response within {patience:?}; try again with a longer deadline");
                    Ok(Status::deadline_exceeded(why).into_http())
                }
            }
        })
    }
}

/// Parses `grpc-timeout`: up to eight digits and a unit. Like tonic, ignores any other value.
fn patience(headers: &http::HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_hours(number),
        "M" => Duration::from_mins(number),
        "S" => Duration::from_secs(number),
        "m" => Duration::from_millis(number),
        "u" => Duration::from_micros(number),
        "n" => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_is_up_to_eight_digits_and_a_unit() {
        let read = |text: &str| {
            let mut headers = http::HeaderMap::new();
            headers.insert("grpc-timeout", text.parse().unwrap());
            patience(&headers)
        };
        assert_eq!(read("99999999H"), Some(Duration::from_hours(99_999_999)));
        assert_eq!(read("2M"), Some(Duration::from_mins(2)));
        assert_eq!(read("0S"), Some(Duration::ZERO));
        assert_eq!(read("250m"), Some(Duration::from_millis(250)));
        assert_eq!(read("7u"), Some(Duration::from_micros(7)));
        assert_eq!(read("7n"), Some(Duration::from_nanos(7)));
        for wrong in ["", "m", "5", "123456789S", "+1S", "-1S", "1 S", "1s"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
        assert_eq!(patience(&http::HeaderMap::new()), None);
    }
}
