//! Reads the producers of partitions from their leaders.

use std::collections::{BTreeMap, BTreeSet};

use admin_client::wire::{self, Cluster, Code, TopicPartition};
use kafka_protocol::messages::{
    DescribeProducersRequest, describe_producers_request::TopicRequest,
};

/// A producer of a partition.
#[derive(Clone, Debug)]
pub(super) struct Producer {
    pub(super) place: TopicPartition,
    pub(super) id: i64,
    pub(super) epoch: i32,
    /// The epoch of the coordinator that wrote the producer's last marker, or -1 without a marker.
    pub(super) coordinator_epoch: i32,
    /// The timestamp of the producer's last record.
    pub(super) last_ms: i64,
    /// The first offset of the open transaction, or `None` if no transaction is open.
    pub(super) start_offset: Option<i64>,
}

/// Returns the producers of partitions. Fails if a partition does not exist or has no leader.
pub(super) async fn of(
    cluster: &mut Cluster,
    places: &BTreeSet<TopicPartition>,
) -> anyhow::Result<Vec<Producer>> {
    let topics: BTreeSet<String> = places.iter().map(|place| place.topic.clone()).collect();
    let leaders = cluster.leaders(Some(&topics)).await?;
    let mut by_leader: BTreeMap<i32, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
    for place in places {
        let Some(leader) = leaders.get(place) else {
            anyhow::bail!("there is no partition {place}");
        };
        anyhow::ensure!(*leader >= 0, "{place} has no leader");
        let of_leader = by_leader.entry(*leader).or_default();
        let of_topic = of_leader.entry(&place.topic).or_default();
        of_topic.push(place.partition);
    }
    let mut producers = Vec::new();
    for (leader, topics) in by_leader {
        let topics = topics.into_iter().map(|(name, partitions)| {
            TopicRequest::default()
                .with_name(wire::topic(name))
                .with_partition_indexes(partitions)
        });
        let request = DescribeProducersRequest::default().with_topics(topics.collect());
        let answer = cluster.broker(leader).await?.ask(&request).await?;
        for topic in answer.topics {
            for partition in topic.partitions {
                let place = TopicPartition {
                    topic: topic.name.to_string(),
                    partition: partition.partition_index,
                };
                if let Err(why) = Code(partition.error_code).ok() {
                    return Err(why.context(format!("cannot list the producers of {place}")));
                }
                let reported = partition.active_producers.iter().map(|reported| Producer {
                    place: place.clone(),
                    id: reported.producer_id.0,
                    epoch: reported.producer_epoch,
                    coordinator_epoch: reported.coordinator_epoch,
                    last_ms: reported.last_timestamp,
                    start_offset: Some(reported.current_txn_start_offset)
                        .filter(|start| *start >= 0),
                });
                producers.extend(reported);
            }
        }
    }
    Ok(producers)
}
