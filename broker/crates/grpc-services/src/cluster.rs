//! `ClusterService`: reads the metadata image and the reports of all nodes. [`operations`] moves replicas and leaders as [`plans`] decides.

pub(super) mod growth;
mod nodes;
mod operations;
mod plans;
mod reassignments;
mod settings;
mod upgrade;

use std::sync::Arc;

use common::units::NodeId;
use data_plane::Broker;
use diagnostics::{health, health_check};
use proto::admin::v1::{self as pb, cluster_service_server::ClusterService};
use security::acl::{Operation, Resource};
use tonic::{Code, Request, Response, Status};

use super::{
    conversions,
    errors::{invalid, status, topic_not_found},
    pages,
};
use crate::conversions::node_numbers;

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>) -> Self {
        Self { broker }
    }
}

fn problem_to_proto(problem: health::Problem) -> pb::HealthProblem {
    pb::HealthProblem {
        reason: problem.reason.name().into(),
        subject: problem.subject,
        message: problem.message,
        node_id: problem.node.map(|node| node.0),
    }
}

impl ClusterService for Service {
    async fn get_cluster(
        &self,
        request: Request<pb::GetClusterRequest>,
    ) -> Result<Response<pb::GetClusterResponse>, Status> {
        let image = self.broker.metadata.image();
        let config = self.broker.config.get();
        let number = |n: usize| i32::try_from(n).unwrap_or(i32::MAX);
        let caller = super::access::caller_of(&request);
        let sees_all = caller.may(Operation::Describe, Resource::CLUSTER);
        let partitions = image
            .topics
            .values()
            .filter(|topic| sees_all || caller.sees_topic(&topic.name))
            .map(|topic| topic.partitions.len());
        Ok(Response::new(pb::GetClusterResponse {
            cluster_id: image.cluster_id.clone(),
            controller: nodes::controller(&self.broker, &image).0,
            node_count: number(image.brokers.len()),
            topic_count: number(partitions.clone().count()),
            partition_count: number(partitions.sum()),
            metadata_version: conversions::to_i64(image.version),
            level: upgrade::to_proto(image.level),
            copy_bytes_per_second: config.copy_rates.all.map_or(0, conversions::to_i64),
            deliveries_paused: config.deliveries_paused,
        }))
    }

    async fn list_nodes(
        &self,
        _: Request<pb::ListNodesRequest>,
    ) -> Result<Response<pb::ListNodesResponse>, Status> {
        let nodes = nodes::describe(&self.broker, None).await;
        Ok(Response::new(pb::ListNodesResponse { nodes }))
    }

    async fn get_node(
        &self,
        request: Request<pb::GetNodeRequest>,
    ) -> Result<Response<pb::GetNodeResponse>, Status> {
        let id = request
            .into_inner()
            .node_id
            .map_or(self.broker.node_id, NodeId);
        let node = nodes::describe(&self.broker, Some(id)).await.pop();
        if node.is_none() {
            let why = format!("there is no node {id}");
            return Err(status(Code::NotFound, "NODE_NOT_FOUND", why));
        }
        Ok(Response::new(pb::GetNodeResponse { node }))
    }

    async fn list_partition_leaders(
        &self,
        request: Request<pb::ListPartitionLeadersRequest>,
    ) -> Result<Response<pb::ListPartitionLeadersResponse>, Status> {
        let request = request.into_inner();
        let image = self.broker.metadata.image();
        if !request.topic.is_empty() && !image.topics.contains_key(&request.topic) {
            let why = format!("there is no topic '{}'", request.topic);
            return Err(topic_not_found(why));
        }
        let wanted =
            |topic: &metadata::Topic| request.topic.is_empty() || topic.name == request.topic;
        let topics = image.topics.values().filter(|topic| wanted(topic));
        let leaders = topics.flat_map(|topic| {
            let partitions = (0i32..).zip(&topic.partitions);
            partitions.map(|(partition, state)| pb::PartitionLeader {
                topic: topic.name.clone(),
                partition,
                leader: state.leader_id().0,
                leader_epoch: state.leader_epoch,
                replicas: node_numbers(&state.replicas),
                in_sync_replicas: node_numbers(image.live_isr(state)),
                replicas_lacking_message_ids: node_numbers(state.replicas_lacking_ids()),
            })
        });
        let (leaders, next_page_token) = pages::page(
            leaders,
            |leader| (leader.topic.clone(), leader.partition),
            |leader| leader,
            (request.page_size, &request.page_token),
            request.topic.as_bytes(),
        )?;
        Ok(Response::new(pb::ListPartitionLeadersResponse {
            leaders,
            next_page_token,
        }))
    }

