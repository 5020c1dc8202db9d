//! Writes single records for gRPC clients, by the code of Kafka's Produce.

use bytes::Bytes;
use kafka_compat::{
    partitioner::partition_for_key, protocol::messages::produce_response::PartitionProduceResponse,
};
use metadata::Topic;
use proto::admin::v1 as pb;
use storage::{
    batch::{BatchHeader, build_batch},
    record::Record,
};
use tonic::Status;

use super::{errors::unavailable, kafka, lookup};
use crate::{
    Broker,
    api::{self, error_code::Kafka},
};

/// Returns the partition of a request, of `count` partitions. All nodes find the same one.
pub(super) fn partition_of(request: &pb::ProduceRecordRequest, count: usize) -> i32 {
    request.partition.unwrap_or_else(|| {
        let bytes = request.key.as_deref().or(request.value.as_deref());
        i32::try_from(partition_for_key(bytes.unwrap_or_default(), count)).unwrap_or(0)
    })
}

/// Returns the record of a request.
pub(super) fn record(key: Option<Bytes>, value: Option<Bytes>, headers: Vec<pb::Header>) -> Record {
    let headers = headers.into_iter().map(|h| (h.key.into(), h.value));
    Record {
        key,
        value,
        headers: headers.collect(),
        ..Record::default()
    }
}

/// Appends a record, and waits for its commit.
pub(super) async fn append(
    broker: &Broker,
    topic: &Topic,
    partition: i32,
    record: &Record,
) -> PartitionProduceResponse {
    let mut body = Vec::new();
    record.encode(&mut body);
    let batch = build_batch(BatchHeader::plain(1, broker.now().0), &body);
    api::produce::one_batch(broker, topic, partition, batch).await
}

/// Responds to `ProduceRecord`.
pub(super) async fn respond(
    broker: &Broker,
    topic: &Topic,
    request: pb::ProduceRecordRequest,
) -> Result<pb::ProduceRecordResponse, Status> {
    let partition = partition_of(&request, topic.partitions.len());
    lookup::partition(broker, &topic.name, partition)?;
    if request.dry_run {
        return Ok(pb::ProduceRecordResponse {
            partition,
            offset: 0,
        });
    }
    let record = record(request.key, request.value, request.headers);
    let answer = append(broker, topic, partition, &record).await;
    // With the reason NOT_LEADER, the call would be repeated on the next leader, which may have the record.
    if answer.error_code == Kafka::NotLeaderOrFollower.code() {
        let why = "the leader of the partition has changed; the record may or may not be stored";
        return Err(unavailable("PARTITION_OFFLINE", why));
    }
    kafka::check(answer.error_code, answer.error_message.as_ref())?;
    Ok(pb::ProduceRecordResponse {
        partition,
        offset: answer.base_offset,
    })
}
