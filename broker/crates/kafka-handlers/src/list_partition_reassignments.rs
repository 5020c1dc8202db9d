//! ListPartitionReassignments (key 46): version 0 (KIP-455). On a node that runs alone, nothing moves.

use common::units::NodeId;
use data_plane::{Broker, api::lookup, auth::Caller};
use kafka_compat::protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    list_partition_reassignments_response::{
        OngoingPartitionReassignment, OngoingTopicReassignment,
    },
};
use metadata::{PartitionState, Topic};
use security::acl::{Operation, Resource};

use super::authorized;
use crate::broker_id::broker_id;

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: &ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if let Err(code) = caller.check(Operation::Describe, Resource::CLUSTER) {
        let topics = request.topics.iter().flatten().map(|topic| {
            let partitions = topic
                .partition_indexes
                .iter()
                .map(|index| OngoingPartitionReassignment::default().with_partition_index(*index));
            OngoingTopicReassignment::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
        return ListPartitionReassignmentsResponse::default()
            .with_error_code(code.code())
            .with_error_message(authorized::message(code))
            .with_topics(topics.collect());
    }
    let image = broker.metadata.image();
    let is_wanted = |topic: &Topic, index: i32| {
        request.topics.as_ref().is_none_or(|topics| {
            let mut topics = topics.iter();
            topics.any(|t| t.name.0.as_str() == topic.name && t.partition_indexes.contains(&index))
        })
    };
    let topics = image.topics.values().filter_map(|topic| {
        let partitions = (0i32..).zip(&topic.partitions);
        let moving = partitions.filter(|(index, _)| is_wanted(topic, *index));
        let moving: Vec<_> = moving
            .filter_map(|(index, state)| describe(index, state))
            .collect();
        (!moving.is_empty()).then(|| {
            OngoingTopicReassignment::default()
                .with_name(lookup::name(&topic.name))
                .with_partitions(moving)
        })
    });
    ListPartitionReassignmentsResponse::default()
        .with_error_message(None)
        .with_topics(topics.collect())
}

fn describe(index: i32, state: &PartitionState) -> Option<OngoingPartitionReassignment> {
    let metadata::Reassignment { from, to } = state.reassignment.as_ref()?;
    let without = |all: &[NodeId], others: &[NodeId]| {
        let rest = all.iter().filter(|id| !others.contains(id));
        rest.copied().map(broker_id).collect()
    };
    Some(
        OngoingPartitionReassignment::default()
            .with_partition_index(index)
            .with_replicas(state.replicas.iter().copied().map(broker_id).collect())
            .with_adding_replicas(without(to, from))
            // A cancelled reassignment goes back to the replicas before, and removes those that were added.
            .with_removing_replicas(without(&state.replicas, to)),
    )
}

impl super::ErrorCodes for ListPartitionReassignmentsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
