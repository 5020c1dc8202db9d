//! Asks the controller for what an operator wants. Any node takes such requests.

use std::collections::BTreeSet;

use common::units::NodeId;
use metadata::{Image, Metadata};
use peers::{Levels, level::Level};
use settings::SettingValues;

use crate::{
    control::ControlRequest,
    controller::{candidates::ComparisonNeeded, decisions::PartitionId},
    member::ClusterMember,
    replicas::ReplicaBehind,
};

impl ClusterMember {
    /// Returns the partitions without a leader whose only live member will not lead by itself, if this node is the controller.
    pub fn needed_comparisons(&self) -> Vec<(PartitionId, ComparisonNeeded)> {
        let state = self.state().ok().filter(|state| state.metadata.is_leader());
        state.map_or_else(Vec::new, |state| state.controller.needed_comparisons())
    }

    /// Returns the replicas of other nodes that lack records of partitions that this node leads.
    pub fn replicas_behind(&self) -> Vec<ReplicaBehind> {
        let behind = self.replicas().map(|replicas| replicas.behind());
        behind.unwrap_or_default()
    }

    /// Returns the partitions that this node leads, and of which too few replicas keep up.
    pub fn stalled_partitions(&self) -> BTreeSet<PartitionId> {
        let stalled = self.replicas().map(|replicas| replicas.stalled());
        stalled.unwrap_or_default()
    }

    /// Returns the nodes that should get no new replicas, because their disks are full or keep failing.
    pub fn nodes_with_bad_disks(&self) -> BTreeSet<NodeId> {
        let mut nodes = self.liveness.lock().bad_disks();
        nodes.extend(self.has_bad_disk().then_some(self.node_id));
        nodes
    }

    /// Waits until this node has all changes that the controller has made.
    pub async fn catch_up(&self) -> Result<(), String> {
        self.change(ControlRequest::HandOver(vec![])).await
    }

    /// Lets the first replica of partitions lead, where it is in sync. Returns the number of partitions that another node leads from here on.
    pub async fn lead_by_first_replicas(&self, metadata: &Metadata) -> Result<usize, String> {
        let image = metadata.image();
        let partitions = led_by_others(&image);
        let count = partitions.len();
        if count > 0 {
            let request = ControlRequest::HandOver(partitions);
            self.change(request).await?;
        }
        Ok(count)
    }

    /// Lets other nodes lead the partitions of a node until it starts again, or lets it lead again.
    pub async fn set_drained(&self, node: NodeId, drained: bool) -> Result<(), String> {
        let request = ControlRequest::SetDrained { node, drained };
        self.change(request).await
    }

    /// Returns the levels of the cluster and of the other nodes.
    pub fn levels(&self) -> &Levels {
        &self.peers.identity().levels
    }

    /// Chooses the level of a cluster that this node has just formed. `format` is that of its folder, `settings` are its shared settings, and `seeds` is the number of its seeds.
    pub async fn choose_first_level(
        &self,
        format: Level,
        settings: SettingValues,
        seeds: usize,
    ) -> Result<(), String> {
        let controller = &self.state()?.controller;
        controller.choose_first_level(format, settings, seeds).await
    }

    /// Raises the level of the cluster, if this node is the controller. All nodes of `checked` have that level, and these shared `settings`.
    pub async fn finish_upgrade(
        &self,
        checked: &Image,
        settings: SettingValues,
    ) -> Result<(), String> {
        let controller = &self.state()?.controller;
        controller.finish_upgrade(checked, settings).await
    }

    /// Removes a node that is stopped and has no replicas from the cluster.
    pub async fn remove(&self, node: NodeId) -> Result<(), String> {
        self.change(ControlRequest::Remove(node)).await
    }
}

/// Returns the partitions whose first replica is in sync, has the message ids and does not lead, each with its leader epoch and this replica.
fn led_by_others(image: &Image) -> Vec<(PartitionId, i32, NodeId)> {
    let is_open = |node: &NodeId| image.open_brokers().any(|(id, _)| id == *node);
    let mut found = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in (0i32..).zip(&topic.partitions) {
            let first = partition.replicas.first().copied();
            let can_lead = |node: &NodeId| {
                *node != partition.leader_id() && image.live_isr(partition).contains(node)
            };
            let has_ids = |node: &NodeId| !partition.lacks_ids_of_leader(*node);
            if let Some(first) = first.filter(can_lead).filter(has_ids).filter(is_open) {
                found.push(((topic.id, index), partition.leader_epoch, first));
            }
        }
    }
    found
}
