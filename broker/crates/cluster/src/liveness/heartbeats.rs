//! Sends heartbeats to all other nodes, so that every node can become the controller without waiting.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use common::units::NodeId;
use futures::{StreamExt, stream::FuturesUnordered};
use metadata::Metadata;
use peers::{CallError, Kind, Purpose, json};
use replication::clocks::Verdict;
use scheduler::{Agreement, Clock, SystemClock};
use storage::disk::syncs;
use tokio::{task::JoinSet, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::HeartbeatAnswer;
use crate::{
    control::{ControlRequest, Heartbeat},
    join::other_members,
    member::ClusterMember,
};

/// The interval of heartbeats. It is no setting, so that nodes with different session timeouts work together.
const INTERVAL: Duration = Duration::from_millis(500);
/// The interval while a node refuses connections, until it is fenced.
const REFUSED_INTERVAL: Duration = Duration::from_millis(50);
/// The interval of large calls.
const LARGE_INTERVAL: Duration = Duration::from_secs(2);
/// Their size, which is more than a jumbo frame.
const LARGE_BYTES: usize = 10_000;

/// Sends heartbeats to all other nodes until this node stops.
pub(crate) async fn run(
    member: &Arc<ClusterMember>,
    metadata: &Metadata,
    stopped: CancellationToken,
) {
    let mut images = metadata.watch();
    let mut known = HashMap::new();
    let mut own = tokio::time::interval(INTERVAL);
    // Dropping the set ends its tasks.
    let mut tasks = JoinSet::new();
    loop {
        follow_clocks(member, metadata);
        let others = {
            let image = images.borrow_and_update();
            member.follow_nodes(&image);
            other_members(&image, member.node_id)
        };
        if others != known {
            tasks.abort_all();
            for (node, (address, broker_epoch)) in others.clone() {
                let (member, metadata) = (Arc::clone(member), metadata.clone());
                let target = Target {
                    node,
                    address,
                    broker_epoch,
                };
                tasks.spawn(async move {
                    let _watched = common::tasks::watch("sending heartbeats");
                    tokio::select! {
                        () = beat(&member, &metadata, &target) => {}
                        () = send_large_calls(&member, &target) => {}
                    }
                });
            }
            known = others;
        }
        tokio::select! {
            biased;
            () = stopped.cancelled() => return,
            // This node is alive for itself, too.
            _ = own.tick() => {
                member.observe_impairments(&metadata.image().live_brokers().map(|(id, _)| id).collect());
                if let Some(own) = own_heartbeat(member, metadata) {
                    member.on_heartbeat(&own);
                }
            }
            changed = images.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends one heartbeat to each other node, and returns when the clocks agree or no further answer comes. A start needs the time before it opens
/// logs: it removes expired message ids and producers.
pub async fn measure_clocks(member: &ClusterMember, metadata: &Metadata) {
    follow_clocks(member, metadata);
    let Some(payload) = own_heartbeat(member, metadata).and_then(|own| json(&own).ok()) else {
        return;
    };
    let others = other_members(&metadata.image(), member.node_id);
    let measure = |(node, (address, _)): (NodeId, (String, i64))| {
        let peer = member.peers.get((node, &address), Purpose::Control);
        let payload = payload.clone();
        async move {
            let timeout = member.config.timeouts.session / 2;
            let answer = peer.call(Kind::Heartbeat, payload, timeout).await.ok()?;
            let answer: HeartbeatAnswer = serde_json::from_slice(&answer).ok()?;
            member.clock().measure(node, answer.wall_ms?);
            Some(())
        }
    };
    let mut calls: FuturesUnordered<_> = others.into_iter().map(measure).collect();
    while member.clock().bounds().agreement != Agreement::Agreed && calls.next().await.is_some() {}
}

/// Tells the clock which nodes the cluster has.
fn follow_clocks(member: &ClusterMember, metadata: &Metadata) {
    let others = other_members(&metadata.image(), member.node_id);
    let is_only_voter = metadata.voting_nodes().into_iter().eq([member.node_id]);
    (member.clock()).set_members(others.into_keys().collect(), is_only_voter);
}

fn own_heartbeat(member: &ClusterMember, metadata: &Metadata) -> Option<Heartbeat> {
    let image = metadata.image();
    let broker = image.brokers.get(&member.node_id)?;
    Some(Heartbeat {
        node: member.node_id,
        broker_epoch: broker.member.as_ref()?.broker_epoch,
        wall_ms: SystemClock.wall().0,
        leads_last: member.clock().verdict() == Verdict::Wrong
            || member.lacks_space()
            || member.stuck().is_some()
            || member.impaired.lock().lasting().is_some(),
    })
}

/// Another node.
struct Target {
    node: NodeId,
    address: String,
    broker_epoch: i64,
}

/// Finds out whether large packets arrive. With a wrong MTU they do not, while heartbeats do.
async fn send_large_calls(member: &ClusterMember, target: &Target) {
    let peer = member
        .peers
        .get((target.node, &target.address), Purpose::LargeCalls);
    // A request that changes nothing.
    let request = serde_json::json!(ControlRequest::DescribeQuorum).to_string();
    let padded = Bytes::from(format!("{request:LARGE_BYTES$}"));
    let mut sent_at = Instant::now();
    loop {
        // After a timeout, the next call shows at once whether the loss lasts.
        tokio::time::sleep_until(sent_at + LARGE_INTERVAL).await;
        sent_at = Instant::now();
        let sent = peer
            .call(
                Kind::Control,
                padded.clone(),
                member.config.timeouts.session,
            )
            .await;
        let is_lost = matches!(
            sent,
            Err(CallError::TimedOut { .. } | CallError::Unreachable { .. })
        );
        member
            .liveness
            .lock()
            .on_large_call(target.node, is_lost, sent_at);
    }
}

async fn beat(member: &ClusterMember, metadata: &Metadata, target: &Target) {
    let peer = member
        .peers
        .get((target.node, &target.address), Purpose::Control);
    loop {
        let heartbeat = own_heartbeat(member, metadata);
        let Some(payload) = heartbeat.and_then(|heartbeat| json(&heartbeat).ok()) else {
            // The metadata says that this node was removed.
            return;
        };
        let sent_at = Instant::now();
        let timeout = member.config.timeouts.session / 2;
        let sent = peer.call(Kind::Heartbeat, payload, timeout).await;
        let is_lost = matches!(
            sent,
            Err(CallError::ConnectionRefused { .. } | CallError::Unreachable { .. })
        );
        let answer = sent.as_ref().ok();
        let answer = answer.map(|json| serde_json::from_slice(json).unwrap_or_default());
        member.on_answer(target.node, answer, sent_at);
        member.suspect(target.node, is_lost);
        let is_fenced = || {
            let image = metadata.image();
            let broker = image.brokers.get(&target.node);
            broker
                .and_then(|broker| broker.member.as_ref())
                .is_none_or(|member| member.fenced)
        };
        if matches!(sent, Err(CallError::ConnectionRefused { .. })) && !is_fenced() {
            if metadata.quorum().leader == target.node {
                metadata.ask_for_election().await;
            }
            let report = ControlRequest::Refuses {
                node: target.node,
                broker_epoch: target.broker_epoch,
                noticed_by: member.node_id,
            };
            // If there is no controller yet, the next round reports it again.
            member.control(report).await;
            tokio::time::sleep(REFUSED_INTERVAL).await;
            continue;
        }
        let pause = if is_lost && !is_fenced() {
            REFUSED_INTERVAL
        } else {
            INTERVAL
        };
        tokio::select! {
            () = tokio::time::sleep_until(sent_at + pause) => {}
            // The process may have ended. The next call finds out.
            () = peer.broken() => member.suspect(target.node, true),
        }
    }
}

impl ClusterMember {
    /// Looks for what impairs this node, and tells the replicas which nodes have slow disks.
    fn observe_impairments(&self, live: &BTreeSet<NodeId>) {
        let now = Instant::now();
        // Without a controller, nodes that are lost count as alive.
        let can_tell = self.has_controller() && live.contains(&self.node_id);
        let slow_sync = syncs::are_slow().then(syncs::last_time);
        let (cause, delaying_nodes) = {
            let liveness = self.liveness.lock();
            let cause = liveness.impairment(live, slow_sync, now);
            (
                cause,
                liveness.nodes_where(|link| {
                    link.answer.has_slow_disk || link.answer.gets_no_large_packets == Some(true)
                }),
            )
        };
        if let Ok(replicas) = self.replicas() {
            replicas.set_delaying_nodes(delaying_nodes);
        }
        let mut impaired = self.impaired.lock();
        let before = impaired.lasting();
        impaired.observe(
            cause.filter(|_| can_tell),
            self.config.timeouts.session,
            now,
        );
        match (before, impaired.lasting()) {
            (None, Some(why)) => {
                warn!(%why, "this node would delay clients; other nodes lead if they can");
            }
            (Some(_), None) => info!("this node can lead again"),
            _ => {}
        }
    }
}
