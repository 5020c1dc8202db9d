//! Requests of clients to the controller.

use common::units::NodeId;
use metadata::{Quorum, QuorumReplica};

use crate::{
    control::{ControlRequest, ControlResponse},
    controller::decisions::PartitionId,
    member::ClusterMember,
};

/// A replica that shall lead a partition.
#[derive(Clone, Copy, Debug)]
pub struct Election {
    /// The partition.
    pub partition: PartitionId,
    /// The leader epoch that the election ends. If another one has begun, nothing changes.
    pub leader_epoch: i32,
    /// The broker that shall lead.
    pub leader: NodeId,
}

impl ClusterMember {
    /// Makes replicas the leaders of their partitions, if they are in sync. Returns when this node knows the leaders.
    pub async fn elect(&self, elections: Vec<Election>) -> Result<(), String> {
        let elections = elections.into_iter();
        let elections = elections.map(|e| (e.partition, e.leader_epoch, e.leader));
        let request = ControlRequest::HandOver(elections.collect());
        self.change(request).await
    }

    /// Returns the quorum that agrees on metadata, and how far its nodes are; `None` if it has no leader.
    pub async fn quorum(&self) -> Option<(Quorum, Vec<QuorumReplica>)> {
        match self.control(ControlRequest::DescribeQuorum).await {
            ControlResponse::Quorum(quorum, replicas) => Some((quorum, replicas)),
            _ => None,
        }
    }
}
