//! Sends the first batch of a producer while the node still opens the partitions of a new topic.
#![expect(
    clippy::indexing_slicing,
    reason = "a test that cannot go on has failed"
)]

use std::{thread, time::Duration};

use anyhow::ensure;
use bytes::BytesMut;
use compat_tests::{
    cluster::Broker,
    ctl, tool,
    wire::{Reaction, send_within},
};
use kafka_compat::protocol::{
    messages::{
        produce_request::{PartitionProduceData, TopicProduceData},
        *,
    },
    protocol::StrBytes,
    records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType},
};

use super::{TOPIC, ask, decoded, frame, name};

const TIMEOUT: Duration = Duration::from_secs(30);
const PARTITIONS: i32 = 200;
const UNKNOWN_TOPIC: i16 = 3;

/// Returns a request with the first batch of a new producer, for the last partition.
async fn first_batch(broker: &Broker, id: Option<TransactionalId>) -> ProduceRequest {
    let keys = id.iter().map(|id| id.0.clone()).collect();
    let find = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_coordinator_keys(keys);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(id.clone())
        .with_transaction_timeout_ms(60_000);
    let producer = tool::eventually(TIMEOUT, || {
        send_within(
            &broker.kafka,
            &frame(ApiKey::FindCoordinator, 6, &find),
            TIMEOUT,
        )?;
        let producer: InitProducerIdResponse = ask(broker, ApiKey::InitProducerId, 5, &init);
        ensure!(producer.error_code == 0, "{producer:?}");
        Ok(producer)
    });
    let producer = producer.await.unwrap();
    let record = Record {
        transactional: id.is_some(),
        control: false,
        partition_leader_epoch: -1,
        producer_id: producer.producer_id.0,
        producer_epoch: producer.producer_epoch,
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: 0,
        timestamp: tool::now_ms(),
        key: None,
        value: None,
        headers: [].into(),
        delete_horizon: false,
    };
    let options = RecordEncodeOptions {
        version: 2,
        compression: Compression::None,
    };
    let mut batch = BytesMut::new();
    RecordBatchEncoder::encode(&mut batch, &[record], &options).unwrap();
    let partition = PartitionProduceData::default()
        .with_index(PARTITIONS - 1)
        .with_records(Some(batch.freeze()));
    let topic = TopicProduceData::default()
        .with_name(name())
        .with_partition_data(vec![partition]);
    ProduceRequest::default()
        .with_transactional_id(id)
        .with_acks(-1)
        .with_timeout_ms(30_000)
        .with_topic_data(vec![topic])
}

/// Creates the topic, and returns the first response to the request in which the node knows the topic.
fn first_error_code(broker: &Broker, request: &ProduceRequest) -> i16 {
    let request = frame(ApiKey::Produce, 12, request);
    let partitions = PARTITIONS.to_string();
    thread::scope(|scope| {
        let create = ["topic", "create", TOPIC, "--partitions", &partitions];
        let creating = scope.spawn(move || ctl::text(broker, &create).unwrap());
        loop {
            let is_created = creating.is_finished();
            let sent = send_within(&broker.kafka, &request, TIMEOUT).unwrap();
            let Reaction::Answered(response) = sent else {
                panic!("{sent:?}\n{}", broker.log());
            };
            let response: ProduceResponse = decoded(ApiKey::Produce, 12, response);
            let code = response.responses[0].partition_responses[0].error_code;
            if code != UNKNOWN_TOPIC || is_created {
                return code;
            }
        }
    })
}

/// If the batch were refused, the producer's second one could overtake it.
#[tokio::test]
async fn a_first_batch_waits_until_its_partition_is_open() {
    let in_transaction = TransactionalId(StrBytes::from_static_str("t"));
    for id in [None, Some(in_transaction)] {
        let broker = Broker::start(&["transaction.state.log.num.partitions=1"]).unwrap();
        let request = first_batch(&broker, id.clone()).await;
        assert_eq!(first_error_code(&broker, &request), 0, "{id:?}");
    }
}
