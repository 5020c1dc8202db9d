//! Asks all shards which groups park records, also if none of their members runs. Retention keeps their records, and leaders send their dead letters.

use std::collections::BTreeMap;

use common::units::{Offset, PartitionKey};
use futures::future::join_all;
use partition::Partition;
use peers::{Kind, Payload};
use serde::{Deserialize, Serialize};
use storage::log::NeededRecords;

use crate::{context::DeliveryContext, dead_letters::takes_dead_letters, state::encode};

/// A group that has parked records in a partition, or has the settings for it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct GroupWithParkedRecords {
    pub(crate) key: PartitionKey,
    /// The first unfinished offset.
    start: i64,
    /// The id of the group, if dead letters wait.
    pub(crate) with_dead_letters: Option<String>,
}

type ByShard = BTreeMap<i32, Vec<GroupWithParkedRecords>>;

impl DeliveryContext {
    /// Returns the groups of the whole cluster, and whether all shards have responded.
    pub(crate) async fn parking_groups(&self) -> (Vec<GroupWithParkedRecords>, bool) {
        let here = self.parking_groups_here();
        let (groups, is_complete) = self
            .store
            .of_all_shards(Kind::ParkingGroups, &(), here)
            .await;
        (groups.into_iter().flatten().collect(), is_complete)
    }

    /// Answers another node's call for the groups in the shards of this node.
    pub async fn answer_parking_groups(&self) -> Result<Payload, String> {
        encode(&self.parking_groups_here().await)
    }

    async fn parking_groups_here(&self) -> ByShard {
        let reads = self.store.shards().map(|shard| async move {
            let mut groups = Vec::new();
            let read = self.store.read_committed(shard, |group, key, progress| {
                if progress.parked.first.is_some() || self.config_of(group).parks() {
                    let with_dead_letters =
                        (progress.parked.given_up > 0).then(|| group.to_owned());
                    groups.push(GroupWithParkedRecords {
                        key,
                        start: progress.oldest().0,
                        with_dead_letters,
                    });
                }
            });
            read.await?;
            Some((shard, groups))
        });
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// Returns a function that finds the records of a partition that share groups need: unfinished ones, and open dead letters. If a shard does not respond, they may need all.
    pub async fn needed(&self) -> impl Fn(&Partition) -> Option<NeededRecords> + Send + use<> {
        let (groups, is_complete) = self.parking_groups().await;
        let mut starts = BTreeMap::new();
        for GroupWithParkedRecords { key, start, .. } in groups {
            let known = starts.entry((key.topic, key.index)).or_insert(start);
            *known = start.min(*known);
        }
        let config = self.config.get().groups.share;
        let image = self.store.metadata.image();
        let has_letters = image.topics.values().any(|topic| takes_dead_letters(topic));
        let mut redriven = None;
        if has_letters {
            redriven = Some(self.store.redriven(None).await.unwrap_or_default());
        }
        move |partition| {
            let PartitionKey { topic, index } = partition.key;
            // The shards may not know an added partition yet.
            let last = starts.range((topic, 0)..=(topic, i32::MAX)).next_back();
            let is_unknown = !is_complete || last.is_some_and(|((_, last), _)| index > *last);
            let unfinished = is_unknown
                .then_some(0)
                .or(starts.get(&(topic, index)).copied());
            let open = redriven
                .as_ref()
                .filter(|_| {
                    image
                        .topic_by_id(topic)
                        .is_some_and(|topic| takes_dead_letters(topic))
                })
                .map(|set| {
                    // An unreadable letter counts as open.
                    let next = |from| Some(partition.log().next_visible(Offset(from)).ok()??.0);
                    set.first_missing(partition.key, partition.offsets().log_start.0, next)
                });
            Some(NeededRecords {
                from: Offset(unfinished.into_iter().chain(open).min()?),
                retention_ms: config.retention_ms,
                retention_bytes: config.retention_bytes,
            })
        }
    }
}
