//! Checks the order in which a share session gets records, and its limits.

use std::net::TcpStream;

use compat_tests::wire;
use kafka_compat::protocol::messages::{
    alter_share_group_offsets_request::{
        AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    },
    share_fetch_request as request,
};

use super::*;

const UNKNOWN_PARTITION: i16 = 3;
const INVALID_REQUEST: i16 = 42;
const SETTINGS: &[&str] = &["share.coordinator.state.topic.num.partitions=1"];

/// A member that fetches from partition 0 of some topics.
struct Worker {
    stream: TcpStream,
    next: ShareFetchRequest,
}

impl Worker {
    fn new(broker: &Broker, topics: &[uuid::Uuid]) -> Self {
        let topics = topics.iter().map(|id| {
            request::FetchTopic::default()
                .with_topic_id(*id)
                .with_partitions(vec![request::FetchPartition::default()])
        });
        Self {
            stream: TcpStream::connect(&broker.kafka).unwrap(),
            next: ShareFetchRequest::default()
                .with_group_id(Some(group()))
                .with_member_id(Some(StrBytes::from_static_str("m")))
                .with_max_wait_ms(200)
                .with_topics(topics.collect()),
        }
    }

    fn fetch(&mut self, max_records: i32) -> ShareFetchResponse {
        self.next.max_records = max_records;
        let sent = frame(ApiKey::ShareFetch, 1, &self.next);
        let Reaction::Answered(response) = wire::ask(&mut self.stream, &sent).unwrap() else {
            panic!("ShareFetch gets no response");
        };
        self.next.share_session_epoch += 1;
        decoded(ApiKey::ShareFetch, 1, response)
    }

    /// Fetches one batch, and returns its topic.
    fn take(&mut self) -> Option<uuid::Uuid> {
        let mut topics = self.fetch(1).responses.into_iter();
        let found = topics.find(|topic| {
            topic
                .partitions
                .iter()
                .any(|partition| !partition.acquired_records.is_empty())
        });
        found.map(|topic| topic.topic_id)
    }
}

/// Creates a topic in which the group begins at offset 0, and returns its id.
async fn queue(broker: &Broker, name: &'static str) -> uuid::Uuid {
    client::create_topic(&broker.kafka, name, &[])
        .await
        .unwrap();
    let find = FindCoordinatorRequest::default().with_key(group().0);
    let _: FindCoordinatorResponse = ask(broker, ApiKey::FindCoordinator, 3, &find);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(StrBytes::from_static_str(name).into())
        .with_partitions(vec![AlterShareGroupOffsetsRequestPartition::default()]);
    let body = AlterShareGroupOffsetsRequest::default()
        .with_group_id(group())
        .with_topics(vec![topic]);
    let altered: AlterShareGroupOffsetsResponse =
        ask(broker, ApiKey::AlterShareGroupOffsets, 0, &body);
    altered.responses.first().unwrap().topic_id
}

#[tokio::test]
async fn partitions_take_turns_if_every_second_request_fetches() {
    let broker = Broker::start(SETTINGS).unwrap();
    let topics = [queue(&broker, "a").await, queue(&broker, "b").await];
    let mut worker = Worker::new(&broker, &topics);
    // A delivery proves that the partition is loaded.
    for name in ["a", "b"] {
        client::warm_up(&broker.kafka, name).unwrap();
        (0..100).find_map(|_| worker.take()).unwrap();
    }
    for name in ["a", "a", "b", "b"] {
        client::warm_up(&broker.kafka, name).unwrap();
    }
    let first = worker.take().unwrap();
    worker.fetch(0);
    assert_ne!(worker.take().unwrap(), first);
}

#[tokio::test]
async fn a_request_acknowledges_a_partition_only_once() {
    let broker = Broker::start(SETTINGS).unwrap();
    let topic = queue(&broker, TOPIC).await;
    let mut worker = Worker::new(&broker, &[topic, topic]);
    assert_eq!(worker.fetch(0).error_code, 0);
    for named in &mut worker.next.topics {
        let accept = request::AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
        named
            .partitions
            .first_mut()
            .unwrap()
            .acknowledgement_batches = vec![accept];
    }
    assert_eq!(worker.fetch(0).error_code, INVALID_REQUEST);
}

#[tokio::test]
async fn a_fetch_fails_before_any_group_has_an_assignment() {
    let broker = Broker::start(SETTINGS).unwrap();
    client::create_topic(&broker.kafka, TOPIC, &[])
        .await
        .unwrap();
    let (_, topic) = of_metadata(&broker);
    let response = Worker::new(&broker, &[topic]).fetch(1);
    let partitions = &response.responses.first().unwrap().partitions;
    assert_eq!(partitions.first().unwrap().error_code, UNKNOWN_PARTITION);
}
