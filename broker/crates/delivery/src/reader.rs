//! Finds the records of a log for a share group.

use std::{
    fmt::Display,
    ops::{ControlFlow, Range},
};

use common::{
    blocking,
    units::{Offset, TimestampMs},
};
use kafka_compat::{protocol::error::ResponseError as Kafka, records};
use partition::Partition;
use settings::share_groups::{OffsetReset, ShareGroupConfig};
use storage::{
    batch::{BatchHeader, BatchView},
    log::{AbortedTransaction, Batches, Offsets, ReadError, ReadUpTo},
    record::RecordRef,
};
use tracing::error;

/// The bytes of the first read. A retry or a small fetch needs only one batch.
const FIRST_READ_BYTES: usize = 4 << 10;
/// The bytes of each further read.
const READ_BYTES: usize = 64 << 10;
/// A fetch stops after so many bytes of a partition, for example in a long transaction that was aborted.
const TOTAL_BYTES_MAX: usize = 8 << 20;

/// The next batch of a log, or a span without any.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    /// The offsets of the batch. Those between the wanted offset and their start have no records.
    pub(crate) offsets: Range<i64>,
    /// The offsets of the records that the group gets.
    pub(crate) records: Vec<Range<i64>>,
    pub(crate) batch: Option<BatchView>,
}

impl Found {
    /// Returns the stored copy of a record, as if the log had it.
    pub(crate) fn of_copy(copy: &BatchView) -> Self {
        let offsets = copy.header.base_offset..copy.header.base_offset + 1;
        Self {
            records: vec![offsets.clone()],
            offsets,
            batch: Some(copy.clone()),
        }
    }
}

/// Reads batches in the order of their offsets.
pub(crate) struct Reader<'a> {
    partition: &'a Partition,
    upto: ReadUpTo,
    /// The offsets of the log before the first read.
    offsets: Offsets,
    buffer: Batches,
    /// The transactions in the buffer whose records the group does not get.
    aborted: Vec<AbortedTransaction>,
    read_bytes: usize,
    bytes_left: usize,
}

impl<'a> Reader<'a> {
    /// Returns the reader of one fetch.
    pub(crate) fn new(partition: &'a Partition, config: &ShareGroupConfig) -> Self {
        Self {
            upto: if config.reads_committed {
                ReadUpTo::Stable
            } else {
                ReadUpTo::Visible
            },
            bytes_left: TOTAL_BYTES_MAX,
            ..Self::of_visible_records(partition)
        }
    }

    /// Returns a reader of all visible records.
    pub(crate) fn of_visible_records(partition: &'a Partition) -> Self {
        Self {
            partition,
            upto: ReadUpTo::Visible,
            offsets: partition.offsets(),
            buffer: Batches::default(),
            aborted: Vec::new(),
            read_bytes: FIRST_READ_BYTES,
            bytes_left: usize::MAX,
        }
    }

    /// Returns the end of the records that can be read.
    pub(crate) fn end(&self) -> i64 {
        self.offsets.end(self.upto).0
    }

    /// Returns whether an offset is between the start of the log and that end.
    pub(crate) fn can_read(&self, offset: i64) -> bool {
        (self.offsets.log_start.0..self.end()).contains(&offset)
    }

    /// Returns the offset at which a new group begins. Blocks on the disk.
    pub(crate) fn first_offset(&self, reset: OffsetReset, now: TimestampMs) -> Result<i64, Kafka> {
        let end = self.end();
        Ok(match reset {
            OffsetReset::Latest => end,
            OffsetReset::Earliest => self.offsets.log_start.0,
            OffsetReset::ByDuration(ms) => {
                let found = self
                    .partition
                    .first_record_since(now.0.saturating_sub(ms).max(0));
                found
                    .map_err(|why| self.failed(&why))?
                    .map_or(end, |record| record.offset.min(end))
            }
        })
    }

    /// Returns how many bytes can be read from an offset on, up to `max`.
    pub(crate) fn bytes_from(&self, from: i64, max: usize) -> usize {
        let read = self
            .partition
            .log()
            .read(Offset(from), max, self.upto, true);
        read.map_or(max, |read| if read.has_more { max } else { read.bytes })
    }

    /// Returns a future that ends when the log has more than this reader could see, or has another leader.
    pub(crate) fn news(&self) -> impl Future<Output = ()> + use<> {
        let (mut log, seen, upto) = (self.partition.log().watch(), self.offsets, self.upto);
        async move {
            // An error means that the log is gone, which is news, too.
            let _ = log
                .wait_for(|now| {
                    now.end(upto) > seen.end(upto) || now.epoch != seen.epoch || now.closed
                })
                .await;
        }
    }

