//! Checks responses to requests that no client library sends in this order, at this time or this often.
#![expect(
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{fs, net::TcpStream, thread, time::Duration};

use compat_tests::{
    client,
    cluster::Broker,
    wire::{self, Reaction},
};
use kafka_compat::protocol::{
    messages::{
        alter_configs_request::{AlterConfigsResource, AlterableConfig},
        create_partitions_request::CreatePartitionsTopic,
        describe_configs_request::DescribeConfigsResource,
        describe_configs_response::DescribeConfigsResult,
        describe_topic_partitions_request::Cursor,
        *,
    },
    protocol::StrBytes,
};

use super::{ask, decoded, frame, group, name};

const NOT_COORDINATOR: i16 = 16;
const INVALID_TOPIC: i16 = 17;
const INVALID_PARTITIONS: i16 = 37;
const TOPIC_RESOURCE: i8 = 2;
const BROKER: i8 = 4;

fn topic(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// Sends bytes, and returns the next response on the connection.
fn next(stream: &mut TcpStream, send: &[u8]) -> Vec<u8> {
    match wire::ask(stream, send).unwrap() {
        Reaction::Answered(answer) => answer,
        other => panic!("{other:?}"),
    }
}

/// librdkafka sends a commit and a fetch of the offset without waiting in between. The fetch must return the new
/// offset.
#[tokio::test]
async fn a_fetched_offset_is_the_one_committed_before() {
    let broker = Broker::start(&["offsets.topic.num.partitions=1"]).unwrap();
    client::warm_up(&broker.kafka, super::TOPIC).unwrap();
    let coordinator = FindCoordinatorRequest::default().with_coordinator_keys(vec![group().0]);
    let _: FindCoordinatorResponse = ask(&broker, ApiKey::FindCoordinator, 6, &coordinator);
    let fetch = offset_fetch_request::OffsetFetchRequestTopic::default()
        .with_name(name())
        .with_partition_indexes(vec![0]);
    let fetch = OffsetFetchRequest::default()
        .with_group_id(group())
        .with_topics(Some(vec![fetch]));
    let fetch = frame(ApiKey::OffsetFetch, 7, &fetch);
    let mut stream = TcpStream::connect(&broker.kafka).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    for offset in 1..50 {
        let partition = offset_commit_request::OffsetCommitRequestPartition::default()
            .with_committed_offset(offset);
        let commit = offset_commit_request::OffsetCommitRequestTopic::default()
            .with_name(name())
            .with_partitions(vec![partition]);
        let commit = OffsetCommitRequest::default()
            .with_group_id(group())
            .with_topics(vec![commit]);
        let both = [frame(ApiKey::OffsetCommit, 8, &commit), fetch.clone()].concat();
        let committed = next(&mut stream, &both);
        let committed: OffsetCommitResponse = decoded(ApiKey::OffsetCommit, 8, committed);
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        let fetched = next(&mut stream, b"");
        let fetched: OffsetFetchResponse = decoded(ApiKey::OffsetFetch, 7, fetched);
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, offset);
    }
}

/// Java consumers before 3.9 understand only this error if there is no coordinator.
#[tokio::test]
async fn an_early_offset_fetch_makes_a_consumer_search_its_coordinator() {
    let broker = Broker::start(&[]).unwrap();
    let all = OffsetFetchRequest::default()
        .with_group_id(group())
        .with_topics(None);
    let early: OffsetFetchResponse = ask(&broker, ApiKey::OffsetFetch, 7, &all);
    assert_eq!(early.error_code, NOT_COORDINATOR);
}

/// Two instances of a service start at the same time, and both find too few partitions.
#[tokio::test]
async fn concurrent_requests_for_twelve_partitions_result_in_twelve() {
    let broker = Broker::start(&[]).unwrap();
    for round in 0..5 {
        let name = format!("grows-{round}");
        client::create_topic(&broker.kafka, &name, &[])
            .await
            .unwrap();
        let grow = || grow(&broker, &name, 12);
        let mut codes = thread::scope(|scope| {
            let both = [scope.spawn(grow), scope.spawn(grow)];
            both.map(|one| one.join().unwrap())
        });
        codes.sort_unstable();
        assert_eq!(partitions(&broker, &name), 12);
        assert_eq!(codes, [0, INVALID_PARTITIONS]);
    }
}

fn grow(broker: &Broker, name: &str, count: i32) -> i16 {
    let grown = CreatePartitionsTopic::default()
        .with_name(topic(name))
        .with_count(count)
        .with_assignments(None);
    let body = CreatePartitionsRequest::default()
        .with_topics(vec![grown])
        .with_timeout_ms(10_000);
    let answer: CreatePartitionsResponse = ask(broker, ApiKey::CreatePartitions, 3, &body);
    answer.results[0].error_code
}

fn partitions(broker: &Broker, name: &str) -> usize {
    let asked = metadata_request::MetadataRequestTopic::default().with_name(Some(topic(name)));
    let body = MetadataRequest::default().with_topics(Some(vec![asked]));
    let answer: MetadataResponse = ask(broker, ApiKey::Metadata, 9, &body);
    answer.topics[0].partitions.len()
}

/// The number of partitions of `__consumer_offsets` decides where a group is. If it changed, the offsets of groups
/// would be lost.
#[tokio::test]
async fn internal_topics_get_no_more_partitions() {
    let settings = [
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=2",
    ];
    let broker = Broker::start(&settings).unwrap();
    for (key_type, name) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
        let body = FindCoordinatorRequest::default()
            .with_key_type(key_type)
            .with_coordinator_keys(vec![StrBytes::from_static_str("id")]);
        let _: FindCoordinatorResponse = ask(&broker, ApiKey::FindCoordinator, 6, &body);
        assert_eq!(grow(&broker, name, 5), INVALID_TOPIC, "{name}");
        assert_eq!(partitions(&broker, name), 2, "{name}");
    }
}

