//! Connects the connections of Kafka clients to the handlers.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use kafka_compat::{
    limits::Limits,
    protocol::messages::{ApiKey, RequestKind},
    request::{Request, RequestBody},
    server,
    service::{LoginEvent, Reply, Service},
};
use security::{Session, users::Users};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{fetch, produce, share_fetch};
use crate::{Broker, auth::Caller, capacity::Capacity};

/// Calls the handler of a request that carries no records. The box keeps the future of each Produce small.
pub type OtherApis = fn(Arc<Broker>, Caller, Request) -> BoxFuture<'static, Reply>;

/// Serves Kafka clients until `stopped` is cancelled. `ports` has one port for each of the node's Kafka listeners.
pub fn serve(
    ports: Vec<TcpListener>,
    broker: Arc<Broker>,
    other_apis: OtherApis,
    stopped: CancellationToken,
) -> BoxFuture<'static, ()> {
    let listeners = broker.auth.listeners.kafka.clone();
    let queued_bytes_max = broker.config.get().queued_max_request_bytes;
    server::serve(
        ports.into_iter().zip(listeners).collect(),
        Arc::new(KafkaService { broker, other_apis }),
        Capacity::of_process().kafka_connections(queued_bytes_max),
        stopped,
    )
    .boxed()
}

/// The connection's view of the broker.
#[derive(Debug)]
struct KafkaService {
    broker: Arc<Broker>,
    other_apis: OtherApis,
}

impl KafkaService {
    /// Calls the handler of a request.
    async fn dispatch(&self, caller: Caller, request: Request) -> Reply {
        let broker = Arc::clone(&self.broker);
        let version = request.version;
        match request.body {
            RequestBody::Codec(RequestKind::Produce(body)) => {
                produce::handle(&broker, &caller, version, body).await
            }
            RequestBody::Codec(RequestKind::Fetch(body)) => {
                let fetched = fetch::handle(broker, caller, version, body);
                Reply::Later(fetched.map(fetch::to_response).boxed())
            }
            RequestBody::Share(body) => {
                share_fetch::handle(broker, &caller, (request.api, version), &body)
            }
            _ => (self.other_apis)(broker, caller, request).await,
        }
    }
}

impl Service for KafkaService {
    async fn call(&self, request: Request) -> Reply {
        let broker = &self.broker;
        let caller = Caller::of_request(&broker.auth, &broker.metadata.image().access, &request);
        match caller.throttle().cloned() {
            None => self.dispatch(caller, request).await,
            Some(throttle) => {
                throttle
                    .apply(Box::pin(self.dispatch(caller, request)))
                    .await
            }
        }
    }

    async fn interrupted(&self) {
        match &self.broker.member {
            // An error is impossible: the member has the sender.
            Some(member) => drop(member.interruptions().changed().await),
            None => std::future::pending().await,
        }
    }

    fn limits(&self) -> Limits {
        let config = self.broker.config.get();
        Limits {
            request_bytes_max: config.socket_request_max_bytes,
            connections_max: config.max_connections,
            idle: config.connections_max_idle,
        }
    }

    fn connections_max_of(&self, ip: IpAddr) -> usize {
        let config = self.broker.config.get();
        let of_ip = config.max_connections_overrides.get(ip);
        of_ip.unwrap_or(config.max_connections_per_ip)
    }

    fn throttle_connection(&self, ip: IpAddr) -> Option<Duration> {
        self.broker
            .auth
            .meters
            .connection(&self.broker.metadata.image().access.quotas, ip)
    }

    fn users(&self) -> Arc<Users> {
        Arc::clone(&self.broker.metadata.image().access.users)
    }

    fn on_login(&self, session: &Session, event: LoginEvent<'_>) {
        self.broker.auth.audit.login(session, event);
    }

    fn on_request_done(&self, api: ApiKey, took: Duration, error: Option<i16>) {
        self.broker.metrics.request_done(api, took, error);
    }

    fn on_bytes(&self, received: usize, sent: usize) {
        self.broker.metrics.request_bytes(received, sent);
    }

    fn on_connections(&self, open: usize) {
        self.broker.metrics.connections(open);
    }
}
