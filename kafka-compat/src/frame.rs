//! Splits received bytes into frames. A frame is a 4-byte length and that many bytes.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

/// Size of the length field.
pub const LENGTH_LEN: usize = 4;

/// The reason for closing a connection because of a frame's length.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum FrameError {
    /// The length is negative.
    #[error("frame length {0} is negative")]
    Negative(i32),
    /// The length is above `socket.request.max.bytes`.
    #[error("frame length {len} is above socket.request.max.bytes {max}")]
    TooLarge {
        /// The announced length.
        len: i32,
        /// The highest allowed length.
        max: usize,
    },
    /// The length field has the first bytes of a TLS handshake.
    #[error(
        "this looks like TLS on a plain port: the client uses TLS, and this listener has none; set security.protocol=PLAINTEXT or SASL_PLAINTEXT in the client"
    )]
    Tls,
    /// The length field has the first bytes of an HTTP request.
    #[error("the client speaks HTTP; the ports for it are those of http.listen and grpc.listen")]
    Http,
}

/// Removes the next complete frame from the buffer. Returns `None` if more bytes are needed.
pub fn take(buffer: &mut BytesMut, max: usize) -> Result<Option<Bytes>, FrameError> {
    let Some(mut length) = buffer.get(..LENGTH_LEN) else {
        return Ok(None);
    };
    let announced = length.get_i32();
    let len = usize::try_from(announced).map_err(|_| FrameError::Negative(announced))?;
    if len > max {
        return Err(match &announced.to_be_bytes() {
            [0x16, 3, ..] => FrameError::Tls,
            b"GET " | b"POST" | b"HEAD" | b"PRI " => FrameError::Http,
            _ => FrameError::TooLarge {
                len: announced,
                max,
            },
        });
    }
    if buffer.len() < LENGTH_LEN + len {
        return Ok(None);
    }
    buffer.advance(LENGTH_LEN);
    Ok(Some(buffer.split_to(len).freeze()))
}

/// Returns whether [`take`] would return a frame or an error.
pub fn follows(buffer: &[u8]) -> bool {
    buffer.len() >= LENGTH_LEN && missing(buffer) == 0
}

/// Returns how many bytes the frame in the buffer still lacks; 0 if its length field is not complete yet.
pub fn missing(buffer: &[u8]) -> usize {
    let Some(mut length) = buffer.get(..LENGTH_LEN) else {
        return 0;
    };
    let len = usize::try_from(length.get_i32()).unwrap_or(0);
    (LENGTH_LEN + len).saturating_sub(buffer.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_taken_one_by_one_and_bad_lengths_refused() {
        let mut buffer = BytesMut::from(&[0, 0, 0, 2, 7, 8, 0, 0, 0, 1][..]);
        assert_eq!(take(&mut buffer, 9), Ok(Some(Bytes::from_static(&[7, 8]))));
        assert_eq!(take(&mut buffer, 9), Ok(None));
        assert_eq!(missing(&[0, 0, 0, 9, 1]), 8);
        assert_eq!((missing(&[0, 0, 0]), missing(&[0, 0, 0, 1, 1])), (0, 0));
        assert!(follows(&[0, 0, 0, 1, 1]) && !follows(&[0, 0, 0, 2, 1]) && !follows(&[0, 0, 0]));
        let bad = |bytes: &[u8]| take(&mut BytesMut::from(bytes), 9);
        assert_eq!(
            bad(&[0xff, 0xff, 0xff, 0xff]),
            Err(FrameError::Negative(-1))
        );
        assert_eq!(
            bad(&[0, 0, 0, 10]),
            Err(FrameError::TooLarge { len: 10, max: 9 })
        );
        assert_eq!(bad(&[0x16, 3, 1, 2]), Err(FrameError::Tls));
        assert_eq!(bad(b"GET / HTTP/1.1"), Err(FrameError::Http));
    }
}
