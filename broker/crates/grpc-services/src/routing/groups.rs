//! Consumer groups. Each is managed by its coordinator.

use std::collections::BTreeMap;

use common::units::NodeId;
use coordinators::partition_of;
use futures::future::try_join_all;
use metadata::{CONSUMER_OFFSETS, Image};
use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{
    Cluster,
    call::Call,
    divided::{ByLeader, Divided, by_leader, moved, no_leader},
    leader_of, response,
};
use crate::{data::Body, errors::not_leader, pages};

/// Returns the id of the node that coordinates a group; -1 if there is none now, and `None` if there never was a group.
pub(super) fn coordinator_of(image: &Image, group: &str) -> Option<NodeId> {
    let partitions = image.topics.get(CONSUMER_OFFSETS)?.partitions.len();
    let index = partition_of(group, i32::try_from(partitions).ok()?);
    leader_of(image, CONSUMER_OFFSETS, index)
}

impl Cluster {
    /// Lists the groups of all coordinators.
    pub(super) async fn list_groups(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<pb::ListGroupsRequest>() else {
            return self.respond_here(call).await;
        };
        let request = &request;
        self.until_led(|image| async move {
            match by_leader(&image, CONSUMER_OFFSETS, &[]) {
                Some(leaders) => {
                    response(self.all_groups(call.path(), request, &image, leaders).await)
                }
                None => self.respond_here(call).await,
            }
        })
        .await
    }

    async fn all_groups(
        &self,
        path: &str,
        request: &pb::ListGroupsRequest,
        image: &Image,
        coordinators: ByLeader,
    ) -> Result<pb::ListGroupsResponse, Status> {
        if let Some(partition) = coordinators
            .get(&NodeId::NONE)
            .and_then(|without| without.first())
        {
            return Err(no_leader(CONSUMER_OFFSETS, *partition));
        }
        let parts = coordinators.into_keys();
        let parts = parts.map(|id| self.ask_leader(id, path, request.clone()));
        let parts = try_join_all(parts).await?;
        let shards = image.topics.get(CONSUMER_OFFSETS);
        if shards.is_some_and(|shards| moved(shards, &self.image()) > 0) {
            return Err(not_leader(
                "groups are moving to other coordinators; try again",
            ));
        }
        merge(request, parts)
    }
}

fn merge(
    request: &pb::ListGroupsRequest,
    parts: Vec<pb::ListGroupsResponse>,
) -> Result<pb::ListGroupsResponse, Status> {
    let asked = pb::ListGroupsRequest {
        page_size: 0,
        page_token: String::new(),
        ..request.clone()
    };
    let asked = asked.encode_to_vec();
    let parts = parts.into_iter().map(|part| {
        let next = (!part.next_page_token.is_empty())
            .then(|| pages::first::<String>(&part.next_page_token, &asked));
        Ok((part.groups, next.transpose()?))
    });
    let parts: Vec<_> = parts.collect::<Result<_, Status>>()?;
    let id = |group: &pb::GroupSummary| group.group_id.clone();
    let (groups, next) = pages::merge(parts, pages::size(request.page_size)?, id);
    Ok(pb::ListGroupsResponse {
        groups,
        next_page_token: next.map_or_else(String::new, |next| pages::token(&next, &asked)),
    })
}

/// All leaders are asked: the partitions of a share group have their state at several.
impl Divided for pb::ListGroupLagsRequest {
    type Response = pb::ListGroupLagsResponse;

    fn topic(&self) -> &'static str {
        ""
    }

    fn partitions(&self) -> &[i32] {
        &[]
    }

    fn set_partitions(&mut self, _: Vec<i32>) {}

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let incomplete = unavailable > 0 || parts.iter().any(|(_, part)| part.incomplete);
        let mut sums: BTreeMap<_, i64> = BTreeMap::new();
        for part in parts.into_iter().flat_map(|(_, part)| part.lags) {
            let sum = sums.entry((part.group_id, part.topic)).or_default();
            *sum = sum.saturating_add(part.lag);
        }
        let lags = sums.into_iter();
        let lags = lags.map(|((group_id, topic), lag)| pb::GroupLag {
            group_id,
            topic,
            lag,
        });
        Ok(pb::ListGroupLagsResponse {
            lags: lags.collect(),
            incomplete,
        })
    }
}