    /// Returns the first batch that ends behind `from`; `None` if there is nothing to read.
    pub(crate) fn next(&mut self, from: i64) -> Result<Option<Found>, Kafka> {
        let (start, end) = (self.offsets.log_start.0, self.end());
        let nothing_until = |end| {
            Ok(Some(Found {
                offsets: end..end,
                ..Found::default()
            }))
        };
        if from < start {
            return nothing_until(start);
        }
        if from >= end || self.bytes_left == 0 {
            return Ok(None);
        }
        if let Some(found) = self.buffered(from)? {
            return Ok(Some(found));
        }
        let is_cached = self.partition.log().is_cached(Offset(from), READ_BYTES);
        let read = if is_cached {
            self.fill(from)
        } else {
            blocking::run_in_place(|| self.fill(from))
        };
        // A log that follows another leader can be truncated, and then its gaps prove nothing.
        if !self.partition.leads() || self.partition.offsets().closed {
            return Err(Kafka::NotLeaderOrFollower);
        }
        match read {
            Err(ReadError::OutOfRange { log_start, .. }) if from < log_start.0 => {
                nothing_until(log_start.0)
            }
            Err(why) => Err(self.failed(&why)),
            Ok(0) => nothing_until(end),
            Ok(_) => self.buffered(from),
        }
    }

    /// Calls `each` with the offset of each record that was found, and the record.
    pub(crate) fn open(
        &self,
        found: &Found,
        mut each: impl FnMut(i64, &BatchHeader, &RecordRef<'_>),
    ) -> Result<(), Kafka> {
        let Some(batch) = found.batch.as_ref().filter(|_| !found.records.is_empty()) else {
            return Ok(());
        };
        let plain = records::plain(batch).map_err(|why| self.failed(&why))?;
        for record in RecordRef::all(&plain) {
            let record = record.map_err(|why| self.failed(&why))?;
            each(
                found.offsets.start + i64::from(record.offset_delta),
                &batch.header,
                &record,
            );
        }
        Ok(())
    }

    /// Returns the result of `each` for each wanted record that the log has. Blocks on the disk.
    pub(crate) fn pick<W, T>(
        mut self,
        wanted: &[W],
        offset_of: impl Fn(&W) -> i64,
        mut each: impl FnMut(&W, &BatchHeader, &RecordRef<'_>) -> T,
    ) -> Result<Vec<Option<T>>, Kafka> {
        let mut results: Vec<_> = wanted.iter().map(|_| None).collect();
        let mut ascending: Vec<_> = wanted.iter().zip(&mut results).collect();
        ascending.sort_by_key(|(one, _)| offset_of(one));
        let mut rest = ascending.into_iter().peekable();
        while let Some((first, _)) = rest.peek()
            && let Some(found) = self.next(offset_of(first))?
        {
            self.open(&found, |offset, batch, record| {
                while let Some((one, result)) = rest.next_if(|(one, _)| offset_of(one) <= offset) {
                    *result = (offset_of(one) == offset).then(|| each(one, batch, record));
                }
            })?;
            while rest
                .next_if(|(one, _)| offset_of(one) < found.offsets.end)
                .is_some()
            {}
        }
        Ok(results)
    }

    /// Returns when the first record from an offset on was appended. Blocks on the disk.
    pub(crate) fn append_time(mut self, from: i64) -> Option<i64> {
        let mut found = self.next(from).ok()??;
        while found.records.is_empty() {
            found = self.next(found.offsets.end).ok()??;
        }
        let mut time = found.batch?.header.max_timestamp;
        // A producer can choose any timestamp, and a held record keeps its own.
        let walked =
            self.partition
                .log()
                .walk(Offset(found.offsets.start), i64::MIN, &mut |_, appended| {
                    time = time.min(appended.to_ms).max(appended.from_ms);
                    ControlFlow::Break(())
                });
        walked.ok().map(|()| time)
    }

    /// Returns the number of bytes that were read.
    fn fill(&mut self, from: i64) -> Result<usize, ReadError> {
        let log = self.partition.log();
        let read = log.read(Offset(from), self.read_bytes, self.upto, true)?;
        self.read_bytes = READ_BYTES;
        if self.upto == ReadUpTo::Stable {
            self.aborted = log.aborted_transactions(Offset(from), read.end);
        }
        self.buffer = read.batches()?;
        self.bytes_left = self.bytes_left.saturating_sub(read.bytes);
        Ok(read.bytes)
    }

    fn buffered(&mut self, from: i64) -> Result<Option<Found>, Kafka> {
        while let Some(batch) = self.buffer.next() {
            let batch = batch.map_err(|why| self.failed(&why))?;
            let header = batch.header;
            if header.last_offset() < from {
                continue;
            }
            let is_aborted = self.aborted.iter().any(|aborted| aborted.contains(&header));
            let records = if header.is_control() || is_aborted {
                Vec::new()
            } else {
                records::offsets(&batch).map_err(|why| self.failed(&why))?
            };
            return Ok(Some(Found {
                offsets: header.base_offset..header.last_offset() + 1,
                records,
                batch: Some(batch),
            }));
        }
        Ok(None)
    }

    fn failed(&self, why: &dyn Display) -> Kafka {
        let (topic, partition) = (&*self.partition.topic, self.partition.key.index);
        error!(topic, partition, %why, "a share group cannot read a log");
        Kafka::KafkaStorageError
    }
}
