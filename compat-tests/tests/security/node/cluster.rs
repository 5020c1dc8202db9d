//! Protects a running cluster by rolling restarts, and then loses a node.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use compat_tests::{client, cluster::Broker, nodes::Nodes, tool};
use rdkafka::{
    ClientConfig,
    producer::{FutureProducer, FutureRecord},
};

use super::{Files, PASSWORD, PROTECTED, TIMEOUT, logs};

const TOPIC: &str = "orders";

/// Restarts a node with more settings.
fn restart(cluster: &mut Nodes, id: usize, more: &[&str]) {
    let settings = cluster.settings_of(id);
    let settings: Vec<&str> = settings
        .iter()
        .map(String::as_str)
        .chain(more.iter().copied())
        .collect();
    let (address, data) = (cluster.address(id), cluster.data_dir(id));
    let node = cluster.brokers.get_mut(id - 1).unwrap();
    node.stop().unwrap();
    *node = Broker::start_on(&address, &data, &settings).unwrap();
}

/// Produces numbered records until `is_over`. Returns them.
async fn produce(producer: FutureProducer, prefix: &str, is_over: Arc<AtomicBool>) -> Vec<String> {
    let mut acked = Vec::new();
    while acked.is_empty() || !is_over.load(Relaxed) {
        let value = format!("{prefix}-{}", acked.len());
        let record = FutureRecord::<(), _>::to(TOPIC).payload(&value);
        producer
            .send(record, TIMEOUT)
            .await
            .map_err(|(error, _)| error)
            .unwrap();
        acked.push(value);
    }
    acked
}

// pytest: slow
#[tokio::test(flavor = "multi_thread")]
async fn a_running_cluster_changes_over_to_tls_and_logins() {
    let mut cluster = Nodes::start(&["cluster.secret=a long random text"]).unwrap();
    let hosts = [1, 2, 3].map(|id| cluster.address(id));
    let files = Files::new("SASL_SSL", &hosts);
    let keystore = format!("ssl.keystore.location={}", files.path("node.pem"));
    client::warm_up(&cluster.bootstrap(), TOPIC).unwrap();
    cluster.in_sync().await.unwrap();

    // Clients of the old listener go on while each node gets a certificate and a second listener.
    let is_over = Arc::new(AtomicBool::new(false));
    let plain = client::producer(&cluster.bootstrap(), TIMEOUT).unwrap();
    let plain = tokio::spawn(produce(plain, "plain", Arc::clone(&is_over)));
    for (id, host) in (1..).zip(&hosts) {
        let listeners = format!("listeners=PLAINTEXT://{host}:9092,SASL_SSL://{host}:9096");
        restart(
            &mut cluster,
            id,
            &[
                &PROTECTED[..],
                &[&listeners, &keystore, "super.users=User:ANONYMOUS"],
            ]
            .concat(),
        );
        cluster.in_sync().await.unwrap();
    }
    is_over.store(true, Relaxed);
    let mut acked = vec!["warm".to_owned()];
    acked.extend(plain.await.unwrap());
    let (_, metrics) = files.get(cluster.brokers.last().unwrap(), Some("admin"), "/metrics");
    assert!(
        metrics.contains("chronos_cluster_connections_total{encrypted=\"false\"} 0\n"),
        "{metrics}"
    );
    assert!(
        !metrics.contains("chronos_cluster_connections_total{encrypted=\"true\"} 0\n"),
        "{metrics}"
    );

    // Clients of the new listener go on while the old one is removed, and while a node is killed.
    files
        .add_user(&cluster.data_dir(1), &["app", "--set", "node.id=1"])
        .unwrap();
    let is_over = Arc::new(AtomicBool::new(false));
    let secure = tokio::spawn(produce(
        secure_producer(&files, &hosts),
        "secure",
        Arc::clone(&is_over),
    ));
    let is_whole = |node: &Broker| {
        let problems = files
            .run(node, "admin", "cluster health -o json")
            .unwrap_or_else(|error| error.to_string());
        anyhow::ensure!(
            problems.contains("status")
                && !problems.contains("NODE_")
                && !problems.contains("NOT_IN_SYNC"),
            "{problems}"
        );
        Ok(())
    };
    for (id, host) in (1..).zip(&hosts) {
        let listeners = format!("listeners=SASL_SSL://{host}:9096");
        restart(
            &mut cluster,
            id,
            &[
                &PROTECTED[..],
                &[&listeners, &keystore, "cluster.tls=required"],
            ]
            .concat(),
        );
        tool::eventually(TIMEOUT, || is_whole(cluster.brokers.get(id - 1).unwrap()))
            .await
            .unwrap();
    }
    let [first, second, third] = &mut cluster.brokers[..] else {
        panic!("there are three nodes")
    };
    third.kill().unwrap();
    is_over.store(true, Relaxed);
    acked.extend(secure.await.unwrap());

    check_acls(&files, first, second, &acked).await;

    // A node without a certificate stays outside.
    let settings = cluster.settings_of(3);
    let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
    let _plain = Broker::begin_on(&cluster.address(3), &cluster.data_dir(3), &settings).unwrap();
    logs(
        cluster.brokers.first().unwrap(),
        "node 3 has no TLS, and cluster.tls of node 1 is required",
    )
    .await;
}

/// Checks that an ACL counts on all nodes, also for calls that one node passes on to another, and that all `acked` records are there.
async fn check_acls(files: &Files, first: &Broker, second: &Broker, acked: &[String]) {
    let replay = format!("replay stream {TOPIC} -o json");
    assert!(
        files
            .run(second, "app", &replay)
            .unwrap_err()
            .to_string()
            .contains("TOPIC_AUTHORIZATION_FAILED")
    );
    files
        .run(first, "admin", "topic create secret --replication-factor 2")
        .unwrap();
    tool::eventually(TIMEOUT, || {
        files.run(
            first,
            "admin",
            "group seek secret --topic secret --to earliest",
        )
    })
    .await
    .unwrap();
    files
        .run(
            first,
            "admin",
            &format!("acl add --user app --operation read --topic {TOPIC}"),
        )
        .unwrap();
    for node in [first, second] {
        let records = tool::eventually(TIMEOUT, || files.run(node, "app", &replay))
            .await
            .unwrap();
        let records = records
            .lines()
            .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let values: Vec<String> = records
            .map(|record| record.get("value").unwrap().as_str().unwrap().into())
            .collect();
        assert_eq!(values, acked);
        for list in ["rpc TopicService/ListTopics", "rpc GroupService/ListGroups"] {
            assert!(
                tool::eventually(TIMEOUT, || files.run(node, "admin", list))
                    .await
                    .unwrap()
                    .contains("secret")
            );
            assert!(
                !files.run(node, "app", list).unwrap().contains("secret"),
                "{list}"
            );
        }
    }
}

fn secure_producer(files: &Files, hosts: &[String; 3]) -> FutureProducer {
    ClientConfig::new()
        .set(
            "bootstrap.servers",
            hosts.clone().map(|host| format!("{host}:9096")).join(","),
        )
        .set("security.protocol", "SASL_SSL")
        .set("ssl.ca.location", files.path("ca.pem"))
        .set("sasl.mechanism", "SCRAM-SHA-512")
        .set("sasl.username", "admin")
        .set("sasl.password", PASSWORD)
        .set("enable.idempotence", "true")
        .create()
        .unwrap()
}
