//! Runs replay jobs whose partitions have different leaders, and kills the leaders and the owner of the job with `kill -9` in the middle.
#![expect(clippy::print_stdout, reason = "the counts are what the run is for")]
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{collections::BTreeMap, time::Duration};

use compat_tests::{client, cluster::Broker, ctl, nodes::Nodes, tool};
use futures::future::join_all;
use proto::admin::v1::{self as pb, replay_service_client::ReplayServiceClient};
use rdkafka::{
    ClientConfig, Message, Offset, TopicPartitionList,
    admin::{AdminClient, AdminOptions, NewTopic, TopicReplication},
    consumer::{BaseConsumer, Consumer},
    error::KafkaError,
    producer::FutureRecord,
};
use serde_json::{Value, json};

const PARTITIONS: i32 = 4;
const RECORDS: i32 = 8_000;
const RATE: &str = "1000";
const TIMEOUT: Duration = Duration::from_mins(1);

async fn create(bootstrap: &str, topic: &str, replicas: &[&[i32]]) {
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .create()
        .unwrap();
    let count = i32::try_from(replicas.len()).unwrap();
    let topic = NewTopic::new(topic, count, TopicReplication::Variable(replicas));
    let created = admin.create_topics([&topic], &AdminOptions::new()).await;
    created.unwrap().remove(0).unwrap();
}

/// Produces numbers to all partitions in turn.
async fn fill(bootstrap: &str, topic: &str) {
    let producer = client::producer(bootstrap, TIMEOUT).unwrap();
    let sends = (0..RECORDS).map(|n| {
        let (key, value) = (format!("k{}", n % 50), n.to_string());
        let producer = producer.clone();
        async move {
            let record = FutureRecord::to(topic).partition(n % PARTITIONS);
            let record = record.key(&key).payload(&value);
            producer.send(record, TIMEOUT).await.unwrap();
        }
    });
    join_all(sends).await;
}

/// Returns the numbers in each partition, also those that are not committed for some isolation level.
fn read(bootstrap: &str, topic: &str, partitions: i32) -> BTreeMap<i32, Vec<i32>> {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .set("isolation.level", "read_uncommitted")
        .create()
        .unwrap();
    let mut all = TopicPartitionList::new();
    for partition in 0..partitions {
        let from = Offset::Beginning;
        all.add_partition_offset(topic, partition, from).unwrap();
    }
    consumer.assign(&all).unwrap();
    let (mut found, mut ends) = (BTreeMap::new(), 0);
    while ends < partitions {
        match consumer.poll(TIMEOUT).unwrap() {
            Err(KafkaError::PartitionEOF(_)) => ends += 1,
            Err(error) => println!("{error}"),
            Ok(message) => {
                let value = std::str::from_utf8(message.payload().unwrap()).unwrap();
                let values: &mut Vec<i32> = found.entry(message.partition()).or_default();
                values.push(value.parse().unwrap());
            }
        }
    }
    found
}

fn job(node: &Broker, args: &str) -> Value {
    let args: Vec<_> = args.split_whitespace().collect();
    let rows = ctl::rows(node, &[&["replay"], args.as_slice()].concat());
    rows.unwrap().remove(0)
}

