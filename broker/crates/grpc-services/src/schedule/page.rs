//! Lists held records in pages, and converts them to messages.

use bytes::Bytes;
use common::units::{DueTime, ScheduleId};
use kafka_compat::record_headers::SET_ASIDE;
use partition::held::{
    HeldError,
    firing_order::{self, Position},
    read::{HeldRecord, Loader},
};
use proto::admin::v1 as pb;
use scheduler::ENDED;

use super::{
    filter::Filter,
    searched_page::{self, Timers},
};
use crate::{
    conversions::timestamp,
    names::scheduled_message,
    pages::{self, PAGE_BYTES_MAX},
};

/// A search is worth its time if less than one of so many records in firing order matches.
const RARE_MATCHES_ONE_IN: usize = 10;

/// A page, and the start of the next one; `None` after the last page.
type Page = (Vec<pb::ScheduledMessage>, Option<Position>);

/// Returns the records from `from` on that match the filter, in firing order over all partitions.
pub(super) fn page(
    topic: &str,
    filter: &Filter,
    from: Position,
    size: usize,
    with_values: bool,
) -> Result<Page, HeldError> {
    let held = filter.partitions.iter().map(|partition| partition.held());
    let (entries, next, _) = firing_order::page(held, from, filter.before, size)?;
    let (messages, next) = load(topic, filter, (entries, next), with_values)?;
    // Only the first page searches: a key with many records would read the logs once for each page.
    let is_first = from == Position::at(filter.after);
    if is_first
        && messages.len() * RARE_MATCHES_ONE_IN < size
        && next.is_some()
        && filter.has_key_and_no_end()
        && let Some(timers) = searched_page::first_page(filter, size)
    {
        return load(topic, filter, timers, with_values);
    }
    Ok((messages, next))
}

/// Reads the records of timers, and returns those that match the filter and fit into a page.
fn load(
    topic: &str,
    filter: &Filter,
    (entries, mut next): Timers,
    with_values: bool,
) -> Result<Page, HeldError> {
    let mut timers = vec![Vec::new(); filter.partitions.len()];
    for (_, which, entry) in &entries {
        if let Some(timers) = timers.get_mut(*which) {
            timers.push(*entry);
        }
    }
    let records = filter
        .partitions
        .iter()
        .zip(&timers)
        .map(|(partition, timers)| Loader::new(partition.held()).load_all(timers));
    let mut records: Vec<_> = records.collect();
    let mut found = Vec::new();
    let mut bytes = 0;
    for (at, which, entry) in entries {
        let Some(loaded) = records.get_mut(which).and_then(Iterator::next) else {
            continue;
        };
        let message = match loaded {
            Ok(held) => held
                .filter(|held| filter.fits(held))
                .map(|held| message(topic, at.partition, &held, with_values)),
            Err(error) if error.is_damage() => {
                let key = (entry.key.id, entry.key.due);
                (!filter.looks_into_records()).then(|| bare_message(topic, at.partition, key))
            }
            Err(error) => return Err(error),
        };
        let Some(message) = message.map(without_large_parts) else {
            continue;
        };
        bytes += pages::entry_len(&message);
        if bytes > PAGE_BYTES_MAX && !found.is_empty() {
            next = Some(at);
            break;
        }
        found.push(message);
    }
    Ok((found, next))
}

/// Removes the value of a record that is larger than a page, and also its key and headers if the rest is still too large.
pub(super) fn without_large_parts(mut message: pb::ScheduledMessage) -> pb::ScheduledMessage {
    if pages::entry_len(&message) > PAGE_BYTES_MAX {
        message.value = None;
    }
    if pages::entry_len(&message) > PAGE_BYTES_MAX {
        message.key = None;
        message.headers = Vec::new();
    }
    message
}

/// Converts a held record to a message. It copies the bytes, since a slice would keep the whole HOLD frame in memory.
pub(super) fn message(
    topic: &str,
    partition: i32,
    held: &HeldRecord,
    with_value: bool,
) -> pb::ScheduledMessage {
    let record = &held.record;
    let copied = |bytes: &Option<Bytes>| bytes.as_deref().map(Bytes::copy_from_slice);
    let headers = record.headers.iter().map(|(key, value)| pb::Header {
        key: String::from_utf8_lossy(key).into_owned(),
        value: copied(value),
    });
    let value_bytes = record.value.as_ref().map_or(0, Bytes::len);
    let reason = record
        .last_header(SET_ASIDE)
        .filter(|_| held.due == DueTime::SET_ASIDE);
    let reason = reason.and_then(Option::as_deref).unwrap_or_default();
    pb::ScheduledMessage {
        set_aside_reason: String::from_utf8_lossy(reason).into_owned(),
        create_time: Some(timestamp(held.created.0)),
        key: copied(&record.key),
        value_bytes: i64::try_from(value_bytes).unwrap_or(i64::MAX),
        value: with_value.then(|| copied(&record.value)).flatten(),
        headers: headers.collect(),
        ..bare_message(topic, partition, (held.id, held.due))
    }
}

/// Returns a message with what a timer has, for a record that is damaged in the log.
fn bare_message(
    topic: &str,
    partition: i32,
    (id, due): (ScheduleId, DueTime),
) -> pb::ScheduledMessage {
    let ended = ENDED.contains(&due);
    let due = if ended { due.0 - ENDED.start.0 } else { due.0 };
    pb::ScheduledMessage {
        ended,
        name: scheduled_message(topic, partition, id),
        topic: topic.to_owned(),
        partition,
        schedule_id: id.0,
        deliver_time: Some(timestamp(due)),
        ..pb::ScheduledMessage::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client that accepts at most 4 MiB can still read the next page.
    #[test]
    fn a_record_larger_than_a_page_comes_without_its_value() {
        let large = || Some(Bytes::from(vec![b'x'; 5 << 20]));
        let with_value = pb::ScheduledMessage {
            schedule_id: 7,
            key: Some(Bytes::from("k")),
            value: large(),
            value_bytes: 5 << 20,
            ..pb::ScheduledMessage::default()
        };
        let with_key = pb::ScheduledMessage {
            key: large(),
            ..with_value.clone()
        };
        let listed = without_large_parts(with_value);
        assert_eq!((listed.value, listed.value_bytes), (None, 5 << 20));
        assert_eq!(listed.key, Some(Bytes::from("k")));
        let listed = without_large_parts(with_key);
        assert_eq!((listed.schedule_id, listed.key), (7, None));
    }
}
