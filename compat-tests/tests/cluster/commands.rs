//! Runs the commands of an operator against a cluster of three nodes that has grown from one.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use compat_tests::{client, cluster::Broker, ctl, nodes::Nodes, tool};
use rdkafka::producer::FutureRecord;
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "old";

/// Starts three nodes, of which the first one has a topic from before.
async fn grown() -> Nodes {
    let mut cluster = Nodes::new(&[]).unwrap();
    let mut alone = Broker::start_with_data(&cluster.data_dir(1), &["node.id=1"]).unwrap();
    client::create_topic(&alone.kafka, TOPIC, &[])
        .await
        .unwrap();
    let producer = client::producer(&alone.kafka, TIMEOUT).unwrap();
    for number in 0..1_000 {
        let value = format!("before-{number}");
        let record = FutureRecord::<(), _>::to(TOPIC).payload(&value);
        drop(producer.send_result(record).unwrap());
    }
    rdkafka::producer::Producer::flush(&producer, TIMEOUT).unwrap();
    drop(producer);
    for command in [&["cluster", "replicate"][..], &["cluster", "rebalance"]] {
        let why = ctl::refused(&alone, command).unwrap();
        assert!(why.contains("this node runs alone"), "{why}");
    }
    alone.stop().unwrap();
    cluster.start_all().unwrap();
    cluster.in_sync().await.unwrap();
    cluster
}

/// Produces one record after the other until `is_over`. Returns the number of records.
async fn produce(bootstrap: String, is_over: Arc<AtomicBool>) -> usize {
    let producer = client::producer(&bootstrap, TIMEOUT).unwrap();
    let mut sent = 0;
    while !is_over.load(Ordering::Relaxed) {
        let value = format!("later-{sent}");
        let record = FutureRecord::<(), _>::to(TOPIC).payload(&value);
        let acked = producer.send(record, TIMEOUT).await;
        acked.unwrap_or_else(|(error, _)| panic!("{value} is not acked: {error}"));
        sent += 1;
    }
    sent
}

/// Returns a column of `cluster nodes`.
fn nodes(node: &Broker, column: &str) -> Vec<Value> {
    let rows = ctl::rows(node, &["cluster", "nodes"]).unwrap();
    rows.iter().map(|row| row[column].clone()).collect()
}

