//! Schedule keys in the partitions of several leaders.

use metadata::Image;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{
    Cluster,
    call::Call,
    divided::{Divided, Progress, partitions_in},
    leader_of, response,
    schedule::{merge_pages, token_for},
};
use crate::grpc::{
    data::Body,
    errors::is_not_leader,
    schedule::{KeyPosition, placement},
};

impl Cluster {
    /// Searches all partitions for the schedule key, and lets the leader of the schedule's partition respond.
    pub(super) async fn upsert_schedule(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::UpsertScheduleRequest>() else {
            return self.respond_here(call).await;
        };
        let mut attempts = self.attempts();
        loop {
            let image = attempts.image();
            let stored = self.upsert(call.path(), request.clone(), &image).await;
            if !stored.as_ref().is_err_and(is_not_leader) || !attempts.again().await {
                return response(stored);
            }
        }
    }

    async fn upsert(
        &self,
        path: &str,
        mut request: pb::UpsertScheduleRequest,
        image: &Image,
    ) -> Result<pb::UpsertScheduleResponse, Status> {
        let (search, get) = (placement::search(&request), path.replace("/Upsert", "/Get"));
        let mut progress = Progress::default();
        let stored = self.merged(&get, &search, image, &mut progress).await?;
        // The search has caught up with a topic that another node has just created.
        let image = self.image();
        let topic = image.topics.get(&request.topic);
        let rules = topic.map_or((1, true), |topic| placement::rules_of(topic));
        let partition = placement::place(&mut request, &stored.schedules, rules)?;
        let leader = leader_of(&image, &request.topic, partition).filter(|id| *id >= 0);
        self.ask(leader.unwrap_or(self.own_id()), path, request)
            .await
    }
}

/// Divides requests that search the partitions of a topic for one key.
macro_rules! searches_key {
    ($($request:ident => $response:ident),*) => {$(
        impl Divided for pb::$request {
            type Response = pb::$response;

            partitions_in!(request);

            fn merge(&self, parts: Vec<(Self, Self::Response)>, _: i32) -> Result<Self::Response, Status> {
                let mut schedules: Vec<_> = parts.into_iter().flat_map(|(_, part)| part.schedules).collect();
                schedules.sort_by_key(KeyPosition::of);
                Ok(pb::$response { schedules })
            }
        }
    )*};
}

searches_key!(
    GetScheduleRequest => GetScheduleResponse,
    PauseScheduleRequest => PauseScheduleResponse,
    ResumeScheduleRequest => ResumeScheduleResponse,
    TriggerScheduleRequest => TriggerScheduleResponse,
    CancelScheduleRequest => CancelScheduleResponse
);

impl Divided for pb::ListSchedulesRequest {
    type Response = pb::ListSchedulesResponse;

    partitions_in!(filter);

    fn part(&self, partitions: &[i32], _others: &[i32]) -> Result<Self, Status> {
        let mut part = self.clone();
        part.set_partitions(partitions.to_vec());
        part.page_token =
            token_for::<KeyPosition>(&self.page_token, self.filter.as_ref(), part.filter.as_ref())?;
        Ok(part)
    }

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let parts = parts
            .into_iter()
            .map(|(request, part)| (request.filter, part.schedules, part.next_page_token));
        let (schedules, next_page_token) =
            merge_pages(parts, self.filter.as_ref(), self.page_size, KeyPosition::of)?;
        Ok(pb::ListSchedulesResponse {
            schedules,
            next_page_token,
        })
    }
}
