//! Changes replayed records for the target: their headers, partition and batch. These functions are pure.

use bytes::Bytes;
use common::{partitioner::Partitioner, units::TimestampMs};
use kafka_compat::record_headers::{
    APPLIED, DELIVER_AFTER, DELIVER_AT, DELIVER_BY, DELIVER_SPREAD, PREFIX, SCHEDULE_KEY,
};
use metadata::{JobDeliver, JobSpec};
use storage::{
    batch::{BatchHeader, MAGIC_V2, build_batch},
    record::{Header, Record},
};

use crate::replay::replayed::Replayed;

/// The approximate size of a batch, unless its first record is larger.
pub(super) const BATCH_BYTES: usize = 256 << 10;
const THOUSAND: i64 = 1_000;

/// Returns the number of the target partition for a record, of `count` partitions.
pub(super) fn partition_of(spec: &JobSpec, replayed: &Replayed, count: usize) -> usize {
    let key = replayed.record.key.as_deref().filter(|_| spec.by_key);
    match key {
        Some(key) => Partitioner::Java.partition(key, count),
        None => replayed.partition.unsigned_abs() as usize % count.max(1),
    }
}

/// Returns the size of a record's key and value.
pub(super) fn payload_bytes(record: &Record) -> u64 {
    let len = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    (len(&record.key) + len(&record.value)) as u64
}

/// Returns the headers that a job sets. All its records share their memory.
pub(super) fn set_headers(spec: &JobSpec) -> Vec<Header> {
    let headers = spec.set_headers.iter().cloned();
    let shared = headers.map(|(name, value)| (name.into(), value.map(Bytes::from)));
    shared.collect()
}

/// Gives a record the headers that it has in the target. `set` is the result of [`set_headers`].
pub(super) fn rewrite(spec: &JobSpec, set: &[Header], replayed: &mut Replayed) {
    let timestamp = replayed.timestamp;
    let (record, is_pending) = (&mut replayed.record, replayed.is_pending);
    let goes = |name: &[u8]| {
        // A record that was stored at once has kept these headers. Its copy would be dropped, be spread again, or end a schedule. The
        // append says anew which headers have acted.
        if !is_pending
            && [APPLIED, DELIVER_BY, DELIVER_SPREAD, SCHEDULE_KEY]
                .map(str::as_bytes)
                .contains(&name)
        {
            return true;
        }
        let is_ours = name.starts_with(PREFIX.as_bytes());
        let is_named = |named: &String| named.as_bytes() == name;
        (is_ours && !spec.keeps_chronos_headers)
            || spec.removed_headers.iter().any(is_named)
            || spec.set_headers.iter().any(|(named, _)| is_named(named))
    };
    record.headers.retain(|(name, _)| !goes(name));
    record.headers.extend_from_slice(set);
    if let Some(deliver) = &spec.deliver {
        let due = due_ms(deliver, timestamp).to_string();
        // The record's old delivery headers would contradict the new time.
        let says_when = |name: &[u8]| {
            let is_one_of = |names: [&str; 2]| names.map(str::as_bytes).contains(&name);
            let is_set = set.iter().any(|(named, _)| named == name);
            is_one_of([DELIVER_AT, DELIVER_AFTER])
                || is_one_of([DELIVER_SPREAD, DELIVER_BY]) && !is_set
        };
        record.headers.retain(|(name, _)| !says_when(name));
        record.headers.push((DELIVER_AT.into(), Some(due.into())));
    }
}

/// Returns when a record with this timestamp is due.
fn due_ms(deliver: &JobDeliver, timestamp: i64) -> i64 {
    let after = i128::from(timestamp) - i128::from(deliver.first_ms);
    let scaled = after * i128::from(THOUSAND) / i128::from(deliver.speed_milli.max(1));
    let due = i128::from(deliver.at_ms) + scaled;
    i64::try_from(due.max(0)).unwrap_or(i64::MAX)
}

/// Divides records into batches of about this size.
pub(super) fn batches(
    records: impl Iterator<Item = Replayed>,
    bytes_max: usize,
) -> Vec<Vec<Replayed>> {
    let mut batches: Vec<Vec<Replayed>> = Vec::new();
    let mut bytes = 0;
    for replayed in records {
        let len = replayed.record.encoded_len();
        bytes += len;
        match batches.last_mut() {
            Some(batch) if bytes <= bytes_max => batch.push(replayed),
            _ => {
                bytes = len;
                batches.push(vec![replayed]);
            }
        }
    }
    batches
}

