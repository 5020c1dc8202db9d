//! The gRPC API (`proto/`), with the standard services for health and reflection.
//!
//! | modules | content |
//! |---|---|
//! | [`server`], [`starting`], [`data`], [`encoded`] | connections, also while the node starts; responses that are already encoded, or parts of log files that the kernel sends |
//! | [`local`] | calls of the console, which need no connection |
//! | [`access`] | logins, and the permissions that each method needs |
//! | [`call_memory`], [`field_limits`] | limits of all calls together, and of each field |
//! | [`measured`], [`deadline`], [`throttle`] | for all calls: metrics, the client's deadline, and pauses while Kafka clients need the CPU |
//! | [`topic`], [`trim`], [`discarded_work`], [`produce`], [`group`], [`kafka`] | topics and groups: they call the handlers of [`kafka_handlers`], so that both APIs have the same rules |
//! | [`self::delivery`], [`delivery_token`] | work queues |
//! | [`schedule`] | held records |
//! | [`replay`] | replay and replay jobs |
//! | [`bridge`] | forward jobs, pull jobs, and the reports of their workers |
//! | [`dedup`], [`cluster`], [`maintenance`], [`settings`] | message ids; the cluster; settings, log levels, the support bundle |
//! | [`routing`] | in a cluster: calls about partitions that other nodes lead |
//! | [`errors`], [`names`], [`lookup`], [`conversions`], [`blocking_pool`] | shared: errors, resource names, partitions, times, tasks that block |
//! | [`pages`], [`idempotency`] | shared: page tokens, `request_id` |

mod access;
mod blocking_pool;
mod bridge;
mod call_memory;
mod cluster;
mod conversions;
mod data;
mod deadline;
mod dedup;
mod delivery;
mod delivery_token;
mod discarded_work;
mod encoded;
mod errors;
mod field_limits;
mod group;
mod idempotency;
mod kafka;
mod local;
mod lookup;
mod maintenance;
mod measured;
mod names;
mod pages;
mod produce;
mod replay;
mod routing;
mod schedule;
mod server;
mod settings;
mod starting;
mod throttle;
mod topic;
mod trim;

use std::{collections::HashSet, sync::Arc, time::Duration};

use data_plane::{Broker, auth::Acceptor};
use prost::Message;
use proto::admin::v1::{
    cluster_service_server::ClusterServiceServer, dedup_service_server::DedupServiceServer,
    delivery_service_server::DeliveryServiceServer, forward_service_server::ForwardServiceServer,
    group_service_server::GroupServiceServer, maintenance_service_server::MaintenanceServiceServer,
    pull_service_server::PullServiceServer, replay_service_server::ReplayServiceServer,
    schedule_service_server::ScheduleServiceServer, topic_service_server::TopicServiceServer,
};
use tokio::{
    net::TcpListener,
    runtime::Handle,
    sync::{SetOnce, mpsc},
};
use tokio_util::sync::CancellationToken;
use tonic::{server::NamedService, service::Routes};
use tonic_health::server::HealthReporter;

use self::{
    blocking_pool::run_blocking,
    measured::Measure,
    routing::Nodes,
    server::{Calls, Connections},
};
pub use self::{
    cluster::growth::replicate_when_grown,
    encoded::REQUEST_BYTES_MAX,
    field_limits::{BYTES_MAX as FIELD_BYTES_MAX, ENTRIES_MAX as FIELD_ENTRIES_MAX},
    local::LocalApi,
    replay::job_calls::{FILTER_AND_HEADERS_BYTES_MAX, HEADERS_MAX, JOBS_PER_USER_MAX},
    routing::RECEIVE_TIMEOUT,
    server::STREAMS_MAX,
    starting::report_start,
};

/// The largest response.
pub const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The largest request for health or reflection. It has only a name.
pub const NAME_REQUEST_BYTES_MAX: usize = 1024;
/// How long running calls can take when the node stops.
const DRAIN_FOR: Duration = Duration::from_secs(2);

