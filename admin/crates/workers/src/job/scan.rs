//! Reads the records of a partition of either cluster between two offsets.

use std::{
    ops::{ControlFlow, Range},
    time::Duration,
};

use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer, ConsumerContext},
    error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};
use tokio::time::Instant;

use super::{Stop, events::is_transient};

const POLL: Duration = Duration::from_millis(100);
/// A scan fails after this time without a record.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Passes records to `visit` until it breaks. The reader must have `enable.partition.eof`, because the last offsets can be without records.
pub(crate) fn scan<'r, C: ConsumerContext>(
    reader: &'r BaseConsumer<C>,
    (topic, partition, offsets): (&str, i32, Range<i64>),
    stop: &Stop,
    mut visit: impl FnMut(BorrowedMessage<'r>) -> ControlFlow<()>,
) -> KafkaResult<()> {
    if offsets.is_empty() {
        return Ok(());
    }
    let mut assigned = TopicPartitionList::new();
    assigned.add_partition_offset(topic, partition, Offset::Offset(offsets.start))?;
    reader.assign(&assigned)?;
    let mut read_at = Instant::now();
    while !stop.is_requested() && read_at.elapsed() < SILENCE_MAX {
        match reader.poll(POLL) {
            Some(Ok(record)) => {
                read_at = Instant::now();
                if record.offset() >= offsets.end || visit(record).is_break() {
                    return reader.unassign();
                }
            }
            Some(Err(KafkaError::PartitionEOF(_))) => return reader.unassign(),
            Some(Err(error)) if !is_transient(&error) => return Err(error),
            Some(Err(_)) | None => {}
        }
    }
    Err(KafkaError::MessageConsumption(Code::OperationTimedOut))
}
