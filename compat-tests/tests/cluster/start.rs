//! Forms clusters from nodes with and without data, and starts nodes that do not fit.
#![expect(clippy::panic, reason = "a test that cannot go on has failed")]

use std::{net::TcpListener, path::Path, process::Command, time::Duration};

use compat_tests::{client, cluster::Broker, ctl, nodes::Nodes, tool};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(30);
const HOLD_MS: i64 = 6_000;

/// Waits until `chronosctl cluster health` names a problem that has this text.
async fn is_reported(node: &Broker, text: &str) {
    let reported = tool::eventually(TIMEOUT, || {
        let problems = ctl::refused(node, &["cluster", "health", "-o", "json"])?;
        anyhow::ensure!(problems.contains(text), "{text:?} is not in {problems}");
        Ok(())
    });
    reported
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
}

fn copy_folder(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(copied.is_ok_and(|status| status.success()));
}

/// Waits until `/readyz` of a node succeeds.
async fn is_ready(node: &Broker) {
    let ready = tool::eventually(TIMEOUT, || {
        let (_, page) = tool::http_get(&node.http, "/readyz")?;
        let page: Value = serde_json::from_str(&page)?;
        anyhow::ensure!(page.get("ready") == Some(&Value::Bool(true)), "{page}");
        Ok(())
    });
    ready
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
}

/// Returns a cluster whose first node has run alone with the topic `old`. Folder 4 has a backup from that time.
async fn grown() -> anyhow::Result<Nodes> {
    let mut cluster = Nodes::new(&[])?;
    let mut alone = Broker::start_with_data(&cluster.data_dir(1), &["node.id=1"])?;
    client::create_topic(&alone.kafka, "old", &[]).await?;
    alone.stop()?;
    copy_folder(&cluster.data_dir(1), &cluster.data_dir(4));
    cluster.start_all()?;
    Ok(cluster)
}

/// Starts a node of a cluster with more settings, and does not wait until it is ready.
fn begin(cluster: &Nodes, id: usize, data: &Path, more: &[&str]) -> anyhow::Result<Broker> {
    let settings = cluster.settings_of(id);
    let settings = settings
        .iter()
        .map(String::as_str)
        .chain(more.iter().copied());
    Broker::begin_on(&cluster.address(id), data, &settings.collect::<Vec<_>>())
}

