//! The controller: the node that leads the metadata log. It registers and fences nodes, and elects leaders.
//!
//! Each node has this, but only the leader of the metadata log decides. It decides one event after the other, each from the image that has all changes
//! before, so that no decision is made from outdated metadata.

pub(crate) mod candidates;
mod change_log;
pub(crate) mod decisions;
mod draining;
mod logs;
mod membership;
mod silence;
mod starts;
mod timed_epochs;
mod upgrade;
mod voters;

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};

use common::units::NodeId;
use futures::future::BoxFuture;
use metadata::{ClusterChange, Command, Image, Metadata, MetadataError};
use parking_lot::Mutex;
use peers::Identity;
use replication::fencing::Fencing;
use scheduler::Clock;
use settings::ClusterTimeouts;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use self::{
    candidates::Candidates,
    change_log::{Cause, Changes},
    decisions::Draft,
    draining::Postponed,
    silence::Verdict,
};
use crate::{
    clock::ClusterClock,
    control::{ControlRequest, ControlResponse},
    layout,
    liveness::Liveness,
    replicas::ReplicaManager,
    upgrade::migration::Migration,
};

/// The interval at which silent nodes are searched.
const TICK: Duration = Duration::from_millis(250);

/// The interval at which a controller that should not decide asks another node to take over.
const RESIGN_EVERY: Duration = Duration::from_secs(10);
/// The interval at which leaders are balanced.
const BALANCE_EVERY: Duration = Duration::from_secs(30);

/// The controller's part of a node.
#[derive(Debug)]
pub(super) struct Controller {
    metadata: Metadata,
    identity: Arc<Identity>,
    /// The election of this node from which on the image has all changes of earlier controllers. Held while a decision is made.
    deciding: tokio::sync::Mutex<Option<i32>>,
    timeouts: ClusterTimeouts,
    /// The heartbeats of other nodes.
    fencing: Mutex<Fencing>,
    /// Their answers to the heartbeats of this node.
    liveness: Arc<Mutex<Liveness>>,
    /// The partitions of this node, as soon as they are open.
    replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
    last_choice: Mutex<BTreeSet<NodeId>>,
    candidates: Mutex<Candidates>,
    postponed: Mutex<Postponed>,
    migration: Mutex<Migration>,
    /// Held while the nodes of the metadata log change. Only one change can be under way.
    changing_members: tokio::sync::Mutex<()>,
    started: Instant,
    clock: Arc<ClusterClock>,
}

impl Controller {
    pub(super) fn new(
        metadata: Metadata,
        identity: Arc<Identity>,
        timeouts: ClusterTimeouts,
        liveness: Arc<Mutex<Liveness>>,
        replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
        clock: Arc<ClusterClock>,
    ) -> Self {
        Self {
            clock,
            metadata,
            identity,
            deciding: tokio::sync::Mutex::default(),
            timeouts,
            fencing: Mutex::default(),
            liveness,
            replicas,
            last_choice: Mutex::default(),
            candidates: Mutex::default(),
            postponed: Mutex::default(),
            migration: Mutex::default(),
            changing_members: tokio::sync::Mutex::default(),
            started: Instant::now(),
        }
    }

