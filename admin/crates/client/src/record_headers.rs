//! The record headers that `chronosctl` sets and reads.

use std::{ffi::CStr, ptr, slice};

pub use common::headers::*;
use rdkafka::{
    Message, bindings,
    message::{self, BorrowedHeaders, BorrowedMessage, OwnedHeaders},
    types::RDKafkaRespErr,
};

/// The delivery time for the etf1 scheduler, in seconds.
pub const SCHEDULER_EPOCH: &str = "scheduler-epoch";
/// The topic to which the etf1 scheduler delivers the record.
pub const SCHEDULER_TARGET_TOPIC: &str = "scheduler-target-topic";
/// The key that the etf1 scheduler gives to the delivered record.
pub const SCHEDULER_TARGET_KEY: &str = "scheduler-target-key";
/// The topic of a schedule, in a record that the etf1 scheduler has delivered.
pub const SCHEDULER_TOPIC: &str = "scheduler-topic";
/// The timestamp of that schedule, in seconds.
pub const SCHEDULER_TIMESTAMP: &str = "scheduler-timestamp";
/// The topic of the target to which `chronosctl forward` writes the record.
pub const TARGET_TOPIC: &str = "chronos-target-topic";
/// The headers that say where a forwarded record goes.
pub const ROUTING: [&str; 3] = [TARGET_TOPIC, SCHEDULER_TARGET_TOPIC, SCHEDULER_TARGET_KEY];

/// The name and the value of a header.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// Returns the headers for the forwarded copy of a record. Those that have routed it act once: a consumer that copies them into a delayed record would
/// get that record back.
pub fn for_target(record: &BorrowedMessage<'_>) -> Option<OwnedHeaders> {
    for_copy(record, &ROUTING)
}

/// Returns the headers of a record without `lost`. One that was not held can have a spread, a deadline and a schedule key, by which another ChronosDB
/// would delay, drop or refuse the copy.
pub fn for_copy(record: &BorrowedMessage<'_>, lost: &[&str]) -> Option<OwnedHeaders> {
    let is_kept = |(name, _): &Header<'_>| {
        let mut all_lost = ONLY_WHILE_HELD.iter().chain(lost);
        !all_lost.any(|lost| lost.as_bytes() == *name)
    };
    if of(record)?.all(|header| is_kept(&header)) {
        return record.headers().map(BorrowedHeaders::detach);
    }
    let kept = of(record)?.filter(is_kept);
    Some(kept.fold(OwnedHeaders::new(), |headers, (name, value)| {
        let key = &String::from_utf8_lossy(name);
        headers.insert(message::Header { key, value })
    }))
}

/// Returns the headers of a record; `None` if librdkafka cannot read them, for example more than 100,000. The crate rdkafka panics at a name that
/// is not UTF-8, which brokers accept.
#[expect(
    unsafe_code,
    reason = "rdkafka has no safe way to read a name as bytes"
)]
pub fn of<'a>(record: &'a BorrowedMessage<'_>) -> Option<impl Iterator<Item = Header<'a>>> {
    let mut headers = ptr::null_mut();
    // SAFETY: The record is valid while it is borrowed, and owns its headers.
    match unsafe { bindings::rd_kafka_message_headers(record.ptr(), &raw mut headers) } {
        RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR => {}
        RDKafkaRespErr::RD_KAFKA_RESP_ERR__NOENT => headers = ptr::null_mut(),
        _ => return None,
    }
    Some((0..).map_while(move |index| {
        if headers.is_null() {
            return None;
        }
        let (mut name, mut value, mut len) = (ptr::null(), ptr::null(), 0);
        // SAFETY: After a successful call, the name ends with a zero byte, and the value is null or has `len` bytes. Both live as long as the record.
        unsafe {
            let found = bindings::rd_kafka_header_get_all(
                headers,
                index,
                &raw mut name,
                &raw mut value,
                &raw mut len,
            );
            (found == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR).then(|| {
                let value =
                    (!value.is_null()).then(|| slice::from_raw_parts(value.cast::<u8>(), len));
                (CStr::from_ptr(name).to_bytes(), value)
            })
        }
    }))
}

/// Returns the last value of a header.
pub fn value<'a>(record: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a [u8]> {
    let found = of(record)?.filter(|(other, _)| *other == name.as_bytes());
    found.last()?.1
}

/// Returns the leader epoch in which a record was appended.
#[expect(unsafe_code, reason = "rdkafka has no safe way to read the epoch")]
pub fn leader_epoch(record: &BorrowedMessage<'_>) -> Option<i32> {
    // SAFETY: The record is valid while it is borrowed.
    let epoch = unsafe { bindings::rd_kafka_message_leader_epoch(record.ptr()) };
    (epoch >= 0).then_some(epoch)
}
