//! Serves HTTP: `/metrics`; `/healthz`, which always succeeds; `/readyz`, which returns status 503 with the reasons if
//! the node is not ready, and with `?synced` also until it has been in sync; `/version`; and `/clock`, which tests can move. With logins, each page that is not in [`OPEN`] needs the permission to describe the cluster.
//! The console at `/ui/` has the logins and permissions of the gRPC API instead.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension, Json, Router,
    extract::{Path, RawQuery, Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{ALLOW, ORIGIN, WWW_AUTHENTICATE},
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use data_plane::{
    Broker,
    auth::{
        Acceptor, Caller, Connection,
        connection::{HEADER_BYTES_MAX, LOGIN_TIMEOUT},
        header_login,
    },
};
use diagnostics::{
    build,
    health::{self, FirstSync},
    health_check::{self, NextCheck},
    metrics::scrape,
};
use housekeeping::test_clock::{self, ClockError, Reading};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use security::acl::{Operation, Resource};
use serde_json::json;
use tokio::{net::TcpListener, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// The pages that need no login.
const OPEN: [&str; 3] = ["/healthz", "/readyz", "/version"];
/// The answer to requests for other pages.
const PAGES: &str =
    "the pages are /ui/, /metrics, /healthz, /readyz, /version, /clock and /clock/advance/SPAN\n";
/// When the node stops, open requests have this long to finish. A client that never completes its request must not delay the stop.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Serves HTTP until the node stops.
pub async fn serve(
    listener: TcpListener,
    broker: Arc<Broker>,
    console: Router,
    stopped: CancellationToken,
) {
    let listener = Acceptor::new(listener, &broker.auth.listeners.http);
    let pages = Router::new()
        .route("/metrics", get(metrics).layer(Extension(NextCheck::default())))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz).layer(Extension(Arc::<FirstSync>::default())))
        .route(
            "/version",
            get(|| async { Json(json!({ "version": build::VERSION, "commit": build::COMMIT })) }),
        )
        .route("/clock", get(read_clock))
        .route("/clock/advance/{span}", post(advance_clock).get(|| async { (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "POST")], "use POST to move the clock\n") }))
        .fallback(|| async { (StatusCode::NOT_FOUND, PAGES) })
        // The guard covers the routes above it.
        .route_layer(from_fn_with_state(Arc::clone(&broker), guard))
        .with_state(Arc::clone(&broker))
        .merge(console);
    let idle_max = || broker.config.get().connections_max_idle;
    serve_pages(listener, pages, idle_max, stopped).await;
}

async fn serve_pages(
    mut listener: Acceptor,
    pages: Router,
    idle_max: impl Fn() -> Duration,
    stopped: CancellationToken,
) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, connection) = tokio::select! {
            () = stopped.cancelled() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.next() => accepted,
        };
        let (pages, client) = (pages.clone(), connection.clone());
        let respond = service_fn(move |mut request: Request<Incoming>| {
            let call = client.begin_call();
            request.extensions_mut().insert(client.clone());
            let response = pages.clone().oneshot(request);
            async move {
                let _call = call;
                let Ok(response) = response.await;
                Ok::<_, Infallible>(response)
            }
        });
        let server = http1::Builder::new()
            .max_buf_size(HEADER_BYTES_MAX as usize)
            .serve_connection(TokioIo::new(stream), respond);
        connections.spawn(connection.serve(server, idle_max(), stopped.clone().cancelled_owned()));
    }
    drop(listener);
    let _ = timeout(STOP_GRACE, connections.join_all()).await;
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
    serve_pages(listener, pages, || LOGIN_TIMEOUT, CancellationToken::new()).await;
}

/// Returns the client of a request, or the response that asks for a login.
async fn log_in(
    broker: &Arc<Broker>,
    connection: &Connection,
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

/// Refuses a request for a page that is not open, unless its client may describe the cluster.
async fn guard(
    State(broker): State<Arc<Broker>>,
    Extension(connection): Extension<Connection>,
    request: Request,
    next: Next,
) -> Response {
    let (head, body) = request.into_parts();
    if !OPEN.contains(&head.uri.path()) {
        let caller = match log_in(&broker, &connection, &head.headers, head.uri.path()).await {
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
    }
    next.run(Request::from_parts(head, body)).await
}

fn clock_as_json(Reading { now, ahead_ms }: Reading) -> Response {
    Json(json!({ "now_ms": now.0, "ahead_ms": ahead_ms })).into_response()
}

async fn read_clock(State(broker): State<Arc<Broker>>) -> Response {
    clock_as_json(test_clock::read(&broker))
}

async fn advance_clock(
    State(broker): State<Arc<Broker>>,
    Extension(connection): Extension<Connection>,
    Path(span): Path<String>,
    headers: HeaderMap,
) -> Response {
    let refuse = |status, why: &dyn std::fmt::Display| (status, format!("{why}\n")).into_response();
    // Any page in a browser can send a form to a port on loopback.
    if headers.contains_key(ORIGIN) {
        return refuse(StatusCode::FORBIDDEN, &"web pages cannot move the clock");
    }
    let caller = log_in(&broker, &connection, &headers, "/clock/advance").await;
    if !caller.is_ok_and(|caller| caller.check(Operation::Alter, Resource::CLUSTER).is_ok()) {
        return refuse(
            StatusCode::FORBIDDEN,
            &"this needs the permission Alter on the cluster",
        );
    }
    let step = match span.parse() {
        Ok(step) => step,
        Err(why) => return refuse(StatusCode::BAD_REQUEST, &why),
    };
    match test_clock::advance(&broker, step).await {
        Ok(reading) => clock_as_json(reading),
        Err(why @ ClockError::NotForTests) => refuse(StatusCode::CONFLICT, &why),
        Err(
            why @ (ClockError::TooFar
            | ClockError::InThePast(_)
            | ClockError::TooManyOccurrences(_)),
        ) => refuse(StatusCode::BAD_REQUEST, &why),
        Err(why) => refuse(StatusCode::INTERNAL_SERVER_ERROR, &why),
    }
}

async fn metrics(
    State(broker): State<Arc<Broker>>,
    Extension(next_check): Extension<NextCheck>,
) -> impl IntoResponse {
    let (groups, ()) = tokio::join!(
        housekeeping::groups::lag::census(&broker),
        health_check::update_metrics(&broker, next_check)
    );
    let read = tokio::task::spawn_blocking(move || scrape(&broker, &groups));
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
    Extension(connection): Extension<Connection>,
    headers: HeaderMap,
    Extension(first_sync): Extension<Arc<FirstSync>>,
    RawQuery(query): RawQuery,
) -> impl IntoResponse {
    let mut reasons = health::not_ready_because(&broker);
    if reasons.is_empty() && query.is_some_and(|query| query.starts_with("sync")) {
        reasons.extend(first_sync.check(&broker.metadata.image(), broker.node_id));
    }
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
