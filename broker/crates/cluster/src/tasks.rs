//! The tasks of this node as a member of a cluster, from its start until it stops.

use std::{
    sync::{Arc, atomic::Ordering::SeqCst},
    time::Duration,
};

use common::{tasks::watched, units::NodeId};
use futures::future::BoxFuture;
use metadata::Metadata;
use partition::Registry;
use peers::{self, Identity, Transport};
use settings::ClusterConfig;
use storage::data_dir::DataDir;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use crate::{
    control::{ControlRequest, ControlResponse},
    join::{self, address, moved_nodes, waiting::WaitReason},
    liveness::heartbeats,
    log_reports,
    member::ClusterMember,
};

/// How long the tasks of a node that stops may take.
const STOP_MAX: Duration = Duration::from_millis(500);

impl ClusterMember {
    /// Begins to listen for other nodes. Waits until the name of this node resolves.
    pub async fn listen(
        node_id: NodeId,
        config: ClusterConfig,
        transport: Transport,
        bind: impl FnOnce(std::net::SocketAddr) -> anyhow::Result<TcpListener>,
        waits_for: WaitReason,
        stopped: CancellationToken,
    ) -> anyhow::Result<Arc<Self>> {
        let secrets = config.read_secrets()?;
        let own = address::find(&config, &waits_for).await?;
        config.check_secret(own.listen)?;
        let listener = bind(own.listen)?;
        let identity = Identity::with_secrets(node_id, secrets, transport);
        let member = Arc::new(Self::new(
            node_id,
            config,
            own.advertised,
            Arc::clone(&identity),
            waits_for,
        ));
        info!(address = member.address, listen = %own.listen, "listening for other nodes");
        member.spawn_listener(listener, identity, stopped);
        Ok(member)
    }

    /// Starts the tasks that answer and find other nodes. In a generic or `async` function, they would be compiled into the caller's crate, which
    /// the release build optimizes less.
    fn spawn_listener(
        self: &Arc<Self>,
        listener: TcpListener,
        identity: Arc<Identity>,
        stopped: CancellationToken,
    ) {
        let find = moved_nodes::run(Arc::clone(self), stopped.clone());
        tokio::spawn(watched("finding nodes at new addresses", find));
        tokio::spawn(peers::serve(listener, identity, Arc::clone(self), stopped));
    }

    /// Forms or joins a cluster, and opens the metadata. Waits as long as that takes.
    pub fn open_metadata<'a>(
        &'a self,
        folder: &'a DataDir,
    ) -> BoxFuture<'a, anyhow::Result<Metadata>> {
        Box::pin(async move {
            join::outdated::watch(folder.path(), self.peers.identity())?;
            let (metadata, file) = join::open(self, folder).await?;
            *self.file.lock() = Some(file);
            Ok(metadata)
        })
    }

    /// Sends heartbeats, and runs the controller while this node is the Raft leader.
    pub fn run(
        self: Arc<Self>,
        registry: Arc<Registry>,
        stopped: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Ok(state) = self.state() else { return };
            let lacking = self.find_lacking(&registry);
            // This waits for logs whose disk is slow or hangs. The controller and the heartbeats must go on meanwhile. Dropping the set ends it.
            let mut isr_changes = JoinSet::new();
            let (member, metadata, stop) =
                (Arc::clone(&self), state.metadata.clone(), stopped.clone());
            let change = async move { member.change_isrs(&metadata, stop).await };
            isr_changes.spawn(watched("changing the replicas in sync", change));
            let mut id_copies = JoinSet::new();
            if let Ok(replicas) = self.replicas() {
                let copy = Arc::clone(replicas).copy_ids();
                id_copies.spawn(watched("copying message ids", copy));
            }
            let stop = stopped.clone();
            let tasks = async {
                tokio::join!(
                    state.controller.run(stopped.clone()),
                    heartbeats::run(&self, &state.metadata, stopped.clone()),
                    self.stay_ready(&state.metadata, &registry, lacking, stopped.clone()),
                    isr_changes.join_next(),
                    log_reports::run(&self, &state.metadata, &registry, stopped.clone()),
                    end_with_metadata(&state.metadata, stopped),
                )
            };
            // A task can wait for an answer or for metadata that never arrive, because the other nodes stop, too.
            let too_long = async {
                stop.cancelled().await;
                tokio::time::sleep(STOP_MAX).await;
            };
            tokio::select! {
                _ = tasks => {}
                () = too_long => {}
                () = state.metadata.log_elections() => {}
                () = self.renew_lease(&state.metadata, &registry) => {}
                () = state.metadata.send_heartbeats(self.config.timeouts.heartbeat_interval) => {}
            }
        })
    }

    /// Asks the controller to change the ISRs of partitions that this node leads.
    async fn change_isrs(&self, metadata: &Metadata, stopped: CancellationToken) {
        let Ok(replicas) = self.replicas() else {
            return;
        };
        while let Some(proposals) = replicas.next_proposals(&stopped).await {
            let changes = proposals.iter().map(|(key, proposal)| {
                let id = (key.topic, key.index);
                (id, proposal.clone())
            });
            let request = ControlRequest::ChangeIsr(changes.collect());
            // Without a result, the leader proposes the same again.
            if let ControlResponse::IsrChanged { version, results } = self.control(request).await {
                for (proposal, result) in proposals.iter().zip(results) {
                    if let Err(refusal) = result {
                        replicas.refused(proposal, refusal);
                    }
                }
                metadata.applied(version).await;
            }
        }
    }

    /// Returns whether this node takes no more records of producers. The controller can still elect it, but no replica would copy its last records.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(SeqCst)
    }
}

/// Ends the process if its metadata log fails. It would otherwise serve clients with old metadata.
async fn end_with_metadata(metadata: &Metadata, stopped: CancellationToken) {
    tokio::select! {
        biased;
        () = stopped.cancelled() => {}
        () = metadata.ended() => {
            error!("the metadata log has failed; the process ends, and can be started again");
            std::process::exit(1);
        }
    }
}