/// Waits until a job has appended so many records, as this node reports it.
async fn reaches(cluster: &Nodes, node: usize, id: &str, records: i64) -> Value {
    let reached = tool::eventually(TIMEOUT, || {
        let now = job(&cluster.brokers[node], &format!("get {id}"));
        assert_ne!(now["state"], "failed", "{now}");
        anyhow::ensure!(now["records"].as_i64() >= Some(records), "{now}");
        Ok(now)
    });
    reached
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn records_are_appended_once_while_leaders_are_killed() {
    let mut cluster = Nodes::start(&[]).unwrap();
    let bootstrap = cluster.bootstrap();
    // The first replica leads. The leader of the first source partition owns the job.
    let source: [&[i32]; 4] = [&[1, 2, 3], &[2, 3, 1], &[3, 1, 2], &[1, 3, 2]];
    let target: [&[i32]; 4] = [&[2, 3, 1], &[3, 2, 1], &[1, 2, 3], &[3, 1, 2]];
    create(&bootstrap, "source", &source).await;
    create(&bootstrap, "target", &target).await;
    create(&bootstrap, "keyed", &target[..3]).await;
    cluster.in_sync().await.unwrap();
    fill(&bootstrap, "source").await;

    // Each node reports the same, and can pause and resume the job.
    let started = job(
        &cluster.brokers[2],
        &format!("start source --into target --job copy --records-per-second {RATE}"),
    );
    assert_eq!(started["state"], "running", "{started}");
    for node in 0..3 {
        reaches(&cluster, node, "copy", 100).await;
    }
    assert_eq!(job(&cluster.brokers[1], "pause copy")["state"], "paused");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let paused = [0, 1, 2].map(|node| job(&cluster.brokers[node], "get copy")["records"].clone());
    tokio::time::sleep(Duration::from_secs(1)).await;
    let later = [0, 1, 2].map(|node| job(&cluster.brokers[node], "list")["records"].clone());
    assert_eq!(paused, later);
    let count: usize = read(&bootstrap, "target", PARTITIONS)
        .values()
        .map(Vec::len)
        .sum();
    assert_eq!(vec![json!(count); 3], later);
    assert_eq!(job(&cluster.brokers[2], "resume copy")["state"], "running");

    // The first node owns the job. Each node leads partitions of both topics.
    for node in 0..3 {
        let other = (node + 1) % 3;
        let before = job(&cluster.brokers[other], "get copy")["records"].as_i64();
        cluster.brokers[node].kill().unwrap();
        let now = reaches(&cluster, other, "copy", before.unwrap() + 500).await;
        println!("without node {}: {now}", node + 1);
        cluster.brokers[node].restart().unwrap();
        cluster.in_sync().await.unwrap();
    }
    let done = job(&cluster.brokers[0], "watch copy");
    println!("{done}");
    reaches(&cluster, 1, "copy", RECORDS.into()).await;
    let done = job(&cluster.brokers[2], "get copy");
    assert_eq!(
        (&done["state"], &done["records"]),
        (&json!("completed"), &json!(RECORDS))
    );
    let copied = read(&bootstrap, "target", PARTITIONS);
    for partition in 0..PARTITIONS {
        let expected = (0..RECORDS).filter(|n| n % PARTITIONS == partition);
        let expected: Vec<_> = expected.collect();
        assert!(copied[&partition] == expected, "{}", cluster.logs());
    }

    // Records of all sources go to all targets. One node is lost.
    cluster.brokers[1].kill().unwrap();
    job(
        &cluster.brokers[2],
        "start source --into keyed --job keyed --by-key",
    );
    reaches(&cluster, 0, "keyed", RECORDS.into()).await;
    let bootstrap = format!("{},{}", cluster.brokers[0].kafka, cluster.brokers[2].kafka);
    let keyed = read(&bootstrap, "keyed", 3);
    for values in keyed.values() {
        for partition in 0..PARTITIONS {
            let of_source = values.iter().filter(|n| *n % PARTITIONS == partition);
            assert!(of_source.is_sorted(), "the order of partition {partition}");
        }
    }
    let mut all: Vec<_> = keyed.into_values().flatten().collect();
    all.sort_unstable();
    assert!(all.into_iter().eq(0..RECORDS), "{}", cluster.logs());
}

/// A node that stops gets no metadata any more, so it cannot wait until the progress of its job is saved.
#[tokio::test(flavor = "multi_thread")]
async fn the_owner_of_a_running_job_stops_without_waiting_for_the_metadata() {
    let mut cluster = Nodes::start(&[]).unwrap();
    let bootstrap = cluster.bootstrap();
    let replicas: [&[i32]; 4] = [&[1, 2, 3]; 4];
    create(&bootstrap, "source", &replicas).await;
    create(&bootstrap, "target", &replicas).await;
    cluster.in_sync().await.unwrap();
    fill(&bootstrap, "source").await;
    let start = format!("start source --into target --job copy --records-per-second {RATE}");
    job(&cluster.brokers[1], &start);
    reaches(&cluster, 1, "copy", 100).await;
    let begun = tokio::time::Instant::now();
    assert!(cluster.brokers[0].stop().unwrap().success());
    // A proposal without an answer fails after 15 s.
    let took = begun.elapsed();
    assert!(
        took < Duration::from_secs(10),
        "{took:?}\n{}",
        cluster.logs()
    );
    reaches(&cluster, 1, "copy", RECORDS.into()).await;
    let rest = format!("{},{}", cluster.brokers[1].kafka, cluster.brokers[2].kafka);
    let copied = read(&rest, "target", PARTITIONS);
    let mut all: Vec<_> = copied.into_values().flatten().collect();
    all.sort_unstable();
    assert!(all.into_iter().eq(0..RECORDS), "{}", cluster.logs());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_does_not_continue_in_a_new_topic_with_the_same_name() {
    let cluster = Nodes::start(&["auto.create.topics.enable=false"]).unwrap();
    let bootstrap = cluster.bootstrap();
    let replicas: [&[i32]; 2] = [&[1, 2, 3], &[2, 3, 1]];
    create(&bootstrap, "source", &replicas).await;
    cluster.in_sync().await.unwrap();
    // The stream pauses for ten seconds. Then it asks the leaders again, for the held record.
    let (producer, now) = (
        client::producer(&bootstrap, TIMEOUT).unwrap(),
        tool::now_ms(),
    );
    for timestamp in [now - 10_000, now] {
        let record = FutureRecord::<(), _>::to("source").payload("a");
        producer
            .send(record.partition(0).timestamp(timestamp), TIMEOUT)
            .await
            .unwrap();
    }
    client::send_held(&producer, "source", "b", now + 60_000)
        .await
        .unwrap();
    let admin = format!("http://{}", cluster.brokers[2].grpc);
    let mut replays = ReplayServiceClient::connect(admin).await.unwrap();
    let request = pb::StreamReplayRequest {
        topic: "source".into(),
        speed: 1.0,
        include_pending: true,
        ..pb::StreamReplayRequest::default()
    };
    let mut stream = replays.stream_replay(request).await.unwrap().into_inner();
    stream.message().await.unwrap();
    let delete = ["topic", "delete", "source", "--with-held"];
    ctl::text(&cluster.brokers[0], &delete).unwrap();
    create(&bootstrap, "source", &replicas).await;
    let error = loop {
        match stream.message().await {
            Ok(response) => assert!(response.is_some(), "the stream has completed"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.code(), tonic::Code::NotFound, "{error}");
}
