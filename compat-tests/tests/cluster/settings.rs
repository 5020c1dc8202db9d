//! Checks that the defaults of topics belong to the cluster, whatever the settings files of its nodes say.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use compat_tests::{
    client,
    cluster::Broker,
    ctl,
    nodes::Nodes,
    tool,
    wire::{self, Reaction},
};
use kafka_protocol::{
    messages::{
        ApiKey, DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs_request::DescribeConfigsResource,
    },
    protocol::{Decodable, Encodable, StrBytes},
};
use rdkafka::{
    ClientConfig,
    admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier},
    producer::FutureRecord,
};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "orders";
const MIN_INSYNC: &str = "min.insync.replicas";

/// Starts a node of the cluster with more settings.
fn start(cluster: &Nodes, id: usize, more: &[&str]) -> Broker {
    let settings = cluster.settings_of(id);
    let mut settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    settings.extend(more);
    Broker::start_on(&cluster.address(id), &cluster.data_dir(id), &settings).unwrap()
}

async fn produce(bootstrap: &str, count: usize) {
    let producer = client::producer(bootstrap, TIMEOUT).unwrap();
    for _ in 0..count {
        let record = FutureRecord::<(), _>::to(TOPIC).payload("value");
        producer.send(record, TIMEOUT).await.unwrap();
    }
}

/// Waits until each node says that a topic has this value.
async fn expect_setting(cluster: &Nodes, topic: &str, name: &str, value: &str) {
    let described = tool::eventually(TIMEOUT, || {
        for node in &cluster.brokers {
            let found = describe(node, topic, name)?;
            ensure!(
                found == value,
                "{name} of {topic} is {found} at {}",
                node.kafka
            );
        }
        Ok(())
    });
    described.await.unwrap();
}

/// Returns a setting of a topic, as this node describes it.
fn describe(node: &Broker, topic: &str, name: &str) -> anyhow::Result<String> {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text(topic))
        .with_configuration_keys(Some(vec![text(name)]));
    let mut body = Vec::new();
    DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .encode(&mut body, 1)?;
    let request = wire::frame(ApiKey::DescribeConfigs as i16, 1, &body);
    let Reaction::Answered(response) = wire::send_within(&node.kafka, &request, TIMEOUT)? else {
        bail!("{} does not respond", node.kafka);
    };
    // The response begins with the correlation id.
    let response = DescribeConfigsResponse::decode(&mut Bytes::from(response).split_off(4), 1)?;
    let value = response.results[0]
        .configs
        .first()
        .and_then(|entry| entry.value.as_ref());
    Ok(value.with_context(|| format!("{response:?}"))?.to_string())
}

/// Waits until `cluster health` reports a problem, and returns its message.
async fn expect_problem(node: &Broker, reason: &str, subject: &str) -> String {
    let found = tool::eventually(TIMEOUT, || {
        let output = ctl::run(node, &["cluster", "health", "-o", "json"])?;
        let health: Value = serde_json::from_slice(&output.stdout)?;
        let mut problems = health["problems"].as_array().into_iter().flatten();
        let found = problems.find(|p| p["reason"] == reason && p["subject"] == subject);
        let message = found.and_then(|problem| problem["message"].as_str());
        message
            .map(ToOwned::to_owned)
            .with_context(|| health.to_string())
    });
    found.await.unwrap()
}

