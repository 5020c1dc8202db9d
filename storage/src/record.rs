//! Reads and writes the records of a v2 batch, one at a time, from uncompressed bytes.
//!
//! ```text
//! length          varint   bytes after this field
//! attributes      i8       unused
//! timestampDelta  varlong  to the batch's base timestamp
//! offsetDelta     varint   to the batch's base offset
//! key             varint length (-1 null), bytes
//! value           varint length (-1 null), bytes
//! headers         varint count, each: varint length, key bytes, varint length (-1 null), bytes
//! ```
//! Varints are zig-zag. Keys may repeat among headers, and their order counts, so headers stay a list.
//! Source: Apache Kafka, `DefaultRecord`.

use bytes::{Buf, Bytes};
use thiserror::Error;

use crate::varint::{VarintError, put_varlong, read_varint, read_varlong, varlong_len};

/// Why a record cannot be read.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum RecordError {
    /// The bytes end inside a record.
    #[error("record is cut off")]
    Cut,
    /// A varint of more than 5 bytes, or a varlong of more than 10.
    #[error("varint is too long")]
    Varint,
    /// A negative length where none is allowed, or one past the record's end.
    #[error("record has a field of length {0}")]
    Length(i64),
    /// The fields of the record take fewer or more bytes than its length field announced.
    #[error("record of announced length {announced} takes {taken} bytes")]
    Size {
        /// The length field.
        announced: usize,
        /// The bytes that the fields take.
        taken: usize,
    },
    /// Bytes are left after the last announced record.
    #[error("{0} bytes follow the last record")]
    Trailing(usize),
}

impl From<VarintError> for RecordError {
    fn from(error: VarintError) -> Self {
        match error {
            VarintError::Cut => Self::Cut,
            VarintError::TooLong => Self::Varint,
        }
    }
}

/// The name and the value of a header.
pub type Header = (Bytes, Option<Bytes>);

/// One record; key, value and headers are slices of the batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The attributes byte, which Kafka does not use.
    pub attributes: i8,
    /// The record's timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// The record's offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// Headers in order; keys may repeat.
    pub headers: Vec<Header>,
}

impl Record {
    /// Appends the encoded record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_len(out, self.body_len());
        out.push(self.attributes.cast_unsigned());
        put_varlong(out, self.timestamp_delta);
        put_varlong(out, i64::from(self.offset_delta));
        put_nullable(out, self.key.as_deref());
        put_nullable(out, self.value.as_deref());
        put_len(out, self.headers.len());
        for (key, value) in &self.headers {
            put_nullable(out, Some(key));
            put_nullable(out, value.as_deref());
        }
    }

    /// Returns how many bytes [`Record::encode`] appends.
    pub fn encoded_len(&self) -> usize {
        let body = self.body_len();
        varlong_len(i64::try_from(body).unwrap_or(i64::MAX)) + body
    }

    /// Returns the last header of that name, as Kafka's `lastHeader` does.
    pub fn last_header(&self, name: &str) -> Option<&Option<Bytes>> {
        self.headers
            .iter()
            .rev()
            .find(|(key, _)| key == name.as_bytes())
            .map(|(_, value)| value)
    }

    fn body_len(&self) -> usize {
        let headers: usize = self
            .headers
            .iter()
            .map(|(key, value)| nullable_len(Some(key)) + nullable_len(value.as_ref()))
            .sum();
        1 + varlong_len(self.timestamp_delta)
            + varlong_len(i64::from(self.offset_delta))
            + nullable_len(self.key.as_ref())
            + nullable_len(self.value.as_ref())
            + varlong_len(i64::try_from(self.headers.len()).unwrap_or(i64::MAX))
            + headers
    }
}

/// A record that refers to the bytes of its batch. To read and copy it allocates no memory.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    /// The attributes byte, which Kafka does not use.
    pub attributes: i8,
    /// The record's timestamp minus the batch's base timestamp, in milliseconds.
    pub timestamp_delta: i64,
    /// The record's offset minus the batch's base offset.
    pub offset_delta: i32,
    /// Key and value, each with its length before it.
    pub key_and_value: &'a [u8],
    /// Where `key_and_value` starts in the record.
    pub key_and_value_at: usize,
    /// The whole record.
    pub encoded: &'a [u8],
    header_count: usize,
    headers: &'a [u8],
}

/// A record header that refers to the bytes of its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeaderRef<'a> {
    /// The name.
    pub name: &'a [u8],
    /// The value.
    pub value: Option<&'a [u8]>,
    /// Name and value, each with its length before it.
    pub encoded: &'a [u8],
}

