//! ShareGroupHeartbeat (key 76): version 1 (KIP-932). A member joins, stays or leaves, and gets its assignment.

use std::sync::Arc;

use common::units::PartitionKey;
use coordinators::group::{Refused, ShareHeartbeat};
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
        share_group_heartbeat_response::{Assignment, TopicPartitions},
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

use super::internal_topics;

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    heartbeat(&broker, &caller, request)
        .await
        .unwrap_or_else(|refused| {
            ShareGroupHeartbeatResponse::default()
                .with_error_code(refused.code.code())
                .with_error_message(refused.why.map(StrBytes::from_string))
        })
}

async fn heartbeat(
    broker: &Broker,
    caller: &Caller,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, Refused> {
    caller.check(Operation::Read, Resource::group(&request.group_id))?;
    let names = request.subscribed_topic_names;
    for name in names.iter().flatten() {
        caller.check(Operation::Describe, Resource::topic(name))?;
    }
    internal_topics::ensure_share_state(broker).await?;
    let heartbeat = ShareHeartbeat {
        group: request.group_id.to_string(),
        member: request.member_id.to_string(),
        epoch: request.member_epoch,
        rack: request.rack_id.map(|rack| rack.to_string()),
        topics: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
        client_id: caller.client_id().into_owned(),
        client_host: caller.host(),
    };
    let response = broker.groups.share_heartbeat(&heartbeat).await?;
    let mut keys = Vec::new();
    let assignment = response.assignment.map(|topics| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            keys.extend(
                partitions
                    .iter()
                    .map(|&index| PartitionKey { topic, index }),
            );
            TopicPartitions::default()
                .with_topic_id(topic)
                .with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    // After an error the member keeps its earlier epoch, so its next heartbeat gets the assignment again.
    if !keys.is_empty() {
        broker
            .share_state()
            .initialize(&heartbeat.group, keys)
            .await?;
    }
    Ok(ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(request.member_id))
        .with_member_epoch(response.epoch)
        .with_heartbeat_interval_ms(response.interval_ms)
        .with_assignment(assignment))
}

impl super::ErrorCodes for ShareGroupHeartbeatResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
