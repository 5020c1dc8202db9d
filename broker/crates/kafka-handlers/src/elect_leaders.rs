//! ElectLeaders (key 43): versions 0 to 2. Lets the first replica of a partition lead it. Unclean elections are not supported: a partition without a replica in
//! sync waits for one.

use std::collections::HashMap;

use cluster::Election;
use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use kafka_compat::protocol::{
    messages::{
        ElectLeadersRequest, ElectLeadersResponse,
        elect_leaders_request::TopicPartitions,
        elect_leaders_response::{PartitionResult, ReplicaElectionResult},
    },
    protocol::StrBytes,
};
use metadata::{Image, PartitionState};
use security::acl::{Operation, Resource};

use super::{authorized, auto_create::Refused};

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    if let Err(code) = caller.check(Operation::Alter, Resource::CLUSTER) {
        return denied(version, code, &request);
    }
    let response = ElectLeadersResponse::default();
    let kind = if version >= 1 {
        request.election_type
    } else {
        PREFERRED
    };
    let response = if [PREFERRED, UNCLEAN].contains(&kind) {
        response
    } else {
        response.with_error_code(Kafka::InvalidRequest.code())
    };
    broker.catch_up().await;
    let image = broker.metadata.image();
    let are_all = request.topic_partitions.is_none();
    let asked = request
        .topic_partitions
        .unwrap_or_else(|| all_partitions(&image));
    let places = asked.iter().flat_map(|topic| {
        let name = topic.topic.0.as_str();
        topic.partitions.iter().map(move |index| (name, *index))
    });
    let mut results: HashMap<_, _> = places
        .map(|place| (place, decide(&image, kind, place)))
        .collect();
    let elections = results.values().filter_map(|result| result.clone().ok());
    elect(broker, elections.collect()).await;
    let after = broker.metadata.image();
    for ((topic, index), result) in &mut results {
        if let Ok(election) = result
            && find(&after, topic, *index).and_then(|p| p.leader) != Some(election.leader)
        {
            *result = Err(refused(Kafka::PreferredLeaderNotAvailable));
        }
    }
    let topics = asked.iter().map(|topic| {
        let results = topic.partitions.iter().filter_map(|index| {
            let (code, message) = match results.get(&(topic.topic.0.as_str(), *index))? {
                // If a client asks for all partitions, Kafka lists only those that need an election.
                Err((Kafka::ElectionNotNeeded | Kafka::InvalidRequest, _)) if are_all => {
                    return None;
                }
                Err((code, why)) => (code.code(), Some(StrBytes::from_string(why.clone()))),
                Ok(_) => (0, None),
            };
            Some(
                PartitionResult::default()
                    .with_partition_id(*index)
                    .with_error_code(code)
                    .with_error_message(message),
            )
        });
        ReplicaElectionResult::default()
            .with_partition_result(results.collect())
            .with_topic(topic.topic.clone())
    });
    response.with_replica_election_results(topics.collect())
}

/// Refuses all elections. Version 0 has no error for the whole request.
fn denied(version: i16, code: Kafka, request: &ElectLeadersRequest) -> ElectLeadersResponse {
    let result = PartitionResult::default()
        .with_error_code(code.code())
        .with_error_message(authorized::message(code));
    let topics = request.topic_partitions.iter().flatten().map(|topic| {
        let results = topic
            .partitions
            .iter()
            .map(|index| result.clone().with_partition_id(*index));
        ReplicaElectionResult::default()
            .with_topic(topic.topic.clone())
            .with_partition_result(results.collect())
    });
    ElectLeadersResponse::default()
        .with_error_code(if version >= 1 { code.code() } else { 0 })
        .with_replica_election_results(topics.collect())
}

fn all_partitions(image: &Image) -> Vec<TopicPartitions> {
    let topics = image.topics.values().map(|topic| {
        let indexes = (0i32..).zip(&topic.partitions).map(|(index, _)| index);
        TopicPartitions::default()
            .with_topic(lookup::name(&topic.name))
            .with_partitions(indexes.collect())
    });
    topics.collect()
}

fn find<'a>(image: &'a Image, topic: &str, index: i32) -> Option<&'a PartitionState> {
    let topic = image.topics.get(topic)?;
    topic.partitions.get(usize::try_from(index).ok()?)
}

fn refused(code: Kafka) -> Refused {
    (code, code.to_string())
}

/// Returns the election that a partition needs. Source: Apache Kafka, `ReplicationControlManager.electLeader`.
fn decide(image: &Image, kind: i8, (name, index): (&str, i32)) -> Result<Election, Refused> {
    if ![PREFERRED, UNCLEAN].contains(&kind) {
        let why = format!("Unknown election type {kind}");
        return Err((Kafka::InvalidRequest, why));
    }
    let unknown = |why| Err((Kafka::UnknownTopicOrPartition, why));
    let Some(topic) = image.topics.get(name) else {
        return unknown(format!("No such topic as {name}"));
    };
    let Some(partition) = find(image, name, index) else {
        return unknown(format!("No such partition as {name}-{index}"));
    };
    let first = partition.replicas.first().copied();
    match first {
        _ if kind == UNCLEAN && partition.leader.is_some() => {
            Err(refused(Kafka::ElectionNotNeeded))
        }
        _ if kind == UNCLEAN => Err(refused(Kafka::EligibleLeadersNotAvailable)),
        Some(first) if first == partition.leader_id() => Err(refused(Kafka::ElectionNotNeeded)),
        Some(leader)
            if partition.is_intact(leader)
                && image.is_available(partition, leader)
                && !partition.lacks_ids_of_leader(leader) =>
        {
            Ok(Election {
                partition: (topic.id, index),
                leader_epoch: partition.leader_epoch,
                leader,
            })
        }
        _ => Err(refused(Kafka::PreferredLeaderNotAvailable)),
    }
}

/// Elects leaders. Those that could not be elected are found in the metadata afterwards.
async fn elect(broker: &Broker, elections: Vec<Election>) {
    if let Some(member) = broker.member.as_ref().filter(|_| !elections.is_empty())
        && let Err(why) = member.elect(elections).await
    {
        tracing::warn!(why, "leaders cannot be elected");
    }
}

impl super::ErrorCodes for ElectLeadersResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
