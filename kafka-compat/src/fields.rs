//! Reads and writes the fields of Kafka messages that the codec does not know: newer versions, the keys and values of
//! internal topics, and the data that group members exchange.
//!
//! Kafka has two forms of messages. They differ in how lengths are written; numbers are equal. (Source: Apache Kafka,
//! KIP-482.)
//!
//! ```text
//!                    fixed form             flexible form
//! string             length i16             length + 1 as UNSIGNED_VARINT
//! bytes, array       length i32             length + 1 as UNSIGNED_VARINT
//! null               length -1              0
//! end of a structure                        count of tagged fields, each: tag, length as UNSIGNED_VARINT, bytes
//! ```
#![expect(
    clippy::option_option,
    reason = "the outer None says that the field cannot be read, the inner one that it is null or not there"
)]

use bytes::{Buf, BufMut, Bytes};
use kafka_protocol::{error::ResponseError, protocol::StrBytes};
use storage::varint::{put_unsigned_varint, read_unsigned_varint};
use uuid::Uuid;

/// Writes fields one after another.
#[derive(Debug, Default)]
pub struct FieldWriter {
    written: Vec<u8>,
    is_flexible: bool,
}

impl FieldWriter {
    /// Begins a message of the fixed form.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins a message of the flexible form.
    #[must_use]
    pub fn flexible() -> Self {
        Self {
            is_flexible: true,
            ..Self::default()
        }
    }

    /// Writes a flag.
    #[must_use]
    pub fn bool(self, flag: bool) -> Self {
        self.i8(flag.into())
    }

    /// Writes an 8-bit integer.
    #[must_use]
    #[inline]
    pub fn i8(mut self, n: i8) -> Self {
        self.written.put_i8(n);
        self
    }

    /// Writes a 16-bit integer.
    #[must_use]
    #[inline]
    pub fn i16(mut self, n: i16) -> Self {
        self.written.put_i16(n);
        self
    }

    /// Writes a 32-bit integer.
    #[must_use]
    #[inline]
    pub fn i32(mut self, n: i32) -> Self {
        self.written.put_i32(n);
        self
    }

    /// Writes a 64-bit integer.
    #[must_use]
    #[inline]
    pub fn i64(mut self, n: i64) -> Self {
        self.written.put_i64(n);
        self
    }

    /// Writes a UUID.
    #[must_use]
    pub fn uuid(mut self, id: Uuid) -> Self {
        self.written.put_slice(id.as_bytes());
        self
    }

    /// Writes a string. In the fixed form it is cut after 32767 bytes; callers pass no longer strings.
    #[must_use]
    pub fn string(self, text: &str) -> Self {
        if self.is_flexible {
            return self.bytes(text.as_bytes());
        }
        let len = i16::try_from(text.len()).unwrap_or(i16::MAX);
        let taken = text.as_bytes().get(..usize::from(len.unsigned_abs()));
        let mut out = self.i16(len);
        out.written.put_slice(taken.unwrap_or_default());
        out
    }

    /// Writes a string or null.
    #[must_use]
    pub fn nullable_string(self, text: Option<&str>) -> Self {
        match text {
            Some(text) => self.string(text),
            None if self.is_flexible => self.null(),
            None => self.i16(-1),
        }
    }

    /// Writes an error code, 0 for none, and its message.
    #[must_use]
    pub fn error(self, code: Option<ResponseError>, message: Option<&str>) -> Self {
        self.i16(code.map_or(0, |code| code.code()))
            .nullable_string(message)
    }

    /// Writes bytes.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        let mut out = self.length(bytes.len());
        out.written.put_slice(bytes);
        out
    }

    /// Writes an array. `each` writes one element.
    #[must_use]
    pub fn array<T>(
        self,
        elements: impl ExactSizeIterator<Item = T>,
        each: impl Fn(Self, T) -> Self,
    ) -> Self {
        let out = self.length(elements.len());
        elements.fold(out, each)
    }

    /// Writes null in place of bytes or an array.
    #[must_use]
    pub fn null(self) -> Self {
        if self.is_flexible {
            self.varint(0)
        } else {
            self.i32(-1)
        }
    }

    /// Ends a structure of the flexible form with its tagged fields, which must be ordered by tag.
    #[must_use]
    pub fn tags(self, fields: impl IntoIterator<Item = (u32, Bytes)>) -> Self {
        let fields: Vec<_> = fields.into_iter().collect();
        let out = self.varint(fields.len());
        fields.into_iter().fold(out, |out, (tag, value)| {
            let mut out = out.varint(tag as usize).varint(value.len());
            out.written.put_slice(&value);
            out
        })
    }

    /// Returns the bytes of all fields.
    pub fn finish(self) -> Bytes {
        self.written.into()
    }

    fn length(self, len: usize) -> Self {
        if self.is_flexible {
            self.varint(len + 1)
        } else {
            self.i32(i32::try_from(len).unwrap_or(i32::MAX))
        }
    }

    fn varint(mut self, n: usize) -> Self {
        put_unsigned_varint(&mut self.written, n as u64);
        self
    }
}