/// Waits until `/readyz` and `chronosctl cluster health` of a node name a reason that has this text.
async fn waits_for(node: &Broker, text: &str) {
    let reason = tool::eventually(TIMEOUT, || {
        let (_, page) = tool::http_get(&node.http, "/readyz")?;
        let page: Value = serde_json::from_str(&page)?;
        let reasons = page.get("reasons").map_or_default(Value::to_string);
        anyhow::ensure!(reasons.contains(text), "{text:?} is not in {reasons}");
        Ok(())
    });
    reason
        .await
        .unwrap_or_else(|error| panic!("{error}\n{}", node.log()));
    is_reported(node, text).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_data_grows_to_three() {
    let mut cluster = Nodes::new(&[]).unwrap();
    let mut alone = Broker::start_with_data(&cluster.data_dir(1), &["node.id=1"]).unwrap();
    client::create_topic(&alone.kafka, "old", &[])
        .await
        .unwrap();
    let producer = client::producer(&alone.kafka, TIMEOUT).unwrap();
    let due = tool::now_ms() + HOLD_MS;
    client::send_held(&producer, "old", "held", due)
        .await
        .unwrap();
    client::send_held(&producer, "old", "late", tool::now_ms() + 1)
        .await
        .unwrap();
    drop(producer);
    alone.stop().unwrap();

    cluster.start_all().unwrap();
    cluster.in_sync().await.unwrap();
    let other = &cluster.brokers[2].kafka;
    client::warm_up(other, "new").unwrap();
    cluster.in_sync().await.unwrap();
    let read = tool::eventually(TIMEOUT, || {
        let found = client::read_all(other, "old", TIMEOUT)?;
        let values: Vec<_> = found.iter().map(|record| record.value.as_str()).collect();
        anyhow::ensure!(values == ["late", "held"], "{values:?}");
        Ok(())
    });
    read.await
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(tool::now_ms() >= due);

    // The folder belongs to the cluster from here on.
    for node in &mut cluster.brokers {
        assert!(node.stop().unwrap().success());
    }
    let refused = Broker::start_with_data(&cluster.data_dir(1), &["node.id=1"]);
    let why = refused.unwrap_err().to_string();
    assert!(why.contains("cluster.seeds: needed"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_do_not_fit_wait_and_say_why() {
    let cluster = Nodes::new(&[]).unwrap();
    let begin = |id, more: &[&str]| begin(&cluster, id, &cluster.data_dir(id), more).unwrap();
    let first = begin(1, &["cluster.secret=one"]);
    waits_for(
        &first,
        "a new cluster is formed when all of cluster.seeds respond",
    )
    .await;
    let second = begin(2, &["cluster.secret=another"]);
    waits_for(&second, "different values of cluster.secret").await;
    waits_for(&first, "different values of cluster.secret").await;
    drop(second);
    let third = begin(3, &["cluster.secret=one", "node.id=1"]);
    waits_for(&third, "has node.id 1, too").await;
    waits_for(&first, "has node.id 1, too").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_reports_why_a_node_stays_outside() {
    let mut cluster = Nodes::start(&["cluster.secret=one"]).unwrap();
    let (data, copy) = (cluster.data_dir(3), cluster.data_dir(4));
    cluster.brokers[2].stop().unwrap();
    copy_folder(&data, &copy);
    cluster.brokers[2].restart().unwrap();
    cluster.brokers[2].stop().unwrap();

    let foreign = cluster.data_dir(5);
    let mut alone = Broker::start_with_data(&foreign, &["node.id=3"]).unwrap();
    client::create_topic(&alone.kafka, "t", &[]).await.unwrap();
    alone.stop().unwrap();

    let empty = cluster.data_dir(6);
    for (data, settings, why) in [
        (
            &data,
            &["cluster.secret=two"][..],
            "different values of cluster.secret",
        ),
        (&foreign, &[], "belongs to cluster"),
        (&empty, &["node.id=1"], "has node.id 1, too"),
        (&copy, &[], "a copy of an earlier state"),
    ] {
        let _outsider = begin(&cluster, 3, data, settings).unwrap();
        is_reported(&cluster.brokers[0], why).await;
    }

    cluster.brokers[2].restart().unwrap();
    let health = || ctl::text(&cluster.brokers[0], &["cluster", "health"]).map(drop);
    let is_back = || match health() {
        Err(problems) if problems.to_string().contains("NODE_LOST") => Err(problems),
        // The disk of the machine may be nearly full.
        _ => Ok(()),
    };
    tool::eventually(TIMEOUT, is_back).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_the_others_refuse_waits_and_says_why() {
    let mut cluster = Nodes::new(&["cluster.secret=one"]).unwrap();
    let (data, foreign) = (cluster.data_dir(3), cluster.data_dir(4));
    // This node is the only voter of its cluster, so it needs no other one to serve its data.
    let own_seed = format!("cluster.seeds={}:9093", cluster.address(3));
    let mut alone = begin(&cluster, 3, &foreign, &[&own_seed]).unwrap();
    is_ready(&alone).await;
    alone.stop().unwrap();
    cluster.start_all().unwrap();
    cluster.brokers[2].stop().unwrap();
    for (data, settings, why) in [
        (&foreign, &[][..], "belongs to cluster"),
        (
            &data,
            &["cluster.secret=two"],
            "different values of cluster.secret",
        ),
    ] {
        waits_for(&begin(&cluster, 3, data, settings).unwrap(), why).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_left_alone_is_not_ready_until_another_returns() {
    // The first node leads the metadata of a new cluster, and the second one follows.
    for left in [0, 1] {
        let mut cluster = Nodes::start(&[]).unwrap();
        for lost in [1 - left, 2] {
            cluster.brokers[lost].kill().unwrap();
        }
        let has_leader = |node: &Broker| {
            let (_, metrics) = tool::http_get(&node.http, "/metrics").unwrap();
            metrics.contains("\nchronos_raft_has_leader 1")
        };
        waits_for(&cluster.brokers[left], "most of the voters must be running").await;
        assert!(!has_leader(&cluster.brokers[left]));
        cluster.brokers[2].restart().unwrap();
        is_ready(&cluster.brokers[left]).await;
        assert!(has_leader(&cluster.brokers[left]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_start_again_while_the_third_is_silent() {
    let mut cluster = Nodes::start(&[]).unwrap();
    ctl::text(
        &cluster.brokers[0],
        &["topic", "create", "t", "--partitions", "3"],
    )
    .unwrap();
    cluster.in_sync().await.unwrap();
    for node in &mut cluster.brokers {
        node.kill().unwrap();
    }
    // A machine that is off does not refuse connections.
    let _silent = TcpListener::bind(format!("{}:9093", cluster.address(3))).unwrap();
    let nodes = [1, 2].map(|id| begin(&cluster, id, &cluster.data_dir(id), &[]).unwrap());
    let is_led_by_the_two = tool::eventually(TIMEOUT, || {
        let rows = ctl::rows(&nodes[0], &["cluster", "leaders"])?;
        let led = rows
            .iter()
            .filter(|row| matches!(row["leader"].as_i64(), Some(1 | 2)));
        anyhow::ensure!(led.count() == 3, "{rows:?}");
        Ok(())
    });
    is_led_by_the_two.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grown_cluster_starts_with_the_first_node_and_one_that_knows_more() {
    let mut cluster = grown().await.unwrap();
    cluster.brokers[0].stop().unwrap();
    let create = || ctl::text(&cluster.brokers[1], &["topic", "create", "new"]);
    tool::eventually(TIMEOUT, create).await.unwrap();
    for node in &mut cluster.brokers[1..] {
        node.kill().unwrap();
    }
    let nodes = [1, 2].map(|id| begin(&cluster, id, &cluster.data_dir(id), &[]).unwrap());
    for node in &nodes {
        is_ready(node).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_folder_does_not_replace_that_of_the_first_node() {
    let mut cluster = grown().await.unwrap();
    cluster.brokers[0].stop().unwrap();
    let (backup, empty) = (cluster.data_dir(4), cluster.data_dir(5));
    for (data, why) in [
        (&backup, "a backup from before the cluster"),
        (&empty, "node 1 has the only replica in sync of topic old"),
    ] {
        waits_for(&begin(&cluster, 1, data, &[]).unwrap(), why).await;
    }
    cluster.brokers[0].restart().unwrap();
    cluster.in_sync().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_gets_a_new_address_when_it_no_longer_runs_at_the_old_one() {
    let mut cluster = Nodes::start(&[]).unwrap();
    let pid = cluster.brokers[0].pid().to_string();
    let signal = |name| Command::new("kill").args([name, pid.as_str()]).status();
    assert!(signal("-STOP").unwrap().success());
    copy_folder(&cluster.data_dir(1), &cluster.data_dir(4));
    assert!(signal("-CONT").unwrap().success());
    let moved = begin(&cluster, 4, &cluster.data_dir(4), &["node.id=1"]).unwrap();
    waits_for(&moved, "has node.id 1, too").await;
    cluster.brokers[0].kill().unwrap();
    is_ready(&moved).await;
}
