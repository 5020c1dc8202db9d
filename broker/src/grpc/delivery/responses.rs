//! Makes the responses of Subscribe from stored batches. Their memory counts towards the limit of the client.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use delivery::{Holder, Locked, Subscriber};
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

/// Responses, and their memory.
pub(super) type Responses = (Vec<pb::SubscribeResponse>, Vec<Reservation>);

/// A stored batch with locked records.
#[derive(Debug)]
pub(super) struct LockedBatch {
    batch: BatchView,
    partition: i32,
    holder: Holder,
    lock_ms: i32,
    /// The delivery counts by offset.
    counts: BTreeMap<i64, i16>,
    _memory: Arc<Reservation>,
}

fn damaged(why: impl std::fmt::Display) -> Status {
    status(Code::DataLoss, "CORRUPT_MESSAGE", why.to_string())
}

/// Divides acquired records into their batches.
pub(super) fn batches(all: Vec<Locked>, memory: &CallMemory) -> Result<Vec<LockedBatch>, Status> {
    let mut batches = Vec::new();
    for Locked {
        partition,
        holder,
        lock_ms,
        acquired,
    } in all
    {
        let reserved = Arc::new(memory.reserve(acquired.batches.len())?);
        let mut counts = acquired
            .ranges
            .into_iter()
            .flat_map(|(offsets, count)| offsets.map(move |offset| (offset, count)))
            .peekable();
        let mut rest = Bytes::from(acquired.batches);
        while !rest.is_empty() {
            let header = BatchHeader::parse(&rest).map_err(damaged)?;
            batches.push(LockedBatch {
                batch: BatchView::parse(rest.split_to(header.total_len().min(rest.len())))
                    .map_err(damaged)?,
                partition,
                holder,
                lock_ms,
                counts: std::iter::from_fn(|| {
                    counts.next_if(|(offset, _)| *offset <= header.last_offset())
                })
                .collect(),
                _memory: Arc::clone(&reserved),
            });
        }
    }
    Ok(batches)
}

impl LockedBatch {
    /// Decodes the locked records.
    pub(super) fn responses(
        &self,
        subscriber: &Subscriber,
        memory: &CallMemory,
    ) -> Result<Responses, Status> {
        let mut bytes_max = PLAIN_BYTES;
        let (plain, mut reserved) = loop {
            let reserved = memory.reserve(bytes_max)?;
            match records::plain_within(&self.batch, bytes_max).map_err(damaged)? {
                Some(plain) => break (plain, vec![reserved]),
                None => bytes_max *= 2,
            }
        };
        let (mut responses, mut bytes) = (Vec::<pb::SubscribeResponse>::new(), 0);
        for record in RecordRef::all(&plain) {
            let record = record.map_err(damaged)?;
            let offset = self.batch.header.base_offset + i64::from(record.offset_delta);
            let Some(count) = self.counts.get(&offset) else {
                continue;
            };
            reserved.push(memory.reserve(
                DELIVERY_BYTES
                    + record.encoded.len()
                    + record.encoded_headers().0 * size_of::<pb::Header>(),
            )?);
            let token = Token {
                topic: &subscriber.topic_name,
                partition: self.partition,
                offset,
                holder: self.holder,
                group: &subscriber.group,
            };
            let delivery = self.delivery(&token, *count, record, &plain);
            bytes += delivery.encoded_len();
            match responses.last_mut() {
                Some(last) if bytes <= RESPONSE_BYTES => last.deliveries.push(delivery),
                _ => {
                    bytes = delivery.encoded_len();
                    responses.push(pb::SubscribeResponse {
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
