//! Opens the ports of a node, and serves its clients.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use cluster::{ClusterMember, WaitReason};
use data_plane::{Broker, auth::OpenListeners};
use futures::FutureExt;
use partition::Registry;
use replication::takeover::FIRE_AHEAD_MS_MAX;
use scheduler::Clock;
use settings::LiveConfig;
use storage::data_dir::DataDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{
    admin::AdminThreads,
    listener::{Port, Ports},
    membership,
    open::{self, Opened},
    tasks::Tasks,
};
use crate::http;

/// Binds the ports, opens the stored state, and listens for clients. In a cluster, connections of Kafka clients are refused until then, so
/// that clients turn to other nodes.
pub(super) async fn open_with_ports(
    live: &LiveConfig,
    listeners: &OpenListeners,
    (data_dir, clock): (&Arc<DataDir>, &Arc<dyn Clock>),
    waits_for: WaitReason,
    stopped: &CancellationToken,
) -> anyhow::Result<(Ports<TcpListener>, Opened, Option<Arc<ClusterMember>>)> {
    let config = live.get();
    membership::check_seeds(&config, data_dir)?;
    let Ports { kafka, http, grpc } = Ports::bind(&config)?;
    let kafka_at: Vec<SocketAddr> = kafka.iter().map(Port::address).collect::<Result<_, _>>()?;
    let listen = |ports: Vec<Port>| {
        ports
            .into_iter()
            .map(Port::listen)
            .collect::<Result<_, _>>()
    };
    let (http, grpc) = (http.listen()?, grpc.listen()?);
    let Some(settings) = &config.cluster else {
        let kafka = listen(kafka)?;
        let opened = open::open(live, (data_dir, clock), &kafka_at, None).await?;
        tokio::time::sleep(time_until_fired_are_due(&opened.registry)).await;
        return Ok((Ports { kafka, http, grpc }, opened, None));
    };
    let report = membership::report_start(&waits_for, listeners, &http, &grpc)?;
    let member =
        membership::listen(&config, settings, listeners, &kafka_at, waits_for, stopped).await?;
    member.clock().alone().keep_steps_in(data_dir.path());
    let clock = membership::node_clock(Some(&member), Arc::clone(clock));
    let opened = open::open(live, (data_dir, &clock), &kafka_at, Some(&member)).await?;
    drop(report);
    Ok((
        Ports {
            kafka: listen(kafka)?,
            http,
            grpc,
        },
        opened,
        Some(member),
    ))
}

impl Ports<TcpListener> {
    /// Returns the addresses that the ports are bound to.
    pub(super) fn addresses(&self) -> io::Result<Ports<SocketAddr>> {
        Ok(Ports {
            kafka: self
                .kafka
                .iter()
                .map(TcpListener::local_addr)
                .collect::<Result<_, _>>()?,
            http: self.http.local_addr()?,
            grpc: self.grpc.local_addr()?,
        })
    }

    /// Serves Kafka clients, HTTP and the gRPC API.
    pub(super) fn serve(
        self,
        broker: &Arc<Broker>,
        tasks: &mut Tasks,
        stopped: &CancellationToken,
    ) -> io::Result<AdminThreads> {
        let listeners = &broker.auth.listeners;
        let reload = listeners
            .clone()
            .reload_regularly(broker.config.reloads(), stopped.clone());
        tasks.spawn("reloading certificates", reload);
        let admin = AdminThreads::start()?;
        if let Some((serving, console)) =
            admin.serve(self.grpc, Arc::clone(broker), stopped.clone())
        {
            tasks.spawn("serving the gRPC API", serving.map(drop));
            let serve_http = http::serve(self.http, Arc::clone(broker), console, stopped.clone());
            tasks.spawn("serving metrics and health", serve_http);
        }
        let serve_clients = data_plane::api::serve(
            self.kafka,
            Arc::clone(broker),
            kafka_handlers::dispatch,
            stopped.clone(),
        );
        tasks.spawn("serving Kafka clients", serve_clients);
        Ok(admin)
    }
}

/// Returns how long to wait before clients are served. Release 0.4.0 may have written fired records before they were
/// due, and readers could see them now. The timestamp of a fired record is its due time.
fn time_until_fired_are_due(registry: &Registry) -> Duration {
    let online = registry.online();
    let latest = online.iter().map(|p| p.log().latest_timestamp()).max();
    let ahead = latest.map_or(0, |latest| latest.saturating_sub(registry.now().0));
    Duration::from_millis(ahead.clamp(0, FIRE_AHEAD_MS_MAX).unsigned_abs())
}
