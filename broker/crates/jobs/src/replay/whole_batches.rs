//! Sends batches as they are in the log. Only their headers are read, and nothing is copied.

use common::units::{Offset, TimestampMs};
use storage::{
    batch::{BatchHeader, HEADER_LEN},
    log::{AbortedTransaction, ReadError, ReadResult},
};

use super::{
    Replay, Stop,
    cursor::{self, Cursor},
    encoding::{self, OpenField},
    error::ReplayError,
    message::Message,
    plan::{Form, Plan, Span},
};

/// The most bytes of batches in a response, unless the first batch is larger.
pub(super) const BATCHES_BYTES_MAX: usize = 1 << 20;
/// The most bytes of batches in a response while other replays are waiting.
pub(super) const BATCHES_BYTES_SHARED: usize = 256 << 10;

/// Field numbers of `StreamReplayResponse` and `ReplayBatches`.
const BATCHES: u8 = 5;
const PARTITION: u8 = 1;
const START_OFFSET: u8 = 2;
const END_OFFSET: u8 = 3;
const DATA: u8 = 4;

impl Replay {
    /// Sends smaller responses while other replays are waiting for a processor.
    pub fn share(&mut self, others_wait: bool) {
        if self.plan.form == Form::Batches {
            self.read_bytes = if others_wait {
                BATCHES_BYTES_SHARED
            } else {
                BATCHES_BYTES_MAX
            };
        }
    }

    /// Appends the next batches of one partition to a response.
    pub(super) fn write_whole(
        &mut self,
        now: TimestampMs,
        message: &mut Message,
    ) -> Result<Stop, ReplayError> {
        self.cursors.iter_mut().try_for_each(Cursor::refresh)?;
        let mut budget = self.read_bytes;
        for cursor in &mut self.cursors {
            while budget > 0 {
                let Written { read, records } =
                    cursor.write_whole(self.read_bytes, &self.plan, message)?;
                if records > 0 {
                    self.streamed += records;
                    return Ok(Stop::Busy);
                }
                if read == 0 {
                    break;
                }
                budget = budget.saturating_sub(read);
            }
        }
        Ok(self.stop_reason(budget, now))
    }
}

/// The result of writing batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Written {
    /// The number of bytes read.
    pub(super) read: usize,
    /// The number of records in the batches that were written.
    pub(super) records: u64,
}

/// Appends the batches of a read to a response, without those that are not part of the replay. Also returns the next
/// offset.
pub(super) fn write(
    partition: i32,
    span: Span,
    read: &ReadResult,
    aborted: &[AbortedTransaction],
    plan: &Plan,
    message: &mut Message,
) -> Result<(Written, Offset), ReadError> {
    let begin = message.mark();
    let bytes = &mut message.bytes;
    let batches = OpenField::field(BATCHES, bytes);
    encoding::put_number(PARTITION, partition.into(), bytes);
    encoding::put_number(START_OFFSET, span.start.0, bytes);
    if let Some(end) = span.end {
        encoding::put_number(END_OFFSET, end.0, bytes);
    }
    let data = OpenField::field(DATA, bytes);
    let (mut records, mut next) = (0, span.start);
    let mut last = None;
    'read: for chunk in &read.chunks {
        // Batches between `kept` and `at` belong to the response and are not appended yet.
        let (mut kept, mut at) = (0, 0);
        while at < chunk.len() {
            let mut header = [0; HEADER_LEN];
            if at + HEADER_LEN > chunk.len() {
                break;
            }
            chunk.read_exact_at(&mut header, at)?;
            let header = BatchHeader::parse(&header).ok();
            // The last batch may be cut off, or damaged. The next read begins with it, and finds out which.
            let Some(header) = header.filter(|header| at + header.total_len() <= chunk.len())
            else {
                message.push(chunk.slice(kept..at));
                break 'read;
            };
            let behind = at + header.total_len();
            let is_excluded = cursor::is_excluded(&header, aborted, plan);
            if is_excluded {
                read.verify_left_out(chunk, at, &header)?;
            }
            if let Some(end) = span.end.filter(|end| header.base_offset >= end.0) {
                next = end;
                message.push(chunk.slice(kept..at));
                break 'read;
            }
            if is_excluded {
                message.push(chunk.slice(kept..at));
                kept = behind;
            } else {
                records += u64::try_from(header.records_count).unwrap_or(0);
            }
            last = Some((chunk, at, header));
            at = behind;
            next = Offset(header.last_offset() + 1);
        }
        message.push(chunk.slice(kept..at));
    }
    if let Some((chunk, at, header)) = last {
        read.verify_end(chunk, at, &header)?;
    }
    let len = message.parts_since(begin);
    if len == 0 {
        message.truncate(begin);
    } else {
        data.close(len, &mut message.bytes);
        batches.close(len, &mut message.bytes);
    }
    let read = read.bytes;
    Ok((Written { read, records }, next))
}
