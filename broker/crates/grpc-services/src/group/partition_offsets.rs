//! Reads the offsets of partitions for the coordinator of a group. In a cluster, other nodes may lead these partitions.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use common::units::NodeId;
use data_plane::{Broker, auth::Caller};
use futures::future::{join_all, try_join_all};
use kafka_compat::protocol::messages::{
    ListOffsetsRequest, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
};
use proto::admin::v1 as pb;
use tonic::Status;

use crate::{
    conversions,
    kafka::{self, text},
    lookup,
    routing::Nodes,
    run_blocking,
};

/// The version of the request that is sent to the handler: the newest one that has topic names.
const LIST_OFFSETS: i16 = 10;
const GET_PARTITION: &str = "/chronos.admin.v1.TopicService/GetPartition";
const OFFSETS_FOR_TIMES: &str = "/chronos.admin.v1.TopicService/ListOffsetsForTimes";

/// A topic and the number of one of its partitions.
pub(super) type TopicPartition = (String, i32);

/// The log start offset and the end offset of a partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) first: i64,
    pub(super) end: i64,
}

/// Returns the bounds of partitions. Those that are offline, deleted or without a known end are left out.
pub(super) async fn bounds(
    broker: &Broker,
    nodes: Option<&Nodes>,
    partitions: impl IntoIterator<Item = &TopicPartition>,
) -> BTreeMap<TopicPartition, Bounds> {
    let find = async |place: &TopicPartition| {
        let (topic, partition) = place;
        if let Ok(partition) = lookup::partition(broker, topic, *partition) {
            // A new leader would show too low an end.
            let offsets = partition.knows_committed().then(|| partition.offsets())?;
            let (first, end) = (offsets.log_start.0, offsets.visible_end.0);
            return Some((place.clone(), Bounds { first, end }));
        }
        let nodes = nodes?;
        let leader = nodes.other_leader_of(topic, *partition)?;
        let request = pb::GetPartitionRequest {
            topic: topic.clone(),
            partition: *partition,
        };
        let found = nodes.ask(leader, GET_PARTITION, request).await.ok()?;
        let found: pb::GetPartitionResponse = found;
        let found = found.partition.filter(|found| found.online)?;
        let (first, end) = (found.log_start_offset, found.end_offset);
        Some((place.clone(), Bounds { first, end }))
    };
    let found = join_all(partitions.into_iter().map(find)).await;
    found.into_iter().flatten().collect()
}

/// Returns the first offset at or after a time in each partition. Partitions without one are left out.
pub(super) async fn at_time(
    broker: &Arc<Broker>,
    nodes: Option<&Nodes>,
    places: &BTreeSet<TopicPartition>,
    ms: i64,
) -> Result<BTreeMap<TopicPartition, i64>, Status> {
    let mut own = places.clone();
    let mut found = at_time_elsewhere(nodes, &mut own, ms).await?;
    let mut topics: BTreeMap<&str, Vec<ListOffsetsPartition>> = BTreeMap::new();
    for (topic, partition) in &own {
        let asked = ListOffsetsPartition::default()
            .with_partition_index(*partition)
            .with_current_leader_epoch(-1)
            .with_timestamp(ms);
        topics.entry(topic).or_default().push(asked);
    }
    let topics = topics.into_iter().map(|(topic, partitions)| {
        ListOffsetsTopic::default()
            .with_name(TopicName(text(topic)))
            .with_partitions(partitions)
    });
    let asked = ListOffsetsRequest::default().with_topics(topics.collect());
    let broker = Arc::clone(broker);
    let find = move || {
        kafka_handlers::list_offsets::handle(&broker, &Caller::node(), LIST_OFFSETS, &asked)
    };
    for topic in run_blocking(find).await?.topics {
        for partition in topic.partitions {
            kafka::check(partition.error_code, None)?;
            if partition.offset >= 0 {
                let place = (topic.name.0.to_string(), partition.partition_index);
                found.insert(place, partition.offset);
            }
        }
    }
    Ok(found)
}

/// Returns the first offset at or after a time in the partitions that other nodes lead, and removes them from `partitions`.
async fn at_time_elsewhere(
    nodes: Option<&Nodes>,
    partitions: &mut BTreeSet<TopicPartition>,
    ms: i64,
) -> Result<BTreeMap<TopicPartition, i64>, Status> {
    let Some(nodes) = nodes else {
        return Ok(BTreeMap::new());
    };
    let mut by_leader: BTreeMap<(NodeId, String), Vec<i32>> = BTreeMap::new();
    partitions.retain(|(topic, partition)| {
        let Some(leader) = nodes.other_leader_of(topic, *partition) else {
            return true;
        };
        let found = by_leader.entry((leader, topic.clone())).or_default();
        found.push(*partition);
        false
    });
    let found = by_leader
        .into_iter()
        .map(async |((leader, topic), partitions)| {
            let request = pb::ListOffsetsForTimesRequest {
                topic: topic.clone(),
                partitions,
                time: Some(conversions::timestamp(ms)),
            };
            let found = nodes.ask(leader, OFFSETS_FOR_TIMES, request).await?;
            let found: pb::ListOffsetsForTimesResponse = found;
            let offsets = found.offsets.into_iter().filter_map(move |found| {
                let place = (topic.clone(), found.partition);
                found.offset.map(|offset| (place, offset))
            });
            Ok::<_, Status>(offsets)
        });
    Ok(try_join_all(found).await?.into_iter().flatten().collect())
}
