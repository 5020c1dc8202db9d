//! A response stream that ends with an error when its client may not read it any more.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::{FutureExt, future::RemoteHandle};
use http_body::Frame;
use tonic::{Status, codegen::http::HeaderMap};

use crate::data::{Body, Data};

/// A stream, and the future that revokes it; `None` after that has happened.
pub(super) struct Revocable(Option<(Body, RemoteHandle<Status>)>);

impl Revocable {
    /// Runs `revoked` in a task of its own. A stream that its client does not read is not polled, and would keep its turn among the logins forever.
    pub(super) fn new(body: Body, revoked: impl Future<Output = Status> + Send + 'static) -> Self {
        let (task, revoked) = revoked.remote_handle();
        tokio::spawn(task);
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{sync::oneshot, time::timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_check_runs_without_a_reader_and_ends_with_the_stream() {
        let ((began, has_begun), (running, has_ended)) =
            (oneshot::channel(), oneshot::channel::<()>());
        let stream = Revocable::new(Body::default(), async move {
            let _running = running;
            began.send(()).unwrap();
            std::future::pending().await
        });
        let limit = Duration::from_secs(1);
        assert_eq!(timeout(limit, has_begun).await, Ok(Ok(())));
        drop(stream);
        assert!(timeout(limit, has_ended).await.unwrap().is_err());
    }
}
