//! Reads the records of one partition for a replay.

use std::{collections::VecDeque, sync::Arc};

use common::units::Offset;
use partition::Partition;
use storage::{
    batch::{BatchHeader, BatchView},
    log::{AbortedTransaction, ReadError, ReadResult, ReadUpTo},
    record::{Header, RecordIter, RecordRef},
};

use super::{
    Wanted,
    copied_records::{Batch, RecordWriter},
    error::ReplayError,
    memory::Share,
    message::Message,
    plan::{Plan, Span},
    replayed::Replayed,
    whole_batches::{self, Written},
};

/// How many times the size of a read its decoded records may take, unless one batch takes more.
const DECODED_PER_READ_MAX: usize = 3;
/// The memory for decoding a larger batch is taken before it is decoded.
const UNMEASURED_BYTES_MAX: usize = 128 << 10;

/// The position of a replay in one partition.
#[derive(Debug)]
pub(super) struct Cursor {
    partition: Arc<Partition>,
    /// The next offset to read.
    next: Offset,
    /// The range ends before this offset; `None` if it has no end.
    end: Option<Offset>,
    /// Decoded records that are not sent yet.
    ready: VecDeque<Replayed>,
    /// The memory of the headers of these records, and of their batches without compression.
    decoded_bytes: usize,
    /// Batches that were read, if their records are copied into responses without decoding. `None` if records are
    /// decoded.
    batches: Option<VecDeque<Batch>>,
    /// Whether the last read found nothing.
    is_exhausted: bool,
    /// The last stable offset before the latest reads. Records that became stable after them are not read yet.
    decided: Offset,
}

impl Cursor {
    /// Begins at the first record of the plan. A start time is looked up in the index. No record before the result has
    /// this time or a later one, even if timestamps are not in order.
    pub(super) fn begin(
        partition: Arc<Partition>,
        span: Option<Span>,
        plan: &Plan,
    ) -> Result<Self, ReplayError> {
        let log = partition.log();
        let offsets = log.offsets();
        let mut next = offsets.log_start;
        if let Some(span) = span {
            next = span.start;
            if next < offsets.log_start || next > offsets.log_end {
                return Err(ReplayError::OutOfRange {
                    partition: partition.key.index,
                    offset: next,
                    log_start: offsets.log_start,
                    log_end: offsets.log_end,
                });
            }
        }
        if let Some(start_ms) = plan.wanted.start_ms {
            let first = log.first_batch_at_or_after_time(start_ms, next);
            let first = first.map_err(|e| ReplayError::Read(partition.key.index, e))?;
            let base = first.map_or(offsets.visible_end, |b| Offset(b.header.base_offset));
            next = next.max(base);
        }
        let mut end = span.and_then(|span| span.end);
        if !plan.waits {
            let mut now = offsets.visible_stable;
            if let Some(end_ms) = plan.wanted.end_ms {
                now = now.min(log.end_before_time(end_ms));
            }
            end = Some(end.map_or(now, |end| end.min(now)));
        }
        Ok(Self::resume(partition, Span { start: next, end }))
    }

    pub(super) fn resume(partition: Arc<Partition>, span: Span) -> Self {
        Self {
            partition,
            next: span.start,
            end: span.end,
            ready: VecDeque::new(),
            decoded_bytes: 0,
            batches: None,
            is_exhausted: false,
            decided: Offset(0),
        }
    }

    /// Stops decoding records. From now on [`Cursor::write`] must be used, and [`Cursor::first`] returns nothing.
    pub(super) fn keep_batches(&mut self) {
        self.batches = Some(VecDeque::new());
    }

    /// Copies records of the batches that were read into a response. Returns false if the response is full before all
    /// are copied.
    pub(super) fn write(
        &mut self,
        wanted: &Wanted,
        response: &mut RecordWriter<'_>,
        memory: &mut Share,
    ) -> Result<bool, ReplayError> {
        let partition = self.partition.key.index;
        let Some(batches) = &mut self.batches else {
            return Ok(true);
        };
        while let Some(batch) = batches.front_mut() {
            if !batch.write(partition, wanted, response, memory)? {
                return Ok(false);
            }
            batches.pop_front();
        }
        Ok(true)
    }

    /// Returns whether this node still leads the partition.
    pub(super) fn leads(&self) -> bool {
        self.partition.leads()
    }

