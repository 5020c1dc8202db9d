//! ConsumerGroupHeartbeat (key 68): versions 0 and 1 (KIP-848). A member joins, stays or leaves, and gets its assignment.
//!
//! From v1 on clients create their own member ids (KIP-1082) and can subscribe with a regular expression.

use std::sync::Arc;

use coordinators::group::{self, ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, Refused};
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        consumer_group_heartbeat_response::{Assignment, TopicPartitions},
    },
    protocol::StrBytes,
};
use security::acl::{Operation, Resource};

pub(super) async fn handle(
    broker: Arc<Broker>,
    caller: Caller,
    version: i16,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    match heartbeat(&broker, version, &caller, &request).await {
        Ok(answer) => to_response(answer),
        Err(Refused { code, why }) => ConsumerGroupHeartbeatResponse::default()
            .with_error_code(code.code())
            .with_error_message(why.map(StrBytes::from_string)),
    }
}

async fn heartbeat(
    broker: &Broker,
    version: i16,
    caller: &Caller,
    request: &ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerHeartbeatResponse, Refused> {
    caller.check(Operation::Read, Resource::group(&request.group_id))?;
    for name in request.subscribed_topic_names.iter().flatten() {
        caller.check(Operation::Describe, Resource::topic(name))?;
    }
    let text = |text: &Option<StrBytes>| text.as_ref().map(ToString::to_string);
    let names = request.subscribed_topic_names.as_ref();
    let owned = request.topic_partitions.as_ref();
    let asked = ConsumerHeartbeatRequest {
        group: request.group_id.to_string(),
        member: request.member_id.to_string(),
        epoch: request.member_epoch,
        instance: text(&request.instance_id),
        rack: text(&request.rack_id),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        names: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
        regex: text(&request.subscribed_topic_regex),
        assignor: text(&request.server_assignor),
        owned: owned.map(|owned| {
            let topics = owned.iter();
            topics
                .map(|topic| (topic.topic_id, topic.partitions.clone()))
                .collect()
        }),
        client_host: caller.host(),
        client_id: caller.client_id().into_owned(),
    };
    group::validate(&asked, version, &broker.config.get().groups.consumer)?;
    broker.groups.consumer_heartbeat(asked, caller).await
}

fn to_response(answer: ConsumerHeartbeatResponse) -> ConsumerGroupHeartbeatResponse {
    let assignment = answer.assignment.map(|topics| {
        let topics = topics.into_iter().map(|(topic, partitions)| {
            TopicPartitions::default()
                .with_topic_id(topic)
                .with_partitions(partitions)
        });
        Assignment::default().with_topic_partitions(topics.collect())
    });
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(StrBytes::from_string(answer.member)))
        .with_member_epoch(answer.epoch)
        .with_heartbeat_interval_ms(answer.interval_ms)
        .with_assignment(assignment)
}

impl super::ErrorCodes for ConsumerGroupHeartbeatResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
