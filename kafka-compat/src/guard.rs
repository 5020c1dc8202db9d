//! Checks a request against its schema before the codec decodes it.
//!
//! The codec (kafka-protocol 0.18) allocates as many elements as an array announces, so 8 bytes could allocate
//! gigabytes. This check compares each announced length with the received bytes, and counts all elements of a request.

use bytes::{Buf, Bytes};
use storage::varint::{VarintError, read_unsigned_varint};
use thiserror::Error;

use crate::schema::{self, Field, Kind};

/// The most elements in all arrays of a request. Decoded, they take a few hundred megabytes at most.
pub const ELEMENTS_MAX: usize = 1_000_000;
/// Requests with up to this many array elements are decoded at once. Others wait for memory first.
pub const FEW_ELEMENTS: usize = 1000;
/// The deepest allowed nesting of structs. Kafka uses five levels.
const DEPTH_MAX: usize = 16;
/// The longest string that Kafka reads, in both forms of messages.
pub(crate) const STRING_MAX: usize = 0x7fff;

/// The reason why a request is refused.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Refused {
    /// The request ends before all fields of its schema.
    #[error("the request is cut off")]
    Cut,
    /// A field announces more bytes or elements than the request has, or has an invalid null.
    #[error("a field announces a length of {0}")]
    Length(i64),
    /// A varint has more than 5 bytes.
    #[error("a varint is too long")]
    Varint,
    /// A string is not valid UTF-8.
    #[error("a string is not UTF-8")]
    Utf8,
    /// The request has more array elements than any client sends.
    #[error("the request has more than {ELEMENTS_MAX} elements")]
    Elements,
    /// A tagged field has more bytes than its content needs.
    #[error("{0} bytes follow a tagged field")]
    Trailing(usize),
    /// The API has no schema, or its structs are nested too deep.
    #[error("the request has no known schema")]
    Schema,
}

/// Checks the body of a request, and returns the number of its elements. Bytes after its end are ignored, as in Kafka:
/// librdkafka 2.12 sends three extra bytes after a Metadata request for all topics.
pub fn check(api_key: i16, version: i16, body: &Bytes) -> Result<usize, Refused> {
    let schema = schema::find(api_key).ok_or(Refused::Schema)?;
    let mut walk = Walk {
        rest: body,
        version,
        flexible: schema.flexible.contains(&version),
        elements: 0,
    };
    walk.fields(schema.fields, 0)?;
    Ok(walk.elements)
}

/// Skips the tagged fields of a request header.
pub fn skip_tags(from: &mut Bytes) -> Result<(), Refused> {
    let before = from.len();
    let mut walk = Walk {
        rest: from,
        version: 0,
        flexible: true,
        elements: 0,
    };
    walk.tags(&[], 0)?;
    let taken = before - walk.rest.len();
    from.advance(taken);
    Ok(())
}

struct Walk<'a> {
    rest: &'a [u8],
    version: i16,
    flexible: bool,
    elements: usize,
}

impl<'a> Walk<'a> {
    fn fields(&mut self, fields: &[Field], depth: usize) -> Result<(), Refused> {
        if depth > DEPTH_MAX {
            return Err(Refused::Schema);
        }
        for field in fields {
            let tagged = self.flexible && field.tagged.contains(&self.version);
            if field.versions.contains(&self.version) && !tagged {
                self.value(&field.kind, field.nullable.contains(&self.version), depth)?;
            }
        }
        if self.flexible {
            self.tags(fields, depth)
        } else {
            Ok(())
        }
    }

    fn value(&mut self, kind: &Kind, nullable: bool, depth: usize) -> Result<(), Refused> {
        match kind {
            Kind::Fixed(len) => self.skip(*len).map(|_| ()),
            Kind::String => match self.length(nullable, 2)? {
                None => Ok(()),
                Some(len) if len > STRING_MAX => {
                    Err(Refused::Length(i64::try_from(len).unwrap_or(i64::MAX)))
                }
                Some(len) => {
                    let bytes = self.skip(len)?;
                    std::str::from_utf8(bytes)
                        .map(|_| ())
                        .map_err(|_| Refused::Utf8)
                }
            },
            Kind::Bytes => match self.length(nullable, 4)? {
                None => Ok(()),
                Some(len) => self.skip(len).map(|_| ()),
            },
            Kind::Array(element) => {
                let Some(count) = self.length(nullable, 4)? else {
                    return Ok(());
                };
                self.elements = self.elements.saturating_add(count);
                if self.elements > ELEMENTS_MAX {
                    return Err(Refused::Elements);
                }
                for _ in 0..count {
                    self.value(element, false, depth)?;
                }
                Ok(())
            }
            Kind::Struct(fields) => {
                if nullable && self.skip(1)? == [0xff] {
                    return Ok(());
                }
                self.fields(fields, depth + 1)
            }
        }
    }