/// Reads fields one after another. Each function returns `None` if the bytes end too soon or have another format. An
/// array allocates memory only for elements that are there, not for the announced length.
#[derive(Debug)]
pub struct FieldReader {
    rest: Bytes,
    is_flexible: bool,
}

impl FieldReader {
    /// Reads a message of the fixed form.
    pub fn new(message: Bytes) -> Self {
        Self {
            rest: message,
            is_flexible: false,
        }
    }

    /// Reads a message of the flexible form.
    pub fn flexible(message: Bytes) -> Self {
        Self {
            rest: message,
            is_flexible: true,
        }
    }

    /// Reads a flag.
    pub fn bool(&mut self) -> Option<bool> {
        self.i8().map(|flag| flag != 0)
    }

    /// Reads an 8-bit integer.
    pub fn i8(&mut self) -> Option<i8> {
        self.rest.try_get_i8().ok()
    }

    /// Reads a 16-bit integer.
    pub fn i16(&mut self) -> Option<i16> {
        self.rest.try_get_i16().ok()
    }

    /// Reads a 32-bit integer.
    pub fn i32(&mut self) -> Option<i32> {
        self.rest.try_get_i32().ok()
    }

    /// Reads a 64-bit integer.
    pub fn i64(&mut self) -> Option<i64> {
        self.rest.try_get_i64().ok()
    }

    /// Reads a UUID.
    pub fn uuid(&mut self) -> Option<Uuid> {
        self.rest.try_get_u128().ok().map(Uuid::from_u128)
    }

    /// Reads a string.
    pub fn string(&mut self) -> Option<String> {
        self.nullable_string()?
    }

    /// Reads a string or null.
    pub fn nullable_string(&mut self) -> Option<Option<String>> {
        let text = self.shared_nullable_string()?;
        Some(text.map(|text| text.to_string()))
    }

    /// Reads a string that shares the memory of the message. The string keeps the whole message in memory.
    pub fn shared_string(&mut self) -> Option<StrBytes> {
        self.shared_nullable_string()?
    }

    /// Reads a string or null that shares the memory of the message.
    pub fn shared_nullable_string(&mut self) -> Option<Option<StrBytes>> {
        let len = if self.is_flexible {
            self.length()?
        } else {
            match self.i16()? {
                -1 => None,
                len => Some(usize::try_from(len).ok()?),
            }
        };
        match len {
            Some(len) => StrBytes::try_from(self.take(len)?).ok().map(Some),
            None => Some(None),
        }
    }

    /// Reads bytes.
    pub fn bytes(&mut self) -> Option<Bytes> {
        self.nullable_bytes()?
    }

    /// Reads bytes or null.
    pub fn nullable_bytes(&mut self) -> Option<Option<Bytes>> {
        match self.length()? {
            Some(len) => Some(Some(Bytes::copy_from_slice(&self.take(len)?))),
            None => Some(None),
        }
    }

    /// Reads bytes that share the memory of the message. They keep the whole message in memory.
    pub fn shared_bytes(&mut self) -> Option<Bytes> {
        let len = self.length()??;
        self.take(len)
    }

    /// Reads an array. `each` reads one element. Null is read as an empty array.
    pub fn array<T>(&mut self, each: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        self.nullable_array(each).map(Option::unwrap_or_default)
    }

    /// Reads an array or null. `each` reads one element.
    pub fn nullable_array<T>(
        &mut self,
        each: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Option<Vec<T>>> {
        match self.length()? {
            Some(len) => (0..len)
                .map(|_| each(self))
                .collect::<Option<_>>()
                .map(Some),
            None => Some(None),
        }
    }

    /// Reads the length of bytes or of an array. The inner `None` means null.
    pub fn length(&mut self) -> Option<Option<usize>> {
        if self.is_flexible {
            Some(self.varint()?.checked_sub(1))
        } else {
            Some(usize::try_from(self.i32()?).ok())
        }
    }

    /// Reads the end of a structure and returns its tagged fields. The fixed form has none.
    pub fn tags(&mut self) -> Option<Vec<(u32, Bytes)>> {
        if !self.is_flexible {
            return Some(Vec::new());
        }
        let fields = (0..self.varint()?).map(|_| {
            let tag = u32::try_from(self.varint()?).ok()?;
            let len = self.varint()?;
            Some((tag, self.take(len)?))
        });
        fields.collect()
    }

    /// Reads the end of a structure and returns the tagged field `wanted`, if it is there.
    pub fn tag(&mut self, wanted: u32) -> Option<Option<Bytes>> {
        let mut fields = self.tags()?.into_iter().rev();
        Some(fields.find_map(|(tag, value)| (tag == wanted).then_some(value)))
    }

    /// Reads the end of a structure and ignores its tagged fields.
    pub fn end(&mut self) -> Option<()> {
        self.tags().map(|_| ())
    }

    fn varint(&mut self) -> Option<usize> {
        let n = read_unsigned_varint(&mut self.rest).ok()?;
        usize::try_from(n).ok()
    }

    fn take(&mut self, len: usize) -> Option<Bytes> {
        (len <= self.rest.len()).then(|| self.rest.split_to(len))
    }
}