impl<'a> RecordRef<'a> {
    /// Returns the records of a decompressed batch. The iterator ends after an error.
    pub fn all(mut bytes: &'a [u8]) -> impl Iterator<Item = Result<Self, RecordError>> {
        std::iter::from_fn(move || {
            let record = (!bytes.is_empty()).then(|| Self::read(bytes))?;
            bytes = record
                .as_ref()
                .ok()
                .and_then(|record| bytes.get(record.encoded.len()..))
                .unwrap_or_default();
            Some(record)
        })
    }

    /// Reads the record that the bytes begin with, without checking its headers.
    pub fn read(bytes: &'a [u8]) -> Result<Self, RecordError> {
        let mut rest = bytes;
        let announced = read_varint(&mut rest)?;
        let announced = len_of_record(announced, rest.len())?;
        let mut body = rest.get(..announced).ok_or(RecordError::Cut)?;
        let encoded = bytes.len() - rest.len() + announced;
        if body.is_empty() {
            return Err(RecordError::Cut);
        }
        let attributes = body.get_i8();
        let timestamp_delta = read_varlong(&mut body)?;
        let offset_delta = read_varint(&mut body)?;
        let from_key = body;
        read_nullable_slice(&mut body)?;
        read_nullable_slice(&mut body)?;
        let taken = from_key.len() - body.len();
        let count = read_varint(&mut body)?;
        Ok(Self {
            attributes,
            timestamp_delta,
            offset_delta,
            key_and_value: from_key.get(..taken).unwrap_or_default(),
            key_and_value_at: encoded - from_key.len(),
            encoded: bytes.get(..encoded).unwrap_or_default(),
            header_count: usize::try_from(count)
                .map_err(|_| RecordError::Length(i64::from(count)))?,
            headers: body,
        })
    }

    /// Returns the key.
    pub fn key(&self) -> Option<&'a [u8]> {
        let mut from = self.key_and_value;
        read_nullable_slice(&mut from).ok().flatten()
    }

    /// Returns key and value.
    pub fn key_value(&self) -> (Option<&'a [u8]>, Option<&'a [u8]>) {
        let mut from = self.key_and_value;
        let key = read_nullable_slice(&mut from).ok().flatten();
        (key, read_nullable_slice(&mut from).ok().flatten())
    }

    /// Returns whether the record has no value: compaction then removes its key.
    pub fn is_tombstone(&self) -> bool {
        let mut from = self.key_and_value;
        let value = read_nullable_slice(&mut from).and_then(|_| read_nullable_slice(&mut from));
        matches!(value, Ok(None))
    }

    /// Returns the number of headers, and their encoded bytes.
    pub fn encoded_headers(&self) -> (usize, &'a [u8]) {
        (self.header_count, self.headers)
    }

    /// Returns the headers in order. The iterator ends after an error, and reports bytes behind the last header as one.
    pub fn headers(&self) -> impl Iterator<Item = Result<HeaderRef<'a>, RecordError>> + use<'a> {
        let (mut left, mut rest) = (self.header_count, self.headers);
        std::iter::from_fn(move || {
            if left == 0 {
                let follows = std::mem::take(&mut rest).len();
                return (follows > 0).then_some(Err(RecordError::Trailing(follows)));
            }
            left -= 1;
            let header = read_header(&mut rest);
            if header.is_err() {
                (left, rest) = (0, &[]);
            }
            Some(header)
        })
    }
}

impl RecordRef<'_> {
    /// Appends the record with other deltas and other headers: `header_count` of them, as [`put_header`] writes them. Returns
    /// where key and value stand in `out`.
    pub fn encode_with(
        &self,
        timestamp_delta: i64,
        offset_delta: i32,
        (header_count, headers): (usize, &[u8]),
        out: &mut Vec<u8>,
    ) -> usize {
        let count = i64::try_from(header_count).unwrap_or(i64::MAX);
        let len = 1
            + varlong_len(timestamp_delta)
            + varlong_len(i64::from(offset_delta))
            + self.key_and_value.len()
            + varlong_len(count)
            + headers.len();
        put_len(out, len);
        out.push(self.attributes.cast_unsigned());
        put_varlong(out, timestamp_delta);
        put_varlong(out, i64::from(offset_delta));
        let at = out.len();
        out.extend_from_slice(self.key_and_value);
        put_varlong(out, count);
        out.extend_from_slice(headers);
        at
    }
}

