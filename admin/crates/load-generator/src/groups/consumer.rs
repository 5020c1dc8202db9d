//! A member of a group with the consumer protocol (KIP-848). It sends heartbeats, whose responses contain the assignment.

use std::collections::BTreeSet;

use admin_client::{
    endpoint::Endpoint,
    wire::{self, Cluster, Code, Connection},
};
use anyhow::Context;
use kafka_protocol::{
    error::ResponseError as Kafka,
    messages::{
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        consumer_group_heartbeat_request::TopicPartitions,
    },
};
use tokio::time::sleep;

use super::join::{Group, MemberView};

const REBALANCE_MS: i32 = 60_000;
const LEAVES: i32 = -1;

/// Returns the topic id, which assignments use instead of the name.
pub(super) async fn topic_id(bootstrap: &Endpoint, topic: &str) -> anyhow::Result<uuid::Uuid> {
    let mut cluster = Cluster::connect(bootstrap).await?;
    let topics = BTreeSet::from([topic.to_owned()]);
    let found = cluster.topics(&topics).await?.remove(topic);
    found
        .map(|found| found.id)
        .with_context(|| format!("there is no topic {topic}"))
}

/// Sends heartbeats until the group is stable, then leaves.
pub(super) async fn member(
    mut connection: Connection,
    group: Group,
    (number, topic_id): (u32, uuid::Uuid),
) -> anyhow::Result<()> {
    // Members of this protocol choose their own ids.
    let id = wire::text(&uuid::Uuid::new_v4().to_string());
    let base = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(wire::group(&group.id))
        .with_member_id(id);
    let first = base
        .clone()
        .with_rebalance_timeout_ms(REBALANCE_MS)
        .with_subscribed_topic_names(Some(vec![wire::topic(&group.topic)]))
        .with_topic_partitions(Some(Vec::new()));
    let mut stable = group.board.stable();
    let mut answer = beat(&mut connection, &first).await?;
    loop {
        let mut next = base
            .clone()
            .with_member_epoch(answer.member_epoch)
            .with_rebalance_timeout_ms(-1);
        if let Some(assignment) = &answer.assignment {
            let topics = assignment.topic_partitions.iter();
            let assigned: Vec<i32> = topics.flat_map(|topic| topic.partitions.clone()).collect();
            let view = MemberView {
                generation: None,
                assigned: assigned.clone(),
            };
            group.board.tell(number, Some(view));
            // Gives up revoked partitions immediately, because the member reads no records.
            let owned = TopicPartitions::default()
                .with_topic_id(topic_id)
                .with_partitions(assigned.clone());
            let owned = if assigned.is_empty() {
                Vec::new()
            } else {
                vec![owned]
            };
            next.topic_partitions = Some(owned);
        } else {
            tokio::select! {
                biased;
                _ = stable.wait_for(|stable| *stable) => break,
                () = sleep(group.heartbeat) => {}
            }
        }
        if *stable.borrow() {
            break;
        }
        answer = beat(&mut connection, &next).await?;
    }
    let leaving = base.with_member_epoch(LEAVES).with_rebalance_timeout_ms(-1);
    connection.ask(&leaving).await?;
    Ok(())
}

async fn beat(
    connection: &mut Connection,
    request: &ConsumerGroupHeartbeatRequest,
) -> anyhow::Result<ConsumerGroupHeartbeatResponse> {
    loop {
        let answer = connection.ask(request).await?;
        match Code(answer.error_code).error() {
            None => return Ok(answer),
            Some(Kafka::CoordinatorLoadInProgress) => sleep(super::join::AGAIN_AFTER).await,
            Some(_) => anyhow::bail!(
                "the coordinator refused a heartbeat: {} {}",
                Code(answer.error_code),
                answer.error_message.unwrap_or_default()
            ),
        }
    }
}