    /// Returns the offsets that are not sent yet.
    pub(super) fn place(&self) -> Span {
        let batch = self.batches.as_ref().and_then(VecDeque::front);
        let first = self.first().map(|first| first.offset);
        Span {
            start: batch.map(Batch::next).or(first).unwrap_or(self.next),
            end: self.end,
        }
    }

    pub(super) fn first(&self) -> Option<&Replayed> {
        self.ready.front()
    }

    pub(super) fn take(&mut self) -> Option<Replayed> {
        let first = self.ready.pop_front();
        if self.ready.is_empty() {
            (self.ready, self.decoded_bytes) = (VecDeque::new(), 0);
        }
        first
    }

    /// Returns the memory of the records that are not sent yet.
    pub(super) fn bytes(&self) -> usize {
        let batches: usize = self.batches.iter().flatten().map(Batch::bytes).sum();
        batches + self.decoded_bytes + self.ready.capacity() * size_of::<Replayed>()
    }

    /// Returns whether the range is complete: no more records can follow.
    pub(super) fn is_at_end(&self) -> bool {
        let is_written = self.batches.as_ref().is_none_or(VecDeque::is_empty);
        self.ready.is_empty()
            && is_written
            && self
                .end
                .is_some_and(|end| self.next.max(self.decided) >= end)
    }

    /// Allows the next read to look for new records. Fails if the topic is deleted, because its files must not stay
    /// open for a replay.
    pub(super) fn refresh(&mut self) -> Result<(), ReplayError> {
        let offsets = self.partition.offsets();
        if offsets.closed {
            return Err(ReplayError::Deleted);
        }
        self.decided = offsets.last_stable;
        self.is_exhausted = false;
        Ok(())
    }

    /// Reads more records. Returns the number of bytes read, or 0 if there are no more until [`Cursor::refresh`] is
    /// called.
    pub(super) fn read(
        &mut self,
        max_bytes: usize,
        plan: &Plan,
        memory: &mut Share,
    ) -> Result<usize, ReplayError> {
        let read = if self.is_exhausted {
            0
        } else {
            self.read_log(max_bytes, plan, memory)?
        };
        self.is_exhausted = read == 0;
        Ok(read)
    }

    fn read_log(
        &mut self,
        max_bytes: usize,
        plan: &Plan,
        memory: &mut Share,
    ) -> Result<usize, ReplayError> {
        if self.end.is_some_and(|end| self.next >= end) {
            return Ok(0);
        }
        let read = self.find(max_bytes)?;
        if read.bytes == 0 {
            return Ok(0);
        }
        let log = self.partition.log();
        let aborted = log.aborted_transactions(self.next, read.end);
        for batch in read.batches().map_err(|e| self.failed(e))? {
            let batch = batch.map_err(|e| self.failed(e))?;
            let header = batch.header;
            if self.end.is_some_and(|end| header.base_offset >= end.0) {
                self.next = self.end.unwrap_or(self.next);
                break;
            }
            if !is_excluded(&header, &aborted, plan) {
                self.keep_wanted(&batch, plan, memory)?;
            }
            self.next = Offset(header.last_offset() + 1);
            // Decoded records take many times the bytes that were read. The next read has the other batches.
            if !self.ready.is_empty() && self.bytes() > max_bytes * DECODED_PER_READ_MAX {
                break;
            }
        }
        Ok(read.bytes)
    }

    /// Returns whether there may be more records to read.
    pub(super) fn may_have_more(&self) -> bool {
        !self.is_exhausted && self.end.is_none_or(|end| self.next < end)
    }

    /// Returns whether the next read is fast: the data is in the page cache, and no batch in memory has to be
    /// decompressed.
    pub(super) fn is_at_hand(&self, max_bytes: usize) -> bool {
        let mut left = self.batches.iter().flatten();
        !left.any(Batch::is_compressed) && self.partition.log().is_cached(self.next, max_bytes)
    }

    /// Finds the next batches without copying them.
    fn find(&self, max_bytes: usize) -> Result<ReadResult, ReplayError> {
        let partition = self.partition.key.index;
        let log = self.partition.log();
        match log.read(self.next, max_bytes, ReadUpTo::Stable, true) {
            Ok(read) => Ok(read),
            Err(ReadError::OutOfRange { log_start, log_end }) => Err(ReplayError::OutOfRange {
                partition,
                offset: self.next,
                log_start,
                log_end,
            }),
            Err(error) => Err(self.failed(error)),
        }
    }

