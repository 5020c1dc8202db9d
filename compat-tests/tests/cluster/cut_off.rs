//! Pauses nodes of a cluster, which then neither answer nor close their connections, and checks what the others say.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{net::TcpStream, time::Duration};

use anyhow::{Context, ensure};
use compat_tests::{
    client,
    cluster::Broker,
    ctl,
    nodes::Nodes,
    tool,
    wire::{Reaction, ask, fetch_body, frame, send_within},
};
use kafka_compat::protocol::error::ResponseError;
use rdkafka::{
    ClientConfig,
    producer::{BaseProducer, BaseRecord, Producer},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "t";

/// Returns the index of the controller.
fn controller(cluster: &Nodes) -> usize {
    let nodes = ctl::rows(&cluster.brokers[0], &["cluster", "nodes"]).unwrap();
    nodes.iter().position(|n| n["controller"] == true).unwrap()
}

/// Returns the error code at a position of the response; `None` if there is no response.
fn error_at(node: &Broker, request: &[u8], at: usize) -> Option<i16> {
    match send_within(&node.kafka, request, TIMEOUT).unwrap() {
        Reaction::Answered(answer) => Some(i16::from_be_bytes([answer[at], answer[at + 1]])),
        Reaction::Closed | Reaction::Silent => None,
    }
}

/// Returns the error code of a Fetch v4.
fn fetch(node: &Broker) -> Option<i16> {
    error_at(node, &frame(1, 4, &fetch_body(TOPIC)), 22 + TOPIC.len())
}

/// Returns the error code of a Heartbeat v0 of an unknown member of the group `g`.
fn heartbeat(node: &Broker) -> Option<i16> {
    error_at(node, &frame(12, 0, b"\0\x01g\0\0\0\x01\0\x01m"), 4)
}

async fn until_readyz(cluster: &Nodes, node: &Broker, status: u16, text: &str) {
    let shown = tool::eventually(TIMEOUT, || {
        let (code, body) = tool::http_get(&node.http, "/readyz")?;
        ensure!(code == status && body.contains(text), "{code} {body}");
        Ok(())
    });
    shown.await.with_context(|| cluster.logs()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_serves_nothing_until_it_has_one() {
    let cluster = Nodes::start(&["offsets.topic.num.partitions=1"]).unwrap();
    let first = &cluster.brokers[0];
    let find_coordinator = frame(10, 0, b"\0\x01g");
    let is_coordinator =
        |node: &Broker| heartbeat(node) == Some(ResponseError::UnknownMemberId.code());
    let coordinator = tool::eventually(TIMEOUT, || {
        send_within(&first.kafka, &find_coordinator, TIMEOUT)?;
        let found = cluster.brokers.iter().position(is_coordinator);
        found.context("there is no coordinator")
    });
    let index = coordinator.await.unwrap();
    let [node, others @ ..] = [0, 1, 2].map(|n| &cluster.brokers[(index + n) % 3]);
    let replicas = [0, 1, 2]
        .map(|n| ((index + n) % 3 + 1).to_string())
        .join(",");
    ctl::text(node, &["topic", "create", TOPIC]).unwrap();
    ctl::text(node, &["cluster", "move", "t-0", "--to", &replicas]).unwrap();
    let leads = || {
        ensure!(fetch(node) == Some(0), "the node does not lead");
        Ok(())
    };
    tool::eventually(TIMEOUT, leads).await.unwrap();
    let mut open = TcpStream::connect(&node.kafka).unwrap();
    open.set_read_timeout(Some(TIMEOUT)).unwrap();
    let metadata = frame(3, 1, &[0; 4]);
    assert!(matches!(
        ask(&mut open, &metadata),
        Ok(Reaction::Answered(_))
    ));

    for other in others {
        other.signal("-STOP").unwrap();
    }
    // A client that waits for a response must not wait for ever.
    assert_eq!(ask(&mut open, &[]).unwrap(), Reaction::Closed);
    until_readyz(&cluster, node, 503, "most of the voters").await;
    assert_eq!(fetch(node), Some(ResponseError::NotLeaderOrFollower.code()));
    assert_eq!(heartbeat(node), Some(ResponseError::NotCoordinator.code()));
    for request in [&metadata, &find_coordinator] {
        let reaction = send_within(&node.kafka, request, TIMEOUT).unwrap();
        assert_eq!(reaction, Reaction::Closed);
    }

    others[0].signal("-CONT").unwrap();
    until_readyz(&cluster, node, 200, "").await;
    let has_leader = tool::eventually(TIMEOUT, || {
        ensure!([node, others[0]].map(fetch).contains(&Some(0)), "no leader");
        Ok(())
    });
    has_leader.await.with_context(|| cluster.logs()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_removed_during_a_pause_says_so() {
    let cluster = Nodes::start(&[]).unwrap();
    let controller = controller(&cluster);
    let index = (controller + 1) % 3;
    let (node, id) = (&cluster.brokers[index], (index + 1).to_string());
    node.signal("-STOP").unwrap();
    let removed = tool::eventually(TIMEOUT, || {
        ensure!(cluster.logs().contains("a node is lost"), "not fenced yet");
        ctl::text(&cluster.brokers[controller], &["cluster", "remove", &id])
    });
    removed.await.with_context(|| cluster.logs()).unwrap();
    node.signal("-CONT").unwrap();
    until_readyz(&cluster, node, 503, "removed from the cluster").await;
    let reaction = send_within(&node.kafka, &frame(3, 1, &[0; 4]), TIMEOUT).unwrap();
    assert_eq!(reaction, Reaction::Closed);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_to_a_paused_controller_ends_with_the_next_election() {
    // No timeout of a call runs out during this test.
    let cluster = Nodes::start(&["cluster.session.timeout.ms=300000"]).unwrap();
    let controller = controller(&cluster);
    cluster.brokers[controller].signal("-STOP").unwrap();
    let node = &cluster.brokers[(controller + 1) % 3];
    // InitProducerId v0 without a transactional id. The node has to reserve a block of ids for it.
    let request = frame(22, 0, b"\xff\xff\0\0\0\0");
    assert!(error_at(node, &request, 8).is_some(), "{}", cluster.logs());
    let has_id = tool::eventually(TIMEOUT, || {
        ensure!(error_at(node, &request, 8) == Some(0), "no producer id");
        Ok(())
    });
    has_id.await.with_context(|| cluster.logs()).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_times_out_without_a_majority_is_aborted_afterwards() {
    let cluster = Nodes::start(&["transaction.state.log.num.partitions=1"]).unwrap();
    // The controller is not fenced when the others return, and keeps its partitions.
    let index = controller(&cluster);
    let [node, others @ ..] = [0, 1, 2].map(|n| &cluster.brokers[(index + n) % 3]);
    for other in [1, 2].map(|n| ((index + n) % 3 + 1).to_string()) {
        ctl::text(node, &["cluster", "drain", &other]).unwrap();
    }
    ctl::text(node, &["topic", "create", TOPIC]).unwrap();
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &node.kafka)
        .set("transactional.id", "late")
        .set("transaction.timeout.ms", "3000")
        .create()
        .unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    // With one replica, the abort is committed without the other nodes.
    let own = (index + 1).to_string();
    ctl::text(
        node,
        &[
            "cluster",
            "move",
            "__transaction_state-0",
            "--to",
            &own,
            "--fewer-replicas",
        ],
    )
    .unwrap();
    producer.begin_transaction().unwrap();
    let record = BaseRecord::<(), _>::to(TOPIC).payload("aborted");
    producer.send(record).unwrap();
    producer.flush(TIMEOUT).unwrap();
    for other in others {
        other.signal("-STOP").unwrap();
    }
    until_readyz(&cluster, node, 503, "most of the voters").await;
    // The timeout of the transaction passes. No request can show that, because the node answers none.
    tokio::time::sleep(Duration::from_secs(2)).await;
    for other in others {
        other.signal("-CONT").unwrap();
    }
    let aborted = tool::eventually(TIMEOUT, || {
        let listed = ctl::text(node, &["txn", "list"])?;
        ensure!(listed.contains("CompleteAbort"), "{listed}");
        Ok(())
    });
    aborted.await.with_context(|| cluster.logs()).unwrap();
    let read = || client::read_all(&node.kafka, TOPIC, TIMEOUT);
    assert!(tool::eventually(TIMEOUT, read).await.unwrap().is_empty());
}
