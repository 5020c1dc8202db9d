//! Replay jobs.

use std::sync::Arc;

use data_plane::auth::Caller;
use jobs::replay::job::job_span;
use metadata::Image;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{Cluster, call::Call, replay::Merged, response};
use crate::{data::Body, replay::job_calls};

impl Cluster {
    /// Creates a job on the node that leads all source partitions. If several nodes lead them, each finds the offsets to read, and this node creates the
    /// job.
    pub(super) async fn create_replay_job(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::CreateReplayJobRequest>() else {
            return self.respond_here(call).await;
        };
        let request = &request;
        let merged = |image| async move {
            let job = self.create_with_leaders(request.clone(), &image).await;
            response(job.map(|job| pb::CreateReplayJobResponse { job: Some(job) }))
        };
        self.send_or_merge(call, &request.topic, &request.partitions, merged)
            .await
    }

    async fn create_with_leaders(
        &self,
        request: pb::CreateReplayJobRequest,
        image: &Arc<Image>,
    ) -> Result<pb::ReplayJob, Status> {
        let broker = &self.nodes.broker;
        if let Some(job) = job_calls::find(broker, &request).await? {
            return Ok(job);
        }
        // A stream of the same range begins at the offsets that the job reads.
        let stream = pb::StreamReplayRequest {
            topic: request.topic.clone(),
            partitions: request.partitions.clone(),
            range: request.range.clone(),
            ..pb::StreamReplayRequest::default()
        };
        let begun = Merged::begin(self, stream, image).await?;
        let spans = begun
            .spans()
            .map(|(partition, span)| job_span(partition, span));
        let caller = self.caller.clone().unwrap_or_else(Caller::node);
        job_calls::create(broker, &caller, request, Some(spans.collect())).await
    }
}
