//! Defines the headers of records in the dead-letter topic.

use rdkafka::{
    Message,
    message::{BorrowedMessage, Header, OwnedHeaders},
};

use crate::{record_headers, wire::TopicPartition};

/// Returns the headers of a record, followed by why the target has refused it and where it is in the node.
pub(super) fn headers(
    record: &BorrowedMessage<'_>,
    place: &TopicPartition,
    cause: &str,
) -> OwnedHeaders {
    let own = record_headers::for_copy(record).unwrap_or_default();
    [
        ("chronos-forward-error", cause),
        ("chronos-forward-topic", &place.topic),
        ("chronos-forward-partition", &place.partition.to_string()),
        ("chronos-forward-offset", &record.offset().to_string()),
    ]
    .into_iter()
    .fold(own, |headers, (key, value)| {
        let value = Some(value);
        headers.insert(Header { key, value })
    })
}
