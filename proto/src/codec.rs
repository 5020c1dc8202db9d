//! Encodes and decodes messages as tonic's own codec does, but reserves the space for a whole message before it is written. Otherwise the
//! buffer would double several times for a large message, and be copied each time.

use std::marker::PhantomData;

use prost::{
    Message,
    bytes::{Buf, Bytes},
};
use tonic::{
    Status,
    codec::{DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// A message that can be sent.
pub trait Encode {
    /// Appends the message to the buffer.
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;
}

impl<T: Message> Encode for T {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(self.encoded_len());
        let encoded = self.encode(buffer);
        encoded.map_err(|error| Status::internal(error.to_string()))
    }
}

/// A message that can be received.
pub trait Decode: Sized {
    /// Takes the message out of a buffer that has nothing else.
    fn decode_from(buffer: &mut DecodeBuf<'_>) -> Result<Self, Status>;
}

impl<U: Message + Default> Decode for U {
    fn decode_from(buffer: &mut DecodeBuf<'_>) -> Result<Self, Status> {
        decode(take_all(buffer))
    }
}

/// Takes the bytes of a message, without copying them.
pub(crate) fn take_all(buffer: &mut DecodeBuf<'_>) -> Bytes {
    buffer.copy_to_bytes(buffer.remaining())
}

/// Decodes a message. gRPC demands the code `INTERNAL` for an invalid one.
pub(crate) fn decode<U: Message + Default>(message: Bytes) -> Result<U, Status> {
    U::decode(message).map_err(|error| Status::internal(error.to_string()))
}

/// Writes `T`, reads `U`.
#[derive(Clone, Debug)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> tonic::codec::Codec for Codec<T, U>
where
    T: Encode + Send + 'static,
    U: Decode + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T: Encode, U> Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_into(buffer)
    }
}

impl<T, U: Decode> Decoder for Codec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        U::decode_from(buffer).map(Some)
    }
}
