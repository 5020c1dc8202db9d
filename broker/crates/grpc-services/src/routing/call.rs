//! A received call, which can be sent to several nodes.

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use common::Reservation;
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use prost::Message;
use tokio::time::timeout;
use tonic::{
    Status,
    codegen::{StdError, http},
};

use crate::{
    call_memory::CallMemory,
    encoded::{HEAD_LEN, REQUEST_BYTES_MAX, not_compressed},
    field_limits,
};

/// How long a client may take to send its request.
pub const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A call with a single request message.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    head: http::request::Parts,
    message: Bytes,
    /// The memory of a client's message.
    _reserved: Option<Arc<Reservation>>,
}

impl Call {
    /// Receives the message of a call, and checks its limits.
    pub(crate) async fn receive<B>(request: http::Request<B>) -> Result<Self, Status>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<StdError>,
    {
        let (mut head, body) = request.into_parts();
        let encoding = head.headers.get("grpc-encoding");
        if encoding.is_some_and(|encoding| encoding != "identity") {
            return Err(not_compressed());
        }
        let memory = head.extensions.remove::<CallMemory>();
        // This method counts its responses by itself.
        if let Some(memory) = memory
            .as_ref()
            .filter(|_| head.uri.path().ends_with("/Subscribe"))
        {
            head.extensions.insert(memory.clone());
        }
        let received = timeout(RECEIVE_TIMEOUT, first_message(body, memory)).await;
        let (message, reserved) = received.map_err(|_| {
            Status::deadline_exceeded(format!(
                "the request has not arrived within {RECEIVE_TIMEOUT:?}"
            ))
        })??;
        field_limits::check(head.uri.path(), &message)?;
        Ok(Self {
            head,
            message,
            _reserved: reserved.map(Arc::new),
        })
    }

    /// Returns a call that no client has sent, to look up its permissions; `None` if the path is not valid.
    pub(crate) fn unsent(path: &str, message: Bytes) -> Option<Self> {
        Some(Self {
            head: http::Request::post(path).body(()).ok()?.into_parts().0,
            message,
            _reserved: None,
        })
    }

    /// Returns the path of the method.
    pub(crate) fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// Returns the tool with which a person has made the call.
    pub(crate) fn tool(&self) -> Option<&str> {
        self.head.headers.get(proto::TOOL_HEADER)?.to_str().ok()
    }

    /// Returns the message; `None` if it is not valid. The service returns the error then.
    pub(crate) fn decode<Q: Message + Default>(&self) -> Option<Q> {
        Q::decode(self.message.clone()).ok()
    }

    /// Returns the request for a node.
    pub(crate) fn request(&self) -> http::Request<tonic::body::Body> {
        let len = u32::try_from(self.message.len()).unwrap_or(u32::MAX);
        let mut bytes = Vec::with_capacity(HEAD_LEN + self.message.len());
        bytes.push(0);
        bytes.extend_from_slice(&len.to_be_bytes());
        bytes.extend_from_slice(&self.message);
        let body = tonic::body::Body::new(Full::new(Bytes::from(bytes)));
        http::Request::from_parts(self.head.clone(), body)
    }
}

/// Reads the first message of a body. Its memory is reserved before it is allocated, which tonic's decoder does not allow.
async fn first_message<B>(
    body: B,
    memory: Option<CallMemory>,
) -> Result<(Bytes, Option<Reservation>), Status>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    let (mut body, mut buffer) = (
        body.map_err(|error| Status::from_error(error.into()))
            .boxed_unsync(),
        BytesMut::new(),
    );
    read_until(&mut body, &mut buffer, HEAD_LEN).await?;
    if buffer.get_u8() != 0 {
        return Err(not_compressed());
    }
    let len = buffer.get_u32() as usize;
    if len > REQUEST_BYTES_MAX {
        let why = format!(
            "the request is too large: it has {len} bytes, and the limit is {REQUEST_BYTES_MAX}"
        );
        return Err(Status::out_of_range(why));
    }
    let reserved = memory.map(|memory| memory.reserve(len)).transpose()?;
    read_until(&mut body, &mut buffer, len).await?;
    Ok((buffer.split_to(len).freeze(), reserved))
}

async fn read_until(
    body: &mut UnsyncBoxBody<Bytes, Status>,
    buffer: &mut BytesMut,
    len: usize,
) -> Result<(), Status> {
    buffer.reserve(len.saturating_sub(buffer.len()));
    while buffer.len() < len {
        let frame = body.frame().await;
        let frame = frame.ok_or_else(|| Status::internal("the request has no message"))??;
        buffer.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok(())
}
