//! Encodes records as `StreamReplayResponse` without the generated types: a record is copied once from its batch,
//! without allocations. Like the generated code, it writes fields in the order of their numbers, and omits fields with
//! default values.

use common::units::Offset;
use prost::encoding::{encode_varint, encoded_len_varint};

/// The fields of a record apart from its headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'a> {
    pub(super) partition: i32,
    pub(super) offset: Offset,
    /// The timestamp in milliseconds.
    pub(super) timestamp: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    pub(super) is_pending: bool,
}

/// Appends a record. Its headers must be encoded with [`put_header`].
pub(super) fn put_record(record: &Fields<'_>, headers: &[u8], out: &mut Vec<u8>) {
    let partition = i64::from(record.partition);
    let seconds = record.timestamp.div_euclid(1_000);
    let nanos = record.timestamp.rem_euclid(1_000) * 1_000_000;
    let is_pending = i64::from(record.is_pending);
    let time_len = number_len(seconds) + number_len(nanos);
    let len = number_len(partition)
        + number_len(record.offset.0)
        + field_len(time_len)
        + bytes_len(record.key)
        + bytes_len(record.value)
        + headers.len()
        + number_len(is_pending);
    out.reserve(field_len(len));
    put_len(1, len, out);
    put_number(1, partition, out);
    put_number(2, record.offset.0, out);
    put_len(3, time_len, out);
    put_number(1, seconds, out);
    put_number(2, nanos, out);
    put_bytes(4, record.key, out);
    put_bytes(5, record.value, out);
    out.extend_from_slice(headers);
    put_number(7, is_pending, out);
}

/// A field with bytes that are written after its beginning. Its length is not known before, so five bytes are reserved
/// for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenField(usize);

impl OpenField {
    const LEN_BYTES: usize = 5;

    /// Begins a field with this number.
    pub(super) fn field(number: u8, out: &mut Vec<u8>) -> Self {
        out.push((number << 3) | 2);
        out.extend_from_slice(&[0; Self::LEN_BYTES]);
        Self(out.len())
    }

    /// Writes the length of the field, which ends here. `elsewhere` is the size of its parts that are not in `out`.
    pub(super) fn close(self, elsewhere: usize, out: &mut [u8]) {
        let mut left = out.len() - self.0 + elsewhere;
        let head = out.get_mut(self.0 - Self::LEN_BYTES..self.0);
        for (place, byte) in head.into_iter().flatten().enumerate() {
            let more = if place + 1 < Self::LEN_BYTES { 0x80 } else { 0 };
            *byte = u8::try_from(left & 0x7f).unwrap_or_default() | more;
            left >>= 7;
        }
    }
}

/// Appends a header of a record.
pub(super) fn put_header(name: &[u8], value: Option<&[u8]>, out: &mut Vec<u8>) {
    // Kafka allows any bytes in the name of a header, protobuf only UTF-8 in strings.
    let name = String::from_utf8_lossy(name);
    let name = Some(name.as_bytes()).filter(|name| !name.is_empty());
    put_len(6, bytes_len(name) + bytes_len(value), out);
    put_bytes(1, name, out);
    put_bytes(2, value, out);
}

fn number_len(number: i64) -> usize {
    if number == 0 {
        0
    } else {
        1 + encoded_len_varint(number.cast_unsigned())
    }
}

/// Appends a number, unless it is 0. A field begins with its number and its type: 0 for a number, 2 for bytes.
pub(super) fn put_number(field: u8, number: i64, out: &mut Vec<u8>) {
    if number != 0 {
        out.push(field << 3);
        encode_varint(number.cast_unsigned(), out);
    }
}

/// Returns the size of a field with `len` bytes of content.
fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

/// Begins a field with `len` bytes of content.
fn put_len(field: u8, len: usize, out: &mut Vec<u8>) {
    out.push((field << 3) | 2);
    encode_varint(len as u64, out);
}

fn bytes_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(0, |bytes| field_len(bytes.len()))
}

fn put_bytes(field: u8, bytes: Option<&[u8]>, out: &mut Vec<u8>) {
    if let Some(bytes) = bytes {
        put_len(field, bytes.len(), out);
        out.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use prost::Message;
    use proto::admin::v1 as pb;

    use super::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        // Some values are longer than a length of one byte can express.
        prop_oneof![vec(any::<u8>(), 0..4), vec(any::<u8>(), 120..140)]
    }

    #[test]
    fn a_field_with_a_later_length_is_read() {
        for len in [0, 1, 200, 70_000] {
            let mut out = Vec::new();
            let batches = OpenField::field(5, &mut out);
            put_number(1, 3, &mut out);
            let data = OpenField::field(4, &mut out);
            out.resize(out.len() + len, 7);
            data.close(0, &mut out);
            batches.close(0, &mut out);
            let answer = pb::StreamReplayResponse::decode(&out[..]).unwrap();
            let [batches] = &answer.batches[..] else {
                panic!("{answer:?}");
            };
            assert_eq!((batches.partition, batches.data.len()), (3, len));
        }
    }

    proptest! {
        #[test]
        fn it_is_what_the_generated_code_writes(
            (partition, offset, timestamp, is_pending) in (0..3i32, any::<i64>(), any::<i64>(), any::<bool>()),
            (key, value) in (option::of(bytes()), option::of(bytes())),
            headers in vec((bytes(), option::of(bytes())), 0..3),
            // Some of the times have no seconds, others no fraction of a second.
            rounded in prop_oneof![Just(1i64), Just(1_000), Just(i64::MAX)],
        ) {
            let timestamp = timestamp / rounded * rounded;
            let mut written = Vec::new();
            for (name, value) in &headers {
                put_header(name, value.as_deref(), &mut written);
            }
            let fields = Fields {
                partition,
                offset: Offset(offset),
                timestamp,
                key: key.as_deref(),
                value: value.as_deref(),
                is_pending,
            };
            let mut out = Vec::new();
            put_record(&fields, &written, &mut out);
            let headers = headers.into_iter().map(|(name, value)| pb::Header {
                key: String::from_utf8_lossy(&name).into_owned(),
                value: value.map(Into::into),
            });
            let record = pb::ReplayRecord {
                partition,
                offset,
                time: Some(prost_types::Timestamp {
                    seconds: timestamp.div_euclid(1_000),
                    nanos: i32::try_from(timestamp.rem_euclid(1_000) * 1_000_000).unwrap(),
                }),
                key: key.map(Into::into),
                value: value.map(Into::into),
                headers: headers.collect(),
                pending: is_pending,
            };
            let answer = pb::StreamReplayResponse {
                records: vec![record],
                ..pb::StreamReplayResponse::default()
            };
            prop_assert_eq!(out, answer.encode_to_vec());
        }
    }
}
