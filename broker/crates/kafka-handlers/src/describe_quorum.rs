//! DescribeQuorum (key 55): versions 0 to 2 (KIP-595, KIP-836, KIP-853). Returns leader, end and voters of the metadata log.

use data_plane::{Broker, api::error_code::Kafka, auth::Caller};
use kafka_compat::protocol::{
    messages::{
        DescribeQuorumRequest, DescribeQuorumResponse,
        describe_quorum_response::{Listener, Node, PartitionData, ReplicaState, TopicData},
    },
    protocol::StrBytes,
};
use metadata::QuorumReplica;
use security::acl::{Operation, Resource};
use uuid::Uuid;

use super::{authorized, auto_create::METADATA_TOPIC};
use crate::broker_id::broker_id;

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: DescribeQuorumRequest,
) -> DescribeQuorumResponse {
    if let Err(code) = caller.check(Operation::Describe, Resource::CLUSTER) {
        let message = if version >= 2 {
            authorized::message(code)
        } else {
            Some(StrBytes::default())
        };
        return DescribeQuorumResponse::default()
            .with_error_code(code.code())
            .with_error_message(message);
    }
    let response = DescribeQuorumResponse::default();
    let is_metadata = match request.topics.as_slice() {
        [topic] => {
            let only_0 = matches!(topic.partitions.as_slice(), [p] if p.partition_index == 0);
            topic.topic_name.0.as_str() == METADATA_TOPIC && only_0
        }
        _ => false,
    };
    if !is_metadata {
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|p| {
                PartitionData::default()
                    .with_partition_index(p.partition_index)
                    .with_error_code(Kafka::UnknownTopicOrPartition.code())
            });
            TopicData::default()
                .with_partitions(partitions.collect())
                .with_topic_name(topic.topic_name)
        });
        return response.with_topics(topics.collect());
    }
    let known = match &broker.member {
        Some(member) => member.quorum().await,
        None => None,
    };
    let (quorum, replicas) =
        known.unwrap_or_else(|| (broker.metadata.quorum(), broker.metadata.quorum_replicas()));
    let now = broker.clock.wall().0;
    let state = |replica: &QuorumReplica| {
        let responded = replica.responded_ms_ago.filter(|_| version >= 1);
        let responded = responded.map_or(-1, |ago| now - ago);
        ReplicaState::default()
            .with_replica_id(broker_id(replica.node))
            .with_log_end_offset(replica.log_end)
            .with_last_fetch_timestamp(responded)
            .with_last_caught_up_timestamp(responded)
            .with_replica_directory_id(Uuid::nil())
    };
    let (voters, observers): (Vec<_>, Vec<_>) = replicas.iter().partition(|r| r.is_voter);
    let partition = PartitionData::default()
        .with_leader_id(broker_id(quorum.leader))
        .with_leader_epoch(quorum.term)
        .with_high_watermark(quorum.applied)
        .with_current_voters(voters.into_iter().map(state).collect())
        .with_observers(observers.into_iter().map(state).collect());
    let topic = TopicData::default()
        .with_topic_name(data_plane::api::lookup::name(METADATA_TOPIC))
        .with_partitions(vec![partition]);
    let response = response.with_topics(vec![topic]);
    if version < 2 {
        return response;
    }
    let image = broker.metadata.image();
    let nodes = image.brokers.iter().map(|(id, b)| {
        let listener = Listener::default()
            .with_name(StrBytes::from_static_str("CONTROLLER"))
            .with_host(StrBytes::from_string(b.host.clone()))
            .with_port(b.port);
        Node::default()
            .with_node_id(broker_id(*id))
            .with_listeners(vec![listener])
    });
    response.with_nodes(nodes.collect())
}

impl super::ErrorCodes for DescribeQuorumResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        std::iter::once(self.error_code)
    }
}
