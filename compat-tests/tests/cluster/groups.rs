//! Checks the lag and the expiry of groups whose coordinator has no replica of their partitions.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use anyhow::{Context, ensure};
use compat_tests::{client, cluster::Broker, ctl, nodes::Nodes, tool};
use rdkafka::{Offset, consumer::Consumer};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const OFFSETS: &str = "__consumer_offsets";

fn rows(node: &Broker, command: &str) -> anyhow::Result<Vec<Value>> {
    ctl::rows(node, &command.split(' ').collect::<Vec<_>>())
}

fn leader(node: &Broker, topic: &str) -> anyhow::Result<usize> {
    let leader = rows(node, &format!("cluster leaders -t {topic}"))?[0]["leader"].as_u64();
    Ok(leader.context("no leader")?.try_into()?)
}

/// Starts a cluster with the group `plain`, which has an offset of the topic `plain`. Returns it with the ids of the coordinator of all
/// groups and of the other two nodes.
async fn start(settings: &[&str]) -> (Nodes, [usize; 3]) {
    let one = [
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ];
    let cluster = Nodes::start(&[&one, settings].concat()).unwrap();
    let commands = [
        "topic create plain -p 1",
        "group seek plain -t plain --to earliest",
    ];
    cluster.run(&commands).await.unwrap();
    let coordinator = cluster
        .until(|| leader(&cluster.brokers[0], OFFSETS))
        .await
        .unwrap();
    (cluster, [0, 1, 2].map(|n| (coordinator - 1 + n) % 3 + 1))
}

/// Creates a topic with one partition on these nodes, of which the first leads.
async fn create(cluster: &Nodes, topic: &str, nodes: &[usize]) {
    let ids: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    let create = format!("topic create {topic} -p 1 -c min.insync.replicas=1");
    let place = format!(
        "cluster move {topic}-0 --to {} --fewer-replicas",
        ids.join(",")
    );
    cluster.run(&[&create, &place]).await.unwrap();
    let moved = || {
        let partition = &rows(&cluster.brokers[0], &format!("cluster leaders -t {topic}"))?[0];
        ensure!(
            partition["leader"] == nodes[0] && partition["replicas"] == json!(nodes),
            "{partition}"
        );
        Ok(())
    };
    cluster.until(moved).await.unwrap();
}

/// Waits until the coordinator shows this lag of the group `g`, in offsets and in records.
async fn has_lag(cluster: &Nodes, coordinator: usize, offsets: i64, records: i64) {
    let node = &cluster.brokers[coordinator - 1];
    let shown = || {
        let row = &rows(node, "group describe g")?[0];
        ensure!(row["lag"] == offsets && row["records"] == records, "{row}");
        let (_, metrics) = tool::http_get(&node.http, "/metrics")?;
        for (unit, lag) in [("offsets", offsets), ("records", records)] {
            let line = format!("\nchronos_group_lag_{unit}{{group=\"g\",topic=\"t\"}} {lag}\n");
            ensure!(metrics.contains(&line), "no {line}");
        }
        Ok(())
    };
    cluster.until(shown).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn held_records_of_a_transaction_are_no_lag_and_no_records_to_read() {
    let (mut cluster, [coordinator, first, second]) = start(&[]).await;
    create(&cluster, "t", &[first, second]).await;
    cluster
        .run(&["produce t -v read", "group seek g -t t --to latest"])
        .await
        .unwrap();
    client::hold_in_transaction(&cluster.bootstrap(), "t", 1_000).unwrap();
    let node = &cluster.brokers[coordinator - 1];
    let has_marker = || {
        ensure!(
            rows(node, "schedule list -t t --limit 1")?.len() == 1,
            "the transaction is open"
        );
        Ok(())
    };
    cluster.until(has_marker).await.unwrap();
    has_lag(&cluster, coordinator, 0, 0).await;

    cluster.brokers[first - 1].kill().unwrap();
    let node = &cluster.brokers[coordinator - 1];
    let failed_over = || {
        ensure!(leader(node, "t")? == second, "the leader is the same");
        Ok(())
    };
    cluster.until(failed_over).await.unwrap();
    has_lag(&cluster, coordinator, 0, 0).await;
    // This consumer has `read_committed`, and waits for the end of the partition.
    // While the killed node is still listed, it may call that one, and report the refused connection.
    let read = cluster.until(|| client::read_all(&node.kafka, "t", TIMEOUT));
    assert_eq!(read.await.unwrap().len(), 1);

    rows(node, "produce t -v left").unwrap();
    has_lag(&cluster, coordinator, 1_002, 1).await;
    let read = cluster.until(|| client::read_all(&node.kafka, "t", TIMEOUT));
    assert_eq!(read.await.unwrap().len(), 2);
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_group_is_kept_for_its_held_records_and_while_their_leader_is_lost() {
    let settings = [
        "offsets.retention.minutes=1",
        "offsets.retention.check.interval.ms=200",
    ];
    let (mut cluster, [coordinator, other, _]) = start(&settings).await;
    create(&cluster, "reminders", &[other]).await;
    create(&cluster, "lost", &[coordinator]).await;
    let producer = client::producer(&cluster.bootstrap(), TIMEOUT).unwrap();
    let held = client::send_held(&producer, "reminders", "v", tool::now_ms() + 3_600_000);
    let id = held.await.unwrap();
    cluster
        .run(&["group seek unknown -t lost --to earliest"])
        .await
        .unwrap();
    let offsets = client::consumer(&cluster.bootstrap(), OFFSETS, Offset::End).unwrap();
    let end = || anyhow::Ok(offsets.fetch_watermarks(OFFSETS, 0, TIMEOUT)?.1);
    let before = end().unwrap();
    cluster
        .run(&["group seek sleeping -t reminders --to earliest"])
        .await
        .unwrap();
    let is_stored = || {
        ensure!(
            end()? >= before + 2,
            "the due time does not follow the commit"
        );
        Ok(())
    };
    cluster.until(is_stored).await.unwrap();
    // A new coordinator that asked again would find no held record.
    let cancel = format!("schedule cancel -t reminders {id}");
    cluster.run(&[&cancel]).await.unwrap();
    // This is the last commit, so the other groups would expire first.
    cluster
        .run(&["group seek plain -t plain --to earliest"])
        .await
        .unwrap();

    cluster.brokers[coordinator - 1].kill().unwrap();
    let groups_are = async |cluster: &Nodes, expected: &[&str], exit_code: i32| {
        let listed = || {
            let done = ctl::run(
                &cluster.brokers[other - 1],
                &["group", "list", "-o", "json"],
            )?;
            ensure!(done.status.code() == Some(exit_code), "{done:?}");
            let groups = serde_json::Deserializer::from_slice(&done.stdout).into_iter();
            let groups: Vec<Value> = groups.collect::<Result<_, _>>()?;
            let ids: Vec<_> = groups.iter().map(|group| &group["group"]).collect();
            ensure!(json!(ids) == json!(expected), "{ids:?}");
            Ok(())
        };
        let listed = tool::eventually(Duration::from_mins(3), listed).await;
        listed.with_context(|| cluster.logs()).unwrap();
    };
    // The lag of `unknown` is not known.
    groups_are(&cluster, &["sleeping", "unknown"], 1).await;
    cluster.brokers[coordinator - 1].restart().unwrap();
    groups_are(&cluster, &["sleeping"], 0).await;
}
