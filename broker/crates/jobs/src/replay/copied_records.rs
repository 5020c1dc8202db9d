//! Copies records from the batches of the log into a response without decoding them. This works if they are sent in the
//! order of the log and no filter needs their content.

use bytes::{Buf, Bytes};
use common::units::{Offset, TimestampMs};
use storage::{
    batch::BatchView,
    record::{RecordError, RecordRef},
};

use super::{
    RESPONSE_BYTES_MAX, Replay, Stop, Wanted,
    cursor::Cursor,
    encoding::{self, Fields},
    error::ReplayError,
    memory::Share,
    message::Message,
    plan::{Form, Plan, Span},
    replayed::Replayed,
};

/// The most bytes that are read for one response. They are still in the cache of the processor when the records are
/// copied.
pub(super) const READ_BYTES: usize = 256 << 10;

impl Plan {
    pub(super) fn copies_records(&self) -> bool {
        self.form == Form::Records && !self.merged && !self.future && !self.has_filter()
    }

    /// Returns whether the replay needs the content of batches, so that they cannot be sent as they are.
    pub fn looks_into_batches(&self) -> bool {
        self.merged || self.future || self.limit.is_some() || self.has_filter()
    }

    fn has_filter(&self) -> bool {
        let wanted = &self.wanted;
        wanted.key.is_some() || wanted.header.is_some() || wanted.message_id.is_some()
    }
}

impl Replay {
    /// Returns whether the next response is fast to create: it takes one read from the page cache, and little else.
    /// Waking another thread would cost more than that.
    pub fn is_at_hand(&self) -> bool {
        let is_plain = self.plan.form == Form::Batches || self.plan.copies_records();
        let mut cursors = self.cursors.iter();
        is_plain
            && cursors
                .find(|cursor| cursor.may_have_more())
                .is_none_or(|cursor| cursor.is_at_hand(self.read_bytes))
    }

    /// Appends the next records to an encoded `StreamReplayResponse`. Records behind the timestamp `horizon` must wait;
    /// only merged replays have one.
    pub fn write(
        &mut self,
        horizon: Option<i64>,
        now: TimestampMs,
        message: &mut Message,
    ) -> Result<Stop, ReplayError> {
        if self.plan.form == Form::Batches {
            return self.write_whole(now, message);
        }
        let stop = if self.plan.copies_records() {
            let left = self
                .plan
                .limit
                .unwrap_or(u64::MAX)
                .saturating_sub(self.streamed);
            let mut response = RecordWriter::new(&mut message.bytes, left);
            let stop = self.write_batches(now, &mut response)?;
            self.streamed += response.count;
            stop
        } else {
            let (taken, stop) = self.take(horizon, now)?;
            put_all(&taken, &mut message.bytes);
            stop
        };
        self.count_memory(message)?;
        Ok(stop)
    }

    fn write_batches(
        &mut self,
        now: TimestampMs,
        response: &mut RecordWriter<'_>,
    ) -> Result<Stop, ReplayError> {
        self.cursors.iter_mut().try_for_each(Cursor::refresh)?;
        let mut budget = self.read_bytes;
        for cursor in &mut self.cursors {
            loop {
                let is_written = cursor.write(&self.plan.wanted, response, &mut self.memory)?;
                if response.left == 0 {
                    return Ok(Stop::Completed);
                }
                if !is_written || budget == 0 {
                    return Ok(Stop::Busy);
                }
                let read = cursor.read(self.read_bytes, &self.plan, &mut self.memory)?;
                if read == 0 {
                    break;
                }
                budget = budget.saturating_sub(read);
            }
        }
        Ok(self.stop_reason(budget, now))
    }
}

fn put_all(records: &[Replayed], message: &mut Vec<u8>) {
    let mut headers = Vec::new();
    for replayed in records {
        let record = &replayed.record;
        headers.clear();
        for (name, value) in &record.headers {
            encoding::put_header(name, value.as_deref(), &mut headers);
        }
        let fields = Fields {
            partition: replayed.partition,
            offset: replayed.offset,
            timestamp: replayed.timestamp,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            is_pending: replayed.is_pending,
        };
        encoding::put_record(&fields, &headers, message);
    }
}

/// The records of a response while it is written.
#[derive(Debug)]
pub(super) struct RecordWriter<'a> {
    message: &'a mut Vec<u8>,
    /// The encoded headers of the current record. The length of a record comes before its headers, so they are encoded
    /// first.
    headers: Vec<u8>,
    /// How many more bytes of records fit into the response. The first record may be larger.
    bytes_left: usize,
    /// The number of records that may still be sent.
    left: u64,
    count: u64,
}

impl<'a> RecordWriter<'a> {
    fn new(message: &'a mut Vec<u8>, left: u64) -> Self {
        Self {
            message,
            headers: Vec::new(),
            bytes_left: RESPONSE_BYTES_MAX,
            left,
            count: 0,
        }
    }

    fn has_space_for(&self, len: usize) -> bool {
        self.left > 0 && (len <= self.bytes_left || self.count == 0)
    }

    fn put(
        &mut self,
        partition: i32,
        offset: Offset,
        timestamp: i64,
        record: &RecordRef<'_>,
    ) -> Result<(), RecordError> {
        self.headers.clear();
        for header in record.headers() {
            let header = header?;
            encoding::put_header(header.name, header.value, &mut self.headers);
        }
        let (key, value) = record.key_value();
        let fields = Fields {
            partition,
            offset,
            timestamp,
            key,
            value,
            is_pending: false,
        };
        encoding::put_record(&fields, &self.headers, self.message);
        self.bytes_left = self.bytes_left.saturating_sub(record.encoded.len());
        self.left -= 1;
        self.count += 1;
        Ok(())
    }
}

