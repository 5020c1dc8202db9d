//! Serves the web console on the HTTP port. Its pages are made on the threads of the admin API, which give way to Kafka clients.

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::Request,
    http::StatusCode,
    response::IntoResponse,
    routing::{MethodRouter, any},
};
use console::{Console, Login, Options};
use data_plane::{Broker, auth::Connection};
use diagnostics::build;
use grpc_services::LocalApi;
use tokio::{runtime::Handle, sync::SetOnce, task::JoinSet};

const TURNED_OFF: &str = "the console is turned off; set console.enable=true to turn it on\n";

/// Returns the routes of the console.
pub(crate) fn routes(broker: &Arc<Broker>, api: Arc<SetOnce<LocalApi>>, threads: Handle) -> Router {
    let respond = match options(broker) {
        Some(options) => handler(
            Arc::new(Console::new(options, Arc::clone(&broker.schemas))),
            broker,
            api,
            threads,
        ),
        None => any(async || (StatusCode::NOT_FOUND, TURNED_OFF)),
    };
    let paths = ["/ui", "/ui/", "/ui/{*page}"].into_iter();
    paths.fold(Router::new(), |routes, path| {
        routes.route(path, respond.clone())
    })
}

fn options(broker: &Broker) -> Option<Options> {
    let config = broker.config.get();
    let settings = config.console.clone()?;
    let grpc = &config.listeners.grpc.protection;
    let machine = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    Some(Options {
        node_id: broker.node_id.0,
        version: build::VERSION,
        is_read_only: settings.is_read_only,
        public_origin: settings.public_origin,
        has_tls: config.listeners.http.protection.tls.is_some(),
        login: match (&grpc.sasl, grpc.requires_login) {
            (Some(_), _) => Login::Form,
            (None, true) => Login::Certificate,
            (None, false) => Login::None,
        },
        hosts: settings.hosts.into_iter().chain([machine]).collect(),
    })
}

fn handler(
    console: Arc<Console>,
    broker: &Arc<Broker>,
    api: Arc<SetOnce<LocalApi>>,
    threads: Handle,
) -> MethodRouter {
    let clock = Arc::clone(&broker.clock);
    any(
        move |Extension(connection): Extension<Connection>, request: Request| async move {
            let respond = async move {
                let channel = api.wait().await.channel(connection);
                console.respond(request, channel, clock.wall().0).await
            };
            // The set ends its task if the browser goes away.
            let mut task = JoinSet::new();
            task.spawn_on(respond, &threads);
            match task.join_next().await {
                Some(Ok(response)) => response,
                _ => (
                    StatusCode::SERVICE_UNAVAILABLE,
                    "the page was not completed\n",
                )
                    .into_response(),
            }
        },
    )
}
