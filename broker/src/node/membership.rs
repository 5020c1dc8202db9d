//! The start of a node that belongs to a cluster.

use std::{collections::HashMap, net::SocketAddr, sync::Arc};

use anyhow::bail;
use cluster::{ClusterMember, WaitReason};
use data_plane::{
    Broker,
    api::transactional,
    auth::{Acceptor, OpenListeners},
    schedule_calls,
};
use diagnostics::report;
use futures::{FutureExt, future::join};
use peers::{Kind, Transport};
use scheduler::Clock;
use security::Listener;
use settings::{ClusterConfig, Config};
use storage::data_dir::{DataDir, RESTORING};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_util::sync::CancellationToken;

use super::{listener::Port, shared::Shared, tasks::Tasks};
use crate::http;

/// Refuses to start an empty node in the data folder of Apache Kafka, of an unfinished restore, or of a node of a cluster whose `node.id` and `cluster.seeds` were forgotten.
pub(super) fn check_node_id(config: &Config) -> anyhow::Result<()> {
    let own = config.node_id.to_string();
    if config.data_dir.join(&own).exists() {
        return Ok(());
    }
    if config.data_dir.join("meta.properties").exists() {
        bail!(
            "log.dirs: {} has the data of Apache Kafka, which ChronosDB cannot read; name another folder",
            config.data_dir.display()
        );
    }
    let restoring = config.data_dir.join(RESTORING);
    if restoring.exists() {
        bail!(
            "log.dirs: a restore has not finished; repeat it, or remove {} to start without data",
            restoring.display()
        );
    }
    if config.cluster.is_some() {
        return Ok(());
    }
    let Ok(folders) = std::fs::read_dir(&config.data_dir) else {
        return Ok(());
    };
    let member = folders
        .flatten()
        .find(|folder| cluster::is_member(&folder.path()));
    if let Some(member) = member {
        let (data, node) = (config.data_dir.display(), member.file_name());
        let node = node.display();
        bail!(
            "node.id: {data} has the data of node {node} of a cluster; set node.id={node} and cluster.seeds, or name another data folder"
        );
    }
    Ok(())
}

/// Refuses to run alone in the data folder of a node of a cluster.
pub(super) fn check_seeds(config: &Config, data_dir: &DataDir) -> anyhow::Result<()> {
    if config.cluster.is_none() && cluster::is_member(data_dir.path()) {
        bail!(
            "cluster.seeds: needed, because {} belongs to a cluster of several nodes; name the addresses of the nodes, as on the others",
            data_dir.path().display()
        );
    }
    Ok(())
}

/// Returns how this node connects to the others.
pub(crate) fn transport(
    config: &Config,
    cluster: &ClusterConfig,
    listeners: &OpenListeners,
) -> anyhow::Result<Transport> {
    let requires_tls = config.listeners.requires_cluster_tls;
    Transport::new(listeners.cluster.clone(), requires_tls, cluster.timeouts)
        .map_err(anyhow::Error::msg)
}

/// Begins to listen for the other nodes. The ports at `kafka_at` are bound, but do not listen yet.
pub(super) async fn listen(
    config: &Config,
    cluster: &ClusterConfig,
    listeners: &OpenListeners,
    kafka_at: &[SocketAddr],
    waits_for: WaitReason,
    stopped: &CancellationToken,
) -> anyhow::Result<Arc<ClusterMember>> {
    let bind = |address: SocketAddr| {
        // The system would notice this only when clients are served, after the node has joined.
        let overlaps = |kafka: &SocketAddr| {
            let is_wildcard = kafka.ip().is_unspecified() || address.ip().is_unspecified();
            kafka.port() == address.port() && (is_wildcard || kafka.ip() == address.ip())
        };
        if kafka_at.iter().any(overlaps) {
            bail!(
                "listeners: {address} is the address for the other nodes; name another port for clients"
            );
        }
        Port::bind(address, "cluster.listen", config.listen_backlog)?.listen()
    };
    let transport = transport(config, cluster, listeners)?;
    let member = ClusterMember::listen(
        config.node_id,
        cluster.clone(),
        transport,
        bind,
        waits_for,
        stopped.clone(),
    );
    member.await
}