/// Returns the reasons of `cluster health`, which must have some.
fn problems(node: &Broker) -> Vec<(String, String)> {
    let said = ctl::refused(node, &["cluster", "health", "-o", "json"]).unwrap();
    let health: Value = serde_json::from_str(&said).unwrap();
    let problems = health["problems"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let problems = problems.map(|p| (text(&p["reason"]), text(&p["subject"])));
    // The disk of the machine can be nearly full.
    problems
        .filter(|(reason, _)| reason != "DISK_LOW")
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_replicates_topics_and_stops_nodes() {
    let mut cluster = grown().await;
    let (first, other) = (&cluster.brokers[0], &cluster.brokers[2]);
    // The cluster replicates the topic once, and never against an operator.
    tool::eventually(TIMEOUT, || {
        let described = ctl::rows(other, &["topic", "describe", TOPIC])?;
        let in_sync = described
            .iter()
            .find_map(|row| row["partitions"][0]["isr"].as_array());
        anyhow::ensure!(in_sync.map(Vec::len) == Some(3), "{described:?}");
        Ok(())
    })
    .await
    .unwrap();
    let shrink = ["cluster", "move", "old-0", "--to", "1", "--fewer-replicas"];
    ctl::text(first, &shrink).unwrap();
    let one_replica = ("ONE_REPLICA".to_owned(), TOPIC.to_owned());
    tool::eventually(TIMEOUT, || {
        let (states, found) = (nodes(other, "state"), problems(other));
        anyhow::ensure!(states == ["alive"; 3], "{states:?}");
        anyhow::ensure!(found == [one_replica.clone()], "{found:?}");
        Ok(())
    })
    .await
    .unwrap();
    let why = ctl::refused(other, &["cluster", "can-stop", "1"]).unwrap();
    assert!(why.contains("chronosctl cluster replicate old"), "{why}");

    let is_over = Arc::new(AtomicBool::new(false));
    let producing = tokio::spawn(produce(cluster.bootstrap(), Arc::clone(&is_over)));
    let moved = ctl::rows(other, &["cluster", "replicate"]).unwrap();
    let is_old = |row: &&Value| row["topic"] == TOPIC;
    let moved = moved.iter().find(is_old).unwrap();
    assert_eq!(moved["replicas"].as_array().unwrap().len(), 3, "{moved}");
    assert_eq!(
        ctl::rows(other, &["cluster", "replicate", TOPIC]).unwrap(),
        Vec::<Value>::new()
    );
    let config = ctl::text(other, &["topic", "describe", TOPIC, "-o", "json"]).unwrap();
    assert!(config.contains("min.insync.replicas"), "{config}");

    // Other nodes lead, and nothing is lost.
    for node in ["1", "2", "3"] {
        ctl::text(first, &["cluster", "drain", node]).unwrap();
        let leads = nodes(other, "leads");
        let index = node.parse::<usize>().unwrap() - 1;
        assert_eq!(leads[index], 0, "{leads:?}");
        ctl::text(first, &["cluster", "drain", node, "--undo"]).unwrap();
    }
    ctl::text(
        first,
        &[
            "cluster",
            "move",
            "old-0",
            "--to",
            "3,2",
            "--fewer-replicas",
        ],
    )
    .unwrap();
    let place = ctl::rows(first, &["cluster", "leaders", "-t", TOPIC]).unwrap();
    assert_eq!(place[0]["replicas"].to_string(), "[3,2]");
    assert_eq!(place[0]["leader"], 3);
    ctl::text(first, &["cluster", "replicate", TOPIC]).unwrap();
    is_over.store(true, Ordering::Relaxed);
    let sent = producing.await.unwrap();
    let found = client::read_all(&other.kafka, TOPIC, TIMEOUT).unwrap();
    assert_eq!(found.len(), 1_000 + sent);

    for (command, cause) in [
        (&["replicate", "none"][..], "there is no topic 'none'"),
        (&["move", "old-0", "--to", "1,7"], "there is no node 7"),
        (&["move", "old-0", "--to", "1,1"], "node 1 is named twice"),
        (&["move", "old-9", "--to", "1"], "has no partition 9"),
        (&["can-stop", "7"], "there is no node 7"),
        (&["drain", "7"], "there is no node 7"),
        (&["remove", "3"], "start another node first"),
    ] {
        let why = ctl::refused(first, &[&["cluster"], command].concat()).unwrap();
        assert!(why.contains(cause), "{command:?}: {why}");
    }
    ctl::text(first, &["cluster", "doctor"]).unwrap();
    ctl::text(first, &["cluster", "can-stop", "3"]).unwrap();

    cluster.brokers[2].kill().unwrap();
    let first = &cluster.brokers[0];
    let lost = tool::eventually(TIMEOUT, || {
        let states = nodes(first, "state");
        anyhow::ensure!(states == ["alive", "alive", "lost"], "{states:?}");
        Ok(())
    });
    lost.await.unwrap();
    assert_eq!(problems(first), [("NODE_LOST".to_owned(), String::new())]);
    let why = ctl::refused(first, &["cluster", "can-stop", "2"]).unwrap();
    assert!(why.contains("min.insync.replicas is 2"), "{why}");
}

/// The controller saves the progress of its forward jobs when it stops, and gets no metadata any more by then.
#[tokio::test(flavor = "multi_thread")]
async fn a_controller_with_a_forward_job_stops() {
    let (mut cluster, target) = (Nodes::start(&[]).unwrap(), Broker::start(&[]).unwrap());
    client::warm_up(&cluster.bootstrap(), "orders").unwrap();
    let node = &cluster.brokers[0];
    ctl::text(
        node,
        &[
            "forward",
            "start",
            "orders",
            "--all-records",
            "--to",
            &target.kafka,
        ],
    )
    .unwrap();
    let is_forwarded = || {
        let jobs = ctl::rows(node, &["forward", "status"])?;
        anyhow::ensure!(jobs.iter().any(|job| job["records"] == 1), "{jobs:?}");
        Ok(())
    };
    tool::eventually(Duration::from_mins(1), is_forwarded)
        .await
        .unwrap();
    let nodes = ctl::rows(node, &["cluster", "nodes"]).unwrap();
    let controller = nodes
        .iter()
        .position(|node| node["controller"] == true)
        .unwrap();
    let controller = &mut cluster.brokers[controller];
    tool::run(std::process::Command::new("kill").arg(controller.pid().to_string())).unwrap();
    let has_stopped = || {
        anyhow::ensure!(
            controller.log().contains("node: stopped"),
            "{}",
            controller.log()
        );
        Ok(())
    };
    tool::eventually(Duration::from_secs(10), has_stopped)
        .await
        .unwrap();
}
