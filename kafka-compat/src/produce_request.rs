//! Reads common Produce requests without the guard and the codec. For a batch of one record, these two would take as
//! long as the append.
//!
//! Unusual requests are left to the guard and the codec: older versions, tagged fields, null records, many elements,
//! and all malformed requests.

use std::cell::Cell;

use bytes::Bytes;
use kafka_protocol::messages::{
    ProduceRequest, TopicName, TransactionalId,
    produce_request::{PartitionProduceData, TopicProduceData},
};

use crate::{
    fields::FieldReader,
    guard::{self, FEW_ELEMENTS},
};

/// The first version with the flexible form, for requests and responses.
pub(crate) const FLEXIBLE: i16 = 9;
/// The first version with topic ids instead of names, for requests and responses.
pub(crate) const BY_ID: i16 = 13;

/// Reads a request, and returns it with the number of its topics and partitions. Returns `None` if it must be left to
/// the guard and the codec.
pub(crate) fn decode(version: i16, body: &Bytes) -> Option<(ProduceRequest, usize)> {
    if version < FLEXIBLE {
        return None;
    }
    let mut from = FieldReader::flexible(body.clone());
    // Fields are set one by one, because each `with_…` function would move the whole struct.
    let mut request = ProduceRequest::default();
    if let Some(id) = from.shared_nullable_string()? {
        (id.len() <= guard::STRING_MAX).then_some(())?;
        request.transactional_id = Some(TransactionalId(id));
    }
    request.acks = from.i16()?;
    request.timeout_ms = from.i32()?;
    let count = Cell::new(0);
    request.topic_data = elements(&mut from, &count, |from| {
        let mut topic = TopicProduceData::default();
        if version >= BY_ID {
            topic.topic_id = from.uuid()?;
        } else {
            topic.name = TopicName(from.shared_string()?);
            (topic.name.len() <= guard::STRING_MAX).then_some(())?;
        }
        topic.partition_data = elements(from, &count, |from| {
            let mut partition = PartitionProduceData::default();
            partition.index = from.i32()?;
            partition.records = Some(from.shared_bytes()?);
            no_tags(from)?;
            Some(partition)
        })?;
        no_tags(from)?;
        Some(topic)
    })?;
    no_tags(&mut from)?;
    Some((request, count.get()))
}

/// Reads an array. Returns `None` also if it is null, or if it raises `count` above [`FEW_ELEMENTS`].
fn elements<T>(
    from: &mut FieldReader,
    count: &Cell<usize>,
    each: impl Fn(&mut FieldReader) -> Option<T>,
) -> Option<Vec<T>> {
    let len = from
        .length()?
        .filter(|len| *len <= FEW_ELEMENTS - count.get())?;
    count.set(count.get() + len);
    let mut elements = Vec::with_capacity(len);
    for _ in 0..len {
        elements.push(each(from)?);
    }
    Some(elements)
}

/// Reads the end of a structure. Returns `None` if it has tagged fields.
fn no_tags(from: &mut FieldReader) -> Option<()> {
    (from.i8()? == 0).then_some(())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::{
        messages::{ApiKey, RequestKind},
        protocol::{Encodable, StrBytes},
    };
    use proptest::{collection::vec, option, prelude::*};
    use uuid::Uuid;

    use super::*;
    use crate::request::RequestBody;

    fn some_bytes() -> impl Strategy<Value = Bytes> {
        vec(any::<u8>(), 0..200).prop_map(Bytes::from)
    }

    fn partition() -> impl Strategy<Value = PartitionProduceData> {
        (any::<i32>(), option::weighted(0.9, some_bytes())).prop_map(|(index, records)| {
            PartitionProduceData::default()
                .with_index(index)
                .with_records(records)
        })
    }

    fn request(version: i16) -> impl Strategy<Value = ProduceRequest> {
        let topic = ("[a-z]{0,150}", any::<u128>(), vec(partition(), 0..4));
        let topic = topic.prop_map(move |(name, id, partitions)| {
            let topic = TopicProduceData::default().with_partition_data(partitions);
            if version >= BY_ID {
                topic.with_topic_id(Uuid::from_u128(id))
            } else {
                topic.with_name(TopicName(StrBytes::from_string(name)))
            }
        });
        let id = option::of("[a-z]{0,9}");
        (id, any::<i16>(), any::<i32>(), vec(topic, 0..4)).prop_map(
            |(id, acks, timeout, topics)| {
                ProduceRequest::default()
                    .with_transactional_id(id.map(|id| TransactionalId(StrBytes::from_string(id))))
                    .with_acks(acks)
                    .with_timeout_ms(timeout)
                    .with_topic_data(topics)
            },
        )
    }

    /// Decodes a request with the guard and the codec.
    fn decode_with_codec(version: i16, body: Bytes) -> Option<(ProduceRequest, usize)> {
        let elements = guard::check(ApiKey::Produce as i16, version, &body).ok()?;
        match RequestBody::decode_checked(ApiKey::Produce, version, body) {
            Ok(RequestBody::Codec(RequestKind::Produce(request))) => Some((request, elements)),
            _ => None,
        }
    }

    proptest! {
        #[test]
        fn it_reads_what_the_codec_reads(
            (version, request, at, byte) in (3i16..=13).prop_flat_map(|version| {
                (Just(version), request(version), any::<prop::sample::Index>(), any::<u8>())
            }),
        ) {
            let mut body = bytes::BytesMut::new();
            request.encode(&mut body, version).unwrap();
            let is_plain = version >= FLEXIBLE
                && request.topic_data.iter().flat_map(|t| &t.partition_data).all(|p| p.records.is_some());
            let whole = body.clone().freeze();
            prop_assert_eq!(decode(version, &whole).map(|read| read.0), is_plain.then(|| request.clone()));
            // For a request that is changed, cut off or too long, `decode` either agrees with the codec or returns
            // `None`.
            let at = at.index(body.len());
            body[at] = byte;
            for body in [body.clone().freeze(), whole.slice(..at), [&whole[..], &[byte]].concat().into()] {
                if let Some(read) = decode(version, &body) {
                    prop_assert_eq!(Some(read), decode_with_codec(version, body));
                }
            }
        }
    }
}
