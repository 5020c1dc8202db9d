//! Asks all shards which groups park records, also if none of their members runs. Retention keeps their records, and leaders send their dead letters.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use futures::future::join_all;
use metadata::{
    SHARE_GROUP_STATE,
    peers::{Kind, Payload},
};
use partition::Partition;
use serde::{Deserialize, Serialize};
use storage::{
    log::NeededRecords,
    units::{Offset, PartitionKey},
};
use tokio::time::timeout;

use crate::{context::DeliveryContext, state::encode};

/// How long a shard may take to commit the state that it reports.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// A group that has parked records in a partition, or has the settings for it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ParkingGroup {
    pub(crate) key: PartitionKey,
    /// The first unfinished offset.
    start: i64,
    /// The id of the group, if dead letters wait.
    pub(crate) with_dead_letters: Option<String>,
}

type ByShard = BTreeMap<i32, Vec<ParkingGroup>>;

impl DeliveryContext {
    /// Returns the groups of the whole cluster, and whether all shards have responded.
    pub(crate) async fn parking_groups(&self) -> (Vec<ParkingGroup>, bool) {
        let image = self.store.metadata.image();
        let topic = image
            .topics
            .get(SHARE_GROUP_STATE)
            .filter(|topic| topic.internal);
        let shards = topic.map_or(&[][..], |topic| &topic.partitions);
        let leaders = shards.iter().map(metadata::PartitionState::leader_id);
        let others: BTreeSet<_> = leaders
            .filter(|node| *node >= 0 && *node != self.store.registry.node_id())
            .collect();
        let calls = others.iter().map(|node| {
            self.store
                .call_node::<ByShard>(*node, Kind::ParkingGroups, &())
        });
        let responses = join_all(calls).await;
        let (mut groups, mut responded) = (Vec::new(), BTreeSet::new());
        // A deposed leader of a shard can respond, too.
        for (shard, of_shard) in self
            .parking_groups_here()
            .await
            .into_iter()
            .chain(responses.into_iter().flatten().flatten())
        {
            responded.insert(shard);
            groups.extend(of_shard);
        }
        (groups, responded.len() >= shards.len())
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
                    groups.push(ParkingGroup {
                        key,
                        start: progress.oldest().0,
                        with_dead_letters,
                    });
                }
            });
            timeout(COMMIT_TIMEOUT, read).await.ok()??;
            Some((shard, groups))
        });
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// Returns a function that finds the records of a partition that share groups need. If a shard does not respond, they may need all.
    pub async fn needed(&self) -> impl Fn(&Partition) -> Option<NeededRecords> + Send + use<> {
        let (groups, is_complete) = self.parking_groups().await;
        let mut starts = HashMap::new();
        for ParkingGroup { key, start, .. } in groups {
            let known = starts.entry(key).or_insert(start);
            *known = start.min(*known);
        }
        let config = self.config.get().groups.share;
        move |partition| {
            Some(NeededRecords {
                from: Offset(if is_complete {
                    *starts.get(&partition.key)?
                } else {
                    0
                }),
                retention_ms: config.retention_ms,
                retention_bytes: config.retention_bytes,
            })
        }
    }
}
