//! Lets any node of a cluster answer all calls. Calls about a partition go to the node that leads it; calls about several partitions ask each leader
//! for its part ([`divided`]).
//!
//! ```text
//! client ──▶ Router ─┬─▶ services of this node
//!                    └─▶ internal listener of the leader ──▶ Router without other nodes ──▶ its services
//! ```
//! A call of another node is never sent on, so there are no loops. If a node did not handle a call because it does not lead the partition any more, or
//! because it is gone, the call is sent again after the next leader is known.

mod bridge;
mod call;
mod divided;
mod groups;
mod jobs;
mod metadata_versions;
mod nodes;
mod replay;
mod replay_part;
mod schedule;
mod schedule_keys;
mod table;
mod topics;

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use ::jobs::replay::Message as EncodedMessage;
use bytes::Bytes;
use common::units::NodeId;
use data_plane::{
    Broker,
    auth::{Caller, Connection},
};
use futures::{future::BoxFuture, stream};
use metadata::Image;
use prost::Message;
use proto::codec::Codec;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::Streaming,
    codegen::{Service, StdError, http},
};

pub use self::call::RECEIVE_TIMEOUT;
pub(super) use self::{call::Call, nodes::Nodes};
use super::names::API;
use super::{
    access::{self, Gate},
    data::Body,
    encoded,
    errors::{is_not_leader, is_topic_not_found},
    server::Calls,
};

/// How long a call waits for the next leader. An election takes about a second.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest pause before a call is sent again. A new leader may need a moment until it answers.
const RETRY_AFTER: Duration = Duration::from_millis(100);

type HttpRequest = http::Request<tonic::body::Body>;

/// Handles the calls of a connection.
#[derive(Clone, Debug)]
pub(super) struct Router {
    calls: Calls,
    /// The other nodes; `None` if this node runs alone, or if the calls are those of another node.
    nodes: Option<Arc<Nodes>>,
    origin: Origin,
}

/// The other end of a connection.
#[derive(Clone, Debug)]
enum Origin {
    /// A client that must log in, or whose permissions are checked.
    Guarded(Gate),
    /// A client that may do everything.
    Open(Connection),
    /// Another node, which has authorized the calls of its clients.
    Node(Arc<Broker>),
}

impl Router {
    pub(super) fn of_client(
        calls: Calls,
        nodes: Option<Arc<Nodes>>,
        broker: &Arc<Broker>,
        connection: Connection,
    ) -> Self {
        Self {
            calls,
            nodes,
            origin: Gate::of(broker, &connection).map_or(Origin::Open(connection), Origin::Guarded),
        }
    }

    pub(super) fn of_node(calls: Calls, broker: &Arc<Broker>) -> Self {
        Self {
            calls,
            nodes: None,
            origin: Origin::Node(Arc::clone(broker)),
        }
    }

    /// Responds to a call that needs a login.
    async fn guard<B>(
        mut self,
        gate: Gate,
        request: http::Request<B>,
    ) -> Result<http::Response<Body>, Status>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let (head, body) = request.into_parts();
        let login = gate.log_in(head.uri.path(), &head.headers).await?;
        let request = http::Request::from_parts(head, body);
        if !request.uri().path().starts_with(API) {
            let Ok(response) = self.calls.call(request).await;
            return Ok(response);
        }
        let (call, caller) = (Call::receive(request).await?, login.caller.clone());
        Ok(login
            .authorize(call, |call| self.respond(call, Some(caller)))
            .await)
    }

    /// Lets the responsible nodes respond to a call.
    async fn respond(self, call: Call, caller: Option<Caller>) -> http::Response<Body> {
        let Self {
            mut calls, nodes, ..
        } = self;
        if let Some(nodes) = nodes {
            return Cluster {
                calls,
                nodes,
                caller,
            }
            .respond(call)
            .await;
        }
        let mut request = call.request();
        access::pass_on(caller.as_ref(), &mut request);
        let Ok(response) = calls.call(request).await;
        response
    }
}