/// Appends a header.
pub fn put_header(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    put_nullable_header(out, name, Some(value));
}

/// Appends a header that may have no value.
pub fn put_nullable_header(out: &mut Vec<u8>, name: &[u8], value: Option<&[u8]>) {
    put_nullable(out, Some(name));
    put_nullable(out, value);
}

fn read_header<'a>(rest: &mut &'a [u8]) -> Result<HeaderRef<'a>, RecordError> {
    let from = *rest;
    let name = read_nullable_slice(rest)?.ok_or(RecordError::Length(-1))?;
    let value = read_nullable_slice(rest)?;
    let encoded = from.get(..from.len() - rest.len()).unwrap_or_default();
    Ok(HeaderRef {
        name,
        value,
        encoded,
    })
}

fn read_nullable_slice<'a>(from: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordError> {
    let len = read_varint(from)?;
    if len == -1 {
        return Ok(None);
    }
    let (taken, rest) = from
        .split_at_checked(checked_len(len, from.len())?)
        .unwrap_or_default();
    *from = rest;
    Ok(Some(taken))
}

/// Reads `count` records from uncompressed bytes, then checks that nothing follows. The iterator ends after an error.
#[derive(Clone, Debug)]
pub struct RecordIter {
    rest: Bytes,
    left: i32,
    done: bool,
}

impl RecordIter {
    /// Reads the bytes after a batch's header, which announced `count` records.
    pub fn new(records: Bytes, count: i32) -> Self {
        Self {
            rest: records,
            left: count,
            done: false,
        }
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        if self.left <= 0 {
            self.done = true;
            let trailing = self.rest.len();
            return (trailing > 0).then_some(Err(RecordError::Trailing(trailing)));
        }
        self.left -= 1;
        let record = read_record(&mut self.rest);
        self.done = record.is_err();
        Some(record)
    }
}

fn read_record(rest: &mut Bytes) -> Result<Record, RecordError> {
    let announced = read_len(rest)?;
    let mut body = rest.split_to(announced);
    if !body.has_remaining() {
        return Err(RecordError::Cut);
    }
    let attributes = body.get_i8();
    let timestamp_delta = read_varlong(&mut body)?;
    let offset_delta = read_varint(&mut body)?;
    let key = read_nullable(&mut body)?;
    let value = read_nullable(&mut body)?;
    let count = read_varint(&mut body)?;
    // Each header takes at least two bytes. So a wrong count cannot allocate much more memory than the bytes take.
    let count = usize::try_from(count)
        .ok()
        .filter(|n| *n <= body.len() / 2)
        .ok_or(RecordError::Length(i64::from(count)))?;
    let mut headers = Vec::with_capacity(count);
    for _ in 0..count {
        let name = read_nullable(&mut body)?.ok_or(RecordError::Length(-1))?;
        headers.push((name, read_nullable(&mut body)?));
    }
    if body.has_remaining() {
        return Err(RecordError::Size {
            announced,
            taken: announced - body.len(),
        });
    }
    Ok(Record {
        attributes,
        timestamp_delta,
        offset_delta,
        key,
        value,
        headers,
    })
}

fn read_nullable(from: &mut Bytes) -> Result<Option<Bytes>, RecordError> {
    let len = read_varint(from)?;
    if len == -1 {
        return Ok(None);
    }
    let len = checked_len(len, from.len())?;
    Ok(Some(from.split_to(len)))
}

fn read_len(from: &mut Bytes) -> Result<usize, RecordError> {
    let len = read_varint(from)?;
    len_of_record(len, from.len())
}

fn len_of_record(len: i32, available: usize) -> Result<usize, RecordError> {
    if usize::try_from(len).is_ok_and(|n| n > available) {
        return Err(RecordError::Cut);
    }
    checked_len(len, available)
}

fn checked_len(len: i32, available: usize) -> Result<usize, RecordError> {
    usize::try_from(len)
        .ok()
        .filter(|n| *n <= available)
        .ok_or(RecordError::Length(i64::from(len)))
}

/// Appends a length as a varint.
fn put_len(out: &mut Vec<u8>, len: usize) {
    put_varlong(out, i64::try_from(len).unwrap_or(i64::MAX));
}

fn put_nullable(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varlong(out, -1),
        Some(bytes) => {
            put_len(out, bytes.len());
            out.extend_from_slice(bytes);
        }
    }
}

fn nullable_len(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(1, |b| {
        varlong_len(i64::try_from(b.len()).unwrap_or(i64::MAX)) + b.len()
    })
}

#[cfg(test)]
mod tests;
