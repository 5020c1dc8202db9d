//! Schedule keys in the partitions of several leaders.

use std::sync::Arc;

use common::units::NodeId;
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
use crate::{
    data::Body,
    errors::is_not_leader,
    names::parse_scheduled_message,
    schedule::{
        KeyPosition, history, placement,
        record_name::{NamesRecord, Searches, only_name},
    },
};

impl Cluster {
    /// Searches all partitions for the schedule key, and lets the leader of the schedule's partition respond.
    pub(super) async fn upsert_schedule(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::UpsertScheduleRequest>() else {
            return self.respond_here(call).await;
        };
        let request = &request;
        let upsert = |image: Arc<Image>| async move {
            self.upsert(call.path(), request.clone(), &image).await
        };
        response(self.until_led(upsert).await)
    }

    /// Lets the leader of a held record respond. A request with a schedule key searches all partitions for the record first.
    pub(super) async fn move_record<Q: NamesRecord>(&self, call: &Call) -> http::Response<Body> {
        let mut request = call.decode::<Q>().unwrap_or_default();
        let search = match request.take_search() {
            Ok(Some(search)) => search,
            Ok(None) => {
                return self
                    .relay_named(call, |it: &Q| it.clone().name().clone())
                    .await;
            }
            Err(status) => return response::<Q::Response>(Err(status)),
        };
        let mut attempts = self.attempts();
        let mut searches = Searches::default();
        loop {
            let image = attempts.image();
            let moved = self
                .move_by_key(call.path(), &mut request, &search, &image)
                .await;
            if searches.again(&mut request, &moved) {
                continue;
            }
            if !moved.as_ref().is_err_and(is_not_leader) || !attempts.again().await {
                return response(moved);
            }
        }
    }

    /// Searches only if the request has no name yet, so that a repeated attempt does not move the next occurrence of a schedule.
    async fn move_by_key<Q: NamesRecord>(
        &self,
        path: &str,
        request: &mut Q,
        search: &pb::GetScheduleRequest,
        image: &Image,
    ) -> Result<Q::Response, Status> {
        if request.name().is_empty() {
            let (service, _) = path.rsplit_once('/').unwrap_or_default();
            let get = format!("{service}/GetSchedule");
            let mut progress = Progress::default();
            let found = self.merged(&get, search, image, &mut progress).await?;
            *request.name() = only_name(found.schedules)?;
        }
        let (topic, partition, _) = parse_scheduled_message(request.name())?;
        let leader = leader_of(image, topic, partition).filter(|id| *id != NodeId::NONE);
        self.ask(leader.unwrap_or(self.own_id()), path, request.clone())
            .await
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
        let rules = topic.map_or(placement::Rules::OF_ONE_PARTITION, |topic| {
            placement::Rules::of(&image, topic)
        });
        let partition = placement::place(&mut request, &stored.schedules, rules)?;
        let leader = leader_of(&image, &request.topic, partition).filter(|id| *id != NodeId::NONE);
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

impl Divided for pb::GetScheduleHistoryRequest {
    type Response = pb::GetScheduleHistoryResponse;

    partitions_in!(request);

    fn part(&self, partitions: &[i32], _others: &[i32]) -> Result<Self, Status> {
        history::limit(self)?;
        Ok(Self {
            partitions: partitions.to_vec(),
            ..self.clone()
        })
    }

    fn merge(&self, parts: Vec<(Self, Self::Response)>, _: i32) -> Result<Self::Response, Status> {
        let parts = parts.into_iter().map(|(_, part)| part);
        Ok(history::merged(parts.collect(), history::limit(self)?))
    }
}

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
