//! Checks that the metrics and the health of a cluster count followers, and do not count a former leader.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::{fs, os::unix::fs::FileExt};

use anyhow::{Context, ensure};
use compat_tests::{cluster::Broker, nodes::Nodes, tool};

/// Returns the sum of all series of a metric.
fn sum(node: &Broker, name: &str) -> anyhow::Result<u64> {
    let (_, page) = tool::http_get(&node.http, "/metrics")?;
    let mut sum = 0;
    for line in page.lines() {
        if line.split(['{', ' ']).next() == Some(name) {
            sum += line
                .rsplit(' ')
                .next()
                .context("no value")?
                .parse::<u64>()?;
        }
    }
    Ok(sum)
}

async fn until_sum(cluster: &Nodes, node: &Broker, name: &str, is_right: fn(u64) -> bool) {
    let has_value = || {
        let value = sum(node, name)?;
        ensure!(is_right(value), "{name} is {value}");
        Ok(())
    };
    cluster.until(has_value).await.unwrap();
}

/// Returns a cluster whose first node leads the topic `t`.
async fn start(settings: &[&str]) -> Nodes {
    let cluster = Nodes::start(settings).unwrap();
    let commands = ["topic create t -p 1", "cluster move t-0 --to 1,2,3"];
    cluster.run(&commands).await.unwrap();
    cluster.in_sync().await.unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_follower_is_measured_and_scrubbed() {
    let cluster = start(&["log.scrub.interval.ms=1000"]).await;
    let produce = format!("produce t -v {}", "x".repeat(10_000));
    cluster.run(&[&produce]).await.unwrap();
    let follower = &cluster.brokers[1];
    until_sum(&cluster, follower, "chronos_log_size_bytes", |bytes| {
        bytes > 10_000
    })
    .await;

    let segments = fs::read_dir(cluster.data_dir(2).join("2/partitions/t-0/segments")).unwrap();
    let mut paths = segments.map(|entry| entry.unwrap().path());
    let segment = paths.find(|path| path.extension().is_some_and(|end| end == "log"));
    let file = fs::File::options().write(true).open(segment.unwrap());
    file.unwrap().write_all_at(b"damage", 5_000).unwrap();
    // The damaged log is replaced within milliseconds, so only a counter shows it for certain.
    let repairs = "chronos_cluster_replica_repairs_total";
    until_sum(&cluster, follower, repairs, |count| count == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_cut_off_counts_no_held_records() {
    const PENDING: &str = "chronos_schedule_pending_messages";
    let cluster = start(&[]).await;
    cluster
        .run(&["produce t -v later --deliver-after 1h"])
        .await
        .unwrap();
    let leader = &cluster.brokers[0];
    until_sum(&cluster, leader, PENDING, |records| records == 1).await;
    for other in &cluster.brokers[1..] {
        other.signal("-STOP").unwrap();
    }
    until_sum(&cluster, leader, PENDING, |records| records == 0).await;
}
