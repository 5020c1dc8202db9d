//! Limits the memory of large responses that browsers have not read yet.

use axum::{
    body::{Body, HttpBody, to_bytes},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use common::{MemoryBudget, Reservation};

/// The most bytes of all large responses.
const BYTES_MAX: usize = 64 << 20;
/// Smaller responses are not counted, so that ordinary pages always work.
const LARGE_BYTES: usize = 128 << 10;

/// The bytes that large responses may still take.
#[derive(Debug)]
pub(crate) struct Unsent(MemoryBudget);

/// A body that is counted until it is dropped.
struct Counted {
    bytes: Bytes,
    _reserved: Reservation,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Unsent {
    pub(crate) fn new() -> Self {
        Self(MemoryBudget::new(BYTES_MAX))
    }

    /// Counts a response until it is sent. Returns a refusal instead if it does not fit.
    pub(crate) async fn count(&self, response: Response) -> Response {
        let size = usize::try_from(response.body().size_hint().lower()).unwrap_or(BYTES_MAX);
        if size < LARGE_BYTES {
            return response;
        }
        let (head, body) = response.into_parts();
        let reserved = self.0.try_reserve_up_to_all(size);
        let (Some(reserved), Ok(bytes)) = (reserved, to_bytes(body, usize::MAX).await) else {
            let why = "too many large pages are being sent; try again\n";
            return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
        };
        let counted = Counted {
            bytes,
            _reserved: reserved,
        };
        Response::from_parts(head, Body::from(Bytes::from_owner(counted)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_large_response_is_refused_while_others_are_unread() {
        let unsent = Unsent::new();
        let respond = |bytes: usize| unsent.count(vec![0_u8; bytes].into_response());
        let unread = respond(60 << 20).await;
        assert_eq!(respond(5 << 20).await.status(), 503);
        assert_eq!(respond(100_000).await.status(), 200);
        drop(unread);
        assert_eq!(respond(5 << 20).await.status(), 200);
    }
}
