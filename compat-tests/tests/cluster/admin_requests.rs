//! Sends admin requests to a node of a cluster that does not know their topic yet.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{io::Write, net::TcpStream, time::Duration};

use anyhow::Context;
use bytes::{Bytes, BytesMut};
use compat_tests::{
    cluster::Broker,
    ctl,
    nodes::Nodes,
    tool,
    wire::{self, Reaction},
};
use kafka_protocol::{
    messages::{
        AlterPartitionReassignmentsRequest, BrokerId, CreatePartitionsRequest, CreateTopicsRequest,
        DeleteTopicsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest, ResponseHeader,
        TopicName,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        create_partitions_request::CreatePartitionsTopic,
        create_topics_request::CreatableTopic,
        elect_leaders_request::TopicPartitions,
        incremental_alter_configs_request::AlterConfigsResource,
    },
    protocol::{Decodable, HeaderVersion, Request, StrBytes},
};
use proto::admin::v1::{
    self as pb, schedule_service_client::ScheduleServiceClient,
    topic_service_client::TopicServiceClient,
};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's numbers of a resource type, and of `UNKNOWN_TOPIC_OR_PARTITION`.
const TOPIC: i8 = 2;
const UNKNOWN: i16 = 3;

/// Sends a request in its oldest version. Returns a function that waits for the response; `None` if none comes.
fn send<R: Request>(node: &Broker, request: &R) -> impl FnOnce() -> Option<R::Response> + use<R> {
    let version = R::VERSIONS.min;
    let mut body = BytesMut::new();
    if R::header_version(version) > 1 {
        // The header has no tagged fields.
        body.extend_from_slice(&[0]);
    }
    request.encode(&mut body, version).unwrap();
    let mut stream = TcpStream::connect(&node.kafka).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let frame = wire::frame(R::KEY, version, &body);
    stream.write_all(&frame).unwrap();
    move || {
        let Reaction::Answered(response) = wire::ask(&mut stream, &[]).unwrap() else {
            return None;
        };
        let mut response = Bytes::from(response);
        ResponseHeader::decode(&mut response, R::Response::header_version(version)).unwrap();
        Some(R::Response::decode(&mut response, version).unwrap())
    }
}

fn name(text: &str) -> TopicName {
    TopicName(StrBytes::from_string(text.to_owned()))
}

fn create(node: &Broker, names: &[TopicName]) {
    let topics = names.iter().map(|name| {
        CreatableTopic::default()
            .with_name(name.clone())
            .with_num_partitions(1)
            .with_replication_factor(1)
    });
    let request = CreateTopicsRequest::default().with_topics(topics.collect());
    let created = send(node, &request)().unwrap().topics;
    assert!(created.iter().all(|t| t.error_code == 0), "{created:?}");
}

fn deletion(topic: TopicName) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_topic_names(vec![topic])
}

/// The node is paused while the topics are created. It finds the requests and the new metadata at the same moment.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_knows_the_topics_that_another_has_just_created() {
    let mut cluster = Nodes::start(&[]).unwrap();
    let rows = ctl::rows(&cluster.brokers[0], &["cluster", "nodes"]).unwrap();
    let controller = rows.iter().position(|row| row["controller"] == true);
    cluster.brokers.swap(0, controller.unwrap());
    let (controller, behind) = (&cluster.brokers[0], &cluster.brokers[2]);
    let grpc = TopicServiceClient::connect(format!("http://{}", behind.grpc));
    let grpc = grpc.await.unwrap();
    let schedule = ScheduleServiceClient::connect(format!("http://{}", behind.grpc));
    let schedule = schedule.await.unwrap();
    for round in 0..3 {
        let names = ["altered", "grown", "moved", "deleted", "described"];
        let names = names.map(|what| name(&format!("{what}-{round}")));
        behind.signal("-STOP").unwrap();
        create(controller, &names);
        let [altered, grown, moved, deleted, described] = names;

        let topic = TopicPartitions::default()
            .with_topic(described.clone())
            .with_partitions(vec![0]);
        let request = ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic]));
        let elected = send(behind, &request);
        let (mut schedule, topic) = (schedule.clone(), described.0.to_string());
        let request = pb::GetScheduleStatsRequest {
            topic,
            ..Default::default()
        };
        let counted = tokio::spawn(async move { schedule.get_schedule_stats(request).await });
        let (mut grpc, topic) = (grpc.clone(), described.0.to_string());
        let described = async move { grpc.get_topic(pb::GetTopicRequest { topic }).await };
        let described = tokio::spawn(described);
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC)
            .with_resource_name(altered.0);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let altered = send(behind, &request);
        let topic = CreatePartitionsTopic::default()
            .with_name(grown)
            .with_count(2)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
        let grown = send(behind, &request);
        let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(2)]));
        let topic = ReassignableTopic::default()
            .with_name(moved)
            .with_partitions(vec![partition]);
        let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
        let moved = send(behind, &request);
        let deleted = send(behind, &deletion(deleted));
        behind.signal("-CONT").unwrap();

        let codes = [
            altered().unwrap().responses[0].error_code,
            grown().unwrap().results[0].error_code,
            moved().unwrap().responses[0].partitions[0].error_code,
            deleted().unwrap().responses[0].error_code,
        ];
        assert_eq!(codes, [0; 4], "{}", cluster.logs());
        described.await.unwrap().unwrap();
        let elected = elected().unwrap().replica_election_results;
        assert_ne!(elected[0].partition_result[0].error_code, UNKNOWN);
        // The leader may still be opening the partition.
        if let Err(status) = counted.await.unwrap() {
            assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
        }
    }

    // A request about a topic that does not exist gets its response, also without a controller.
    let delete = || send(behind, &deletion(name("none")))().context("no response");
    assert_eq!(delete().unwrap().responses[0].error_code, UNKNOWN);
    for node in &cluster.brokers[..2] {
        node.signal("-STOP").unwrap();
    }
    // The node disconnects its clients once, when it finds that it is cut off.
    let refused = tool::eventually(TIMEOUT, delete).await.unwrap();
    assert_eq!(refused.responses[0].error_code, UNKNOWN);
}
