//! Loses the first leader of a new cluster, and sends batches out of order to the next one.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{Bytes, BytesMut};
use compat_tests::{
    client,
    cluster::Broker,
    ctl,
    nodes::Nodes,
    tool,
    wire::{Reaction, frame, produce_body, produce_error, send_within},
};
use kafka_compat::protocol::{
    error::ResponseError,
    records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType},
};

const TIMEOUT: Duration = Duration::from_secs(30);
const TOPIC: &str = "orders";

/// Sends the record with this sequence of an idempotent producer. Returns the error of the response.
fn produce(node: &Broker, producer_id: i64, sequence: i32) -> Option<ResponseError> {
    let record = Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id,
        producer_epoch: 0,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence,
        timestamp: tool::now_ms(),
        key: None,
        value: Some(Bytes::from(format!("{producer_id}:{sequence}"))),
        headers: std::iter::empty().collect(),
    };
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = BytesMut::new();
    RecordBatchEncoder::encode(&mut batch, [&record], &options).unwrap();
    let request = frame(0, 7, &produce_body(TOPIC, &batch));
    let Reaction::Answered(answer) = send_within(&node.kafka, &request, TIMEOUT).unwrap() else {
        return Some(ResponseError::NetworkException);
    };
    ResponseError::try_from_code(produce_error(TOPIC, &answer).unwrap())
}

/// Returns the index of the running node that acks the first record of a producer.
async fn leader(cluster: &Nodes, running: &[usize], producer_id: i64) -> usize {
    let leads = |index: &usize| {
        let node = cluster.brokers.get(*index).unwrap();
        produce(node, producer_id, 0).is_none()
    };
    let found = tool::eventually(TIMEOUT, || match running.iter().copied().find(leads) {
        Some(index) => Ok(index),
        None => bail!("no node acks a record"),
    });
    found.await.with_context(|| cluster.logs()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_founder_can_be_lost_as_soon_as_all_nodes_are_ready() {
    let mut cluster = Nodes::start(&[]).unwrap();
    let is_founder = |node: &Broker| node.log().contains("formed the cluster");
    let founder = cluster.brokers.iter().position(is_founder).unwrap();
    cluster.brokers[founder].kill().unwrap();
    let other = &cluster.brokers[(founder + 1) % 3];
    let fenced = tool::eventually(TIMEOUT, || {
        anyhow::ensure!(cluster.logs().contains("a node is lost"), "no controller");
        Ok(())
    });
    fenced.await.with_context(|| cluster.logs()).unwrap();
    client::warm_up(&other.kafka, TOPIC).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_waits_for_the_earlier_batches_of_a_producer() {
    let mut cluster = Nodes::start(&[]).unwrap();
    ctl::text(&cluster.brokers[0], &["topic", "create", TOPIC]).unwrap();
    let (known, unknown, probe) = (1, 2, 3);
    let mut running = vec![0, 1, 2];
    let first = leader(&cluster, &running, known).await;
    cluster.brokers[first].kill().unwrap();
    running.retain(|index| *index != first);
    let next = &cluster.brokers[leader(&cluster, &running, probe).await];

    let retry = Some(ResponseError::NotEnoughReplicas);
    assert_eq!(produce(next, known, 2), retry);
    assert_eq!(produce(next, unknown, 1), retry);
    for (producer_id, last) in [(known, 2), (unknown, 1)] {
        for sequence in 0..=last {
            assert_eq!(produce(next, producer_id, sequence), None);
        }
    }
    // A consumer reports an error as long as the lost node is listed.
    let read = || client::read_all(&next.kafka, TOPIC, TIMEOUT);
    let found = tool::eventually(TIMEOUT, read).await.unwrap();
    let values: Vec<_> = found.iter().map(|record| record.value.as_str()).collect();
    assert_eq!(values, ["1:0", "3:0", "1:1", "1:2", "2:0", "2:1"]);
}
