//! DeleteRecords (key 21): versions 0 to 2 (KIP-107). Moves the log start offset of partitions. The response is sent when this is durable on all live
//! replicas in sync.
//!
//! Offset -1 means the high watermark. Held records below it are still delivered. Segments whose records are all deleted are removed at
//! once, unless they contain a held record. The response names the offset behind the last deleted record, not behind held records that
//! follow it, so that the position of a consumer that has read everything stays valid.

use std::{sync::Arc, time::Duration};

use common::units::Offset;
use data_plane::{
    Broker,
    api::{
        error_code::{self, Kafka},
        lookup,
    },
    auth::Caller,
};
use kafka_compat::protocol::messages::{
    DeleteRecordsRequest, DeleteRecordsResponse,
    delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult},
};
use partition::Partition;
use security::acl::{Operation, Resource};
use tokio::time::{Instant, timeout_at};

const HIGH_WATERMARK: i64 = -1;
const NONE: i64 = -1;

/// Handles a DeleteRecords request.
pub async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let until =
        Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        if topic.partitions.is_empty() {
            continue;
        }
        let allowed = caller.check(Operation::Delete, Resource::topic(&topic.name));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for asked in topic.partitions {
            let name = topic.name.0.as_str();
            let done = match allowed {
                Ok(()) => delete(broker, name, asked.partition_index, asked.offset, until).await,
                Err(code) => Err(code),
            };
            let (code, low_watermark) = match done {
                Ok(start) => (0, start.0),
                Err(code) => (code.code(), NONE),
            };
            partitions.push(
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(asked.partition_index)
                    .with_low_watermark(low_watermark)
                    .with_error_code(code),
            );
        }
        topics.push(
            DeleteRecordsTopicResult::default()
                .with_name(topic.name)
                .with_partitions(partitions),
        );
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

/// Returns the partition if clients may delete its records.
pub fn deletable(broker: &Broker, topic: &str, index: i32) -> Result<Arc<Partition>, Kafka> {
    let image = broker.metadata.image();
    let topic = image.topics.get(topic);
    let topic = topic.ok_or(Kafka::UnknownTopicOrPartition)?;
    if topic.internal {
        return Err(Kafka::InvalidTopicException);
    }
    let partition = lookup::partition(broker, topic, index, -1)?;
    if !partition.config().deletes {
        return Err(Kafka::PolicyViolation);
    }
    Ok(partition)
}

async fn delete(
    broker: &Broker,
    topic: &str,
    index: i32,
    offset: i64,
    until: Instant,
) -> Result<Offset, Kafka> {
    let partition = deletable(broker, topic, index)?;
    if offset < HIGH_WATERMARK {
        return Err(Kafka::OffsetOutOfRange);
    }
    let (now, key) = (broker.clock.wall(), partition.key);
    let task = tokio::task::spawn_blocking(move || delete_blocking(&partition, offset, now.0));
    let start = task.await.unwrap_or(Err(Kafka::KafkaStorageError))?;
    if let Some(member) = &broker.member {
        match timeout_at(until, member.wait_until_deleted(key, start)).await {
            Ok(true) => {}
            Ok(false) => return Err(Kafka::NotLeaderOrFollower),
            Err(_) => return Err(Kafka::RequestTimedOut),
        }
    }
    Ok(start)
}

fn delete_blocking(partition: &Arc<Partition>, offset: i64, now_ms: i64) -> Result<Offset, Kafka> {
    let log = partition.log();
    let before = if offset == HIGH_WATERMARK {
        log.offsets().high_watermark
    } else {
        Offset(offset)
    };
    let start = log
        .delete_records(before)
        .map_err(|e| error_code::of_read(&e))?;
    if let Err(error) = partition.remove_deleted(now_ms) {
        tracing::warn!(topic = %partition.topic, partition = partition.key.index, %error,
                       "deleted records are still on the disk");
    }
    if !partition.leads() {
        return Err(Kafka::NotLeaderOrFollower);
    }
    Ok(start)
}

impl super::ErrorCodes for DeleteRecordsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
