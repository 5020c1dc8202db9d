//! DescribeTopicPartitions (key 75): version 0 (KIP-966). A response has at most `max.request.partition.size.limit` partitions, and a
//! cursor for the rest.

use std::collections::BTreeSet;

use common::units::NodeId;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName,
        describe_topic_partitions_response::{
            Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
    },
    protocol::StrBytes,
};
use metadata::{Image, Topic};
use security::acl::{Operation, Resource};

use super::{authorized, topic_name};
use crate::broker_id::broker_id;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = broker.metadata.image();
    // Topics are sorted by name, as in Kafka. No names mean all topics.
    let names: BTreeSet<String> = if request.topics.is_empty() {
        image
            .topics
            .keys()
            .filter(|name| caller.sees_topic(name))
            .cloned()
            .collect()
    } else {
        request
            .topics
            .iter()
            .map(|t| t.name.0.to_string())
            .collect()
    };
    let from = request
        .cursor
        .as_ref()
        .map(|c| (c.topic_name.0.to_string(), c.partition_index));
    if let Some(cursor) = &request.cursor {
        // If the cursor's topic was deleted, a list of all topics continues with the next one.
        let is_known = request.topics.is_empty() || names.contains(cursor.topic_name.0.as_str());
        if !is_known || cursor.partition_index < 0 {
            return refused(request);
        }
    }
    let is_ahead = |name: &String| from.as_ref().is_none_or(|(at, _)| name >= at);
    let is_allowed = |name: &String| {
        caller
            .check(Operation::Describe, Resource::topic(name))
            .is_ok()
    };
    let (names, denied): (Vec<_>, Vec<_>) =
        names.into_iter().filter(is_ahead).partition(is_allowed);
    let limit = usize::try_from(request.response_partition_limit)
        .unwrap_or(0)
        .max(1);
    let mut left = limit.min(broker.config.get().max_request_partition_size_limit);
    let mut topics = Vec::new();
    let mut next_cursor = None;
    for name in names {
        let first = match &from {
            Some((at, index)) if name == *at => *index,
            _ => 0,
        };
        if left == 0 {
            next_cursor = Some(cursor(&name, first));
            break;
        }
        let operations = authorized::operations(caller, Resource::topic(&name), true);
        let Some(topic) = image.topics.get(&name) else {
            topics.push(unknown(name).with_topic_authorized_operations(operations));
            continue;
        };
        let described = describe(&image, topic, first, left);
        let count = described.partitions.len();
        left -= count;
        let next = usize::try_from(first).unwrap_or(0) + count;
        topics.push(described.with_topic_authorized_operations(operations));
        if next < topic.partitions.len() {
            next_cursor = Some(cursor(&name, i32::try_from(next).unwrap_or(i32::MAX)));
            break;
        }
    }
    topics.extend(
        denied
            .into_iter()
            .map(|name| unknown(name).with_error_code(Kafka::TopicAuthorizationFailed.code())),
    );
    DescribeTopicPartitionsResponse::default()
        .with_topics(topics)
        .with_next_cursor(next_cursor)
}

/// Refuses a cursor that points to no requested topic. The error is set on the topics that the request names, as in Kafka.
fn refused(request: &DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let topics = request.topics.iter().map(|topic| {
        DescribeTopicPartitionsResponseTopic::default()
            .with_error_code(Kafka::InvalidRequest.code())
            .with_name(Some(topic.name.clone()))
            .with_topic_authorized_operations(authorized::NOT_ASKED)
    });
    DescribeTopicPartitionsResponse::default().with_topics(topics.collect())
}

fn cursor(name: &str, partition: i32) -> Cursor {
    Cursor::default()
        .with_topic_name(topic_name(name))
        .with_partition_index(partition)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

fn unknown(name: String) -> DescribeTopicPartitionsResponseTopic {
    let code = match topic_name::refuse(&name) {
        Some(_) => Kafka::InvalidTopicException,
        None => Kafka::UnknownTopicOrPartition,
    };
    DescribeTopicPartitionsResponseTopic::default()
        .with_error_code(code.code())
        .with_name(Some(TopicName(StrBytes::from_string(name))))
}

fn describe(
    image: &Image,
    topic: &Topic,
    first: i32,
    max: usize,
) -> DescribeTopicPartitionsResponseTopic {
    let skip = usize::try_from(first).unwrap_or(0);
    let partitions = (0i32..)
        .zip(&topic.partitions)
        .skip(skip)
        .take(max)
        .map(|(index, p)| {
            let is_available = |id: &NodeId| image.is_available(p, *id);
            let in_sync = p.isr.iter().copied().filter(is_available);
            let in_sync = in_sync.filter(|node| !p.is_catching_up(*node));
            let offline = p.replicas.iter().copied().filter(|id| !is_available(id));
            DescribeTopicPartitionsResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(broker_id(p.leader_id()))
                .with_leader_epoch(p.leader_epoch)
                .with_replica_nodes(p.replicas.iter().copied().map(broker_id).collect())
                .with_isr_nodes(in_sync.map(broker_id).collect())
                .with_offline_replicas(offline.map(broker_id).collect())
                .with_eligible_leader_replicas(Some(Vec::new()))
                .with_last_known_elr(Some(Vec::new()))
        });
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(topic_name(&topic.name)))
        .with_topic_id(topic.id)
        .with_is_internal(topic.internal)
        .with_partitions(partitions.collect())
}

impl super::ErrorCodes for DescribeTopicPartitionsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        self.topics.iter().map(|r| r.error_code)
    }
}
