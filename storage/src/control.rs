//! A transaction marker is a control batch that ends a transaction in a partition.
//!
//! ```text
//! batch   attributes transactional and control, producer id and epoch, no sequence, one record
//!   key     version i16 (0) | type i16: 0 abort, 1 commit
//!   value   version i16 (0) | coordinator epoch i32
//! ```
//! If the transaction has only hidden frames in the partition, the batch also has `ATTR_ENDS_HIDDEN`. The leader decides that once, so all
//! replicas have the same visible end, whatever retention and compaction have left of the transaction.
//!
//! Source: Apache Kafka, `EndTransactionMarker`, `ControlRecordType`.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::{
    batch::{ATTR_CONTROL, ATTR_TRANSACTIONAL, BatchHeader, BatchView, seal_header},
    log::Frame,
    record::{Record, RecordIter},
};

const VERSION: i16 = 0;
const ABORT: i16 = 0;
const COMMIT: i16 = 1;

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerKind {
    /// Consumers with `read_committed` do not get the records of the transaction.
    Abort,
    /// All consumers get the records of the transaction.
    Commit,
}

/// A transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Whether the transaction was committed or aborted.
    pub kind: MarkerKind,
    /// The epoch of the coordinator that wrote the marker. Markers with an older epoch are refused.
    pub coordinator_epoch: i32,
    /// The transaction version of the producer (KIP-890). The log does not store it, so it is 0 in a marker from the log.
    pub transaction_version: i16,
}

impl Marker {
    /// Returns the batch to append.
    pub fn frame(self, producer_id: i64, producer_epoch: i16, now_ms: i64) -> Frame {
        self.frame_with(0, producer_id, producer_epoch, now_ms)
    }

    /// Returns the batch with further attributes.
    pub(crate) fn frame_with(
        self,
        attributes: i16,
        producer_id: i64,
        producer_epoch: i16,
        now_ms: i64,
    ) -> Frame {
        let kind = match self.kind {
            MarkerKind::Abort => ABORT,
            MarkerKind::Commit => COMMIT,
        };
        let mut key = BytesMut::with_capacity(4);
        key.put_i16(VERSION);
        key.put_i16(kind);
        let mut value = BytesMut::with_capacity(6);
        value.put_i16(VERSION);
        value.put_i32(self.coordinator_epoch);
        let mut body = Vec::with_capacity(24);
        Record {
            key: Some(key.freeze()),
            value: Some(value.freeze()),
            ..Record::default()
        }
        .encode(&mut body);
        let header = BatchHeader {
            attributes: attributes | ATTR_TRANSACTIONAL | ATTR_CONTROL,
            producer_id,
            producer_epoch,
            ..BatchHeader::plain(1, now_ms)
        };
        Frame {
            header: seal_header(header, &body),
            body: body.into(),
        }
    }

    /// Reads a control batch; `None` if it is no marker.
    pub fn read(batch: &BatchView) -> Option<Self> {
        Self::read_body(&batch.header, &batch.records())
    }

    /// Reads a control batch of which `body` has the bytes behind the header; `None` if it is no marker.
    pub fn read_body(header: &BatchHeader, body: &Bytes) -> Option<Self> {
        if !header.is_control() {
            return None;
        }
        let record = RecordIter::new(body.clone(), 1).next()?.ok()?;
        let (mut key, mut value) = (record.key?, record.value?);
        if key.remaining() < 4 || value.remaining() < 6 {
            return None;
        }
        key.get_i16();
        let kind = match key.get_i16() {
            ABORT => MarkerKind::Abort,
            COMMIT => MarkerKind::Commit,
            _ => return None,
        };
        value.get_i16();
        Some(Self {
            kind,
            coordinator_epoch: value.get_i32(),
            transaction_version: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::build_batch;

    #[test]
    fn a_marker_reads_back() {
        for kind in [MarkerKind::Abort, MarkerKind::Commit] {
            let marker = Marker {
                kind,
                coordinator_epoch: 7,
                transaction_version: 0,
            };
            let frame = marker.frame(5, 3, 1_000);
            let batch = BatchView::parse(build_batch(frame.header, &frame.body)).unwrap();
            assert!(batch.verify_crc() && batch.header.is_transactional());
            assert_eq!(
                (batch.header.producer_id, batch.header.producer_epoch),
                (5, 3)
            );
            assert_eq!(Marker::read(&batch), Some(marker));
            let data = BatchHeader {
                attributes: 0,
                ..frame.header
            };
            let data = BatchView::parse(build_batch(data, &frame.body)).unwrap();
            assert_eq!(Marker::read(&data), None);
        }
    }
}
