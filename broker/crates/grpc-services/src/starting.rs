//! Answers calls while a node of a cluster waits for the others.

use std::convert::Infallible;

use data_plane::auth::{Acceptor, connection::LOGIN_TIMEOUT};
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::task::JoinSet;

use super::errors::unavailable;

/// Refuses all calls with the text that `why` returns. The connections are closed when the future is dropped.
pub async fn report_start(
    mut listener: Acceptor,
    why: impl Fn() -> String + Clone + Send + Sync + 'static,
) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, connection) = listener.next().await;
        while connections.try_join_next().is_some() {}
        let why = why.clone();
        let refuse = service_fn(move |_request| {
            let response = unavailable("NODE_STARTING", why()).into_http::<tonic::body::Body>();
            async { Ok::<_, Infallible>(response) }
        });
        let server = http2::Builder::new(TokioExecutor::new());
        let server = server.serve_connection(TokioIo::new(stream), refuse);
        connections.spawn(connection.serve(server, LOGIN_TIMEOUT, std::future::pending()));
    }
}
