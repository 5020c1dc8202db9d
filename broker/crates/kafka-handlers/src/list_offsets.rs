//! ListOffsets (key 2): versions 1 to 11. Finds the offset for a timestamp: that of the first record that is not older. Hidden frames are
//! never found.
//!
//! Special timestamps: -1 latest is the visible end, so that a consumer that has read everything has no lag. -2 is the earliest offset, -3
//! (v7) the record with the largest timestamp, -4 (v8) the earliest local offset, which equals -2. -5 (v9) and -6 (v11) ask for tiered
//! storage, and find nothing. A client that reads only committed records gets the last stable offset as latest, and finds nothing behind
//! it.

use std::collections::HashSet;

use common::blocking;
use data_plane::{
    Broker,
    api::{
        error_code::{self, Kafka},
        lookup,
    },
    auth::Caller,
};
use kafka_compat::{
    protocol::messages::{
        ListOffsetsRequest, ListOffsetsResponse,
        list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse},
    },
    records::{first_record_at_or_after, latest_record},
};
use metadata::Topic;
use partition::{Partition, SearchError, TimedOffset};
use security::acl::Operation;
use storage::batch::BatchView;

use super::repeated::repeated;

const READ_COMMITTED: i8 = 1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The result if there is no such record.
const NONE: TimedOffset = TimedOffset {
    timestamp: -1,
    offset: -1,
    leader_epoch: -1,
};

/// Handles a ListOffsets request.
pub fn handle(
    broker: &Broker,
    caller: &Caller,
    version: i16,
    request: &ListOffsetsRequest,
) -> ListOffsetsResponse {
    let image = broker.metadata.image();
    let all = request.topics.iter().flat_map(|t| {
        let name = t.name.0.as_str();
        t.partitions.iter().map(move |p| (name, p.partition_index))
    });
    // Each repeated partition is refused once.
    let twice = repeated(all);
    let mut refused = HashSet::new();
    let mut topics = Vec::with_capacity(request.topics.len());
    for asked in request.topics.iter().filter(|t| !t.partitions.is_empty()) {
        let name = asked.name.0.as_str();
        let topic = lookup::topic_by_name(&image, (caller, Operation::Describe), name);
        let mut partitions = Vec::with_capacity(asked.partitions.len());
        for p in &asked.partitions {
            let index = p.partition_index;
            let found = if twice.contains(&(name, index))
                && topic.err() != Some(Kafka::TopicAuthorizationFailed)
            {
                if !refused.insert((name, index)) {
                    continue;
                }
                Err(Kafka::InvalidRequest)
            } else {
                topic.and_then(|t| {
                    find(
                        broker,
                        version,
                        t,
                        index,
                        p.current_leader_epoch,
                        p.timestamp,
                        request.isolation_level == READ_COMMITTED,
                    )
                })
            };
            let (code, found) = match found {
                Ok(found) => (0, found),
                Err(code) => (code.code(), NONE),
            };
            partitions.push(
                ListOffsetsPartitionResponse::default()
                    .with_partition_index(index)
                    .with_error_code(code)
                    .with_timestamp(found.timestamp)
                    .with_offset(found.offset)
                    // The codec refuses the field in versions that do not have it.
                    .with_leader_epoch(if version >= 4 { found.leader_epoch } else { -1 }),
            );
        }
        topics.push(
            ListOffsetsTopicResponse::default()
                .with_name(asked.name.clone())
                .with_partitions(partitions),
        );
    }
    ListOffsetsResponse::default().with_topics(topics)
}

fn find(
    broker: &Broker,
    version: i16,
    topic: &Topic,
    index: i32,
    epoch: i32,
    timestamp: i64,
    is_stable: bool,
) -> Result<TimedOffset, Kafka> {
    let partition = lookup::partition(broker, topic, index, epoch)?;
    let offsets = partition.offsets();
    let at = |offset: i64| {
        Ok(TimedOffset {
            timestamp: -1,
            offset,
            leader_epoch: partition.leader_epoch().0,
        })
    };
    let end = if is_stable {
        offsets.visible_stable
    } else {
        offsets.visible_end
    };
    let not_available = if version >= 5 {
        Kafka::OffsetNotAvailable
    } else {
        Kafka::LeaderNotAvailable
    };
    let below = |found: TimedOffset| {
        if (0..end.0).contains(&found.offset) {
            Ok(found)
        } else if partition.knows_committed() {
            Ok(NONE)
        } else {
            // A new leader may have such a record, and does not know yet whether it is committed.
            Err(not_available)
        }
    };
    match timestamp {
        LATEST if !partition.knows_committed() => Err(not_available),
        LATEST => at(end.0),
        EARLIEST => at(offsets.log_start.0),
        MAX_TIMESTAMP if version >= 7 => {
            blocking::run_in_place(|| by_max_timestamp(&partition)).and_then(below)
        }
        EARLIEST_LOCAL if version >= 8 => at(offsets.log_start.0),
        LATEST_TIERED if version >= 9 => Ok(NONE),
        EARLIEST_PENDING_UPLOAD if version >= 11 => Ok(NONE),
        t if t < 0 => Err(Kafka::UnsupportedVersion),
        // The lookup may read from the disk, and it decompresses a batch.
        t => blocking::run_in_place(|| by_time(&partition, t)).and_then(below),
    }
}

fn by_time(partition: &Partition, timestamp: i64) -> Result<TimedOffset, Kafka> {
    match partition.first_record_since(timestamp) {
        Ok(found) => Ok(found.unwrap_or(NONE)),
        Err(SearchError::Read(error)) => Err(error_code::of_read(&error)),
        Err(SearchError::Unreadable(_)) => Err(Kafka::CorruptMessage),
    }
}

fn by_max_timestamp(partition: &Partition) -> Result<TimedOffset, Kafka> {
    let log = partition.log();
    let from = log.offsets().log_start;
    match log.max_timestamp().map_err(|e| error_code::of_read(&e))? {
        None => Ok(NONE),
        Some(batch) => {
            // The record with the largest timestamp may have been deleted from the front of the batch.
            let max = batch.header.max_timestamp;
            let record = match first_record_at_or_after(&batch, max, from.0) {
                Ok(None) => latest_record(&batch, from.0),
                found => found,
            };
            let record = record.map_err(|_| Kafka::CorruptMessage)?;
            Ok(record.map_or(NONE, |(offset, timestamp)| found(&batch, offset, timestamp)))
        }
    }
}

fn found(batch: &BatchView, offset: i64, timestamp: i64) -> TimedOffset {
    TimedOffset {
        timestamp,
        offset,
        leader_epoch: batch.header.leader_epoch,
    }
}

impl super::ErrorCodes for ListOffsetsResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
