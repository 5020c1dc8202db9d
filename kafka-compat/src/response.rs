//! Encodes responses. Each becomes one buffer; only Fetch responses also have slices of segment files.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::{
    error::ResponseError,
    messages::{ApiKey, ResponseKind},
};
use storage::log::Chunk;
use thiserror::Error;

use crate::{
    api_table, fetch_response::FetchBody, log_dirs_response, produce_response, throttle_time,
};

/// A response could not be encoded. This is a bug in the broker; the connection is closed.
#[derive(Debug, Error)]
#[error("encoding the response: {0}")]
pub struct EncodeError(pub(crate) String);

/// A response that is not encoded yet.
#[derive(Debug)]
pub struct Response {
    body: ResponseBody,
    first_error: Option<i16>,
}

/// The body of a response.
#[derive(Debug)]
pub enum ResponseBody {
    /// A Fetch response.
    Fetch(FetchBody),
    /// A response whose newest version the codec lacks.
    Encoded {
        /// The first field.
        throttle_time_ms: i32,
        /// All other fields.
        rest: Bytes,
    },
    /// A response without a throttle time, whose newest version the codec lacks.
    Whole(Bytes),
    /// Any other response.
    Codec(ResponseKind),
}

impl From<FetchBody> for ResponseBody {
    fn from(body: FetchBody) -> Self {
        Self::Fetch(body)
    }
}

impl<B: Into<ResponseKind>> From<B> for ResponseBody {
    fn from(body: B) -> Self {
        Self::Codec(body.into())
    }
}

/// Returns the first of a response's error codes that is not success. Metrics count the response by it.
pub fn first_error(mut error_codes: impl Iterator<Item = i16>) -> Option<i16> {
    error_codes.find(|code| *code != 0)
}

impl Response {
    /// Returns a response. `first_error` is the first error code in it, for the metrics.
    pub fn new(body: impl Into<ResponseBody>, first_error: Option<i16>) -> Self {
        Self {
            body: body.into(),
            first_error,
        }
    }

    /// Returns a response whose fields behind the throttle time are encoded already.
    pub fn encoded(rest: Bytes, first_error: Option<ResponseError>) -> Self {
        let body = ResponseBody::Encoded {
            throttle_time_ms: 0,
            rest,
        };
        Self::new(body, first_error.map(|error| error.code()))
    }

    /// Returns the first error code in the response.
    pub fn first_error(&self) -> Option<i16> {
        self.first_error
    }

    /// Tells the client for how long it is throttled.
    pub fn set_throttle_time(&mut self, time: Duration) {
        if let Some(field) = throttle_time::field(&mut self.body) {
            *field = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        }
    }

    /// Encodes the whole frame, in parts: length, header and body.
    pub fn into_frame(
        self,
        api: ApiKey,
        version: i16,
        correlation_id: i32,
    ) -> Result<Vec<Chunk>, EncodeError> {
        let mut head = BytesMut::with_capacity(256);
        head.put_u32(0);
        head.put_i32(correlation_id);
        // ApiVersions responses always have header v0, so that clients that do not know our versions can read them
        // (KIP-511).
        if api != ApiKey::ApiVersions && api.response_header_version(version) >= 1 {
            head.put_u8(0);
        }
        match self.body {
            ResponseBody::Fetch(body) => {
                let mut chunks = Vec::new();
                body.encode(head, version, &mut chunks);
                let len = chunks.iter().map(Chunk::len).sum();
                if let Some(Chunk::Bytes(first)) = chunks.first_mut() {
                    let mut bytes = BytesMut::from(std::mem::take(first));
                    set_length(&mut bytes, len)?;
                    *first = bytes.freeze();
                }
                return Ok(chunks);
            }
            ResponseBody::Encoded {
                throttle_time_ms,
                rest,
            } => {
                head.put_i32(throttle_time_ms);
                head.put_slice(&rest);
            }
            ResponseBody::Whole(body) => head.put_slice(&body),
            ResponseBody::Codec(ResponseKind::Produce(body))
                if produce_response::encode(&body, version, &mut head) => {}
            ResponseBody::Codec(ResponseKind::DescribeLogDirs(body))
                if version >= log_dirs_response::OWN_VERSION =>
            {
                head.put_slice(&log_dirs_response::encode(&body));
            }
            ResponseBody::Codec(body) => {
                let encoded = body.encode(&mut head, api_table::codec_version(api, version));
                encoded.map_err(|error| EncodeError(error.root_cause().to_string()))?;
            }
        }
        let len = head.len();
        set_length(&mut head, len)?;
        Ok(vec![Chunk::Bytes(head.freeze())])
    }
}

/// Writes the length of a frame to its first four bytes, which do not count.
fn set_length(frame: &mut [u8], total: usize) -> Result<(), EncodeError> {
    let len = total
        .checked_sub(4)
        .and_then(|n| i32::try_from(n).ok())
        .ok_or_else(|| EncodeError(format!("{total} bytes do not fit a frame")))?;
    if let Some(prefix) = frame.first_chunk_mut() {
        *prefix = len.to_be_bytes();
    }
    Ok(())
}
