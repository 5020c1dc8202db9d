//! Converts records of an internal topic to a batch, and back.

use common::units::Producer;
use storage::{
    batch::{ATTR_TRANSACTIONAL, BatchHeader, BatchView, seal_header},
    log::Frame,
    record::{Record, RecordIter},
};

use crate::KeyValue;

/// Returns an uncompressed batch. If there is a producer, the batch belongs to its transaction.
pub(super) fn encode(records: &[KeyValue], producer: Option<Producer>, now_ms: i64) -> Frame {
    let mut body = Vec::new();
    for (delta, KeyValue { key, value }) in (0i32..).zip(records) {
        Record {
            offset_delta: delta,
            key: Some(key.clone()),
            value: value.clone(),
            ..Record::default()
        }
        .encode(&mut body);
    }
    let count = i32::try_from(records.len()).unwrap_or(i32::MAX);
    let header = BatchHeader {
        attributes: producer.map_or(0, |_| ATTR_TRANSACTIONAL),
        producer_id: producer.map_or(-1, |p| p.id),
        producer_epoch: producer.map_or(-1, |p| p.epoch),
        ..BatchHeader::plain(count, now_ms)
    };
    Frame {
        header: seal_header(header, &body),
        body: body.into(),
    }
}

/// Returns the records of a batch without those that have no key.
pub(super) fn decode(batch: &BatchView) -> Result<Vec<KeyValue>, String> {
    let plain = kafka_compat::records::plain(batch).map_err(|error| error.to_string())?;
    let records = RecordIter::new(plain, batch.header.records_count);
    let said = |record: Record| {
        let key = record.key?;
        Some(KeyValue {
            key,
            value: record.value,
        })
    };
    let records: Vec<_> = records
        .collect::<Result<_, _>>()
        .map_err(|error| error.to_string())?;
    Ok(records.into_iter().filter_map(said).collect())
}