/// Waits until the first partition of the topic has this value in a column of `cluster leaders`.
async fn expect_partition(node: &Broker, column: &str, value: Value) {
    let found = tool::eventually(TIMEOUT, || {
        let rows = ctl::rows(node, &["cluster", "leaders", "-t", TOPIC])?;
        ensure!(rows[0][column] == value, "{rows:?}");
        Ok(())
    });
    found.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grown_cluster_keeps_the_settings_of_its_first_node_until_all_files_change() {
    let common = [
        "log.retention.check.interval.ms=100",
        "offsets.topic.num.partitions=1",
    ];
    let mut cluster = Nodes::new(&common).unwrap();
    let (for_ever, short) = ("log.retention.ms=-1", "log.retention.ms=1");
    let mut alone =
        Broker::start_with_data(&cluster.data_dir(1), &["node.id=1", for_ever, common[1]]).unwrap();
    client::create_topic(&alone.kafka, TOPIC, &[])
        .await
        .unwrap();
    produce(&alone.kafka, 10).await;
    ctl::text(
        &alone,
        &["group", "seek", "readers", "-t", TOPIC, "--to", "earliest"],
    )
    .unwrap();
    alone.stop().unwrap();
    let others: [&[&str]; 3] = [&[for_ever], &[short], &[short, "super.users=User:ann"]];
    for (id, more) in (1..).zip(others) {
        let node = start(&cluster, id, more);
        cluster.brokers.push(node);
    }
    let last = &cluster.brokers[2];
    ctl::text(last, &["cluster", "replicate"]).unwrap();
    ctl::text(last, &["cluster", "move", "orders-0", "--to", "2,3,1"]).unwrap();
    expect_partition(last, "leader", json!(2)).await;
    expect_setting(&cluster, TOPIC, "retention.ms", "-1").await;
    expect_setting(&cluster, "__consumer_offsets", MIN_INSYNC, "2").await;
    let why = expect_problem(last, "SETTINGS_DIFFER", "log.retention.ms").await;
    assert!(why.contains("-1 on node 1, and 1 on nodes 2, 3"), "{why}");
    let why = expect_problem(last, "SETTINGS_DIFFER", "super.users").await;
    assert!(why.contains("on node 3") && !why.contains("ann"), "{why}");

    // The value stays while the only node whose file has it is away.
    cluster.brokers[0].stop().unwrap();
    cluster.brokers[1].kill().unwrap();
    cluster.brokers[1].restart().unwrap();
    let second = &cluster.brokers[1];
    expect_problem(second, "SETTINGS_DIFFER", "log.retention.ms").await;
    // A connection can fail while the two nodes choose a leader.
    let read = tool::eventually(TIMEOUT, || client::read_all(&second.kafka, TOPIC, TIMEOUT));
    assert_eq!(read.await.unwrap().len(), 10);

    cluster.brokers[0] = start(&cluster, 1, &[short]);
    expect_setting(&cluster, TOPIC, "retention.ms", "1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_has_the_latest_level_and_takes_over_reloaded_files() {
    let mut cluster = Nodes::start(&[]).unwrap();
    for node in &cluster.brokers {
        assert_eq!(
            ctl::rows(node, &["cluster", "info"]).unwrap()[0]["level"],
            5
        );
        let finished = ctl::rows(node, &["cluster", "finish-upgrade"]).unwrap();
        assert_eq!(finished, [json!({"level": 5, "previous_level": 5})]);
    }
    for id in 1..=3 {
        let file = std::fs::read(cluster.data_dir(id).join(format!("{id}/node.json"))).unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&file).unwrap()["format"], 5);
    }
    ctl::text(&cluster.brokers[0], &["topic", "create", TOPIC]).unwrap();
    for node in &mut cluster.brokers {
        std::fs::write(node.config_path(), "").unwrap();
        node.stop().unwrap();
        node.restart().unwrap();
    }
    let reload = |node: &Broker| {
        std::fs::write(node.config_path(), "message.max.bytes = 5000").unwrap();
        ctl::text(node, &["config", "reload"]).unwrap();
    };
    cluster.brokers[..2].iter().for_each(reload);
    expect_problem(&cluster.brokers[2], "SETTINGS_DIFFER", "message.max.bytes").await;
    expect_setting(&cluster, TOPIC, "max.message.bytes", "1048588").await;
    reload(&cluster.brokers[2]);
    expect_setting(&cluster, TOPIC, "max.message.bytes", "5000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_the_settings_of_a_topic_keeps_two_replicas_in_sync() {
    let cluster = Nodes::start(&[]).unwrap();
    ctl::text(&cluster.brokers[0], &["topic", "create", TOPIC]).unwrap();
    expect_setting(&cluster, TOPIC, MIN_INSYNC, "2").await;
    let admin: AdminClient<_> = ClientConfig::new()
        .set("bootstrap.servers", cluster.bootstrap())
        .create()
        .unwrap();
    let all = AlterConfig::new(ResourceSpecifier::Topic(TOPIC)).set("retention.ms", "5000");
    let altered = admin.alter_configs([&all], &AdminOptions::new()).await;
    altered.unwrap().remove(0).unwrap();
    expect_setting(&cluster, TOPIC, "retention.ms", "5000").await;
    expect_setting(&cluster, TOPIC, MIN_INSYNC, "2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_all_nodes_allow_an_unclean_election() {
    let mut cluster = Nodes::start(&["unclean.leader.election.enable=true"]).unwrap();
    let first = &cluster.brokers[0];
    ctl::text(first, &["topic", "create", TOPIC, "-r", "2"]).unwrap();
    ctl::text(
        first,
        &[
            "cluster",
            "move",
            "orders-0",
            "--to",
            "2,3",
            "--fewer-replicas",
        ],
    )
    .unwrap();
    expect_problem(first, "TWO_REPLICAS", TOPIC).await;
    cluster.brokers[2].stop().unwrap();
    produce(&cluster.brokers[0].kafka, 1).await;
    expect_partition(&cluster.brokers[0], "isr", json!([2])).await;
    cluster.brokers[1].kill().unwrap();
    cluster.brokers[2].restart().unwrap();
    expect_partition(&cluster.brokers[0], "leader", json!(3)).await;
}