    fn now_ms(&self) -> i64 {
        i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// Notes a heartbeat of a node. `leads_last` means that it leads only if no other can.
    pub(super) fn on_heartbeat(&self, node: NodeId, broker_epoch: i64, leads_last: bool) {
        let now = self.now_ms();
        self.fencing.lock().on_heartbeat(node, broker_epoch, now);
        let mut last_choice = self.last_choice.lock();
        if leads_last {
            last_choice.insert(node);
        } else {
            last_choice.remove(&node);
        }
    }

    /// Handles a request, if this node is the controller.
    pub(super) fn handle(&self, request: ControlRequest) -> BoxFuture<'_, ControlResponse> {
        Box::pin(async move {
            match request {
                ControlRequest::Register(node) => self.register(*node).await,
                ControlRequest::Ready {
                    node,
                    broker_epoch,
                    lost,
                    maybe_shorter,
                } => {
                    self.unfence(node, broker_epoch, &lost, &maybe_shorter)
                        .await
                }
                ControlRequest::Refuses {
                    node,
                    broker_epoch,
                    noticed_by,
                } => self.note_refusal(node, broker_epoch, noticed_by).await,
                ControlRequest::ChangeIsr(proposals) => {
                    let change = |draft: &mut Draft<'_>| {
                        let results = proposals
                            .iter()
                            .map(|(id, proposal)| draft.change_isr(*id, proposal));
                        results.collect()
                    };
                    match self.decide(Cause::Progress, change).await {
                        Ok((version, results)) => ControlResponse::IsrChanged { version, results },
                        Err(response) => response,
                    }
                }
                ControlRequest::HandOver(partitions) => {
                    let hand_over = |draft: &mut Draft<'_>| {
                        for (id, epoch, target) in &partitions {
                            draft.hand_over(*id, *epoch, *target);
                        }
                    };
                    self.decide(
                        Cause::Event("the leader stops, or a client has asked for an election"),
                        hand_over,
                    )
                    .await
                    .into()
                }
                ControlRequest::Reassign(moves) => {
                    let reassign = |draft: &mut Draft<'_>| {
                        for (id, to) in &moves {
                            draft.reassign(*id, to.as_deref());
                        }
                    };
                    self.decide(
                        Cause::Event("a client has begun or cancelled a move"),
                        reassign,
                    )
                    .await
                    .into()
                }
                ControlRequest::SetDrained { node, drained } => {
                    self.set_drained(node, drained).await.into()
                }
                ControlRequest::Remove(node) => self.remove(node).await,
                ControlRequest::SetOffline { node, partitions } => {
                    let set = |draft: &mut Draft<'_>| {
                        for (id, offline) in &partitions {
                            draft.set_offline(*id, node, *offline);
                        }
                    };
                    let why = format!("node {node} has reported whether its logs can continue");
                    self.decide(Cause::Event(&why), set).await.into()
                }
                ControlRequest::SetLackingIds {
                    node,
                    lacking,
                    expired,
                } => {
                    let set =
                        |draft: &mut Draft<'_>| draft.set_lacking_ids(node, &lacking, &expired);
                    let why = format!("node {node} has reported which message ids it lacks");
                    self.decide(Cause::Event(&why), set).await.into()
                }
                ControlRequest::ReportCopiedIds { node, partitions } => {
                    let note = |draft: &mut Draft<'_>| draft.note_copied_ids(node, &partitions);
                    let why = format!("node {node} has copied message ids");
                    self.decide(Cause::Event(&why), note).await.into()
                }
                ControlRequest::ReportLogs { broker_epoch, logs } => {
                    self.compare_logs(broker_epoch, &logs).await
                }
                ControlRequest::ReportDamage { node, reports } => {
                    self.note_damage(node, &reports).await
                }
                ControlRequest::DescribeQuorum if self.metadata.is_leader() => {
                    ControlResponse::Quorum(self.metadata.quorum(), self.metadata.quorum_replicas())
                }
                ControlRequest::DescribeQuorum => ControlResponse::NotController,
            }
        })
    }

    /// Lets other nodes lead the partitions of a node, or lets it lead them again.
    async fn set_drained(&self, node: NodeId, drained: bool) -> Result<(u64, ()), ControlResponse> {
        let why = format!(
            "an operator has {} node {node}",
            if drained { "drained" } else { "resumed" }
        );
        let cause = Cause::Event(&why);
        self.decide(cause, |draft| draft.set_drained(node, drained))
            .await?;
        if drained {
            self.move_leaders_from_last_choices().await
        } else {
            let lead_again = |draft: &mut Draft<'_>| {
                draft.prefer_first_replicas();
            };
            self.decide(cause, lead_again).await
        }
    }

    /// Fences a node when enough others have noticed that it refuses connections.
    async fn note_refusal(
        &self,
        node: NodeId,
        broker_epoch: i64,
        noticed_by: NodeId,
    ) -> ControlResponse {
        let is_dead = self.fencing.lock().refused(node, broker_epoch, noticed_by);
        if is_dead {
            return self
                .fence(BTreeSet::from([node]), "it refuses connections")
                .await;
        }
        let version = self.metadata.image().version;
        ControlResponse::Done { version }
    }

    /// Fences nodes, and elects leaders in their place.
    async fn fence(&self, nodes: BTreeSet<NodeId>, why: &str) -> ControlResponse {
        let fence = |draft: &mut Draft<'_>| {
            let live = |node: &NodeId| draft.nodes().get(node).is_some_and(|n| !n.fenced);
            let fenced: BTreeSet<NodeId> = nodes.iter().copied().filter(live).collect();
            for node in &fenced {
                draft.set_fenced(*node, true);
            }
            draft.resign_leaderships(&fenced);
            fenced
        };
        let named = telemetry::first_few(nodes.iter().map(NodeId::to_string));
        let event = format!("node {named} is lost: {why}");
        match self.decide(Cause::Event(&event), fence).await {
            Ok((version, fenced)) => {
                for node in fenced {
                    warn!(
                        node = node.0,
                        why, "a node is lost; other nodes lead its partitions"
                    );
                }
                ControlResponse::Done { version }
            }
            Err(response) => response,
        }
    }

    /// Makes one decision, and returns when the metadata has it. Its changes are logged with their `cause`.
    async fn decide<T>(
        &self,
        cause: Cause<'_>,
        decide: impl FnOnce(&mut Draft<'_>) -> T,
    ) -> Result<(u64, T), ControlResponse> {
        self.decide_from(cause, |draft, _| decide(draft)).await
    }

    async fn decide_from<T>(
        &self,
        cause: Cause<'_>,
        decide: impl FnOnce(&mut Draft<'_>, &Image) -> T,
    ) -> Result<(u64, T), ControlResponse> {
        let mut deciding = self.deciding.lock().await;
        if !self.metadata.is_leader() {
            return Err(ControlResponse::NotController);
        }
        let term = self.metadata.quorum().term;
        if *deciding != Some(term) {
            let caught_up = self.metadata.catch_up().await;
            caught_up.map_err(|_| ControlResponse::NotController)?;
            *deciding = Some(term);
        }
        let image = self.metadata.image();
        let last_choice: Vec<NodeId> = self.last_choices(&image).into_iter().collect();
        let mut draft = Draft::new(&image, &last_choice);
        let result = decide(&mut draft, &image);
        let mut change = draft.finish();
        timed_epochs::raise(&mut change, &image, self.clock.wall());
        Box::pin(self.drain_leaders(&image, &mut change)).await;
        if !change.is_empty() {
            let changes = Changes::of(&image, &change);
            self.propose(change).await.map_err(|error| {
                // The change can still take effect under the next controller.
                *deciding = None;
                ControlResponse::NotAgreed(error.to_string())
            })?;
            changes.log(cause);
        }
        Ok((self.metadata.image().version, result))
    }

    /// Returns the nodes that lead only if no other can: they say so in their heartbeats, or are drained.
    fn last_choices(&self, image: &Image) -> BTreeSet<NodeId> {
        let mut nodes = self.last_choice.lock().clone();
        nodes.extend(image.drained_nodes());
        nodes
    }

    async fn propose(&self, change: ClusterChange) -> Result<(), MetadataError> {
        let command = Command::ChangeCluster(change);
        self.metadata.propose_as_leader(command).await?;
        Ok(())
    }

    /// Fences silent nodes, and decides which nodes vote, until the node stops.
    pub(super) async fn run(&self, stopped: CancellationToken) {
        let mut balanced_at = Instant::now();
        let mut resigned_at: Option<Instant> = None;
        let mut cut_off_at: Option<Instant> = None;
        loop {
            let slept_at = Instant::now();
            tokio::select! {
                biased;
                () = stopped.cancelled() => return,
                () = tokio::time::sleep(TICK) => {}
            }
            // After a start, the image learns of nodes only when the log is applied again. One of them may never send a heartbeat.
            let image = self.metadata.image();
            let nodes = image.brokers.keys().copied();
            self.fencing.lock().watch(nodes, self.now_ms());
            let verdict = self.verdict(&image);
            if verdict == Verdict::Resign {
                cut_off_at = Some(Instant::now());
            }
            // If this process was paused, the heartbeats of the others are not read yet.
            if !self.metadata.is_leader() || slept_at.elapsed() > 2 * TICK {
                continue;
            }
            let last_choice = self.last_choice.lock().clone();
            if resigned_at.is_none_or(|at| at.elapsed() >= RESIGN_EVERY)
                && let Some(why) = self.why_resign(&verdict)
                && self
                    .metadata
                    .transfer_leadership(self.timeouts.session, &last_choice)
                    .await
            {
                resigned_at = Some(Instant::now());
                warn!("{why}; another node decides about the cluster");
                continue;
            }
            let Verdict::Fence(silent) = verdict else {
                continue;
            };
            // After an outage, the links do not return at the same moment.
            let has_settled = cut_off_at.is_none_or(|at| at.elapsed() >= self.timeouts.session);
            if has_settled && image.live_brokers().any(|(id, _)| silent.contains(&id)) {
                self.fence(silent, "it does not respond").await;
            }
            // A node that is about to be fenced must not get leaders.
            let fading = self.silent(&image, self.timeouts.session / 2);
            if !fading.iter().any(|node| image.is_live(*node))
                && let Err(response) = self.move_leaders_from_last_choices().await
            {
                warn!(?response, "no other leaders could be chosen now");
            }
            self.change_voters().await;
            if balanced_at.elapsed() >= BALANCE_EVERY {
                balanced_at = Instant::now();
                self.balance().await;
            }
        }
    }

    /// Returns why another node should be the controller. With a full disk, this one can decide nothing.
    fn why_resign(&self, verdict: &Verdict) -> Option<&'static str> {
        if *verdict == Verdict::Resign {
            return Some("most voters cannot call this node");
        }
        let own = self.metadata.quorum().leader;
        let image = self.metadata.image();
        let last_choice = self.last_choice.lock();
        let mut live = image.live_brokers().map(|(id, _)| id);
        (last_choice.contains(&own) && live.any(|id| !last_choice.contains(&id)))
            .then_some("the clock, the disk or a link of this node does not work well")
    }

    /// Lets other nodes lead the partitions of those that should not lead.
    async fn move_leaders_from_last_choices(&self) -> Result<(u64, ()), ControlResponse> {
        let nodes = self.last_choices(&self.metadata.image());
        if nodes.is_empty() {
            return Ok((self.metadata.image().version, ()));
        }
        let why = "the leader is drained, or its clock, its disk or a link does not work well";
        self.decide(Cause::Event(why), |draft| draft.move_leaders_away(&nodes))
            .await
    }

    /// Lets the first replica of each partition lead, so that a node that has returned does its share again. Gives internal topics as many replicas as the
    /// cluster allows.
    async fn balance(&self) {
        let image = self.metadata.image();
        // A cluster that has grown from one node would otherwise lose its groups and transactions with that node.
        let internal = image.topics.values().filter(|topic| topic.internal);
        let moves = layout::replicate(&image, internal.map(|topic| &**topic));
        let balance = |draft: &mut Draft<'_>| {
            draft.prefer_first_replicas();
            for (id, to) in &moves {
                draft.reassign(*id, Some(to));
            }
        };
        let why = "balancing: the first replica leads, and internal topics get all their replicas";
        if let Err(response) = self.decide(Cause::Event(why), balance).await {
            warn!(?response, "the leaders could not be balanced now");
        }
    }
}

impl<T> From<Result<(u64, T), Self>> for ControlResponse {
    fn from(decided: Result<(u64, T), Self>) -> Self {
        match decided {
            Ok((version, _)) => Self::Done { version },
            Err(response) => response,
        }
    }
}
