//! The controller's part in the start of a node: it registers the node, and lets it lead when it is ready.

use std::collections::BTreeSet;

use common::units::NodeId;
use metadata::{Broker, Image, Member};
use replication::registration;
use tokio::time::{Instant, timeout};
use tracing::info;

use super::{
    Controller,
    change_log::Cause,
    decisions::{Draft, PartitionId},
};
use crate::{
    control::{ControlResponse, RegisterNode},
    join::admission,
};

impl Controller {
    /// Registers a start of a node. The node is fenced until it is ready.
    pub(super) async fn register(&self, node: RegisterNode) -> ControlResponse {
        let id = node.registration.node;
        if self.metadata.is_leader() && !self.metadata.members().has(node.raft_id) {
            let why = "the node was removed from the cluster; start it with an empty data folder";
            return ControlResponse::NotAgreed(why.into());
        }
        if let Err(response) = self.migrate(&node).await {
            return response;
        }
        let register = |draft: &mut Draft<'_>, image: &Image| {
            let mut nodes = draft.nodes().clone();
            // The node that forms the cluster may have run alone before, with all that it has.
            let ran_alone = image.brokers.get(&id).is_some_and(|b| b.member.is_none());
            if ran_alone {
                nodes.remove(&id);
            }
            // Each registration changes the metadata, so that no two have the same version.
            let broker_epoch = i64::try_from(image.version).unwrap_or(i64::MAX);
            let is_empty = registration::register(&mut nodes, &node.registration, broker_epoch)
                .map_err(ControlResponse::RegistrationRefused)?;
            if is_empty && !ran_alone {
                // Other replicas may have left the ISR since the node has joined.
                admission::check_replicas(image, id).map_err(ControlResponse::NotAgreed)?;
            }
            let member = Member {
                address: node.address.clone(),
                raft_id: node.raft_id,
                start: node.registration.start,
                broker_epoch,
                fenced: true,
                drained: false,
            };
            let broker = Broker {
                host: node.host.clone(),
                port: node.port,
                rack: node.rack.clone(),
                listeners: node.listeners.clone(),
                member: Some(member),
            };
            draft.set_broker(id, broker);
            if is_empty && !ran_alone {
                draft.leave_isr(id, None);
            }
            draft.restart(id);
            Ok(broker_epoch)
        };
        let why = format!("node {id} has started, and is not ready yet");
        match self.decide_from(Cause::Event(&why), register).await {
            Ok((version, Ok(broker_epoch))) => {
                self.on_heartbeat(id, broker_epoch, false);
                info!(node = id.0, "a node has registered");
                ControlResponse::Done { version }
            }
            Ok((_, Err(response))) | Err(response) => response,
        }
    }

    /// Lets a node lead that is ready. Before, it leaves the ISR of partitions whose log may lack records.
    pub(super) async fn unfence(
        &self,
        node: NodeId,
        broker_epoch: i64,
        lost: &BTreeSet<PartitionId>,
        maybe_shorter: &BTreeSet<PartitionId>,
    ) -> ControlResponse {
        let session = self.timeouts.session;
        if !self.liveness.lock().reaches(node, session, Instant::now()) {
            // The other nodes could not copy the partitions that it would lead, and it would be fenced again at once.
            return ControlResponse::NotAgreed(format!("the controller cannot call node {node}"));
        }
        let ready = |draft: &mut Draft<'_>, image: &Image| {
            let start = draft
                .nodes()
                .get(&node)
                .filter(|n| n.broker_epoch == broker_epoch);
            let was_fenced = start.map(|start| start.fenced);
            if was_fenced.is_some() {
                draft.leave_isr(node, Some(&admission::may_leave_isr(image, node, lost)));
                draft.distrust(node, maybe_shorter);
                draft.set_fenced(node, false);
                draft.elect_for(node);
            }
            was_fenced
        };
        self.on_heartbeat(node, broker_epoch, false);
        let why = if lost.is_empty() && maybe_shorter.is_empty() {
            format!("node {node} is ready")
        } else {
            format!("node {node} is ready, but some of its logs may lack records")
        };
        let decided = self.decide_from(Cause::Event(&why), ready).await;
        if let Ok((_, Some(true))) = decided {
            info!(node = node.0, "a node is ready, and can lead");
        }
        if decided.is_ok() {
            // Nodes that report to be ready must survive the loss of this one. If this takes too long, `run` completes it.
            let _ = timeout(session, self.change_voters()).await;
        }
        decided.into()
    }
}