impl<B> Service<http::Request<B>> for Router
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Service::<http::Request<B>>::poll_ready(&mut self.calls, context)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        let path = request.uri().path();
        match &self.origin {
            Origin::Guarded(gate) if Gate::guards(path) => {
                let guarded = self.clone().guard(gate.clone(), request);
                Box::pin(async move { Ok(guarded.await.unwrap_or_else(Status::into_http)) })
            }
            Origin::Open(connection) if path.starts_with(API) => {
                connection.slot().log_in(connection.session());
                let router = self.clone();
                Box::pin(async move {
                    Ok(match Call::receive(request).await {
                        Ok(call) => router.respond(call, None).await,
                        Err(status) => status.into_http(),
                    })
                })
            }
            Origin::Guarded(_) | Origin::Open(_) => self.calls.call(request),
            Origin::Node(broker) => {
                access::take_over(broker, &mut request);
                let (calls, broker) = (self.calls.clone(), Arc::clone(broker));
                Box::pin(async move {
                    let respond = |request| call_services(calls, &broker, request);
                    Ok(metadata_versions::respond(&broker, request, respond).await)
                })
            }
        }
    }
}

/// All nodes of the cluster, this one included.
#[derive(Clone, Debug)]
struct Cluster {
    calls: Calls,
    nodes: Arc<Nodes>,
    /// The client of the call; `None` if every client may do everything.
    caller: Option<Caller>,
}

impl Cluster {
    fn own_id(&self) -> NodeId {
        self.nodes.broker.node_id
    }

    fn image(&self) -> Arc<Image> {
        self.nodes.broker.metadata.image()
    }

    /// Lets a node respond to a call.
    async fn send(&self, node: NodeId, mut request: HttpRequest) -> http::Response<Body> {
        access::pass_on(self.caller.as_ref(), &mut request);
        if node != self.own_id() {
            return self.nodes.send(node, request).await;
        }
        call_services(self.calls.clone(), &self.nodes.broker, request).await
    }

    /// Calls a method of a node, and returns the first message of its response.
    async fn ask<Q, A>(&self, node: NodeId, path: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        ask(path, request, |request| self.send(node, request)).await
    }

    /// Asks a node about the partitions that it leads. The node knows the leaders at least as well as this one did before the call, and this one
    /// afterwards knows them at least as well as that node.
    async fn ask_leader<Q, A>(&self, node: NodeId, path: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let send = |request| self.send(node, request);
        let broker = &self.nodes.broker;
        ask(path, request, |request| {
            metadata_versions::call(broker, request, send)
        })
        .await
    }

    /// Calls a method of a node, and returns its stream of responses.
    async fn open<Q, A>(
        &self,
        node: NodeId,
        path: &str,
        request: Request<Q>,
    ) -> Result<Streaming<A>, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        open(path, request, |request| self.send(node, request)).await
    }

    /// Begins the attempts of a call.
    fn attempts(&self) -> Attempts {
        Attempts {
            images: self.nodes.broker.metadata.watch(),
            until: Instant::now() + TIMEOUT,
        }
    }

    /// Repeats an attempt with the latest metadata while it reaches a node that does not lead. Returns the last result.
    async fn until_led<F>(&self, attempt: impl Fn(Arc<Image>) -> F) -> F::Output
    where
        F: Future<Output: AttemptResult>,
    {
        let mut attempts = self.attempts();
        loop {
            let result = attempt(attempts.image()).await;
            if !result.has_missed_leader() || !attempts.again().await {
                return result;
            }
        }
    }

    /// Lets the node respond that `leader` returns; without one, this node.
    async fn relay(
        &self,
        call: &Call,
        leader: impl Fn(&Image) -> Option<NodeId>,
    ) -> http::Response<Body> {
        self.until_led(|image| {
            let leader = leader(&image).filter(|id| *id != NodeId::NONE);
            self.send(leader.unwrap_or(self.own_id()), call.request())
        })
        .await
    }
}

