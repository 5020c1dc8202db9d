//! Makes the responses of Subscribe from stored batches. Their memory counts towards the limit of the client.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use common::Reservation;
use delivery::{InFlight, Locked, Subscriber};
use kafka_compat::records;
use prost::Message;
use proto::admin::v1 as pb;
use storage::{
    batch::{BatchHeader, BatchView},
    record::RecordRef,
};
use tonic::{Code, Status};

use crate::{
    RESPONSE_BYTES_MAX, call_memory::CallMemory, conversions, delivery_token::Token, errors::status,
};

/// The size of a response, unless its only record is larger. By default, gRPC clients take 4 MiB.
const RESPONSE_BYTES: usize = 1 << 20;
/// The first guess of the size of a decompressed batch.
const PLAIN_BYTES: usize = 256 << 10;
/// The most bytes of a delivery besides its record.
const DELIVERY_BYTES: usize = 2 << 10;

/// The responses for the records of one acquisition. Batches are decoded one by one, when the client has read the earlier ones.
#[derive(Debug)]
pub(super) struct Responses {
    in_flight: InFlight,
    subscriber: Arc<Subscriber>,
    memory: CallMemory,
    /// The batches that are not decoded yet.
    batches: VecDeque<LockedBatch>,
    /// The size of all batches.
    stored_bytes: usize,
    _of_batches: Option<Reservation>,
    /// The responses of the current batch.
    decoded: VecDeque<pb::SubscribeResponse>,
    of_decoded: Vec<Reservation>,
    /// The partition and offset of the record that is decoded, or of the last one of a batch that is decompressed.
    at: (i32, i64),
    /// Ends the stream after the decoded responses.
    failure: Option<Failure>,
}

/// A stored batch with locked records.
#[derive(Debug)]
struct LockedBatch {
    batch: BatchView,
    partition: i32,
    lock_ms: i32,
    /// The delivery counts by offset.
    counts: BTreeMap<i64, i16>,
}

/// Why a record is not sent.
#[derive(Debug)]
struct Failure {
    status: Status,
    /// Whether further tries would fail, too. Only then does the try count, so that such a record cannot stop its group forever.
    is_lasting: bool,
}

fn damaged(why: impl std::fmt::Display) -> Failure {
    Failure {
        status: status(Code::DataLoss, "CORRUPT_MESSAGE", why.to_string()),
        is_lasting: true,
    }
}

/// Reserves `bytes` for a record that needs `more` besides them.
fn reserve(memory: &CallMemory, bytes: usize, more: usize) -> Result<Reservation, Failure> {
    memory.reserve(bytes).map_err(|status| Failure {
        status,
        is_lasting: bytes + more > memory.max(),
    })
}

impl Responses {
    pub(super) fn new(
        all: Vec<Locked>,
        in_flight: InFlight,
        subscriber: Arc<Subscriber>,
        memory: CallMemory,
    ) -> Self {
        let stored_bytes = all.iter().map(|locked| locked.acquired.batches.len()).sum();
        let mut batches = VecDeque::new();
        let reserved = all
            .into_iter()
            .try_for_each(|locked| divide(locked, &mut batches))
            .and_then(|()| reserve(&memory, stored_bytes, stored_bytes));
        let at = batches.front().map_or_default(LockedBatch::end);
        let (reserved, failure) = match reserved {
            Ok(reserved) => (Some(reserved), None),
            Err(failure) => (None, Some(failure)),
        };
        if failure.is_some() {
            batches.clear();
        }
        Self {
            in_flight,
            subscriber,
            memory,
            batches,
            stored_bytes,
            _of_batches: reserved,
            decoded: VecDeque::new(),
            of_decoded: Vec::new(),
            at,
            failure,
        }
    }

    /// Returns the records of a batch without compression, and the memory that this takes.
    fn decompress(&mut self, batch: &BatchView) -> Result<(Bytes, usize), Failure> {
        if batch.header.compression() == 0 {
            return Ok((batch.records(), 0));
        }
        let mut bytes_max = PLAIN_BYTES;
        loop {
            let reserved = reserve(&self.memory, bytes_max, self.stored_bytes)?;
            if let Some(plain) = records::plain_within(batch, bytes_max).map_err(damaged)? {
                self.of_decoded.push(reserved);
                return Ok((plain, bytes_max));
            }
            bytes_max *= 2;
        }
    }