    fn failed(&self, error: ReadError) -> ReplayError {
        let index = self.partition.key.index;
        self.partition.log().suspect(self.next);
        if error.is_damage() && self.partition.held().has_other_copy() {
            ReplayError::DamagedReplica(index, error)
        } else {
            ReplayError::Read(index, error)
        }
    }

    /// Appends the next batches to a response as they are. Reads nothing if there are no more until
    /// [`Cursor::refresh`] is called.
    pub(super) fn write_whole(
        &mut self,
        max_bytes: usize,
        plan: &Plan,
        message: &mut Message,
    ) -> Result<Written, ReplayError> {
        if !self.may_have_more() {
            return Ok(Written::default());
        }
        let mut read = self.find(max_bytes)?;
        self.is_exhausted = read.bytes == 0;
        if self.is_exhausted {
            return Ok(Written::default());
        }
        let partition = &self.partition;
        let index = partition.key.index;
        if !self.is_at_hand(max_bytes) {
            // The data is read into the page cache here. The sender must not wait for the disk, and an error can still
            // be reported.
            let ahead = read.read_ahead();
            ahead.map_err(|e| self.failed(e.into()))?;
        }
        read.end_before_wrong_offset();
        let aborted = partition.log().aborted_transactions(self.next, read.end);
        let span = Span {
            start: self.next,
            end: self.end,
        };
        let (written, next) = whole_batches::write(index, span, &read, &aborted, plan, message)
            .map_err(|e| self.failed(e))?;
        self.next = next;
        Ok(written)
    }

    /// Keeps the wanted records of a batch.
    fn keep_wanted(
        &mut self,
        batch: &BatchView,
        plan: &Plan,
        memory: &mut Share,
    ) -> Result<(), ReplayError> {
        let (header, partition) = (&batch.header, self.partition.key.index);
        if let Some(batches) = &mut self.batches {
            let span = Span {
                start: self.next,
                end: self.end,
            };
            batches.push_back(Batch::new(batch.clone(), span));
            return Ok(());
        }
        let plain = memory.decompress(partition, batch)?;
        if plain.len() > UNMEASURED_BYTES_MAX {
            memory.expect(plain.len() + decoded_bytes(&plain))?;
        }
        let (plain_bytes, count) = (plain.len(), self.ready.len());
        for record in RecordIter::new(plain, header.records_count) {
            let record = record.map_err(|_| ReplayError::Damaged {
                partition,
                offset: header.base_offset,
            })?;
            let offset = Offset(header.base_offset + i64::from(record.offset_delta));
            let timestamp = header.timestamp_of(record.timestamp_delta);
            let is_in_span = offset >= self.next && self.end.is_none_or(|end| offset < end);
            if is_in_span && plan.wanted.fits(timestamp, &record) {
                self.ready.push_back(Replayed {
                    partition,
                    offset,
                    timestamp,
                    record,
                    is_pending: false,
                });
            }
        }
        if self.ready.len() > count {
            let kept = self.ready.range(count..);
            let headers = kept.map(|kept| size_of_val(kept.record.headers.as_slice()));
            self.decoded_bytes += plain_bytes + headers.sum::<usize>();
        }
        Ok(())
    }
}

/// Returns the memory that decoding these records takes. Tiny records and headers take many times their size.
fn decoded_bytes(plain: &[u8]) -> usize {
    let records = RecordRef::all(plain).map_while(Result::ok);
    records
        .map(|record| size_of::<Replayed>() + record.headers().count() * size_of::<Header>())
        .sum()
}

/// Returns whether the header of a batch shows that it has no records for the replay: it is a transaction marker, was
/// aborted, or is too old.
pub(super) fn is_excluded(
    header: &BatchHeader,
    aborted: &[AbortedTransaction],
    plan: &Plan,
) -> bool {
    let is_aborted = aborted.iter().any(|aborted| aborted.contains(header));
    let start_ms = plan.wanted.start_ms;
    let is_before = start_ms.is_some_and(|start| header.max_timestamp < start);
    header.is_control() || is_aborted || is_before
}