/// Lets the services of this node respond. If they do not find a topic, they are called again with the latest metadata: another node may have
/// created it a moment ago.
async fn call_services<B>(
    mut calls: Calls,
    broker: &Broker,
    request: http::Request<B>,
) -> http::Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    let call = match Call::receive(request).await {
        Ok(call) => call,
        Err(status) => return status.into_http(),
    };
    let version = broker.metadata.image().version;
    let Ok(response) = calls.call(call.request()).await;
    if !Status::from_header_map(response.headers()).is_some_and(|s| is_topic_not_found(&s)) {
        return response;
    }
    broker.catch_up().await;
    if broker.metadata.image().version == version {
        return response;
    }
    let Ok(response) = calls.call(call.request()).await;
    response
}

/// The attempts of a call. It is repeated while it has no effect because the leader has changed.
struct Attempts {
    images: watch::Receiver<Arc<Image>>,
    until: Instant,
}

impl Attempts {
    /// Returns the current metadata.
    fn image(&mut self) -> Arc<Image> {
        Arc::clone(&self.images.borrow_and_update())
    }

    /// Waits until another attempt may succeed. Returns false if there was enough time.
    async fn again(&mut self) -> bool {
        if Instant::now() >= self.until {
            return false;
        }
        // An error means that this node stops. The next attempt fails, too.
        let _ = timeout(RETRY_AFTER, self.images.changed()).await;
        true
    }
}

/// The result of one attempt of a call.
trait AttemptResult {
    /// Returns whether a node has refused the call, because it does not lead.
    fn has_missed_leader(&self) -> bool;
}

impl AttemptResult for http::Response<Body> {
    fn has_missed_leader(&self) -> bool {
        Status::from_header_map(self.headers()).is_some_and(|status| is_not_leader(&status))
    }
}

impl<T> AttemptResult for Result<T, Status> {
    fn has_missed_leader(&self) -> bool {
        self.as_ref().is_err_and(is_not_leader)
    }
}

/// Sends a request, and returns the first message of the response.
async fn ask<Q, A, F>(path: &str, request: Q, send: impl Fn(HttpRequest) -> F) -> Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
    F: Future<Output = http::Response<Body>>,
{
    let mut messages = open(path, Request::new(request), send).await?;
    let message = messages.message().await?;
    message.ok_or_else(|| Status::internal("the response has no message"))
}

/// Sends a request, and returns the messages of the response.
async fn open<Q, A, F>(
    path: &str,
    request: Request<Q>,
    send: impl Fn(HttpRequest) -> F,
) -> Result<Streaming<A>, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
    F: Future<Output = http::Response<Body>>,
{
    let path = http::uri::PathAndQuery::try_from(path);
    let path = path.map_err(|error| Status::internal(error.to_string()))?;
    let send = tower::service_fn(|request| {
        let response = send(request);
        async { Ok::<_, Infallible>(response.await) }
    });
    // The other nodes limit their responses, except for a single large record.
    let mut client = Grpc::new(send).max_decoding_message_size(usize::MAX);
    let codec = Codec::<Q, A>::default();
    let response = client.server_streaming(request, path, codec).await?;
    Ok(response.into_inner())
}

/// Returns the id of the node that leads a partition; -1 if none does, and `None` if there is no such partition.
fn leader_of(image: &Image, topic: &str, index: i32) -> Option<NodeId> {
    let partitions = &image.topics.get(topic)?.partitions;
    let partition = partitions.get(usize::try_from(index).ok()?)?;
    Some(partition.leader_id())
}

/// Returns a response with a single message.
fn response<M: Message>(message: Result<M, Status>) -> http::Response<Body> {
    match message {
        Ok(message) => encoded::response(stream::iter([Ok(encode(&message))]), Arc::default()),
        Err(status) => status.into_http(),
    }
}

fn encode(message: &impl Message) -> EncodedMessage {
    let mut encoded = encoded::message(message.encoded_len());
    encoded.bytes.extend(message.encode_to_vec());
    encoded
}
