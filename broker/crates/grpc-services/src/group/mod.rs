//! `GroupService`: manages consumer groups and share groups. It calls the handlers of Kafka's requests in [`kafka_handlers`].
//!
//! [`list`], [`lags`], [`describe`], [`reset`] and [`delete`] each answer one call, and [`share`] answers those for share groups. They read the
//! coordinator's state with [`stored`], and the offsets of partitions with [`partition_offsets`].

mod delete;
mod describe;
mod lags;
mod list;
mod partition_offsets;
mod reset;
mod share;
mod stored;

use std::sync::Arc;

use data_plane::Broker;
use proto::admin::v1::{self as pb, group_service_server::GroupService};
use tonic::{Request, Response, Status};

use super::{access::caller_of, idempotency::RequestCache, routing::Nodes};

/// The service.
#[derive(Clone, Debug)]
pub(super) struct Service {
    broker: Arc<Broker>,
    /// The other nodes of the cluster, which lead some of the partitions.
    nodes: Option<Arc<Nodes>>,
    reset: Arc<RequestCache<pb::ResetGroupOffsetsResponse>>,
    deleted: Arc<RequestCache<pb::DeleteGroupResponse>>,
}

impl Service {
    pub(super) fn new(broker: Arc<Broker>, nodes: Option<Arc<Nodes>>) -> Self {
        Self {
            broker,
            nodes,
            reset: Arc::default(),
            deleted: Arc::default(),
        }
    }
}

impl GroupService for Service {
    async fn list_groups(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::ListGroupsResponse>, Status> {
        let caller = caller_of(&request);
        let groups = list::respond(&self.broker, &caller, request.get_ref())?;
        Ok(Response::new(groups))
    }

    async fn list_group_lags(
        &self,
        request: Request<pb::ListGroupLagsRequest>,
    ) -> Result<Response<pb::ListGroupLagsResponse>, Status> {
        let caller = caller_of(&request);
        let lags = lags::list(&self.broker, &caller, request.into_inner()).await?;
        Ok(Response::new(lags))
    }

    async fn get_group(
        &self,
        request: Request<pb::GetGroupRequest>,
    ) -> Result<Response<pb::GetGroupResponse>, Status> {
        let caller = caller_of(&request);
        let group = stored::require(&self.broker, &request.get_ref().group_id)?;
        let nodes = self.nodes.as_deref();
        let group = Some(describe::group(&self.broker, nodes, &caller, &group).await?);
        Ok(Response::new(pb::GetGroupResponse { group }))
    }

    async fn reset_group_offsets(
        &self,
        request: Request<pb::ResetGroupOffsetsRequest>,
    ) -> Result<Response<pb::ResetGroupOffsetsResponse>, Status> {
        let caller = caller_of(&request);
        let broker = Arc::clone(&self.broker);
        let reset = |request| reset::respond(broker, self.nodes.clone(), caller, request);
        self.reset.respond(request, |r| &r.request_id, reset).await
    }

    async fn redrive_records(
        &self,
        request: Request<pb::RedriveRecordsRequest>,
    ) -> Result<Response<pb::RedriveRecordsResponse>, Status> {
        share::redrive(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn get_dead_letter_topic(
        &self,
        request: Request<pb::GetDeadLetterTopicRequest>,
    ) -> Result<Response<pb::GetDeadLetterTopicResponse>, Status> {
        share::dead_letters(&self.broker, &caller_of(&request), request.get_ref())
            .await
            .map(Response::new)
    }

    async fn list_unfinished_records(
        &self,
        request: Request<pb::ListUnfinishedRecordsRequest>,
    ) -> Result<Response<pb::ListUnfinishedRecordsResponse>, Status> {
        share::unfinished(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn retry_record(
        &self,
        request: Request<pb::RetryRecordRequest>,
    ) -> Result<Response<pb::RetryRecordResponse>, Status> {
        share::retry(&self.broker, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn pause_group(
        &self,
        request: Request<pb::PauseGroupRequest>,
    ) -> Result<Response<pb::PauseGroupResponse>, Status> {
        let group = stored::require(&self.broker, &request.get_ref().group_id)?;
        let was_paused = share::set_paused(&self.broker, &group, true).await?;
        Ok(Response::new(pb::PauseGroupResponse { was_paused }))
    }

    async fn resume_group(
        &self,
        request: Request<pb::ResumeGroupRequest>,
    ) -> Result<Response<pb::ResumeGroupResponse>, Status> {
        let group = stored::require(&self.broker, &request.get_ref().group_id)?;
        let was_paused = share::set_paused(&self.broker, &group, false).await?;
        Ok(Response::new(pb::ResumeGroupResponse { was_paused }))
    }

    async fn delete_group(
        &self,
        request: Request<pb::DeleteGroupRequest>,
    ) -> Result<Response<pb::DeleteGroupResponse>, Status> {
        let delete = |request| delete::respond(Arc::clone(&self.broker), request);
        self.deleted
            .respond(request, |r| &r.request_id, delete)
            .await
    }
}