/// A batch whose records are copied one after another.
#[derive(Debug)]
pub(super) struct Batch {
    view: BatchView,
    /// The offsets that are still to be copied.
    span: Span,
    /// The decompressed rest of the records and their number; `None` before the first record.
    open: Option<(Bytes, i32)>,
    /// The most bytes that `open` has had.
    plain_bytes: usize,
}

impl Batch {
    pub(super) fn new(view: BatchView, span: Span) -> Self {
        Self {
            view,
            span,
            open: None,
            plain_bytes: 0,
        }
    }

    /// Returns the next offset to copy.
    pub(super) fn next(&self) -> Offset {
        self.span.start
    }

    /// Returns the memory of the batch.
    pub(super) fn bytes(&self) -> usize {
        self.view.bytes.len().max(self.plain_bytes)
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.view.header.compression() != 0
    }

    /// Copies records into a response. Returns false if the response is full before the last record.
    pub(super) fn write(
        &mut self,
        partition: i32,
        wanted: &Wanted,
        response: &mut RecordWriter<'_>,
        memory: &mut Share,
    ) -> Result<bool, ReplayError> {
        let header = self.view.header;
        let damaged = || ReplayError::Damaged {
            partition,
            offset: header.base_offset,
        };
        let (mut rest, mut left) = match self.open.take() {
            Some(open) => open,
            None => (
                memory.decompress(partition, &self.view)?,
                header.records_count,
            ),
        };
        self.plain_bytes = self.plain_bytes.max(rest.len());
        while left > 0 {
            let record = RecordRef::read(&rest).map_err(|_| damaged())?;
            let len = record.encoded.len();
            let offset = Offset(header.base_offset + i64::from(record.offset_delta));
            let timestamp = header.timestamp_of(record.timestamp_delta);
            if self.span.has(offset) && wanted.is_in_time(timestamp) {
                if !response.has_space_for(len) {
                    self.open = Some((rest, left));
                    return Ok(false);
                }
                let put = response.put(partition, offset, timestamp, &record);
                put.map_err(|_| damaged())?;
                self.span.start = offset.plus(1);
            }
            rest.advance(len);
            left -= 1;
        }
        if rest.is_empty() {
            Ok(true)
        } else {
            Err(damaged())
        }
    }
}

impl Span {
    fn has(self, offset: Offset) -> bool {
        offset >= self.start && self.end.is_none_or(|end| offset < end)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::admin::v1 as pb;
    use storage::{
        batch::{BatchHeader, build_batch},
        record::Record,
    };

    use super::*;

    /// Builds a batch with records at offsets 100, 102, … 108 and with timestamps 1,000, 1,001, … 1,004.
    fn batch() -> BatchView {
        let mut records = Vec::new();
        for place in 0..5u8 {
            let record = Record {
                timestamp_delta: i64::from(place),
                offset_delta: i32::from(place) * 2,
                value: Some(vec![place; 40].into()),
                headers: vec![("a".into(), None)],
                ..Record::default()
            };
            record.encode(&mut records);
        }
        let header = BatchHeader {
            base_offset: 100,
            batch_length: 0,
            leader_epoch: 0,
            magic: 2,
            crc: 0,
            attributes: 0,
            last_offset_delta: 8,
            base_timestamp: 1_000,
            max_timestamp: 1_004,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            records_count: 5,
        };
        BatchView::parse(build_batch(header, &records)).unwrap()
    }

    fn offsets(message: &[u8]) -> Vec<i64> {
        let response = pb::StreamReplayResponse::decode(message).unwrap();
        let records = response.records.iter();
        records.map(|record| record.offset).collect()
    }

    #[test]
    fn a_batch_continues_in_the_next_response() {
        let span = Span {
            start: Offset(101),
            end: Some(Offset(107)),
        };
        let mut batch = Batch::new(batch(), span);
        let mut write = |bytes_left, left| {
            let mut message = Vec::new();
            let mut response = RecordWriter::new(&mut message, left);
            response.bytes_left = bytes_left;
            let is_written = batch
                .write(7, &Wanted::default(), &mut response, &mut Share::default())
                .unwrap();
            (offsets(&message), is_written, batch.next())
        };
        // The first record always fits.
        assert_eq!(write(1, 9), (vec![102], false, Offset(103)));
        assert_eq!(write(1_000, 1), (vec![104], false, Offset(105)));
        assert_eq!(write(1_000, 9), (vec![106], true, Offset(107)));
    }

    #[test]
    fn records_with_other_times_are_skipped() {
        let all = Span {
            start: Offset(0),
            end: None,
        };
        let wanted = Wanted {
            start_ms: Some(1_001),
            end_ms: Some(1_003),
            ..Wanted::default()
        };
        let mut message = Vec::new();
        let mut response = RecordWriter::new(&mut message, u64::MAX);
        let is_written =
            Batch::new(batch(), all).write(7, &wanted, &mut response, &mut Share::default());
        assert!(is_written.unwrap());
        assert_eq!(offsets(&message), [102, 104]);
    }

    #[test]
    fn a_batch_with_fewer_records_than_it_says_is_damaged() {
        let mut view = batch();
        view.header.records_count = 6;
        let all = Span {
            start: Offset(0),
            end: None,
        };
        let mut message = Vec::new();
        let mut response = RecordWriter::new(&mut message, u64::MAX);
        let written = Batch::new(view, all).write(
            7,
            &Wanted::default(),
            &mut response,
            &mut Share::default(),
        );
        assert!(matches!(written, Err(ReplayError::Damaged { .. })));
    }
}