/// AlterConfigs replaces all settings of a topic. After two concurrent requests, all settings must come from one of
/// them.
#[tokio::test]
async fn concurrent_replacements_of_settings_are_not_mixed() {
    let broker = Broker::start(&[]).unwrap();
    client::create_topic(&broker.kafka, super::TOPIC, &[])
        .await
        .unwrap();
    let replace = |setting: &'static str| {
        let config = AlterableConfig::default()
            .with_name(StrBytes::from_static_str(setting))
            .with_value(Some(StrBytes::from_static_str("60000")));
        let resource = AlterConfigsResource::default()
            .with_resource_type(TOPIC_RESOURCE)
            .with_resource_name(StrBytes::from_static_str(super::TOPIC))
            .with_configs(vec![config]);
        let body = AlterConfigsRequest::default().with_resources(vec![resource]);
        let answer: AlterConfigsResponse = ask(&broker, ApiKey::AlterConfigs, 2, &body);
        assert_eq!(answer.responses[0].error_code, 0);
    };
    for _ in 0..10 {
        thread::scope(|scope| {
            scope.spawn(|| replace("segment.ms"));
            scope.spawn(|| replace("delete.retention.ms"));
        });
        let described = described(&broker, &[(TOPIC_RESOURCE, super::TOPIC, &[])]);
        let own = described[0].configs.iter().filter(|c| c.config_source == 1);
        assert_eq!(own.count(), 1);
    }
}

/// The type and the name of a resource, and the settings to describe. No names mean all settings.
type DescribedResource<'a> = (i8, &'a str, &'a [&'static str]);

fn described(broker: &Broker, asked: &[DescribedResource<'_>]) -> Vec<DescribeConfigsResult> {
    let resources = asked.iter().map(|(kind, name, keys)| {
        let keys = keys.iter().map(|key| StrBytes::from_static_str(key));
        DescribeConfigsResource::default()
            .with_resource_type(*kind)
            .with_resource_name(StrBytes::from_string((*name).to_owned()))
            .with_configuration_keys(Some(keys.collect()))
    });
    let body = DescribeConfigsRequest::default().with_resources(resources.collect());
    let answer: DescribeConfigsResponse = ask(broker, ApiKey::DescribeConfigs, 4, &body);
    answer.results
}

/// If each repetition were answered, 15 KB of requests for all settings of the broker would get 26 MB.
#[tokio::test]
async fn a_repeated_resource_is_described_once() {
    let broker = Broker::start(&[]).unwrap();
    let whole: DescribedResource<'_> = (BROKER, "1", &[]);
    let all = described(&broker, &[whole; 200]);
    assert_eq!(all.len(), 1);
    assert!(all[0].configs.len() > 50);
    let some = [
        (BROKER, "1", &["node.id"][..]),
        (BROKER, "1", &["log.retention.ms"]),
    ];
    let some = described(&broker, &some);
    let names = some
        .iter()
        .flat_map(|r| &r.configs)
        .map(|c| c.name.as_str());
    let mut names: Vec<&str> = names.collect();
    names.sort_unstable();
    assert_eq!(
        names,
        ["log.retention.ms", "node.id"],
        "one has what both ask for"
    );
    let body = DescribeGroupsRequest::default().with_groups(vec![group(); 200]);
    let groups: DescribeGroupsResponse = ask(&broker, ApiKey::DescribeGroups, 5, &body);
    assert_eq!(groups.groups.len(), 1);
}

#[tokio::test]
async fn a_list_of_topics_continues_after_a_deleted_one() {
    let broker = Broker::start(&[]).unwrap();
    for name in ["a", "c"] {
        client::create_topic(&broker.kafka, name, &[])
            .await
            .unwrap();
    }
    let behind = Cursor::default()
        .with_topic_name(topic("b"))
        .with_partition_index(3);
    let body = DescribeTopicPartitionsRequest::default()
        .with_response_partition_limit(10)
        .with_cursor(Some(behind));
    let page: DescribeTopicPartitionsResponse =
        ask(&broker, ApiKey::DescribeTopicPartitions, 0, &body);
    let found = page.topics.iter().map(|t| {
        let name = t.name.clone().unwrap_or_default();
        (t.error_code, name.0.to_string(), t.partitions.len())
    });
    assert_eq!(found.collect::<Vec<_>>(), [(0, "c".to_owned(), 1)]);
}

/// Clients that are older than `KAFKA_STORAGE_ERROR` treat it as fatal.
#[tokio::test]
async fn an_old_consumer_waits_for_a_partition_without_files() {
    let mut broker = Broker::start(&[]).unwrap();
    client::warm_up(&broker.kafka, super::TOPIC).unwrap();
    broker.stop().unwrap();
    let folder = format!("1/partitions/{}-0", super::TOPIC);
    fs::remove_dir_all(broker.data_dir().join(folder)).unwrap();
    broker.restart().unwrap();
    for (version, code) in [(4, 6), (5, 6), (6, 56), (12, 56)] {
        let partition = fetch_request::FetchPartition::default().with_partition_max_bytes(1_000);
        let asked = fetch_request::FetchTopic::default()
            .with_topic(name())
            .with_partitions(vec![partition]);
        let body = FetchRequest::default()
            .with_max_bytes(1_000)
            .with_session_epoch(-1)
            .with_topics(vec![asked]);
        let answer: FetchResponse = ask(&broker, ApiKey::Fetch, version, &body);
        let partition = &answer.responses[0].partitions[0];
        assert_eq!(partition.error_code, code, "Fetch {version}");
    }
}
