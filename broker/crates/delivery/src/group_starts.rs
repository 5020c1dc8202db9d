//! Asks all shards where groups have their first unfinished records, also if none of their members runs.

use std::collections::BTreeMap;

use common::units::{PartitionKey, TopicId};
use futures::future::join_all;
use kafka_compat::protocol::error::ResponseError as Kafka;
use peers::{Kind, Payload};
use serde::{Deserialize, Serialize};

use crate::{
    context::DeliveryContext,
    known_starts::{GroupStart, WantedGroups},
    queries::Query,
    state::encode,
};

/// The form in which nodes of release 0.4.0 send a protected group.
#[derive(Debug, Serialize, Deserialize)]
struct ParkingGroup {
    key: PartitionKey,
    start: i64,
    /// The id of the group, if dead letters wait.
    with_dead_letters: Option<String>,
}

impl From<GroupStart> for ParkingGroup {
    fn from(at: GroupStart) -> Self {
        Self {
            key: at.key,
            start: at.start,
            with_dead_letters: at.has_dead_letters.then_some(at.group),
        }
    }
}

impl From<ParkingGroup> for GroupStart {
    fn from(at: ParkingGroup) -> Self {
        Self {
            key: at.key,
            start: at.start,
            has_dead_letters: at.with_dead_letters.is_some(),
            group: at.with_dead_letters.unwrap_or_default(),
        }
    }
}

impl DeliveryContext {
    /// Returns the groups of the whole cluster, and whether all shards have responded.
    pub(crate) async fn group_starts(&self, wanted: WantedGroups) -> (Vec<GroupStart>, bool) {
        let store = &self.store;
        if matches!(wanted, WantedGroups::OfTopic(_)) || store.metadata.image().is_upgraded() {
            let query = Query::Starts(wanted);
            let here = self.group_starts_here(wanted);
            let (groups, is_complete) = store.of_all_shards(Kind::ShareQuery, &query, here).await;
            return (groups.into_iter().flatten().collect(), is_complete);
        }
        let here = self.parking_groups_here();
        let (groups, is_complete) = store.of_all_shards(Kind::ParkingGroups, &(), here).await;
        let groups = groups.into_iter().flatten().map(GroupStart::from);
        (groups.collect(), is_complete)
    }

    /// Returns whether a group has read a topic. Fails if a shard that could have such a group does not respond, or is on a node of release 0.4.0.
    pub async fn has_reader(&self, topic: TopicId) -> Result<bool, Kafka> {
        let (groups, is_complete) = self.group_starts(WantedGroups::OfTopic(topic)).await;
        let has_reader = groups.iter().any(|group| group.key.topic == topic);
        (has_reader || is_complete)
            .then_some(has_reader)
            .ok_or(Kafka::CoordinatorLoadInProgress)
    }

    /// Answers another node's call during an upgrade.
    pub async fn answer_parking_groups(&self) -> Result<Payload, String> {
        encode(&self.parking_groups_here().await)
    }

    async fn parking_groups_here(&self) -> BTreeMap<i32, Vec<ParkingGroup>> {
        let shards = self.group_starts_here(WantedGroups::Protected).await;
        (shards.into_iter())
            .map(|(shard, groups)| (shard, groups.into_iter().map(Into::into).collect()))
            .collect()
    }

    /// Returns the groups in the shards of this node.
    pub(crate) async fn group_starts_here(
        &self,
        wanted: WantedGroups,
    ) -> BTreeMap<i32, Vec<GroupStart>> {
        let reads = self.store.shards().map(|shard| async move {
            let mut groups = Vec::new();
            let read = self.store.read_committed(shard, |group, key, progress| {
                let is_wanted = match wanted {
                    WantedGroups::Protected => {
                        progress.parked.first.is_some() || self.config_of(group).parks()
                    }
                    WantedGroups::OfTopic(topic) => key.topic == topic,
                };
                if is_wanted {
                    groups.push(GroupStart {
                        group: group.to_owned(),
                        key,
                        start: progress.oldest().0,
                        has_dead_letters: progress.parked.given_up > 0,
                    });
                }
            });
            read.await?;
            Some((shard, groups))
        });
        join_all(reads).await.into_iter().flatten().collect()
    }
}
