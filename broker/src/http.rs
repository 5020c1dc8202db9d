//! Serves HTTP: `/metrics`; `/healthz`, which always succeeds; `/readyz`, which returns status 503 with the reasons if
//! the node is not ready; and `/version`. With logins, `/metrics` and the reasons need the permission to describe the cluster.

use std::{sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{ConnectInfo, State, connect_info::Connected},
    http::{HeaderMap, StatusCode, header::WWW_AUTHENTICATE},
    response::{IntoResponse, Response},
    routing::get,
    serve::IncomingStream,
};
use security::{
    Session,
    acl::{Operation, Resource},
};
use serde_json::json;
use storage::units::TimestampMs;
use tokio::{net::TcpListener, sync::watch};
use tracing::error;

use crate::{
    api::Broker,
    auth::{Acceptor, Caller, header_login},
    build,
    forward::JobStatus,
    health,
    partition::Partition,
    telemetry::{ForwardFacts, ForwardJobFacts, LogFacts, NodeFacts},
};

/// The answer to requests for other pages.
const PAGES: &str = "the pages are /metrics, /healthz, /readyz and /version\n";
/// The most overdue records that are counted in a partition.
const OVERDUE_MAX: u64 = 100_000;
/// When the node stops, open requests have this long to finish. A client that never completes its request must not delay the stop.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// The session of a connection.
#[derive(Clone, Debug)]
struct Connection(Session);

impl Connected<IncomingStream<'_, Acceptor>> for Connection {
    fn connect_info(stream: IncomingStream<'_, Acceptor>) -> Self {
        Self(stream.remote_addr().clone())
    }
}

/// Serves HTTP until the node stops.
pub async fn serve(listener: TcpListener, broker: Arc<Broker>, stopped: watch::Receiver<bool>) {
    let listener = Acceptor::new(listener, &broker.auth.listeners.http);
    let pages = Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route(
            "/version",
            get(|| async { Json(json!({ "version": build::VERSION, "commit": build::COMMIT })) }),
        )
        .fallback(|| async { (StatusCode::NOT_FOUND, PAGES) })
        .with_state(broker)
        .into_make_service_with_connect_info::<Connection>();
    let grace_is_over = async {
        wait_for_stop(stopped.clone()).await;
        tokio::time::sleep(STOP_GRACE).await;
    };
    let serving =
        axum::serve(listener, pages).with_graceful_shutdown(wait_for_stop(stopped.clone()));
    tokio::select! {
        ended = serving => if let Err(error) = ended {
            error!(%error, "the HTTP server stopped; restart the node");
        },
        () = grace_is_over => {}
    }
}

