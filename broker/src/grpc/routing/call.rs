//! A received call, which can be sent to several nodes.

use bytes::{Buf, Bytes};
use http_body_util::Full;
use prost::Message;
use tonic::{
    Status,
    codec::{DecodeBuf, Decoder, Streaming},
    codegen::{StdError, http},
};

use crate::grpc::encoded::{HEAD_LEN, REQUEST_BYTES_MAX};

/// A call with a single request message.
#[derive(Clone, Debug)]
pub(in crate::grpc) struct Call {
    head: http::request::Parts,
    message: Bytes,
}

impl Call {
    /// Receives the message of a call.
    pub(in crate::grpc) async fn receive<B>(request: http::Request<B>) -> Result<Self, Status>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let (head, body) = request.into_parts();
        let mut messages = Streaming::new_request(AsIs, body, None, Some(REQUEST_BYTES_MAX));
        let message = messages.message().await?;
        let message = message.ok_or_else(|| Status::internal("the request has no message"))?;
        Ok(Self { head, message })
    }

    /// Returns the path of the method.
    pub(in crate::grpc) fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// Returns the message; `None` if it is not valid. The service returns the error then.
    pub(in crate::grpc) fn decode<Q: Message + Default>(&self) -> Option<Q> {
        Q::decode(self.message.clone()).ok()
    }

    /// Returns the request for a node.
    pub(in crate::grpc) fn request(&self) -> http::Request<tonic::body::Body> {
        let len = u32::try_from(self.message.len()).unwrap_or(u32::MAX);
        let mut bytes = Vec::with_capacity(HEAD_LEN + self.message.len());
        bytes.push(0);
        bytes.extend_from_slice(&len.to_be_bytes());
        bytes.extend_from_slice(&self.message);
        let body = tonic::body::Body::new(Full::new(Bytes::from(bytes)));
        http::Request::from_parts(self.head.clone(), body)
    }
}

/// Returns messages without decoding them.
struct AsIs;

impl Decoder for AsIs {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }
}
