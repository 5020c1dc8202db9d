//! Sends requests to the gRPC API of other nodes, over their internal listeners.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use common::units::NodeId;
use data_plane::{Broker, capacity};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use peers::{CallError, Peers};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    codegen::{Service, http},
    transport::{Channel, Endpoint},
};

use super::{HttpRequest, ask, leader_of};
use crate::{
    data::{Body, Data},
    encoded::STREAM_REPLAY,
    errors::{exhausted, not_leader, unavailable},
    schedule::LARGE_PAGES_MAX,
};

/// The most bytes of a response that wait for a client which reads slowly.
const STREAM_WINDOW: u32 = 1 << 20;
/// The most bytes of all responses of a connection that wait. It is the highest value, so that slow clients delay no others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// How often a node is pinged during a call. If it does not answer, the connection breaks after two seconds.
const PING_EVERY: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// The other nodes of the cluster.
#[derive(Debug)]
pub(crate) struct Nodes {
    pub(super) broker: Arc<Broker>,
    /// Becomes true when this node stops.
    pub(super) stopped: CancellationToken,
    /// The connections, by node and address. Replay streams have connections of their own, since their clients may read slowly.
    channels: Mutex<HashMap<(NodeId, String), Channel>>,
    /// Limits the connections of replay streams.
    replay_connections: Arc<Semaphore>,
    /// Limits the large pages that are merged at the same time.
    pub(super) large_pages: Semaphore,
}

impl Nodes {
    /// Returns the other nodes; `None` if this node runs alone.
    pub(crate) fn of(broker: &Arc<Broker>, stopped: &CancellationToken) -> Option<Arc<Self>> {
        broker.member.as_ref()?;
        Some(Arc::new(Self {
            broker: Arc::clone(broker),
            stopped: stopped.clone(),
            channels: Mutex::default(),
            replay_connections: Arc::new(Semaphore::new(capacity::replay_connections())),
            large_pages: Semaphore::new(LARGE_PAGES_MAX),
        }))
    }

    /// Sends a request to another node, and returns its response. If the node cannot be reached, returns an error as a response.
    pub(super) async fn send(
        &self,
        node: NodeId,
        mut request: HttpRequest,
    ) -> http::Response<Body> {
        // This node ends the call at its deadline. The channel would do so at the same moment, with another error.
        request.headers_mut().remove("grpc-timeout");
        let is_replay = request.uri().path() == STREAM_REPLAY;
        let file = is_replay.then(|| Arc::clone(&self.replay_connections).try_acquire_owned());
        let Ok(file) = file.transpose() else {
            let most = capacity::replay_connections();
            let why = format!(
                "this node passes on {most} replay streams at most; end some, or ask the leader of each partition"
            );
            return exhausted("TOO_MANY_REQUESTS", why).into_http();
        };
        let Some(mut channel) = self.channel(node, is_replay) else {
            let why = format!("node {node} does not belong to the cluster any more");
            return not_leader(why).into_http();
        };
        // The channel answers errors of the connection when it is called.
        let response = match std::future::poll_fn(|context| channel.poll_ready(context)).await {
            Ok(()) => channel.call(request).await,
            Err(error) => Err(error),
        };
        match response {
            Ok(response) => response.map(|body| {
                let relayed = Relayed {
                    body,
                    node,
                    _channel: channel,
                    _file: file,
                };
                relayed.boxed_unsync()
            }),
            Err(error) => unreachable(node, &error).into_http(),
        }
    }

    /// Calls a method of another node, and returns the first message of its response.
    pub(crate) async fn ask<Q, A>(&self, node: NodeId, path: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        ask(path, request, |request| self.send(node, request)).await
    }

    /// Returns the id of the node that leads a partition, if it is another one.
    pub(crate) fn other_leader_of(&self, topic: &str, index: i32) -> Option<NodeId> {
        let leader = leader_of(&self.broker.metadata.image(), topic, index);
        leader.filter(|id| *id != NodeId::NONE && *id != self.broker.node_id)
    }

    /// Returns the connection to a node. With `is_new`, it is used for a single call.
    fn channel(&self, node: NodeId, is_new: bool) -> Option<Channel> {
        let image = self.broker.metadata.image();
        let address = &image.brokers.get(&node)?.member.as_ref()?.address;
        let peers = self.broker.member.as_ref()?.peers();
        if is_new {
            return Some(connect(peers, node, address));
        }
        let mut channels = self.channels.lock();
        let channel = channels.entry((node, address.clone()));
        let channel = channel.or_insert_with(|| connect(peers, node, address));
        Some(channel.clone())
    }
}

/// Returns a connection that is opened by its first call, and again after it broke.
fn connect(peers: &Arc<Peers>, node: NodeId, address: &str) -> Channel {
    let (peers, to) = (Arc::clone(peers), address.to_owned());
    let connect = tower::service_fn(move |_uri| {
        let (peers, to) = (Arc::clone(&peers), to.clone());
        async move { peers.connect_grpc(node, &to).await.map(TokioIo::new) }
    });
    // The name is never looked up: `connect` knows the address.
    Endpoint::from_static("http://node")
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .connect_with_connector_lazy(connect)
}

/// Returns the error for a node that did not respond. If no connection could be opened, the request had no effect.
fn unreachable(node: NodeId, error: &tonic::transport::Error) -> Status {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    let mut last = error.to_string();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<CallError>() {
            return not_leader(format!("node {node} cannot be reached: {error}"));
        }
        last = error.to_string();
        cause = error.source();
    }
    lost(node, &last)
}

fn lost(node: NodeId, why: &str) -> Status {
    let why = format!("the connection to node {node} broke during the call: {why}");
    unavailable("PARTITION_OFFLINE", why)
}

/// The body of another node's response. If the connection breaks, it ends with an error that the client can read.
struct Relayed {
    body: tonic::body::Body,
    node: NodeId,
    /// Keeps the connection open.
    _channel: Channel,
    _file: Option<OwnedSemaphorePermit>,
}

impl http_body::Body for Relayed {
    type Data = Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Data>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(match frame {
            Some(Ok(frame)) => Some(Ok(frame.map_data(Data::from))),
            Some(Err(error)) => {
                self.body = tonic::body::Body::empty();
                let mut trailers = http::HeaderMap::new();
                let added = lost(self.node, error.message()).add_header(&mut trailers);
                Some(added.map(|()| Frame::trailers(trailers)))
            }
            None => None,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