/// Tells why a node does not serve clients yet.
pub async fn report_start(
    listener: Acceptor,
    why: impl Fn() -> String + Clone + Send + Sync + 'static,
) {
    let readyz = async move || {
        let report = json!({ "ready": false, "reasons": [why()] });
        (StatusCode::SERVICE_UNAVAILABLE, Json(report))
    };
    let pages = Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .fallback(|| async { (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n") });
    if let Err(error) = axum::serve(listener, pages).await {
        error!(%error, "the HTTP server stopped; restart the node");
    }
}

async fn wait_for_stop(mut stopped: watch::Receiver<bool>) {
    // An error means that the sender is gone: the node has stopped.
    let _ = stopped.wait_for(|stop| *stop).await;
}

/// Returns the values of a partition for the metrics. Blocks on the disk.
fn facts(partition: &Partition, now: TimestampMs) -> LogFacts<'_> {
    // An error of the timer store is already logged. The next scrape reports these values again.
    let backlog = partition.held().backlog(now, OVERDUE_MAX).ok();
    let since = backlog.and_then(|backlog| backlog.since);
    let late = since.map_or(0, |due| now.0.saturating_sub(due.0));
    LogFacts {
        topic: &partition.topic,
        bytes: partition.log().size_bytes(),
        damaged: partition.log().damaged(),
        pinned_bytes: partition.pinned_bytes(),
        pending: partition.held().size(),
        overdue: backlog.map_or(0, |backlog| backlog.due),
        oldest_overdue: Duration::from_millis(u64::try_from(late).unwrap_or(0)),
        timers_in_memory: backlog.map_or(0, |backlog| backlog.timers_in_memory),
    }
}

fn job_facts(status: &JobStatus) -> ForwardJobFacts {
    ForwardJobFacts {
        id: status.job.id.clone(),
        created_ms: status.job.created_ms,
        records: status.records,
        behind: status.behind,
        lag: status.lag.unwrap_or_default(),
        problems: status.problems().count(),
        retained_bytes: status.retained_bytes,
    }
}

/// Returns all metrics in the text format of Prometheus. Blocks on the disk.
pub fn scrape(broker: &Broker) -> Result<Vec<u8>, prometheus::Error> {
    let now = broker.clock.wall();
    let online = broker.registry.online();
    let logs = online.iter().map(|partition| facts(partition, now));
    let ends = online.iter().map(|partition| {
        let end = partition.offsets().visible_end;
        (Arc::clone(&partition.topic), partition.key.index, end)
    });
    let groups = broker.groups.census(&ends.collect());
    let uptime_ms = i64::try_from(broker.metrics.uptime().as_millis()).unwrap_or(i64::MAX);
    let is_served = |partition: &&Arc<Partition>| partition.log().is_poisoned().is_none();
    let served = online.iter().filter(is_served).count();
    let node = NodeFacts {
        partitions: (served, broker.registry.offline().len()),
        disk: broker.registry.disk_bytes(),
        quorum: broker.metadata.quorum(),
        has_leader: health::has_metadata_leader(broker),
        image: &broker.metadata.image(),
        node_id: broker.node_id,
        started_ms: now.0.saturating_sub(uptime_ms),
        jobs: &broker.replay_jobs.list(),
    };
    let forward = ForwardFacts {
        jobs: broker.forward_jobs.list().iter().map(job_facts).collect(),
        retention_ms: broker.config.get().forward.retention_ms,
    };
    for (listener, tls) in broker.auth.listeners.with_tls() {
        broker
            .metrics
            .security()
            .certificate(listener, tls.expires_at() - now.0 / 1_000);
    }
    if let Some(member) = &broker.member {
        for is_encrypted in [false, true] {
            let count = member.peers().identity().transport.accepted(is_encrypted);
            broker
                .metrics
                .security()
                .node_connections(is_encrypted, count);
        }
    }
    let metrics = &broker.metrics;
    metrics.scrape(logs, &groups, &broker.dedup.stats(), &node, &forward)
}

/// Returns the client of a request, or the response that asks for a login.
async fn log_in(
    broker: &Arc<Broker>,
    connection: &Session,
    headers: &HeaderMap,
    path: &str,
) -> Result<Caller, Response> {
    match header_login::log_in(broker, &broker.auth.listeners.http, connection, headers).await {
        Ok((session, _)) => Ok(broker.caller(session, path)),
        Err(error) => {
            let challenge = [(
                WWW_AUTHENTICATE,
                r#"Basic realm="ChronosDB", charset="UTF-8""#,
            )];
            Err((
                StatusCode::UNAUTHORIZED,
                challenge,
                format!("{}\n", error.message()),
            )
                .into_response())
        }
    }
}

async fn metrics(
    State(broker): State<Arc<Broker>>,
    ConnectInfo(Connection(connection)): ConnectInfo<Connection>,
    headers: HeaderMap,
) -> Response {
    let caller = match log_in(&broker, &connection, &headers, "/metrics").await {
        Ok(caller) => caller,
        Err(response) => return response,
    };
    if caller
        .check(Operation::Describe, Resource::CLUSTER)
        .is_err()
    {
        let why = format!(
            "{} needs the permission Describe on the cluster\n",
            caller.session().principal
        );
        return (StatusCode::FORBIDDEN, [("content-type", "text/plain")], why).into_response();
    }
    metrics_page(broker).await.into_response()
}

async fn metrics_page(broker: Arc<Broker>) -> impl IntoResponse {
    let read = tokio::task::spawn_blocking(move || scrape(&broker));
    let Ok(encoded) = read.await else {
        return (
            StatusCode::SERVICE_UNAVAILABLE,
            [("content-type", "text/plain")],
            b"the node is stopping\n".to_vec(),
        );
    };
    match encoded {
        Ok(text) => (
            StatusCode::OK,
            [("content-type", "text/plain; version=0.0.4")],
            text,
        ),
        Err(error) => (
            StatusCode::INTERNAL_SERVER_ERROR,
            [("content-type", "text/plain")],
            error.to_string().into_bytes(),
        ),
    }
}

async fn readyz(
    State(broker): State<Arc<Broker>>,
    ConnectInfo(Connection(connection)): ConnectInfo<Connection>,
    headers: HeaderMap,
) -> impl IntoResponse {
    let reasons = health::not_ready_because(&broker);
    let caller = log_in(&broker, &connection, &headers, "/readyz").await;
    let has_details = caller.is_ok_and(|caller| caller.may(Operation::Describe, Resource::CLUSTER));
    let shown = |problem: &health::Problem| {
        if has_details {
            problem.to_string()
        } else {
            problem.reason.name().to_owned()
        }
    };
    let reasons: Vec<String> = reasons.iter().map(shown).collect();
    let status = if reasons.is_empty() {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    (
        status,
        Json(json!({ "ready": reasons.is_empty(), "reasons": reasons })),
    )
}
