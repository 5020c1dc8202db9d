//! Requests about several partitions. Each leader gets a request for its own partitions, and the responses are merged.

use std::collections::BTreeMap;

use common::units::NodeId;
use futures::future::{join_all, try_join_all};
use metadata::{Image, PartitionState, Topic};
use prost::Message;
use proto::admin::v1 as pb;
use tonic::{Status, codegen::http};

use super::{AttemptResult, Cluster, call::Call, response};
use crate::{
    data::Body,
    errors::{is_not_leader, not_leader},
};

/// A request that can be divided by partitions.
pub(super) trait Divided: Message + Default + Clone + 'static {
    /// The response.
    type Response: Message + Default + 'static;

    /// Returns the topic; empty for all topics.
    fn topic(&self) -> &str;

    /// Returns the requested partitions of the topic; none for all of them.
    fn partitions(&self) -> &[i32];

    /// Replaces the requested partitions.
    fn set_partitions(&mut self, partitions: Vec<i32>);

    /// Returns whether the response can have many megabytes.
    fn is_large(&self) -> bool {
        false
    }

    /// Returns the request for some of the partitions. `others` has the partitions that are asked for elsewhere.
    fn part(&self, partitions: &[i32], _others: &[i32]) -> Result<Self, Status> {
        let mut part = self.clone();
        part.set_partitions(partitions.to_vec());
        Ok(part)
    }

    /// Merges the responses of the leaders to the parts of this request. `unavailable` is the number of partitions without a leader, or with a new one.
    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        unavailable: i32,
    ) -> Result<Self::Response, Status>;
}

/// Implements the accessors of [`Divided`] for the fields `topic` and `partitions` of the `request` itself, or of its `filter`.
macro_rules! partitions_in {
    (request) => {
        fn topic(&self) -> &str {
            &self.topic
        }

        fn partitions(&self) -> &[i32] {
            &self.partitions
        }

        fn set_partitions(&mut self, partitions: Vec<i32>) {
            self.partitions = partitions;
        }
    };
    (filter) => {
        fn topic(&self) -> &str {
            self.filter.as_ref().map_or("", |filter| &filter.topic)
        }

        fn partitions(&self) -> &[i32] {
            self.filter
                .as_ref()
                .map_or(&[], |filter| &filter.partitions)
        }

        fn set_partitions(&mut self, partitions: Vec<i32>) {
            if let Some(filter) = &mut self.filter {
                filter.partitions = partitions;
            }
        }
    };
}
pub(super) use partitions_in;

/// The responses to parts of a request, and what is left. A part is not repeated: a second cancel would find nothing, and count nothing.
#[derive(Debug)]
pub(super) struct Progress<Q: Divided> {
    done: Vec<(Q, Q::Response)>,
    /// The partitions that must be asked again; `None` before the first attempt.
    left: Option<Vec<i32>>,
}

impl<Q: Divided> Default for Progress<Q> {
    fn default() -> Self {
        Self {
            done: Vec::new(),
            left: None,
        }
    }
}

/// Partitions by the id of their leader, which is -1 for those without one.
pub(super) type ByLeader = BTreeMap<NodeId, Vec<i32>>;

/// Returns the leaders of partitions, or of all partitions of the topic if `only` is empty. Returns `None` if one of them does not exist.
pub(super) fn by_leader(image: &Image, topic: &str, only: &[i32]) -> Option<ByLeader> {
    let partitions = &image.topics.get(topic)?.partitions;
    let mut leaders = ByLeader::new();
    if only.is_empty() {
        for (index, partition) in (0..).zip(partitions) {
            leaders
                .entry(partition.leader_id())
                .or_default()
                .push(index);
        }
    }
    for index in only {
        let partition = partitions.get(usize::try_from(*index).ok()?)?;
        leaders
            .entry(partition.leader_id())
            .or_default()
            .push(*index);
    }
    Some(leaders)
}

/// Returns the ids of all nodes that lead partitions, and the number of partitions without a leader.
pub(super) fn all_leaders(image: &Image) -> (Vec<NodeId>, i32) {
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let mut counts = BTreeMap::new();
    for partition in partitions {
        *counts.entry(partition.leader_id()).or_insert(0i32) += 1;
    }
    let leaderless = counts.remove(&NodeId::NONE).unwrap_or(0);
    (counts.into_keys().collect(), leaderless)
}

