//! This node as a member of a cluster: its state, and its requests to the controller.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use common::units::{NodeId, Offset, PartitionKey};
use futures::future::BoxFuture;
use metadata::{Broker, Image, Metadata, NO_MAJORITY};
use parking_lot::{Mutex, RwLock};
use peers::{ClusterName, Identity, Kind, Payload, Peers, json, level::Level};
use security::tls::Stream;
use settings::ClusterConfig;
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, timeout},
};
use tracing::warn;

use crate::{
    clock::ClusterClock,
    control::{ControlRequest, ControlResponse, Heartbeat},
    controller::{Controller, decisions::PartitionId},
    join::{
        awaited_nodes::AwaitedNodes,
        bootstrap::{SeenNodes, Status, registered},
        member_file::MemberFile,
        refused_starts::RefusedStarts,
        waiting::WaitReason,
    },
    liveness::{
        HeartbeatAnswer, Liveness, impairment::Impaired, lost_nodes::LostNodes, stall::Stall,
    },
    replicas::ReplicaManager,
};

/// The pause before a request to the controller is repeated.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(100);

/// This node as a member of a cluster.
pub struct ClusterMember {
    pub(super) node_id: NodeId,
    pub(super) config: ClusterConfig,
    /// The address for other nodes.
    pub(super) address: String,
    pub(super) peers: Arc<Peers>,
    clock: Arc<ClusterClock>,
    lost_nodes: LostNodes,
    pub(super) liveness: Arc<Mutex<Liveness>>,
    pub(super) impaired: Mutex<Impaired>,
    pub(super) disk_stall: Mutex<Stall>,
    pub(super) metadata_stall: Mutex<Stall>,
    /// Notified when another node has answered a heartbeat.
    pub(super) answered: Notify,
    /// Changes each time this node stops serving clients.
    pub(super) interruptions: watch::Sender<()>,
    pub(super) refused_starts: RefusedStarts,
    process: u64,
    /// The cluster that this node belongs to, or whose data it has.
    pub(super) cluster: RwLock<Option<ClusterName>>,
    pub(super) waits_for: WaitReason,
    pub(super) seen_nodes: SeenNodes,
    pub(super) awaited_nodes: AwaitedNodes,
    /// The last node that has sent a heartbeat although this one does not belong to its cluster.
    pub(super) foreign_heartbeat: Mutex<Option<NodeId>>,
    /// Whether the local metadata is loaded. Until then, other nodes must not treat this one as empty.
    pub(super) knows_data: AtomicBool,
    state: OnceLock<State>,
    /// Whether the controller has counted this start of the node as alive.
    pub(super) has_started: watch::Sender<bool>,
    /// Whether this node has begun to hand its partitions over, in order to stop.
    pub(super) is_stopping: AtomicBool,
    pub(super) file: Mutex<Option<MemberFile>>,
    /// Copies partitions, as soon as they are open.
    replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
    pub(super) calls: OnceLock<CallHandler>,
    /// The gRPC server, which gets the connections of other nodes.
    pub(super) grpc: OnceLock<mpsc::Sender<Stream>>,
}

impl std::fmt::Debug for ClusterMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClusterMember")
            .field("node_id", &self.node_id)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// The parts of a node that has joined.
#[derive(Debug)]
pub(super) struct State {
    pub(super) metadata: Metadata,
    pub(super) controller: Controller,
}

impl ClusterMember {
    /// Creates a node that belongs to no cluster yet.
    pub(super) fn new(
        node_id: NodeId,
        config: ClusterConfig,
        address: String,
        identity: Arc<Identity>,
        waits_for: WaitReason,
    ) -> Self {
        let clock = Arc::new(ClusterClock::new(config.clock_skew_max));
        let liveness = Arc::new(Mutex::new(Liveness::new(config.timeouts.session)));
        Self {
            node_id,
            config,
            address,
            peers: Arc::new(Peers::new(identity)),
            clock,
            lost_nodes: LostNodes::default(),
            liveness,
            impaired: Mutex::default(),
            disk_stall: Mutex::default(),
            metadata_stall: Mutex::default(),
            answered: Notify::new(),
            interruptions: watch::Sender::new(()),
            refused_starts: RefusedStarts::default(),
            process: rand::random(),
            cluster: RwLock::default(),
            waits_for,
            seen_nodes: SeenNodes::default(),
            awaited_nodes: AwaitedNodes::default(),
            foreign_heartbeat: Mutex::default(),
            knows_data: AtomicBool::new(false),
            state: OnceLock::new(),
            has_started: watch::Sender::new(false),
            is_stopping: AtomicBool::new(false),
            file: Mutex::default(),
            replicas: Arc::default(),
            calls: OnceLock::new(),
            grpc: OnceLock::new(),
        }
    }

