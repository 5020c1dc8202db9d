//! DescribeProducers (key 61): version 0 (KIP-664). Returns the producers that a partition's log remembers, and where their open
//! transactions begin.

use std::collections::HashSet;

use data_plane::{
    Broker,
    api::{error_code::Kafka, lookup},
    auth::Caller,
};
use kafka_compat::protocol::{
    messages::{
        DescribeProducersRequest, DescribeProducersResponse, ProducerId,
        describe_producers_response::{PartitionResponse, ProducerState, TopicResponse},
    },
    protocol::StrBytes,
};
use metadata::Image;
use security::acl::Operation;

use super::{authorized, topic_name};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = broker.metadata.image();
    let mut seen = HashSet::new();
    let topics = request.topics.into_iter().map(|asked| {
        // A partition may have many producers, so it is described only once.
        let indexes = asked.partition_indexes.iter();
        let indexes = indexes.filter(|index| seen.insert((asked.name.clone(), **index)));
        let partitions = indexes.map(|index| {
            let answer = PartitionResponse::default()
                .with_partition_index(*index)
                .with_error_message(None);
            match producers(broker, caller, asked.name.0.as_str(), *index) {
                Ok(producers) => answer.with_active_producers(producers),
                Err(code) => answer.with_error_code(code.code()).with_error_message(
                    has_message(code, &image, asked.name.0.as_str())
                        .then(|| StrBytes::from_string(authorized::refused(code).1)),
                ),
            }
        });
        let partitions = partitions.collect();
        TopicResponse::default()
            .with_partitions(partitions)
            .with_name(asked.name)
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

/// Returns whether Kafka sends a message with the error: for topics it does, for partitions it does not.
fn has_message(code: Kafka, image: &Image, name: &str) -> bool {
    [
        Kafka::InvalidTopicException,
        Kafka::TopicAuthorizationFailed,
    ]
    .contains(&code)
        || !image.topics.contains_key(name)
}

fn producers(
    broker: &Broker,
    caller: &Caller,
    name: &str,
    index: i32,
) -> Result<Vec<ProducerState>, Kafka> {
    if topic_name::refuse(name).is_some() {
        return Err(Kafka::InvalidTopicException);
    }
    let image = broker.metadata.image();
    let topic = lookup::topic_by_name(&image, (caller, Operation::Read), name)?;
    let producers = lookup::replica_log(broker, topic, index)?
        .producers()
        .into_iter();
    let states = producers.map(|p| {
        ProducerState::default()
            .with_producer_id(ProducerId(p.id))
            .with_producer_epoch(p.epoch.into())
            .with_last_sequence(p.last_sequence)
            .with_last_timestamp(p.last_timestamp)
            .with_coordinator_epoch(p.coordinator_epoch)
            .with_current_txn_start_offset(p.transaction_start.map_or(-1, |start| start.0))
    });
    Ok(states.collect())
}

impl super::ErrorCodes for DescribeProducersResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