/// Makes a service whose requests and responses are limited.
macro_rules! limited {
    ($server:ident($service:expr)) => {
        $server::new($service)
            .max_decoding_message_size(REQUEST_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    };
}

/// The services, and the reporter of their health.
struct Services {
    routes: Routes,
    health: HealthReporter,
    names: Vec<&'static str>,
}

impl Services {
    async fn add<S>(&mut self, service: S)
    where
        S: tonic::codegen::Service<
                tonic::codegen::http::Request<tonic::body::Body>,
                Error = std::convert::Infallible,
            > + NamedService
            + Clone
            + Send
            + Sync
            + 'static,
        S::Response: axum::response::IntoResponse,
        S::Future: Send + 'static,
    {
        self.health
            .set_service_status(S::NAME, tonic_health::ServingStatus::Serving)
            .await;
        self.names.push(S::NAME);
        self.routes = std::mem::take(&mut self.routes).add_service(service);
    }
}

/// Serves gRPC clients until `stopped` is cancelled. Then the health service reports `NOT_SERVING`. Replay streams pause while the runtime `port`, which
/// serves Kafka clients, is busy. `local` is set when the services exist.
pub async fn serve(
    listener: TcpListener,
    of_nodes: mpsc::Receiver<security::tls::Stream>,
    broker: Arc<Broker>,
    local: Arc<SetOnce<LocalApi>>,
    port: Handle,
    stopped: CancellationToken,
) -> anyhow::Result<()> {
    let (health, health_service) = tonic_health::server::health_reporter();
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Tools need these descriptors to show the details of an error.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
    };
    let routes = Routes::new(health_service.max_decoding_message_size(NAME_REQUEST_BYTES_MAX))
        .add_service(
            reflection()
                .build_v1()?
                .max_decoding_message_size(NAME_REQUEST_BYTES_MAX),
        )
        .add_service(
            reflection()
                .build_v1alpha()?
                .max_decoding_message_size(NAME_REQUEST_BYTES_MAX),
        );
    let mut services = Services {
        routes,
        health: health.clone(),
        names: Vec::new(),
    };
    let nodes = Nodes::of(&broker, &stopped);
    let b = || Arc::clone(&broker);
    services
        .add(limited!(ClusterServiceServer(cluster::Service::new(b()))))
        .await;
    services
        .add(limited!(DedupServiceServer(dedup::Service::new(b()))))
        .await;
    services
        .add(limited!(ForwardServiceServer(bridge::Service::new(b()))))
        .await;
    services
        .add(limited!(PullServiceServer(bridge::Service::new(b()))))
        .await;
    services
        .add(limited!(GroupServiceServer(group::Service::new(
            b(),
            nodes.clone()
        ))))
        .await;
    services
        .add(limited!(MaintenanceServiceServer(
            maintenance::Service::new(b())
        )))
        .await;
    services
        .add(limited!(TopicServiceServer(topic::Service::new(b()))))
        .await;
    let delivery = limited!(DeliveryServiceServer(delivery::Service(b())));
    services.add(delivery).await;
    let schedule = schedule::Service::new(b(), stopped.clone());
    services
        .add(limited!(ScheduleServiceServer(schedule)))
        .await;
    let replay = replay::Service::new(b(), port, stopped.clone());
    let streams = replay.clone();
    services.add(limited!(ReplayServiceServer(replay))).await;
    let Services { routes, names, .. } = services;
    let measure = Measure::new(broker.metrics.rpc().clone(), methods()?);
    let cut = stopped.clone();
    let drained = async move {
        stopped.cancelled().await;
        for name in names.into_iter().chain([""]) {
            health
                .set_service_status(name, tonic_health::ServingStatus::NotServing)
                .await;
        }
    };
    // A client can keep a stream open forever, for example a health watch.
    let cut = async move {
        cut.cancelled().await;
        tokio::time::sleep(DRAIN_FOR).await;
    };
    let sources = Connections {
        clients: Acceptor::new(listener, &broker.auth.listeners.grpc),
        nodes: of_nodes,
    };
    let calls = Calls { routes, streams };
    // Nothing else sets it.
    let _ = local.set(LocalApi {
        calls: calls.clone(),
        nodes: nodes.clone(),
        broker: b(),
    });
    tokio::select! {
        () = server::serve(sources, &broker, calls, nodes, measure, drained) => {}
        () = cut => {}
    }
    Ok(())
}

/// Returns all methods that are served, as `Service/Method`.
fn methods() -> anyhow::Result<HashSet<String>> {
    let files = prost_types::FileDescriptorSet::decode(proto::DESCRIPTORS)?;
    let services = files.file.iter().flat_map(|file| &file.service);
    let methods = services.flat_map(|service| {
        let methods = service.method.iter();
        methods.map(|method| format!("{}/{}", service.name(), method.name()))
    });
    Ok(methods.collect())
}
