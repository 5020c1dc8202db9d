//! Encodes a record batch. The codec of `kafka-protocol` cannot repeat a header, or write a name that is not UTF-8.

use std::borrow::Cow;

use bytes::{BufMut, Bytes};

/// The size of a batch without records, and the position from which its checksum counts.
const HEADER_LEN: usize = 61;
const CHECKED_FROM: usize = 21;

/// The name and the value of a header.
pub type Header<'a> = (Cow<'a, [u8]>, Option<Cow<'a, [u8]>>);

/// A record.
#[derive(Clone, Debug, Default)]
pub struct Record<'a> {
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The timestamp in milliseconds.
    pub timestamp: i64,
    /// The headers. Names can repeat.
    pub headers: Vec<Header<'a>>,
}

impl<'a> Record<'a> {
    /// Returns the last value of a header.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers
            .iter()
            .rfind(|(other, _)| **other == *name.as_bytes())?
            .1
            .as_deref()
    }

    /// Removes all values of a header.
    pub fn remove(&mut self, name: &str) {
        self.headers
            .retain(|(other, _)| **other != *name.as_bytes());
    }

    /// Replaces all values of a header.
    pub fn set(&mut self, name: &'static str, value: impl Into<Cow<'a, [u8]>>) {
        self.remove(name);
        self.headers
            .push((name.as_bytes().into(), Some(value.into())));
    }
}

/// An uncompressed batch without a producer id.
#[derive(Debug, Default)]
pub struct Batch {
    records: Vec<u8>,
    /// The number of records.
    pub count: i32,
    /// The first and the highest timestamp.
    times: Option<(i64, i64)>,
    /// The current record. Reused to save allocations.
    body: Vec<u8>,
}

fn put_number(out: &mut Vec<u8>, number: i64) {
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_number(
        out,
        bytes.map_or(-1, |bytes| (bytes.len() as u64).cast_signed()),
    );
    out.extend_from_slice(bytes.unwrap_or_default());
}

impl Batch {
    /// Returns the batch of one record.
    pub fn of(record: &Record<'_>) -> Bytes {
        let mut batch = Self::default();
        batch.push(record, 0);
        batch.finish()
    }

    /// Adds a record, unless the batch has others and would become too large.
    pub fn push(&mut self, record: &Record<'_>, bytes_max: usize) -> bool {
        let (first, highest) = self.times.unwrap_or((record.timestamp, record.timestamp));
        let body = &mut self.body;
        body.clear();
        // The attributes come first.
        for number in [0, record.timestamp.saturating_sub(first), self.count.into()] {
            put_number(body, number);
        }
        put_bytes(body, record.key);
        put_bytes(body, record.value);
        put_number(body, (record.headers.len() as u64).cast_signed());
        for (name, value) in &record.headers {
            put_bytes(body, Some(name));
            put_bytes(body, value.as_deref());
        }
        let before = self.records.len();
        put_bytes(&mut self.records, Some(body));
        if self.count > 0 && HEADER_LEN + self.records.len() > bytes_max {
            self.records.truncate(before);
            return false;
        }
        self.times = Some((first, highest.max(record.timestamp)));
        self.count += 1;
        true
    }

    /// Returns the encoded batch.
    pub fn finish(&self) -> Bytes {
        let (first, highest) = self.times.unwrap_or_default();
        let mut checked = Vec::with_capacity(HEADER_LEN - CHECKED_FROM);
        checked.put_i16(0); // attributes
        checked.put_i32(self.count - 1);
        checked.put_i64(first);
        checked.put_i64(highest);
        checked.put_bytes(0xff, 8 + 2 + 4); // producer id, its epoch, and sequence
        checked.put_i32(self.count);
        let len = HEADER_LEN + self.records.len();
        let mut batch = Vec::with_capacity(len);
        batch.put_i64(0); // base offset
        batch.put_i32(i32::try_from(len - 12).unwrap_or(i32::MAX));
        batch.put_i32(-1); // leader epoch
        batch.put_u8(2); // magic
        batch.put_u32(crc32c::crc32c_append(
            crc32c::crc32c(&checked),
            &self.records,
        ));
        batch.extend_from_slice(&checked);
        batch.extend_from_slice(&self.records);
        batch.into()
    }
}
