//! Makes the responses of Subscribe from stored batches. Their memory counts towards the limit of the client.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use delivery::{Holder, InFlight, Locked, Subscriber};
use kafka_compat::records;
use prost::Message;
use proto::admin::v1 as pb;
use storage::{
    batch::{BatchHeader, BatchView},
    record::RecordRef,
};
use tonic::{Code, Status};

use crate::grpc::{
    call_memory::CallMemory, conversions, delivery_token::Token, errors::status,
    reservation::Reservation,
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
    /// The status with which the stream ends.
    error: Option<Status>,
    /// The responses of the current batch.
    decoded: VecDeque<pb::SubscribeResponse>,
    of_decoded: Vec<Reservation>,
    _of_batches: Option<Reservation>,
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

/// Why a batch is not sent.
#[derive(Debug)]
struct Failure {
    status: Status,
    /// Whether each further try would fail, too. Only then does the try count, so that such a batch cannot stop its group forever.
    is_lasting: bool,
}

fn damaged(why: impl std::fmt::Display) -> Failure {
    Failure {
        status: status(Code::DataLoss, "CORRUPT_MESSAGE", why.to_string()),
        is_lasting: true,
    }
}

/// Reserves `bytes` for a batch that needs at least `total` with them.
fn reserve(memory: &CallMemory, bytes: usize, total: usize) -> Result<Reservation, Failure> {
    memory.reserve(bytes).map_err(|status| Failure {
        status,
        is_lasting: total > memory.max(),
    })
}

impl Responses {
    pub(super) fn new(
        all: Vec<Locked>,
        in_flight: InFlight,
        subscriber: Arc<Subscriber>,
        memory: CallMemory,
    ) -> Self {
        let bytes = all.iter().map(|locked| locked.acquired.batches.len()).sum();
        // The responses will take as much again.
        let (reserved, mut batches) = (reserve(&memory, bytes, 2 * bytes), VecDeque::new());
        let divided = all
            .into_iter()
            .try_for_each(|locked| divide(locked, &mut batches));
        let (reserved, failure) = match reserved {
            Ok(reserved) => (Some(reserved), divided.err()),
            Err(failure) => (None, Some(failure)),
        };
        let mut responses = Self {
            in_flight,
            subscriber,
            memory,
            batches,
            error: None,
            decoded: VecDeque::new(),
            of_decoded: Vec::new(),
            _of_batches: reserved,
        };
        if let Some(failure) = failure {
            responses.fail(failure);
        }
        responses
    }

    /// Ends the stream at the next batch.
    fn fail(&mut self, failure: Failure) {
        if let Some(next) = self.batches.front().filter(|_| failure.is_lasting) {
            let last = next.batch.header.last_offset();
            self.in_flight.count_tries(next.partition, last);
        }
        self.batches.clear();
        self.of_decoded.clear();
        self.error = Some(failure.status);
    }
}

impl Iterator for Responses {
    type Item = Result<pb::SubscribeResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.decoded.is_empty()
            && let Some(batch) = self.batches.front()
        {
            self.of_decoded.clear();
            let holder = self.in_flight.holder();
            match batch.decode(&self.subscriber, holder, &self.memory) {
                Ok(decoded) => {
                    (self.decoded, self.of_decoded) = decoded;
                    self.batches.pop_front();
                }
                Err(failure) => self.fail(failure),
            }
        }
        let Some(response) = self.decoded.pop_front() else {
            return self.error.take().map(Err);
        };
        if let Some(last) = response.deliveries.last() {
            self.in_flight.count_tries(last.partition, last.offset);
        }
        Some(Ok(response))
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
    /// Returns the records without compression, and the memory that this takes.
    fn plain(&self, memory: &CallMemory) -> Result<(Bytes, Vec<Reservation>, usize), Failure> {
        if self.batch.header.compression() == 0 {
            return Ok((self.batch.records(), Vec::new(), 0));
        }
        let mut bytes_max = PLAIN_BYTES;
        loop {
            let reserved = reserve(memory, bytes_max, self.batch.bytes.len() + bytes_max)?;
            match records::plain_within(&self.batch, bytes_max).map_err(damaged)? {
                Some(plain) => return Ok((plain, vec![reserved], bytes_max)),
                None => bytes_max *= 2,
            }
        }
    }

    /// Returns the responses with the locked records, and their memory.
    fn decode(
        &self,
        subscriber: &Subscriber,
        holder: Holder,
        memory: &CallMemory,
    ) -> Result<(VecDeque<pb::SubscribeResponse>, Vec<Reservation>), Failure> {
        let (plain, mut reserved, plain_bytes) = self.plain(memory)?;
        let mut total = self.batch.bytes.len() + plain_bytes;
        let (mut responses, mut bytes) = (VecDeque::<pb::SubscribeResponse>::new(), 0);
        for record in RecordRef::all(&plain) {
            let record = record.map_err(damaged)?;
            let offset = self.batch.header.base_offset + i64::from(record.offset_delta);
            let Some(count) = self.counts.get(&offset) else {
                continue;
            };
            let needed = DELIVERY_BYTES
                + record.encoded.len()
                + record.encoded_headers().0 * size_of::<pb::Header>();
            total += needed;
            reserved.push(reserve(memory, needed, total)?);
            let token = Token {
                topic: &subscriber.topic_name,
                partition: self.partition,
                offset,
                holder,
                group: &subscriber.group,
            };
            let delivery = self.delivery(&token, *count, record, &plain);
            bytes += delivery.encoded_len();
            match responses.back_mut() {
                Some(last) if bytes <= RESPONSE_BYTES => last.deliveries.push(delivery),
                _ => {
                    bytes = delivery.encoded_len();
                    responses.push_back(pb::SubscribeResponse {
                        deliveries: vec![delivery],
                    });
                }
            }
        }
        Ok((responses, reserved))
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
