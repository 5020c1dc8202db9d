//! The scheduling headers' values: text of a time or a duration.

use bytes::Bytes;
use kafka_compat::record_headers::{
    Arrival, ChronosHeaders, DELIVER_AFTER, DELIVER_AT, MESSAGE_ID,
};
use storage::record::{Record, RecordRef};

const NOW_MS: i64 = 1_800_000_000_000;
const MAX_DELAY_MS: i64 = 366 * 86_400_000;

/// Tries some bytes.
pub fn run(data: &[u8]) {
    for name in [DELIVER_AT, DELIVER_AFTER, MESSAGE_ID] {
        let record = Record {
            headers: vec![(name.into(), Some(Bytes::copy_from_slice(data)))],
            ..Record::default()
        };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        let record = RecordRef::read(&bytes).expect("it was just encoded");
        let asked = ChronosHeaders::read(&record, &[]).expect("it was just encoded");
        if let Ok(Some(due)) = asked.due_time(&[], Arrival::at(NOW_MS), MAX_DELAY_MS) {
            assert!(due.0 <= NOW_MS + MAX_DELAY_MS, "{due:?} is too far");
        }
    }
}