    /// Makes the responses for the locked records of a batch, up to the first one that fails.
    fn decode(&mut self, locked: &LockedBatch) -> Result<(), Failure> {
        self.of_decoded.clear();
        self.at = locked.end();
        let ((plain, plain_bytes), mut bytes) = (self.decompress(&locked.batch)?, 0);
        for record in RecordRef::all(&plain) {
            let record = record.map_err(damaged)?;
            let offset = locked.batch.header.base_offset + i64::from(record.offset_delta);
            let Some(count) = locked.counts.get(&offset) else {
                continue;
            };
            self.at = (locked.partition, offset);
            let needed = DELIVERY_BYTES
                + record.encoded.len()
                + record.encoded_headers().0 * size_of::<pb::Header>();
            let reserved = reserve(&self.memory, needed, self.stored_bytes + plain_bytes)?;
            self.of_decoded.push(reserved);
            let token = Token {
                topic: &self.subscriber.topic_name,
                partition: locked.partition,
                offset,
                holder: self.in_flight.holder(),
                group: &self.subscriber.group,
            };
            let response = pb::SubscribeResponse {
                deliveries: vec![locked.delivery(&token, *count, record, &plain)],
            };
            let len = response.encoded_len();
            // At its own check of the size, tonic would drop the responses before this one.
            if len > RESPONSE_BYTES_MAX {
                let why = format!(
                    "{}-{}, offset {offset}, has {len} bytes, and a response at most {RESPONSE_BYTES_MAX}; use a share consumer for such records",
                    token.topic, token.partition
                );
                return Err(Failure {
                    status: status(Code::OutOfRange, "MESSAGE_TOO_LARGE", why),
                    is_lasting: true,
                });
            }
            bytes += len;
            match self.decoded.back_mut() {
                Some(last) if bytes <= RESPONSE_BYTES => {
                    last.deliveries.extend(response.deliveries);
                }
                _ => {
                    bytes = len;
                    self.decoded.push_back(response);
                }
            }
        }
        Ok(())
    }
}

impl Iterator for Responses {
    type Item = Result<pb::SubscribeResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.decoded.is_empty()
            && let Some(batch) = self.batches.pop_front()
        {
            if let Err(failure) = self.decode(&batch) {
                self.batches.clear();
                self.failure = Some(failure);
            }
        }
        if let Some(response) = self.decoded.pop_front() {
            let last = response.deliveries.last()?;
            self.in_flight.count_tries(last.partition, last.offset);
            return Some(Ok(response));
        }
        let failure = self.failure.take()?;
        if failure.is_lasting {
            self.in_flight.count_tries(self.at.0, self.at.1);
        }
        Some(Err(failure.status))
    }
}

/// Appends the batches of acquired records.
fn divide(locked: Locked, batches: &mut VecDeque<LockedBatch>) -> Result<(), Failure> {
    let mut counts = (locked.acquired.ranges.into_iter())
        .flat_map(|(offsets, count)| offsets.map(move |offset| (offset, count)))
        .peekable();
    let mut rest = Bytes::from(locked.acquired.batches);
    while !rest.is_empty() {
        let header = BatchHeader::parse(&rest).map_err(damaged)?;
        batches.push_back(LockedBatch {
            batch: BatchView::parse(rest.split_to(header.total_len().min(rest.len())))
                .map_err(damaged)?,
            partition: locked.partition,
            lock_ms: locked.lock_ms,
            counts: std::iter::from_fn(|| {
                counts.next_if(|(offset, _)| *offset <= header.last_offset())
            })
            .collect(),
        });
    }
    Ok(())
}

impl LockedBatch {
    /// Returns the partition and the last offset.
    fn end(&self) -> (i32, i64) {
        (self.partition, self.batch.header.last_offset())
    }

    fn delivery(
        &self,
        token: &Token<'_>,
        count: i16,
        record: RecordRef<'_>,
        plain: &Bytes,
    ) -> pb::Delivery {
        let (header, (key, value)) = (&self.batch.header, record.key_value());
        let shared = |part: Option<&[u8]>| part.map(|part| plain.slice_ref(part));
        let headers = record.headers().flatten().map(|header| pb::Header {
            key: String::from_utf8_lossy(header.name).into_owned(),
            value: shared(header.value),
        });
        let time = header.timestamp_of(record.timestamp_delta);
        pb::Delivery {
            token: token.to_string(),
            partition: token.partition,
            offset: token.offset,
            delivery_count: count.into(),
            lock_duration: Some(conversions::duration(self.lock_ms.into())),
            time: Some(conversions::timestamp(time)),
            key: shared(key),
            value: shared(value),
            headers: headers.collect(),
        }
    }
}
