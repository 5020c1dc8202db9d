//! Checks that only a replica that knows the message ids of a partition decides about duplicates.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::time::Duration;

use anyhow::ensure;
use compat_tests::{ctl, nodes::Nodes, tool};
use rdkafka::{
    ClientConfig,
    message::{Header, OwnedHeaders},
    producer::{FutureProducer, FutureRecord},
};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until a node leads `t-0`, and says this about the id `m1`.
async fn leads(cluster: &Nodes, node: i64, state: &str) {
    let first = &cluster.brokers[0];
    let leads = || {
        let partition = &ctl::rows(first, &["cluster", "leaders", "-t", "t"])?[0];
        ensure!(partition["leader"] == node, "{partition}");
        ctl::rows(first, &["dedup", "check", "t", "m1"])
    };
    assert_eq!(cluster.until(leads).await.unwrap()[0]["state"], state);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_missed_removed_records_leads_only_if_no_other_can() {
    let mut cluster = Nodes::start(&["log.retention.check.interval.ms=200"]).unwrap();
    let commands = [
        "topic create t -p 2 -r 2 -c min.insync.replicas=1 -c retention.ms=1000",
        "cluster move t-0 --to 2,1 --fewer-replicas",
        "cluster move t-1 --to 2,3 --fewer-replicas",
        "cluster drain 1",
        "produce t -p 0 -v first --message-id m1",
    ];
    cluster.run(&commands).await.unwrap();
    let first_segment = format!("2/partitions/t-0/segments/{:020}.log", 0);
    let first_segment = cluster.data_dir(2).join(first_segment);
    cluster
        .until(|| {
            ensure!(!first_segment.exists(), "retention has not run");
            Ok(())
        })
        .await
        .unwrap();

    cluster
        .run(&["cluster move t-0 --to 3,2 --fewer-replicas"])
        .await
        .unwrap();
    leads(&cluster, 2, "taken").await;
    let notes = [
        (
            "cluster move t-0 --to 3,2 --fewer-replicas",
            "node 3 does not lead t-0: it lacks message ids",
        ),
        ("cluster drain 3 --undo", "t-0 (it lacks message ids)"),
        ("cluster can-stop 2", "can be used again in: t-0"),
    ];
    for (command, note) in notes {
        let args: Vec<&str> = command.split(' ').collect();
        let text = cluster
            .until(|| ctl::text(&cluster.brokers[0], &args))
            .await
            .unwrap();
        assert!(text.contains(note), "{text}");
    }
    // A move also gives other partitions to their first replicas.
    let other = [
        "topic create other -p 1",
        "cluster move other-0 --to 2,3 --fewer-replicas",
    ];
    cluster.run(&other).await.unwrap();
    let partition = ctl::rows(&cluster.brokers[0], &["cluster", "leaders", "-t", "t"]);
    assert_eq!(partition.unwrap()[0]["leader"], 2);
    cluster.brokers[2].kill().unwrap();
    cluster.brokers[2].restart().unwrap();
    let (_, metrics) = tool::http_get(&cluster.brokers[2].http, "/metrics").unwrap();
    let lacking = |count| format!("\nchronos_cluster_replicas_lacking_message_ids {count}\n");
    assert!(metrics.contains(&lacking(1)));

    cluster.run(&["cluster drain 2"]).await.unwrap();
    leads(&cluster, 3, "free").await;
    cluster.run(&["cluster drain 2 --undo"]).await.unwrap();
    leads(&cluster, 2, "taken").await;

    cluster.run(&["cluster drain 2"]).await.unwrap();
    leads(&cluster, 3, "free").await;
    let forget = ["dedup forget t m1", "cluster drain 2 --undo"];
    cluster.run(&forget).await.unwrap();
    leads(&cluster, 2, "free").await;

    cluster
        .run(&["topic alter t -c chronos.dedup.window.ms=1"])
        .await
        .unwrap();
    cluster
        .until(|| {
            let (_, metrics) = tool::http_get(&cluster.brokers[2].http, "/metrics")?;
            ensure!(metrics.contains(&lacking(0)), "the ids have not expired");
            Ok(())
        })
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_acked_when_each_replica_in_sync_still_follows() {
    // The paused node stays in the ISR.
    let cluster = Nodes::start(&["cluster.session.timeout.ms=300000"]).unwrap();
    let commands = ["topic create t -p 1", "cluster move t-0 --to 1,2,3"];
    cluster.run(&commands).await.unwrap();
    cluster
        .run(&["cluster drain 2", "cluster drain 3"])
        .await
        .unwrap();
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", &cluster.brokers[0].kafka)
        .create()
        .unwrap();
    let send = || {
        let headers = OwnedHeaders::new().insert(Header {
            key: "chronos-message-id",
            value: Some("m1"),
        });
        let record = FutureRecord::<(), _>::to("t").payload("v");
        producer.send(record.headers(headers), TIMEOUT)
    };
    send().await.unwrap();

    cluster.brokers[2].signal("-STOP").unwrap();
    let mut duplicate = std::pin::pin!(send());
    let early = timeout(Duration::from_secs(1), &mut duplicate).await;
    cluster.brokers[2].signal("-CONT").unwrap();
    assert!(early.is_err(), "another node may have led meanwhile");
    assert_eq!(duplicate.await.unwrap().offset, 0);
}
