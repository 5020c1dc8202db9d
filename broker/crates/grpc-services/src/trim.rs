//! Responds to `TruncatePartition`: deletes the first records of a partition, whoever needs them.

use std::sync::Arc;

use common::units::Offset;
use data_plane::{Broker, auth::Caller};
use kafka_compat::protocol::messages::{
    DeleteRecordsRequest, TopicName,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic},
};
use proto::admin::v1 as pb;
use tonic::{Code, Status};

use super::{
    discarded_work,
    errors::{invalid, status},
    kafka::{self, only, text},
    lookup,
};

/// How long a deletion of records may wait for other replicas, in milliseconds.
const DELETION_MAX_MS: i32 = 30_000;

pub(super) async fn respond(
    broker: &Arc<Broker>,
    caller: &Caller,
    request: pb::TruncatePartitionRequest,
) -> Result<pb::TruncatePartitionResponse, Status> {
    // The error of the Kafka handler would not name the cause.
    lookup::partitions_with_ends(broker, &request.topic, &[request.partition])?;
    let checked =
        kafka_handlers::delete_records::deletable(broker, &request.topic, request.partition);
    let partition = checked.map_err(|error| kafka::error_status(error, None))?;
    let offsets = partition.offsets();
    let before = offsets.log_start.0;
    let end = offsets.visible_end.0;
    let first = request.before_offset.unwrap_or(end);
    if first < 0 {
        return Err(invalid("before_offset", "must not be negative"));
    }
    if first > offsets.high_watermark.0 {
        let why = format!(
            "offset {first} is larger than the high watermark {}",
            offsets.high_watermark.0
        );
        return Err(status(Code::OutOfRange, "OFFSET_OUT_OF_RANGE", why));
    }
    let discarded = discarded_work::of_trim(broker, caller, Arc::clone(&partition), Offset(first));
    let discarded_work = Box::pin(discarded).await;
    if request.dry_run {
        let log = Arc::clone(partition.log());
        let start = move || log.start_without(Offset(first));
        let start = super::run_blocking(start).await?;
        return Ok(pb::TruncatePartitionResponse {
            previous_start_offset: before,
            discarded_work,
            log_start_offset: start.map_or(first.max(before), |start| start.0),
        });
    }
    // The frames behind the last visible record can have cancelled timers.
    let deleted_to = if first >= end {
        offsets.high_watermark.0
    } else {
        first
    };
    let asked = DeleteRecordsPartition::default()
        .with_partition_index(request.partition)
        .with_offset(deleted_to);
    let topic = DeleteRecordsTopic::default()
        .with_name(TopicName(text(&request.topic)))
        .with_partitions(vec![asked]);
    let asked = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(DELETION_MAX_MS);
    let answer = kafka_handlers::delete_records::handle(broker, &Caller::node(), asked).await;
    let gone = only(only(answer.topics)?.partitions)?;
    kafka::check(gone.error_code, None)?;
    partition.rewrite_below(Offset(deleted_to));
    Ok(pb::TruncatePartitionResponse {
        previous_start_offset: before,
        log_start_offset: gone.low_watermark,
        discarded_work,
    })
}
