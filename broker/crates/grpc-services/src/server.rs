//! Accepts gRPC connections and serves them with HTTP/2.
//!
//! tonic's own server can only send bytes from memory, but not parts of files ([`super::data`]). The settings are those of tonic's server.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use data_plane::{
    Broker,
    auth::{Acceptor, Connection, connection::HEADER_BYTES_MAX},
};
use futures::{FutureExt, future::BoxFuture};
use http_body_util::BodyExt;
use hyper::{body::Incoming, server::conn::http2};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::graceful::GracefulConnection,
    service::TowerToHyperService,
};
use security::tls::Stream;
use tokio::{
    net::TcpStream,
    sync::{mpsc, watch},
    task::JoinSet,
};
use tonic::{
    Status,
    codegen::{Service, StdError, http},
    service::Routes,
};
use tower::{Layer, ServiceExt};
use tracing::warn;

use super::{
    call_memory::CallMemory,
    data::{Body, Data, Socket},
    deadline::Deadlines,
    encoded::STREAM_REPLAY,
    measured::Measure,
    replay,
    routing::{Nodes, Router},
};

/// How often the server pings an idle connection.
const KEEPALIVE_EVERY: Duration = Duration::from_mins(1);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The largest number of calls of a connection. All are handled at once: the unread requests of waiting calls would fill the window of the connection.
pub const STREAMS_MAX: u32 = 256;
/// The largest number of streams of a connection of another node.
const NODE_STREAMS_MAX: u32 = 64 * 1024;

/// The sources of connections.
pub(super) struct Connections {
    /// Accepts clients.
    pub(super) clients: Acceptor,
    /// The connections of other nodes.
    pub(super) nodes: mpsc::Receiver<Stream>,
}

impl Connections {
    /// Returns the next connection, with the state of a client. Another node has none.
    async fn next(&mut self) -> std::io::Result<(Stream, Option<Connection>)> {
        tokio::select! {
            (stream, client) = self.clients.next() => Ok((stream, Some(client))),
            // Without a cluster, there is none.
            Some(connection) = self.nodes.recv() => Ok(match connection {
                // The connection was accepted by another runtime.
                Stream::Plain(socket) => (Stream::Plain(TcpStream::from_std(socket.into_std()?)?), None),
                encrypted @ Stream::Tls(_) => (encrypted, None),
            }),
        }
    }
}

/// Serves calls until `stopped` is ready, then waits for running ones. Calls about partitions of other nodes are sent to `nodes`.
pub(super) async fn serve(
    mut sources: Connections,
    broker: &Arc<Broker>,
    calls: Calls,
    nodes: Option<Arc<Nodes>>,
    measure: Measure,
    stopped: impl Future<Output = ()>,
) {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .max_header_list_size(HEADER_BYTES_MAX)
        .keep_alive_interval(KEEPALIVE_EVERY)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT);
    let (mut connections, stop) = (JoinSet::new(), watch::Sender::new(()));
    let mut stopped = std::pin::pin!(stopped);
    loop {
        let accepted = tokio::select! {
            () = &mut stopped => break,
            Some(_) = connections.join_next() => continue,
            accepted = sources.next() => accepted,
        };
        let (stream, client) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                warn!(%error, "cannot accept a gRPC connection");
                continue;
            }
        };
        let socket = Socket::new(stream);
        let state = socket.state();
        let socket_state = Arc::clone(&state);
        // A node has a single connection for the calls of all its clients.
        let (router, streams) = match &client {
            None => (Router::of_node(calls.clone(), broker), NODE_STREAMS_MAX),
            Some(client) => (
                Router::of_client(calls.clone(), nodes.clone(), broker, client.clone()),
                STREAMS_MAX,
            ),
        };
        builder.max_concurrent_streams(streams);
        let calls = measure.layer(Deadlines.layer(router));
        let memory = client.clone().map(CallMemory::new);
        let calls = tower::service_fn(move |mut request: http::Request<Incoming>| {
            request.extensions_mut().insert(Arc::clone(&state));
            let calls = calls.clone();
            let respond = |request| calls.oneshot(request).map(|Ok(response)| response);
            let response = match memory.clone() {
                Some(memory) => memory
                    .count(request, respond)
                    .map(|counted| counted.unwrap_or_else(Status::into_http))
                    .left_future(),
                None => respond(request).right_future(),
            };
            response.map(Ok::<_, Infallible>)
        });
        let server =
            builder.serve_connection(TokioIo::new(socket), TowerToHyperService::new(calls));
        let (idle_max, stop) = (broker.config.get().connections_max_idle, stop.subscribe());
        connections.spawn(async move {
            tokio::select! {
                () = run(server, client, idle_max, stop) => {}
                () = socket_state.client_is_stuck() => {
                    warn!("closing a gRPC connection: the client reads too slowly, and the records that it was sent were deleted");
                }
            }
        });
    }
    drop((sources, stop));
    while connections.join_next().await.is_some() {}
}

/// Runs the server of a connection. After the sender of `stop` is dropped, running calls end, and no new ones begin.
async fn run(
    server: impl GracefulConnection,
    client: Option<Connection>,
    idle_max: Duration,
    mut stop: watch::Receiver<()>,
) {
    let stopped = async { while stop.changed().await.is_ok() {} };
    if let Some(client) = client {
        return client.serve(server, idle_max, stopped).await;
    }
    let mut server = std::pin::pin!(server);
    // The other node knows why the connection ended, so it is not logged.
    tokio::select! {
        _ = server.as_mut() => return,
        () = stopped => server.as_mut().graceful_shutdown(),
    }
    let _ = server.await;
}

/// Routes the calls of a connection.
#[derive(Clone, Debug)]
pub(super) struct Calls {
    pub(super) routes: Routes,
    /// Serves replay streams, whose messages the generated service does not encode.
    pub(super) streams: replay::Service,
}

impl<B> Service<http::Request<B>> for Calls
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(
        &mut self,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Result<(), Infallible>> {
        Service::<http::Request<B>>::poll_ready(&mut self.routes, context)
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        if request.uri().path() == STREAM_REPLAY {
            let streams = self.streams.clone();
            return Box::pin(async move { Ok(streams.stream(request).await) });
        }
        let answer = self.routes.call(request);
        Box::pin(async move {
            let answer = answer.await?;
            Ok(answer.map(|body| {
                let body = body.map_frame(|frame| frame.map_data(Data::from));
                body.boxed_unsync()
            }))
        })
    }
}