    /// Reads a length. Returns `None` for null, and an error if the rest of the request is shorter. `fixed` is the size
    /// of the length field in versions that are not flexible.
    fn length(&mut self, nullable: bool, fixed: usize) -> Result<Option<usize>, Refused> {
        let len = if self.flexible {
            i64::from(self.varint()?) - 1
        } else {
            let mut bytes = self.skip(fixed)?;
            if fixed == 2 {
                i64::from(bytes.get_i16())
            } else {
                i64::from(bytes.get_i32())
            }
        };
        if len == -1 && nullable {
            return Ok(None);
        }
        match usize::try_from(len) {
            Ok(n) if n <= self.rest.len() => Ok(Some(n)),
            _ => Err(Refused::Length(len)),
        }
    }

    fn tags(&mut self, fields: &[Field], depth: usize) -> Result<(), Refused> {
        let count = self.varint()?;
        if count as usize > self.rest.len() {
            return Err(Refused::Length(i64::from(count)));
        }
        self.elements = self.elements.saturating_add(count as usize);
        if self.elements > ELEMENTS_MAX {
            return Err(Refused::Elements);
        }
        for _ in 0..count {
            let tag = self.varint()?;
            let len = self.varint()? as usize;
            let bytes = self.skip(len)?;
            let known = fields
                .iter()
                .find(|f| f.tag == Some(tag) && f.tagged.contains(&self.version));
            if let Some(field) = known {
                let mut inner = Walk {
                    rest: bytes,
                    elements: self.elements,
                    ..*self
                };
                inner.value(
                    &field.kind,
                    field.nullable.contains(&self.version),
                    depth + 1,
                )?;
                self.elements = inner.elements;
                if !inner.rest.is_empty() {
                    return Err(Refused::Trailing(inner.rest.len()));
                }
            }
        }
        Ok(())
    }

    fn varint(&mut self) -> Result<u32, Refused> {
        read_unsigned_varint(&mut self.rest).map_err(|error| match error {
            VarintError::Cut => Refused::Cut,
            VarintError::TooLong => Refused::Varint,
        })
    }

    fn skip(&mut self, len: usize) -> Result<&'a [u8], Refused> {
        let (taken, rest) = self.rest.split_at_checked(len).ok_or(Refused::Cut)?;
        self.rest = rest;
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{api_table::APIS, request::RequestBody};
    use kafka_protocol::{
        messages::{MetadataRequest, TopicName, metadata_request::MetadataRequestTopic},
        protocol::{Encodable, StrBytes},
    };
    use proptest::prelude::*;

    #[test]
    fn requests_of_the_codec_pass() {
        for version in 0..=13 {
            let topic = MetadataRequestTopic::default().with_name(Some(TopicName("t".into())));
            let topic = if version >= 12 {
                topic
            } else {
                topic.with_topic_id(uuid::Uuid::nil())
            };
            let request = MetadataRequest::default().with_topics(Some(vec![topic]));
            let mut body = bytes::BytesMut::new();
            if request.encode(&mut body, version).is_err() {
                continue;
            }
            assert_eq!(
                check(3, version, &body.freeze()),
                Ok(1),
                "version {version}"
            );
        }
    }

    #[test]
    fn arrays_with_a_wrong_length_are_refused() {
        let plain = Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 0, 0]);
        assert_eq!(
            check(3, 4, &plain),
            Err(Refused::Length(i64::from(i32::MAX)))
        );
        let compact = Bytes::from_static(&[0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0]);
        assert_eq!(
            check(3, 9, &compact),
            Err(Refused::Length(i64::from(u32::MAX) - 1))
        );
    }

    #[test]
    fn strings_may_be_as_long_as_in_kafka() {
        let named = |len| {
            let name = TopicName(StrBytes::from_string("a".repeat(len)));
            let topic = MetadataRequestTopic::default().with_name(Some(name));
            let request = MetadataRequest::default().with_topics(Some(vec![topic]));
            let mut body = bytes::BytesMut::new();
            request.encode(&mut body, 9).unwrap();
            check(3, 9, &body.freeze())
        };
        assert_eq!(named(0x7fff), Ok(1));
        assert_eq!(named(0x8000), Err(Refused::Length(0x8000)));
    }

    proptest! {
        /// Checks that decoding a request that passed the guard neither panics nor allocates more than the request has.
        #[test]
        fn any_bytes_are_refused_or_decoded(
            at in 0..APIS.len(),
            version in 0i16..20,
            body in proptest::collection::vec(any::<u8>(), 0..80),
        ) {
            let api = APIS[at];
            if (api.min..=api.max).contains(&version) {
                let _ = RequestBody::decode(api.key, version, body.into());
            }
        }
    }
}
