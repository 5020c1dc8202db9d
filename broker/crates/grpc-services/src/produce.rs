//! Writes single records for gRPC clients, by the code of Kafka's Produce.

use bytes::Bytes;
use common::effect::Effect;
use data_plane::{
    Broker,
    api::{self, error_code::Kafka, produce::OwnBatch},
};
use kafka_compat::{
    protocol::messages::produce_response::PartitionProduceResponse,
    record_headers::SCHEDULE_KEY,
    records::{HeldBatch, Upsert},
};
use metadata::Topic;
use proto::{admin::v1 as pb, time::timestamp};
use storage::{
    batch::{BatchHeader, build_batch},
    record::Record,
};
use tonic::Status;

use super::{errors::unavailable, kafka, lookup};

/// The number of times of a schedule that a dry run returns.
const DRY_RUN_TIMES: usize = 5;

fn schedule_key(request: &pb::ProduceRecordRequest) -> Option<&[u8]> {
    let header = request.headers.iter().rfind(|h| h.key == SCHEDULE_KEY);
    header?.value.as_deref()
}

/// Returns the partition of a request. All nodes with the same metadata find the same one.
pub(super) fn partition_of(request: &pb::ProduceRecordRequest, topic: &Topic) -> i32 {
    request.partition.unwrap_or_else(|| {
        // Each record of a schedule key must reach the partition that has the one before it.
        let key = request.key.as_deref().or(schedule_key(request));
        let bytes = key.or(request.value.as_deref()).unwrap_or_default();
        let partitioner = topic.own_partitioner();
        i32::try_from(partitioner.partition(bytes, topic.partitions.len())).unwrap_or(0)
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

/// Appends a record to the partition that the caller has chosen, and waits for its commit.
pub(super) async fn append(
    broker: &Broker,
    topic: &Topic,
    partition: i32,
    record: &Record,
) -> PartitionProduceResponse {
    api::produce::one_batch(broker, topic, partition, batch(broker, record, true)).await
}

/// Returns the effect of the record that [`append`] has appended.
pub(super) fn effect(answer: &PartitionProduceResponse) -> Option<Effect> {
    let effects = answer.unknown_tagged_fields.get(&common::effect::TAG)?;
    Effect::from_byte(*effects.first()?)
}

fn batch(broker: &Broker, record: &Record, places_keyless: bool) -> OwnBatch {
    let mut body = Vec::new();
    record.encode(&mut body);
    // Retention would delete a record whose timestamp is too early.
    let bytes = build_batch(BatchHeader::plain(1, broker.clock.bounds().latest.0), &body);
    OwnBatch {
        bytes,
        places_keyless,
    }
}

fn first_of_new_key(upsert: &Upsert, now_ms: i64) -> recurrence::Held {
    let since_start = upsert.schedule.first_since_start(&upsert.first, now_ms);
    since_start.unwrap_or_else(|| upsert.first.clone())
}

/// Returns the times at which the record of a batch is delivered.
fn due_times(held: &HeldBatch, now_ms: i64) -> Vec<i64> {
    if let Some(upsert) = held.upserts.first() {
        let times = upsert
            .schedule
            .due_times(first_of_new_key(upsert, now_ms), now_ms);
        return times.take(DRY_RUN_TIMES).collect();
    }
    held.holds.iter().map(|(hold, _)| hold.due.0).collect()
}

/// Responds to `ProduceRecord`.
pub(super) async fn respond(
    broker: &Broker,
    topic: &Topic,
    request: pb::ProduceRecordRequest,
) -> Result<pb::ProduceRecordResponse, Status> {
    let partition = partition_of(&request, topic);
    let led = lookup::partition(broker, &topic.name, partition)?;
    let places_keyless = request.partition.is_some() || schedule_key(&request).is_some();
    let record = record(request.key, request.value, request.headers);
    let batch = batch(broker, &record, places_keyless);
    if request.dry_run {
        let checked = api::produce::check_batch(broker, topic, &led, batch);
        let checked = checked.map_err(|refusal| {
            let error = Kafka::try_from_code(refusal.code).unwrap_or(Kafka::InvalidRecord);
            let of_record = refusal.record_errors.first().map(|(_, why)| why);
            kafka::error_status(error, Some(of_record.unwrap_or(&refusal.message)))
        })?;
        let now = broker.now().0;
        let upsert = checked.held.as_ref().and_then(|held| held.upserts.first());
        let ended =
            upsert.is_some_and(|it| it.schedule.has_ended(&first_of_new_key(it, now).state));
        let times = checked.held.map(|held| due_times(&held, now));
        return Ok(pb::ProduceRecordResponse {
            partition,
            offset: 0,
            deliver_times: times.into_iter().flatten().map(timestamp).collect(),
            ended,
            effect: String::new(),
        });
    }
    let answer = api::produce::one_batch(broker, topic, partition, batch).await;
    match Kafka::try_from_code(answer.error_code) {
        // With the reason NOT_LEADER, the call would be repeated on the next leader, which may have the record.
        Some(Kafka::NotLeaderOrFollower) => {
            let why =
                "the leader of the partition has changed; the record may or may not be stored";
            return Err(unavailable("PARTITION_OFFLINE", why));
        }
        Some(error @ (Kafka::RequestTimedOut | Kafka::NotEnoughReplicasAfterAppend)) => {
            let why = "too few replicas have confirmed the record; it may or may not be stored";
            return Err(kafka::error_status(error, Some(why)));
        }
        _ => {}
    }
    kafka::check(answer.error_code, answer.error_message.as_ref())?;
    Ok(pb::ProduceRecordResponse {
        partition,
        offset: answer.base_offset,
        effect: effect(&answer).map_or_default(Effect::name).into(),
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_key_without_a_record_key_has_one_partition() {
        let partitions = vec![metadata::PartitionState::default(); 10];
        let topic = Topic::new(
            Default::default(),
            partitions,
            [].into(),
            metadata::HeaderVersion::LATEST,
        );
        for value in ["a", "b", "c", "d"] {
            let request = pb::ProduceRecordRequest {
                value: Some(value.into()),
                headers: vec![pb::Header {
                    key: SCHEDULE_KEY.into(),
                    value: Some("abc".into()),
                }],
                ..Default::default()
            };
            // Java's partitioner gives "abc" the partition 7 of 10.
            assert_eq!(partition_of(&request, &topic), 7);
        }
    }
}
