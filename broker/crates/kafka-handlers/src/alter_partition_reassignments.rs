//! AlterPartitionReassignments (key 45): versions 0 and 1 (KIP-455). Moves partitions to other brokers of a cluster, also to more of them. On a node that runs
//! alone, only the present assignment is accepted, and nothing changes.

use std::sync::Arc;

use common::units::NodeId;
use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use diagnostics::{
    fewer_replicas,
    report::{self, Reports},
};
use kafka_compat::protocol::{
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
        alter_partition_reassignments_request::ReassignablePartition,
        alter_partition_reassignments_response::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        },
    },
    protocol::StrBytes,
};
use metadata::{Image, Topic};
use security::acl::{Operation, Resource};

use super::{authorized, auto_create::refuse_replicas};

pub(super) async fn handle(
    broker: &Arc<Broker>,
    caller: &Caller,
    version: i16,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let is_known = |image: &Image| has_partitions(image, &request);
    broker.catch_up_unless(is_known).await;
    let image = broker.metadata.image();
    let denied = caller.check(Operation::Alter, Resource::CLUSTER).err();
    let message = denied
        .and_then(authorized::message)
        .or_else(|| request.topics.is_empty().then(StrBytes::default));
    let reports = if denied.is_none() && broker.member.is_some() {
        report::of_live_nodes(broker, &image).await
    } else {
        Reports::new()
    };
    let mut moves = Vec::new();
    let mut check = |topic: Option<&Topic>, asked: &ReassignablePartition| {
        if let Some(code) = denied {
            return Err((code, Some(authorized::refused(code).1)));
        }
        if broker.member.is_none() {
            return check_alone(broker, topic, asked);
        }
        let to = check(
            &image,
            &reports,
            topic,
            asked,
            request.allow_replication_factor_change,
        )?;
        if let Some(topic) = topic {
            moves.push(((topic.id, asked.partition_index), to));
        }
        Ok(())
    };
    let responses = request.topics.into_iter().map(|asked| {
        let topic = image.topics.get(asked.name.0.as_str());
        let partitions = asked.partitions.iter().map(|p| {
            let answer =
                ReassignablePartitionResponse::default().with_partition_index(p.partition_index);
            match check(topic.map(|t| &**t), p) {
                Ok(()) => answer.with_error_message(None),
                Err((code, why)) => answer
                    .with_error_code(code.code())
                    .with_error_message(why.map(StrBytes::from_string)),
            }
        });
        ReassignableTopicResponse::default()
            .with_partitions(partitions.collect())
            .with_name(asked.name)
    });
    let responses = responses.collect();
    let mut response = AlterPartitionReassignmentsResponse::default()
        .with_error_code(denied.map_or(0, |code| code.code()))
        .with_error_message(message)
        .with_responses(responses);
    if let Some(member) = broker.member.as_ref().filter(|_| !moves.is_empty())
        && let Err(why) = member.reassign(moves).await
    {
        response.error_code = Kafka::NotController.code();
        response.error_message = Some(StrBytes::from_string(why));
    }
    if version < 1 {
        return response;
    }
    response.with_allow_replication_factor_change(request.allow_replication_factor_change)
}

/// Returns whether the image has all partitions of a request, and the moves that it cancels.
fn has_partitions(image: &Image, request: &AlterPartitionReassignmentsRequest) -> bool {
    request.topics.iter().all(|asked| {
        let topic = image.topics.get(asked.name.0.as_str());
        asked.partitions.iter().all(|asked| {
            let state = topic.and_then(|topic| image.partition((topic.id, asked.partition_index)));
            state.is_some_and(|state| asked.replicas.is_some() || state.reassignment.is_some())
        })
    })
}

/// Why a partition is not moved.
type Refused = (Kafka, Option<String>);

fn unknown() -> Refused {
    let why = "This server does not host this topic-partition.";
    (Kafka::UnknownTopicOrPartition, Some(why.to_owned()))
}

/// Checks a move in a cluster. Returns the new brokers; `None` to cancel the move under way.
fn check(
    image: &Image,
    reports: &Reports,
    topic: Option<&Topic>,
    asked: &ReassignablePartition,
    may_change_factor: bool,
) -> Result<Option<Vec<NodeId>>, Refused> {
    let index = usize::try_from(asked.partition_index).ok();
    let partition = topic.and_then(|t| t.partitions.get(index?));
    let partition = partition.ok_or_else(unknown)?;
    let check_kept = |to: Option<&[NodeId]>| {
        let refusal = topic
            .and_then(|t| fewer_replicas::refusal(image, reports, (t, asked.partition_index), to));
        refusal.map_or(Ok(()), |why| {
            Err((Kafka::InvalidReplicaAssignment, Some(why)))
        })
    };
    let Some(replicas) = &asked.replicas else {
        if partition.reassignment.is_none() {
            return Err((Kafka::NoReassignmentInProgress, None));
        }
        return check_kept(None).map(|()| None);
    };
    let replicas: Vec<NodeId> = replicas.iter().map(|id| NodeId(id.0)).collect();
    let before = partition.reassignment.as_ref();
    let before = before.map_or(&partition.replicas, |moved| &moved.to).len();
    if let Some(why) = refuse_replicas(image, &replicas, replicas.len()) {
        return Err((Kafka::InvalidReplicaAssignment, Some(why)));
    }
    if !may_change_factor && replicas.len() != before {
        let why = format!(
            "The replication factor is changed from {before} to {}",
            replicas.len()
        );
        return Err((Kafka::InvalidReplicationFactor, Some(why)));
    }
    check_kept(Some(&replicas))?;
    Ok(Some(replicas))
}

/// Checks the request to a node that runs alone.
fn check_alone(
    broker: &Broker,
    topic: Option<&Topic>,
    asked: &ReassignablePartition,
) -> Result<(), Refused> {
    let index = usize::try_from(asked.partition_index).ok();
    let partition = topic.and_then(|t| t.partitions.get(index?));
    let partition = partition.ok_or_else(unknown)?;
    let Some(replicas) = &asked.replicas else {
        return Err((Kafka::NoReassignmentInProgress, None));
    };
    let invalid = |why: String| Err((Kafka::InvalidReplicaAssignment, Some(why)));
    if replicas.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".into());
    }
    let other = replicas.iter().find(|b| b.0 != broker.node_id.0);
    if let Some(other) = other {
        return invalid(format!(
            "The manual partition assignment includes broker {}, but no such broker is registered.",
            other.0
        ));
    }
    if replicas.len() != partition.replicas.len() {
        return invalid(format!(
            "The manual partition assignment includes the broker {} more than once.",
            broker.node_id
        ));
    }
    Ok(())
}

impl super::ErrorCodes for AlterPartitionReassignmentsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.responses.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