    async fn get_health(
        &self,
        _: Request<pb::GetHealthRequest>,
    ) -> Result<Response<pb::GetHealthResponse>, Status> {
        let health_check::Health {
            problems,
            suggestions,
        } = health_check::of_cluster(&self.broker).await;
        let worst = problems
            .iter()
            .map(|problem| problem.reason.gravity())
            .max();
        let worst = match worst {
            None => pb::HealthStatus::Healthy,
            Some(health::Gravity::Degraded) => pb::HealthStatus::Degraded,
            Some(health::Gravity::Unhealthy) => pb::HealthStatus::Unhealthy,
        };
        Ok(Response::new(pb::GetHealthResponse {
            status: worst.into(),
            problems: problems.into_iter().map(problem_to_proto).collect(),
            suggestions,
        }))
    }

    async fn get_raft_status(
        &self,
        _: Request<pb::GetRaftStatusRequest>,
    ) -> Result<Response<pb::GetRaftStatusResponse>, Status> {
        let quorum = self.broker.metadata.quorum();
        Ok(Response::new(pb::GetRaftStatusResponse {
            leader: if health::has_metadata_leader(&self.broker) {
                quorum.leader.0
            } else {
                -1
            },
            term: quorum.term,
            log_end: quorum.log_end,
            applied: quorum.applied,
            voters: node_numbers(quorum.voters),
        }))
    }

    async fn replicate_topics(
        &self,
        request: Request<pb::ReplicateTopicsRequest>,
    ) -> Result<Response<pb::ReplicateTopicsResponse>, Status> {
        let reassignments = operations::replicate(&self.broker, request.into_inner()).await?;
        Ok(Response::new(pb::ReplicateTopicsResponse { reassignments }))
    }

    async fn move_partition(
        &self,
        request: Request<pb::MovePartitionRequest>,
    ) -> Result<Response<pb::MovePartitionResponse>, Status> {
        operations::move_partition(&self.broker, request.into_inner()).await?;
        Ok(Response::new(pb::MovePartitionResponse {}))
    }

    async fn rebalance(
        &self,
        _: Request<pb::RebalanceRequest>,
    ) -> Result<Response<pb::RebalanceResponse>, Status> {
        let response = operations::rebalance(&self.broker).await?;
        Ok(Response::new(response))
    }

    async fn list_reassignments(
        &self,
        _: Request<pb::ListReassignmentsRequest>,
    ) -> Result<Response<pb::ListReassignmentsResponse>, Status> {
        let response = reassignments::list(&self.broker).await;
        Ok(Response::new(response))
    }

    async fn plan_moves(
        &self,
        request: Request<pb::PlanMovesRequest>,
    ) -> Result<Response<pb::PlanMovesResponse>, Status> {
        let operation = request.into_inner().operation;
        let operation = operation.ok_or_else(|| invalid("operation", "name one"))?;
        operations::member(&self.broker).await?;
        Ok(Response::new(
            plans::plan(&self.broker, &operation).await?.to_proto(),
        ))
    }

    async fn cancel_reassignments(
        &self,
        request: Request<pb::CancelReassignmentsRequest>,
    ) -> Result<Response<pb::CancelReassignmentsResponse>, Status> {
        let reassignments = operations::cancel(&self.broker, request.get_ref()).await?;
        Ok(Response::new(pb::CancelReassignmentsResponse {
            reassignments,
        }))
    }

    async fn update_cluster(
        &self,
        request: Request<pb::UpdateClusterRequest>,
    ) -> Result<Response<pb::UpdateClusterResponse>, Status> {
        settings::update(&self.broker, request.into_inner()).await?;
        Ok(Response::new(pb::UpdateClusterResponse {}))
    }

    async fn check_stop(
        &self,
        request: Request<pb::CheckStopRequest>,
    ) -> Result<Response<pb::CheckStopResponse>, Status> {
        let node = request.into_inner().node_id;
        let obstacles = operations::check_stop(&self.broker, NodeId(node)).await?;
        Ok(Response::new(pb::CheckStopResponse { obstacles }))
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeResponse>, Status> {
        let pb::DrainNodeRequest { node_id, undo } = request.into_inner();
        let still_led = operations::drain(&self.broker, NodeId(node_id), undo).await?;
        Ok(Response::new(pb::DrainNodeResponse { still_led }))
    }

    async fn remove_node(
        &self,
        request: Request<pb::RemoveNodeRequest>,
    ) -> Result<Response<pb::RemoveNodeResponse>, Status> {
        let node = request.into_inner().node_id;
        let response = operations::remove(&self.broker, NodeId(node)).await?;
        Ok(Response::new(response))
    }

    async fn finish_upgrade(
        &self,
        _: Request<pb::FinishUpgradeRequest>,
    ) -> Result<Response<pb::FinishUpgradeResponse>, Status> {
        Ok(Response::new(upgrade::finish(&self.broker).await?))
    }
}
