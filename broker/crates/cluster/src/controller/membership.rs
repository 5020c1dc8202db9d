//! The controller's changes of the nodes that have a copy of the metadata log: nodes join, vote, and are removed.

use std::collections::BTreeMap;

use common::units::NodeId;
use metadata::{Image, MetadataError, NO_MAJORITY, RaftNode};
use peers::level::Level;
use tracing::{info, warn};

use super::{Controller, change_log::Cause, decisions::Draft, voters};
use crate::{control::ControlResponse, join::admission};

impl Controller {
    /// Adds a node with an empty data folder to the cluster. Returns the id of its metadata log, or why it may not join.
    pub(crate) async fn admit(&self, node: NodeId, address: &str) -> Result<u64, String> {
        if self.metadata.catch_up().await.is_err() {
            return Err(NO_MAJORITY.into());
        }
        if !self.metadata.image().has_members() {
            return Err("the node that has formed the cluster is still starting".into());
        }
        if self.metadata.image().level < Level::FLOOR {
            return Err("this node joins when the others have migrated the cluster; their logs say why they wait".into());
        }
        admission::check(&self.metadata.image(), node)?;
        let _only_one = self.changing_members.lock().await;
        let add = async {
            let raft_id = self.metadata.new_raft_id().await?;
            let node = RaftNode {
                broker: Some(node),
                address: address.to_owned(),
            };
            self.metadata.add_learner(raft_id, node).await?;
            Ok(raft_id)
        };
        add.await.map_err(|error: MetadataError| error.to_string())
    }

    /// Removes a node that is stopped and has no replicas from the cluster.
    pub(super) async fn remove(&self, node: NodeId) -> ControlResponse {
        let live = live_logs(&self.metadata.image());
        if live.contains_key(&node) {
            return ControlResponse::NotAgreed(format!("node {node} is alive"));
        }
        if has_replica(&self.metadata.image(), node) {
            return ControlResponse::NotAgreed(format!(
                "node {node} has replicas again; run the command again"
            ));
        }
        let removed = {
            let _only_one = self.changing_members.lock().await;
            match voters::without_node(&self.metadata.members(), &live, node) {
                Some(change) => {
                    let changed = self.metadata.change_members(change.voters, change.removed);
                    changed.await
                }
                None => Ok(()),
            }
        };
        if let Err(error) = removed {
            return ControlResponse::NotAgreed(error.to_string());
        }
        let remove = |draft: &mut Draft<'_>, image: &Image| {
            if !has_replica(image, node) {
                draft.remove_broker(node);
            }
        };
        info!(node = node.0, "a node is removed from the cluster");
        let why = format!("an operator has removed node {node}");
        self.decide_from(Cause::Event(&why), remove).await.into()
    }

    /// Brings the addresses and the votes up to date with the nodes that are alive.
    pub(super) async fn change_voters(&self) {
        let _only_one = self.changing_members.lock().await;
        if let Err(error) = self.metadata.update_addresses().await {
            warn!(%error, "the addresses of the voters could not be changed yet");
        }
        let live = live_logs(&self.metadata.image());
        let Some(change) = voters::next_change(&self.metadata.members(), &live) else {
            return;
        };
        let count = change.voters.len();
        match self
            .metadata
            .change_members(change.voters, change.removed)
            .await
        {
            Ok(()) => info!(voters = count, "the voters of the metadata have changed"),
            Err(error) => warn!(%error, "the voters of the metadata could not be changed yet"),
        }
    }
}

fn has_replica(image: &Image, node: NodeId) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|partition| partition.replicas.contains(&node))
}

/// Returns the nodes that are alive, each with the id of its metadata log.
fn live_logs(image: &Image) -> BTreeMap<NodeId, u64> {
    let live = image.live_brokers();
    live.filter_map(|(id, broker)| Some((id, broker.member.as_ref()?.raft_id)))
        .collect()
}