/// Returns the number of partitions of a topic that have got another leader since. Both leaders can have left them out of their responses.
pub(super) fn moved(before: &Topic, now: &Image) -> i32 {
    let now = now.topic_by_id(before.id);
    let count = now.map_or(0, |now| new_leaders(&before.partitions, &now.partitions));
    i32::try_from(count).unwrap_or(i32::MAX)
}

/// A partition that had no leader is not counted here, because it is known to be missing.
fn new_leaders(before: &[PartitionState], now: &[PartitionState]) -> usize {
    let both = before.iter().zip(now);
    both.filter(|(before, now)| before.leader.is_some() && before.leader_epoch != now.leader_epoch)
        .count()
}

impl Cluster {
    /// Returns the node that can respond about these partitions alone; `None` if several lead them. Without a leader, this node returns the error.
    pub(super) fn only_leader(&self, image: &Image, topic: &str, only: &[i32]) -> Option<NodeId> {
        let leaders = by_leader(image, topic, only).unwrap_or_default();
        let leader = leaders.keys().copied().find(|id| *id != NodeId::NONE);
        (leaders.len() < 2).then(|| leader.unwrap_or(self.own_id()))
    }

    /// Responds to a call about several partitions.
    pub(super) async fn divide<Q: Divided>(&self, call: &Call) -> http::Response<Body> {
        let Some(request) = call.decode::<Q>() else {
            return self.respond_here(call).await;
        };
        // The responses of the leaders are counted only when they are merged.
        let _turn = if request.is_large() {
            self.nodes.large_pages.acquire().await.ok()
        } else {
            None
        };
        let topic = request.topic();
        let mut attempts = self.attempts();
        let mut progress = Progress::default();
        loop {
            let image = attempts.image();
            let is_whole = !topic.is_empty() && progress.left.is_none();
            let response = match self.only_leader(&image, topic, request.partitions()) {
                Some(leader) if is_whole => self.send(leader, call.request()).await,
                _ => response(
                    self.merged(call.path(), &request, &image, &mut progress)
                        .await,
                ),
            };
            if !response.has_missed_leader() || !attempts.again().await {
                return response;
            }
        }
    }

    /// Asks all leaders of the partitions, and merges their responses. After an error, a further call with the same `progress` asks only those that
    /// have not responded.
    pub(super) async fn merged<Q: Divided>(
        &self,
        path: &str,
        request: &Q,
        image: &Image,
        progress: &mut Progress<Q>,
    ) -> Result<Q::Response, Status> {
        let topic = request.topic();
        if topic.is_empty() {
            return self.merged_for_all_topics(path, request).await;
        }
        let Progress { done, left } = progress;
        let only = left.as_deref().unwrap_or(request.partitions());
        let Some(leaders) = by_leader(image, topic, only) else {
            return self.ask(self.own_id(), path, request.clone()).await;
        };
        if let Some(partition) = leaders
            .get(&NodeId::NONE)
            .and_then(|without| without.first())
        {
            return Err(no_leader(topic, *partition));
        }
        let parts = leaders.iter().map(|(leader, own)| {
            let others = leaders.iter().filter(|(other, _)| *other != leader);
            let others = others.flat_map(|(_, theirs)| theirs);
            let before = done.iter().flat_map(|(part, _)| part.partitions());
            let others: Vec<_> = others.chain(before).copied().collect();
            Ok((*leader, request.part(own, &others)?))
        });
        let parts: Vec<_> = parts.collect::<Result<_, Status>>()?;
        let parts = parts.into_iter().map(async |(leader, part)| {
            let response = self.ask(leader, path, part.clone()).await;
            (part, response)
        });
        let (mut failed, mut again) = (None, Vec::new());
        for (part, response) in join_all(parts).await {
            match response {
                Ok(response) => done.push((part, response)),
                Err(status) => {
                    again.extend_from_slice(part.partitions());
                    // The parts are repeated only if none of them can have had an effect.
                    failed = failed
                        .filter(|first| !is_not_leader(first))
                        .or(Some(status));
                }
            }
        }
        let Some(failed) = failed else {
            return request.merge(std::mem::take(done), 0);
        };
        *left = Some(again);
        Err(failed)
    }