/// Builds a batch with records of one source partition. The sequence number of its last record is the lower half of the
/// source offset of that record. So the log of the target says how far the job has come.
pub(super) fn batch(
    records: &mut [Replayed],
    producer_id: i64,
    new_timestamps: Option<TimestampMs>,
) -> Bytes {
    let time = |timestamp: i64| new_timestamps.map_or(timestamp, |now| now.0);
    let base_timestamp = records.first().map_or(0, |first| time(first.timestamp));
    let last_offset = records.last().map_or(0, |last| last.offset.0);
    let count = i32::try_from(records.len()).unwrap_or(i32::MAX);
    let mut max_timestamp = base_timestamp;
    let mut body = Vec::new();
    for (delta, replayed) in (0i32..).zip(records.iter_mut()) {
        let timestamp = time(replayed.timestamp);
        max_timestamp = max_timestamp.max(timestamp);
        replayed.record.offset_delta = delta;
        replayed.record.timestamp_delta = timestamp.saturating_sub(base_timestamp);
        replayed.record.encode(&mut body);
    }
    let header = BatchHeader {
        base_offset: 0,
        batch_length: 0,
        leader_epoch: -1,
        magic: MAGIC_V2,
        crc: 0,
        attributes: 0,
        last_offset_delta: count - 1,
        base_timestamp,
        max_timestamp,
        producer_id,
        producer_epoch: 0,
        base_sequence: low(last_offset - i64::from(count - 1)),
        records_count: count,
    };
    build_batch(header, &body)
}

/// Sequence numbers tell only so many offsets apart. A restore skips more.
pub(super) const SEQUENCES: i64 = 1 << 31;

/// Returns the sequence number that encodes an offset.
fn low(offset: i64) -> i32 {
    i32::try_from(offset.rem_euclid(SEQUENCES)).unwrap_or(0)
}

/// Returns the sequence number of the last record of a batch.
pub(super) fn last_sequence(header: &BatchHeader) -> i32 {
    low(i64::from(header.base_sequence) + i64::from(header.last_offset_delta))
}

/// Returns the first offset from `from` on that has this sequence number.
pub(super) fn offset_of(sequence: i32, from: i64) -> i64 {
    from + (i64::from(sequence) - from).rem_euclid(SEQUENCES)
}

#[cfg(test)]
mod tests {
    use common::units::Offset;
    use storage::batch::BatchView;

    use super::*;

    fn replayed(key: Option<&'static str>, headers: &[&'static str]) -> Replayed {
        Replayed {
            partition: 5,
            offset: Offset(7),
            timestamp: 2_000,
            record: Record {
                key: key.map(Into::into),
                headers: headers
                    .iter()
                    .map(|h| ((*h).into(), Some("v".into())))
                    .collect(),
                ..Record::default()
            },
            is_pending: false,
        }
    }

    #[test]
    fn keys_go_where_kafkas_own_producers_send_them() {
        let by_key = JobSpec {
            by_key: true,
            ..JobSpec::default()
        };
        assert_eq!(partition_of(&by_key, &replayed(Some("abc"), &[]), 10), 7);
        assert_eq!(partition_of(&by_key, &replayed(None, &[]), 3), 2);
        assert_eq!(
            partition_of(&JobSpec::default(), &replayed(Some("abc"), &[]), 6),
            5
        );
    }

    #[test]
    fn headers_are_removed_and_added() {
        let names = |spec: &JobSpec| {
            let headers = [
                "a",
                "chronos-message-id",
                "b",
                DELIVER_AFTER,
                "a",
                SCHEDULE_KEY,
            ];
            let mut replayed = replayed(None, &headers);
            rewrite(spec, &set_headers(spec), &mut replayed);
            let named = replayed.record.headers.iter().map(|(name, value)| {
                let value = value.as_deref().unwrap_or_default();
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                format!("{}={}", text(name), text(value))
            });
            named.collect::<Vec<_>>().join(" ")
        };
        assert_eq!(names(&JobSpec::default()), "a=v b=v a=v");
        let spec = JobSpec {
            keeps_chronos_headers: true,
            removed_headers: vec!["b".into()],
            set_headers: vec![("a".into(), Some(b"new".to_vec()))],
            deliver: Some(JobDeliver {
                at_ms: 1_800_000_000_000,
                first_ms: 1_000,
                speed_milli: 2_000,
            }),
            ..JobSpec::default()
        };
        assert_eq!(
            names(&spec),
            "chronos-message-id=v a=new chronos-deliver-at=1800000000500"
        );
    }

    #[test]
    fn batches_have_a_size() {
        let records = || (0..5).map(|_| replayed(None, &[]));
        let len = replayed(None, &[]).record.encoded_len();
        let lens = |bytes_max| batches(records(), bytes_max).iter().map(Vec::len).collect();
        let (two, one, all): (Vec<_>, Vec<_>, Vec<_>) =
            (lens(2 * len), lens(len - 1), lens(5 * len));
        assert_eq!((two, one, all), (vec![2, 2, 1], vec![1; 5], vec![5]));
    }

    #[test]
    fn a_batch_encodes_its_last_source_offset() {
        for last in [
            4,
            SEQUENCES - 1,
            SEQUENCES,
            SEQUENCES + 1,
            7 * SEQUENCES + 3,
        ] {
            let record = |offset| Replayed {
                offset: Offset(offset),
                timestamp: 1_000 + offset,
                ..replayed(None, &[])
            };
            let bytes = batch(
                &mut [record(last - 4), record(last - 1), record(last)],
                9,
                None,
            );
            let view = BatchView::parse(bytes).unwrap();
            let header = &view.header;
            let sequence = last_sequence(header);
            for from in [last, last - 1, (last - 1_000_000).max(0)] {
                assert_eq!(offset_of(sequence, from), last, "{last} from {from}");
            }
            assert!(header.base_sequence >= 0 && view.verify_crc());
            assert_eq!(header.max_timestamp, 1_000 + last);
        }
    }
}
