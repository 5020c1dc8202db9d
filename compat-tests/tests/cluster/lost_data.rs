//! Starts nodes of a cluster that have lost their data folder, or the folder of a partition.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{fs, path::Path, time::Duration};

use compat_tests::{client, cluster::Broker, nodes::Nodes, tool};
use rdkafka::{Offset, consumer::Consumer};

const TIMEOUT: Duration = Duration::from_secs(30);
const OFFSETS: &str = "__consumer_offsets";
const COMMIT: &str = "group seek g -t t --to latest";

fn start() -> Nodes {
    Nodes::start(&["offsets.topic.num.partitions=1"]).unwrap()
}

/// Returns the values of the topic `t`.
async fn values(cluster: &Nodes) -> Vec<String> {
    let kafka = &cluster.brokers[0].kafka;
    let read = || {
        // As in Kafka, a new leader answers fetches before it knows the high watermark, but does not name the last offset.
        client::consumer(kafka, "t", Offset::Beginning)?.fetch_watermarks("t", 0, TIMEOUT)?;
        client::read_all(kafka, "t", TIMEOUT)
    };
    let found = cluster.until(read).await.unwrap();
    found.into_iter().map(|record| record.value).collect()
}

/// Starts the second node with this folder, and does not wait until it is ready.
fn begin_second(cluster: &Nodes, data: &Path) -> Broker {
    let settings = cluster.settings_of(2);
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    Broker::begin_on(&cluster.address(2), data, &settings).unwrap()
}

/// Returns a cluster whose second node is stopped, and has the only replica in sync of three topics. Only that node has the record `late`.
async fn without_the_last_replica_in_sync() -> Nodes {
    let mut cluster = start();
    let commands = [
        // The internal topic gets no replica on a drained node.
        "cluster drain 1",
        "topic create t -p 1 -r 2 -c min.insync.replicas=1",
        "topic create one -p 1 -r 1",
        "produce t -v early",
        COMMIT,
        &format!("topic alter {OFFSETS} -c min.insync.replicas=1"),
        &format!("cluster move {OFFSETS}-0 --to 2,3 --fewer-replicas"),
        "cluster move t-0 --to 2,3 --fewer-replicas",
        "cluster move one-0 --to 2 --fewer-replicas",
    ];
    cluster.run(&commands).await.unwrap();
    cluster.in_sync().await.unwrap();
    cluster.brokers[2].stop().unwrap();
    cluster.run(&["produce t -v late"]).await.unwrap();
    cluster.brokers[1].stop().unwrap();
    cluster.brokers[2].restart().unwrap();
    cluster
}

/// Waits until `/readyz` of a node has this text.
async fn reports(cluster: &Nodes, node: &Broker, text: &str) {
    let has_text = || {
        let (_, page) = tool::http_get(&node.http, "/readyz")?;
        anyhow::ensure!(page.contains(text), "{text:?} is not in {page}");
        Ok(())
    };
    cluster.until(has_text).await.unwrap();
}

fn give_up(topic: &str) -> String {
    format!("topic alter {topic} -c unclean.leader.election.enable=true")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_replica_in_sync_is_not_replaced_by_an_empty_folder() {
    let mut cluster = without_the_last_replica_in_sync().await;
    let empty = begin_second(&cluster, &cluster.data_dir(4));
    let why = format!("node 2 has the only replica in sync of the topics {OFFSETS}, one, t;");
    reports(&cluster, &empty, &why).await;
    drop(empty);
    cluster.brokers[1].restart().unwrap();
    cluster.in_sync().await.unwrap();
    assert_eq!(values(&cluster).await, ["early", "late"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_with_an_empty_folder_when_its_records_are_given_up() {
    let cluster = without_the_last_replica_in_sync().await;
    let empty = begin_second(&cluster, &cluster.data_dir(4));
    for topic in ["t", OFFSETS] {
        cluster.run(&[&give_up(topic)]).await.unwrap();
    }
    reports(&cluster, &empty, &give_up("one")).await;
    cluster.run(&[&give_up("one")]).await.unwrap();
    cluster.in_sync().await.unwrap();
    assert_eq!(values(&cluster).await, ["early"]);
    cluster.run(&["produce one -v new", COMMIT]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_a_healthy_cluster_joins_with_an_empty_folder() {
    let mut cluster = start();
    let commands = ["topic create t -p 1", "produce t -v early", COMMIT];
    cluster.run(&commands).await.unwrap();
    cluster.in_sync().await.unwrap();
    cluster.brokers[1].kill().unwrap();
    let empty = begin_second(&cluster, &cluster.data_dir(4));
    reports(&cluster, &empty, r#""ready":true"#).await;
    cluster.in_sync().await.unwrap();
    assert_eq!(values(&cluster).await, ["early"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_folder_is_lost_does_not_lead_with_an_empty_log() {
    let mut cluster = start();
    let commands = [
        "topic create t -p 1 -r 2 -c min.insync.replicas=2",
        "topic create one -p 1 -r 1",
        "cluster move t-0 --to 2,3 --fewer-replicas",
        "cluster move one-0 --to 2 --fewer-replicas",
        "produce t -v early",
    ];
    cluster.run(&commands).await.unwrap();
    for node in &mut cluster.brokers[1..] {
        node.stop().unwrap();
    }
    let data = cluster.data_dir(2);
    let folder = |name: &str| data.join("2/partitions").join(name);
    for name in ["t-0", "one-0"] {
        fs::remove_dir_all(folder(name)).unwrap();
    }
    let killed = begin_second(&cluster, &data);
    cluster
        .until(|| Ok(fs::metadata(folder("t-0"))?))
        .await
        .unwrap();
    drop(killed);
    for node in &mut cluster.brokers[1..] {
        node.restart().unwrap();
    }
    assert_eq!(values(&cluster).await, ["early"]);

    // No other node has the records of this topic.
    reports(&cluster, &cluster.brokers[1], &give_up("one")).await;
    assert!(!folder("one-0").exists());
    cluster.run(&[&give_up("one")]).await.unwrap();
    cluster.in_sync().await.unwrap();
    cluster.run(&["produce one -v new"]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_whose_folder_is_emptied_does_not_lead_with_an_empty_log() {
    let mut cluster = start();
    let commands = [
        "topic create t -p 1 -r 2 -c min.insync.replicas=2",
        "cluster move t-0 --to 2,3 --fewer-replicas",
        "produce t -v early",
    ];
    cluster.run(&commands).await.unwrap();
    for node in &mut cluster.brokers[1..] {
        node.stop().unwrap();
    }
    let folder = cluster.data_dir(2).join("2/partitions/t-0");
    fs::remove_dir_all(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    for node in &mut cluster.brokers[1..] {
        node.restart().unwrap();
    }
    cluster.in_sync().await.unwrap();
    assert_eq!(values(&cluster).await, ["early"]);
}