    /// Asks each leader about all partitions that it leads, and merges the responses. Asks again if leaders have changed meanwhile.
    async fn merged_for_all_topics<Q: Divided>(
        &self,
        path: &str,
        request: &Q,
    ) -> Result<Q::Response, Status> {
        let mut attempts = self.attempts();
        loop {
            let image = attempts.image();
            let (leaders, leaderless) = all_leaders(&image);
            let responses = leaders.into_iter();
            let responses = responses.map(|leader| self.ask_leader(leader, path, request.clone()));
            let responses = try_join_all(responses).await?;
            let now = self.image();
            let moved = image.topics.values().map(|topic| moved(topic, &now));
            let moved = moved.fold(0, i32::saturating_add);
            if moved == 0 || !attempts.again().await {
                let parts = responses.into_iter().map(|part| (request.clone(), part));
                return request.merge(parts.collect(), leaderless.saturating_add(moved));
            }
        }
    }
}

/// Returns the error for a partition without a leader.
pub(super) fn no_leader(topic: &str, index: i32) -> Status {
    not_leader(format!(
        "{topic}-{index} has no leader: none of its in-sync replicas is alive"
    ))
}

impl Divided for pb::LookupMessageIdRequest {
    type Response = pb::LookupMessageIdResponse;

    partitions_in!(request);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let mut uses: Vec<_> = parts.into_iter().flat_map(|(_, part)| part.uses).collect();
        uses.sort_by_key(|found| found.partition);
        Ok(pb::LookupMessageIdResponse { uses })
    }
}

impl Divided for pb::GetDedupStatsRequest {
    type Response = pb::GetDedupStatsResponse;

    partitions_in!(request);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let mut topics: BTreeMap<String, pb::TopicDedupStats> = BTreeMap::new();
        let mut index = pb::DedupIndexStats {
            filter_ready: true,
            ..Default::default()
        };
        let mut unavailable_partitions = unavailable;
        for (_, part) in parts {
            unavailable_partitions += part.unavailable_partitions;
            for topic in part.topics {
                let sum = topics.entry(topic.topic.clone()).or_default();
                *sum = pb::TopicDedupStats {
                    entries: sum.entries + topic.entries,
                    bytes: sum.bytes + topic.bytes,
                    hits: sum.hits + topic.hits,
                    misses: sum.misses + topic.misses,
                    expired: sum.expired + topic.expired,
                    window_fill: sum.window_fill.max(topic.window_fill),
                    ..topic
                };
            }
            let own = part.index.unwrap_or_default();
            index = pb::DedupIndexStats {
                entries: index.entries + own.entries,
                bytes: index.bytes + own.bytes,
                files: index.files + own.files,
                in_memory: index.in_memory + own.in_memory,
                filter_bytes: index.filter_bytes + own.filter_bytes,
                filter_ready: index.filter_ready && own.filter_ready,
                cache_bytes: index.cache_bytes + own.cache_bytes,
            };
        }
        Ok(pb::GetDedupStatsResponse {
            topics: topics.into_values().collect(),
            index: Some(index),
            unavailable_partitions,
        })
    }
}

impl Divided for pb::ListOffsetsForTimesRequest {
    type Response = pb::ListOffsetsForTimesResponse;

    partitions_in!(request);

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let mut offsets: Vec<_> = parts
            .into_iter()
            .flat_map(|(_, part)| part.offsets)
            .collect();
        offsets.sort_by_key(|offset| offset.partition);
        Ok(pb::ListOffsetsForTimesResponse { offsets })
    }
}

impl Divided for pb::EstimateReplayRequest {
    type Response = pb::EstimateReplayResponse;

    partitions_in!(request);

    fn part(&self, partitions: &[i32], others: &[i32]) -> Result<Self, Status> {
        let mut part = self.clone();
        part.set_partitions(partitions.to_vec());
        if let Some(range) = &mut part.range {
            range
                .offsets
                .retain(|range| !others.contains(&range.partition));
        }
        Ok(part)
    }

    fn merge(
        &self,
        parts: Vec<(Self, Self::Response)>,
        _unavailable: i32,
    ) -> Result<Self::Response, Status> {
        let mut sum = pb::EstimateReplayResponse::default();
        for (_, part) in parts {
            sum.bytes += part.bytes;
            sum.records += part.records;
            sum.offsets.extend(part.offsets);
        }
        sum.offsets.sort_by_key(|range| range.partition);
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_has_moved_and_returned_may_be_missing() {
        let led = PartitionState::new(vec![NodeId(1), NodeId(2)]);
        let (mut returned, mut leaderless) = (led.clone(), led.clone());
        returned.leader_epoch += 2;
        leaderless.leader = None;
        let before = [led.clone(), led.clone(), leaderless];
        assert_eq!(new_leaders(&before, &before), 0);
        assert_eq!(new_leaders(&before, &[led, returned.clone(), returned]), 1);
    }
}