    /// Begins to copy partitions to and from other nodes.
    pub fn replicate(&self, replicas: &Arc<ReplicaManager>) {
        let _only_once = self.replicas.set(Arc::clone(replicas));
    }

    pub(super) fn replicas(&self) -> Result<&Arc<ReplicaManager>, String> {
        let none = || "the partitions of this node are not open yet".to_owned();
        self.replicas.get().ok_or_else(none)
    }

    /// Waits until all replicas in sync have deleted the records below `start`. Returns false if another node leads the partition.
    pub async fn wait_until_deleted(&self, partition: PartitionKey, start: Offset) -> bool {
        match self.replicas() {
            Ok(replicas) => replicas.wait_until_deleted(partition, start).await,
            Err(_) => false,
        }
    }

    /// Returns the other nodes.
    pub fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// Takes in which nodes are alive.
    pub(super) fn follow_nodes(&self, image: &Image) {
        self.lost_nodes.update(image);
        let others = image.brokers.keys().filter(|id| **id != self.node_id);
        let others = others.copied().collect();
        self.liveness.lock().watch(&others, Instant::now());
    }

    /// Notes whether a node has closed its connection.
    pub(super) fn suspect(&self, node: NodeId, is_lost: bool) {
        self.lost_nodes.suspect(node, is_lost);
    }

    /// Notes the result of a heartbeat to another node.
    pub(super) fn on_answer(
        &self,
        node: NodeId,
        answer: Option<HeartbeatAnswer>,
        sent_at: Instant,
    ) {
        if let Some(wall_ms) = answer.and_then(|answer| answer.wall_ms) {
            self.clock.measure(node, wall_ms);
        }
        let now = Instant::now();
        self.liveness.lock().on_answer(node, answer, sent_at, now);
        self.answered.notify_one();
    }

    /// Waits for the next leaders while a node is being lost, for a second at most.
    pub async fn wait_for_elections(&self, metadata: &Metadata) {
        self.lost_nodes.wait_for_elections(metadata.watch()).await;
    }

