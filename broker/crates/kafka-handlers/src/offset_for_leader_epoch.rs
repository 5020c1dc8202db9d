//! OffsetForLeaderEpoch (key 23): versions 2 to 4 (KIP-320). Returns where a leader epoch ends in the log, hidden frames included. For the
//! current epoch, this is the high watermark for consumers, as in Kafka.

use common::units::LeaderEpoch;
use data_plane::{
    Broker,
    api::{
        error_code::Kafka,
        lookup::{self, NO_EPOCH},
    },
    auth::Caller,
};
use kafka_compat::protocol::messages::{
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    offset_for_leader_epoch_request::OffsetForLeaderPartition,
    offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult},
};
use metadata::Topic;
use security::acl::{Operation, Resource};

pub(super) fn handle(
    broker: &Broker,
    caller: &Caller,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let image = broker.metadata.image();
    let node = caller
        .may(Operation::ClusterAction, Resource::CLUSTER)
        .then(Caller::node);
    let caller = node.as_ref().unwrap_or(caller);
    let topics = request.topics.into_iter().map(|asked| {
        let topic = lookup::topic_by_name(&image, (caller, Operation::Describe), &asked.topic);
        let partitions = asked.partitions.iter().map(|p| {
            let answer = EpochEndOffset::default().with_partition(p.partition);
            match topic.and_then(|topic| end(broker, topic, p)) {
                Ok((epoch, end)) => answer.with_leader_epoch(epoch).with_end_offset(end),
                Err(code) => answer.with_error_code(code.code()),
            }
        });
        OffsetForLeaderTopicResult::default()
            .with_partitions(partitions.collect())
            .with_topic(asked.topic)
    });
    OffsetForLeaderEpochResponse::default().with_topics(topics.collect())
}

fn end(
    broker: &Broker,
    topic: &Topic,
    asked: &OffsetForLeaderPartition,
) -> Result<(i32, i64), Kafka> {
    let partition = lookup::partition(broker, topic, asked.partition, asked.current_leader_epoch)?;
    let current = partition.leader_epoch();
    let wanted = LeaderEpoch(asked.leader_epoch);
    if wanted == current {
        return Ok((current.0, partition.offsets().high_watermark.0));
    }
    let (epoch, end) = partition.log().end_offset_for_epoch(wanted);
    if end.0 < 0 && wanted.0 != NO_EPOCH && wanted < current {
        // The log has no batches: the current epoch began at the log start.
        return Ok((wanted.0, partition.offsets().log_start.0));
    }
    // An epoch that has not begun has no end; the codec's default of -1 says so.
    Ok(if wanted > current {
        (-1, -1)
    } else {
        (epoch.0, end.0)
    })
}

impl super::ErrorCodes for OffsetForLeaderEpochResponse {
    fn error_codes(&self) -> impl Iterator<Item = i16> {
        let partitions = self.topics.iter().flat_map(|t| &t.partitions);
        partitions.map(|p| p.error_code)
    }
}
