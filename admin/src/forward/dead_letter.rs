//! Defines the headers of records in the dead-letter topic.

use rdkafka::{
    Message,
    message::{BorrowedMessage, Header, OwnedHeaders},
};

use crate::{record_headers, wire::TopicPartition};

/// Returns whether a pull job has produced the record.
pub(super) fn is_pulled(record: &BorrowedMessage<'_>) -> bool {
    record_headers::of(record).is_some_and(|mut headers| {
        headers.any(|(name, _)| name == record_headers::PULLED_FROM.as_bytes())
    })
}

/// Returns why the target has refused a record, and where it is in the node. The headers of a whole record come first.
pub(super) fn headers(
    record: &BorrowedMessage<'_>,
    is_whole: bool,
    place: &TopicPartition,
    cause: &str,
) -> OwnedHeaders {
    let own = record_headers::for_dead_letter(record)
        .filter(|_| is_whole)
        .unwrap_or_default();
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