    /// Returns the brokers that metadata responses list: those that are alive, and those that were lost a moment ago.
    pub fn listed_brokers<'a>(&self, image: &'a Image) -> Vec<(NodeId, &'a Broker)> {
        self.lost_nodes.listed(image, self.node_id)
    }

    /// Returns whether the disk of this node is too full for records of clients.
    pub(super) fn lacks_space(&self) -> bool {
        self.replicas
            .get()
            .is_some_and(|replicas| replicas.lacks_space())
    }

    /// Returns whether the disk of this node is full, or keeps failing.
    pub(super) fn has_bad_disk(&self) -> bool {
        self.lacks_space()
            || self
                .replicas
                .get()
                .is_some_and(|replicas| replicas.keeps_failing())
    }

    /// Returns the clock by which held records are delivered.
    pub fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    pub(super) fn status(&self) -> Status {
        Status {
            node_id: self.node_id,
            process: self.process,
            cluster: self.cluster.read().clone(),
            waits_for: self.waits_for.get(),
            address: self.address.clone(),
            seen: self.seen_nodes.ids(),
            awaited_nodes: self.awaited_nodes.count(),
            registered: self
                .state
                .get()
                .map_or_default(|state| registered(&state.metadata.image())),
        }
    }

    /// Notes the cluster whose data this node has.
    pub(super) fn set_cluster(&self, cluster: Option<ClusterName>) {
        if let Some(cluster) = &cluster {
            self.peers.identity().set_cluster(cluster.clone());
        }
        *self.cluster.write() = cluster;
        self.knows_data.store(true, Ordering::Release);
    }

    /// Begins to take part in a cluster.
    pub(super) fn set_member(&self, cluster: ClusterName, metadata: &Metadata) {
        self.set_cluster(Some(cluster));
        let _only_once = self.state.set(State {
            metadata: metadata.clone(),
            controller: Controller::new(
                metadata.clone(),
                Arc::clone(self.peers.identity()),
                self.config.timeouts,
                Arc::clone(&self.liveness),
                Arc::clone(&self.replicas),
                Arc::clone(&self.clock),
            ),
        });
    }

    pub(super) fn metadata(&self) -> Result<&Metadata, String> {
        Ok(&self.state()?.metadata)
    }

    pub(super) fn state(&self) -> Result<&State, String> {
        let none = || format!("node {} has not joined a cluster yet", self.node_id);
        self.state.get().ok_or_else(none)
    }

    /// Moves partitions to other brokers; `None` returns to those before. An error says why it may not happen.
    pub async fn reassign(
        &self,
        moves: Vec<(PartitionId, Option<Vec<NodeId>>)>,
    ) -> Result<(), String> {
        self.change(ControlRequest::Reassign(moves)).await
    }

    /// Lets the controller change the cluster. Returns when this node knows the change.
    pub(super) async fn change(&self, request: ControlRequest) -> Result<(), String> {
        match self.control(request).await {
            ControlResponse::Done { version } => {
                let applied = self.state()?.metadata.applied(version);
                let why = "the controller has made the change, but cannot reach this node; ask another node";
                let applied = timeout(self.config.timeouts.request(), applied).await;
                applied.map_err(|_late| why.to_owned())
            }
            ControlResponse::NotAgreed(why) => Err(why),
            _ => Err(NO_MAJORITY.into()),
        }
    }

    /// Sends a request to the controller, which can be this node.
    pub(super) async fn control(&self, request: ControlRequest) -> ControlResponse {
        let Ok(state) = self.state() else {
            return ControlResponse::NotController;
        };
        let level = state.metadata.image().level.max(Level::FLOOR);
        if let Err(refusal) = level.require(request.level(), &request) {
            return ControlResponse::NotAgreed(refusal.to_string());
        }
        if state.metadata.is_leader() {
            return state.controller.handle(request).await;
        }
        let ask = async {
            let payload = json(&request)?;
            let answer = state
                .metadata
                .call_leader(Kind::Control, payload, self.config.timeouts.request())
                .await
                .map_err(|error| error.to_string())?;
            serde_json::from_slice(&answer).map_err(|error| error.to_string())
        };
        ask.await.unwrap_or_else(ControlResponse::NotAgreed)
    }

    /// Notes that the node stops, and that its logs are synced.
    pub fn stop(&self) {
        if let Some(file) = self.file.lock().as_mut() {
            file.content.is_stopped = true;
            if let Err(error) = file.write() {
                warn!(%error, "cluster.json cannot be written");
            }
        }
    }

    /// Notes a heartbeat of another node.
    pub(super) fn on_heartbeat(&self, heartbeat: &Heartbeat) {
        if let Ok(state) = self.state() {
            let Heartbeat {
                node,
                broker_epoch,
                wall_ms,
                leads_last,
            } = *heartbeat;
            if node != self.node_id {
                self.clock.measure(node, wall_ms);
                self.liveness.lock().on_heartbeat(node, Instant::now());
                self.refused_starts.forget(node);
            }
            state
                .controller
                .on_heartbeat(node, broker_epoch, leads_last);
        }
    }
}

/// Answers calls of other nodes that are not about the cluster itself: [`Kind::Transaction`], [`Kind::ReplayJob`] and [`Kind::Report`].
pub(crate) type CallHandler =
    Box<dyn Fn(Kind, Bytes) -> BoxFuture<'static, Result<Payload, String>> + Send + Sync>;
