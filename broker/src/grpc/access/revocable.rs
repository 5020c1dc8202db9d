//! A response stream that ends with an error when its client may not read it any more.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::{FutureExt, future::BoxFuture};
use http_body::Frame;
use tonic::{Status, codegen::http::HeaderMap};

use crate::grpc::data::{Body, Data};

/// A stream, and the future that revokes it; `None` after that has happened.
pub(super) struct Revocable(Option<(Body, BoxFuture<'static, Status>)>);

impl Revocable {
    pub(super) fn new(body: Body, revoked: BoxFuture<'static, Status>) -> Self {
        Self(Some((body, revoked)))
    }
}

impl http_body::Body for Revocable {
    type Data = Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Data>, Status>>> {
        let Some((body, revoked)) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let Poll::Ready(status) = revoked.poll_unpin(context) else {
            return Pin::new(body).poll_frame(context);
        };
        self.0 = None;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(
            status
                .add_header(&mut trailers)
                .map(|()| Frame::trailers(trailers)),
        ))
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(|(body, _)| body.is_end_stream())
    }
}