/// Reports over HTTP and gRPC why the node does not serve clients yet, until this is dropped.
pub(super) struct StartReport(JoinHandle<()>);

impl Drop for StartReport {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Answers `/readyz` and gRPC calls on copies of the listeners while the node starts. It can wait for other nodes for long.
pub(super) fn report_start(
    waits_for: &WaitReason,
    listeners: &OpenListeners,
    http: &TcpListener,
    grpc: &TcpListener,
) -> anyhow::Result<StartReport> {
    let copy = |port, listener| anyhow::Ok(Acceptor::new(super::listener::copy(port)?, listener));
    // Nobody can log in yet, and the reason has addresses of nodes.
    let why = |listener: &Listener| {
        let (waits_for, is_public) = (waits_for.clone(), !listener.requires_login);
        move || match waits_for.get() {
            why if why.is_empty() => "the node is starting".to_owned(),
            why if is_public => why,
            _ => "the node waits for other nodes; its log says why".to_owned(),
        }
    };
    let http = http::report_start(copy(http, &listeners.http)?, why(&listeners.http));
    let grpc = grpc_services::report_start(copy(grpc, &listeners.grpc)?, why(&listeners.grpc));
    Ok(StartReport(tokio::spawn(join(http, grpc).map(drop))))
}

/// Returns the clock of the cluster, or the own one of a node that runs alone.
pub(super) fn node_clock(
    member: Option<&Arc<ClusterMember>>,
    own: Arc<dyn Clock>,
) -> Arc<dyn Clock> {
    match member {
        Some(member) => Arc::clone(member.clock()) as Arc<dyn Clock>,
        None => own,
    }
}

/// Lets the other nodes ask this one about transactions, replay jobs, share groups, schedules, backups and its state.
pub(super) fn set_call_handler(member: Option<&Arc<ClusterMember>>, broker: &Arc<Broker>) {
    let Some(member) = member else { return };
    let broker = Arc::downgrade(broker);
    member.set_call_handler(Box::new(move |kind, payload| {
        let broker = broker.upgrade();
        async move {
            let broker = broker.ok_or("this node is stopping")?;
            match kind {
                Kind::Report => report::answer(broker, &payload).await,
                Kind::Schedules => schedule_calls::answer(&broker, &payload).await,
                Kind::GroupPartitions => housekeeping::groups::answer(&broker, &payload).await,
                Kind::ReplayJob => broker.replay_jobs.answer(payload).await,
                Kind::ShareState => broker.share_state().answer(&payload).await,
                Kind::VisibleEnds => broker.share_state().answer_visible_ends(&payload),
                Kind::ParkingGroups => broker.shares.context.answer_parking_groups().await,
                Kind::Subscription => broker.shares.answer_subscription(&payload).await,
                Kind::DeadLetters => broker.shares.context.answer_dead_letters(&payload).await,
                Kind::ShareQuery => broker.share_sessions.answer_query(&payload).await,
                Kind::Backup => broker.backups.answer(&payload).await,
                _ => transactional::answer_node(&broker, &payload).await,
            }
        }
        .boxed()
    }));
}

/// Takes part in the cluster, after the partitions were opened. A node that runs alone does one task of the controller itself.
pub(super) fn take_part(
    broker: &Arc<Broker>,
    data_dir: &Arc<DataDir>,
    tasks: &mut Tasks,
    stopped: CancellationToken,
) {
    if let Some(member) = &broker.member {
        let shared = Shared::new(member, &broker.metadata, &broker.config, data_dir);
        tasks.spawn("sharing settings", shared.run(stopped.clone()));
        // Until the first division, this node must not use a topic's whole limit.
        broker.fire.limits().set_shares(HashMap::new());
        let limits = schedule_calls::share_limits(Arc::clone(broker), stopped.clone());
        tasks.spawn("sharing limits of deliveries", limits);
        let run = Arc::clone(member).run(Arc::clone(&broker.registry), stopped);
        tasks.spawn("taking part in the cluster", run);
    } else {
        let (metadata, registry) = (broker.metadata.clone(), Arc::clone(&broker.registry));
        let update = cluster::single_node::update_marks(metadata, registry, stopped);
        tasks.spawn("marking lost message ids", update);
    }
}
