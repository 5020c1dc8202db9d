//! Sends responses that are already encoded as protobuf. The generated service only takes message structs, which tonic encodes into another buffer.
//! This module saves that copy, which matters for replay streams of many gigabytes.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream::BoxStream};
use http_body::Frame;
use http_body_util::BodyExt;
use jobs::replay::Message;
use proto::codec::Codec;
use tonic::{
    Status,
    codec::{Codec as _, Streaming},
    codegen::{
        StdError,
        http::{HeaderMap, Response, header::CONTENT_TYPE},
    },
    metadata::{GRPC_CONTENT_TYPE, MetadataValue},
};

use super::data::{Body, Data, SocketState};

/// The path of the method that the generated service does not serve, because its responses are encoded here.
pub(super) const STREAM_REPLAY: &str = "/chronos.admin.v1.ReplayService/StreamReplay";
/// The largest request.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Length of the head of a message: a 0, because the message is not compressed, and its length in four bytes. Source: gRPC over HTTP2.
pub(super) const HEAD_LEN: usize = 5;

/// Returns a buffer with the head of an empty message, to which fields can be added.
pub(super) fn message(capacity: usize) -> Message {
    let mut head = Vec::with_capacity(HEAD_LEN + capacity);
    head.resize(HEAD_LEN, 0);
    Message::with(head)
}

/// Reads the request of a call that has a single one.
pub(super) async fn request<T, B>(body: B, bytes_max: usize) -> Result<T, Status>
where
    T: prost::Message + Default + 'static,
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    let decoder = Codec::<T, T>::default().decoder();
    let mut messages = Streaming::new_request(decoder, body, None, Some(bytes_max));
    let request = messages.message().await?;
    request.ok_or_else(|| Status::internal("the request has no message"))
}

/// Returns the status that tonic returns for a compressed request. The client can send the request again without compression.
pub(super) fn not_compressed() -> Status {
    let mut status = Status::unimplemented("compressed requests are not supported");
    let identity = MetadataValue::from_static("identity");
    let metadata = status.metadata_mut();
    metadata.insert("grpc-accept-encoding", identity);
    status
}

/// Returns a response with a stream of messages that were begun with [`message`].
pub(super) fn response(
    messages: impl Stream<Item = Result<Message, Status>> + Send + 'static,
    state: Arc<SocketState>,
) -> Response<Body> {
    let messages = Messages {
        left: Some(messages.boxed()),
        state,
    };
    let mut response = Response::new(messages.boxed_unsync());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The body of a response: messages, then trailers with the status.
struct Messages {
    /// `None` after the last message.
    left: Option<BoxStream<'static, Result<Message, Status>>>,
    state: Arc<SocketState>,
}

impl http_body::Body for Messages {
    type Data = Data;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Data>, Status>>> {
        let Some(messages) = &mut self.left else {
            return Poll::Ready(None);
        };
        let next = ready!(messages.poll_next_unpin(context));
        let next = next.map(|message| framed(message?, &self.state));
        let status = match next {
            Some(Ok(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
            Some(Err(status)) => status,
            None => Status::ok(""),
        };
        self.left = None;
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Poll::Ready(Some(added.map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.left.is_none()
    }
}

/// Writes the length of a message into its head.
fn framed(mut message: Message, state: &Arc<SocketState>) -> Result<Data, Status> {
    let len = u32::try_from(message.len().saturating_sub(HEAD_LEN));
    let len = len.map_err(|_| Status::resource_exhausted("the response is larger than 4 GiB"))?;
    if let Some(head) = message.bytes.get_mut(1..HEAD_LEN) {
        head.copy_from_slice(&len.to_be_bytes());
    }
    Ok(Data::new(message.into_chunks(), Arc::clone(state)))
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use prost::Message;
    use proto::admin::v1 as pb;

    use super::*;

    #[tokio::test]
    async fn an_encoded_message_is_read_back() {
        let asked = pb::GetReplayJobRequest { job_id: "j".into() };
        let mut encoded = message(0);
        encoded.bytes.extend(asked.encode_to_vec());
        let body = response(futures::stream::iter([Ok(encoded)]), Arc::default()).into_body();
        let body = Full::new(body.collect().await.unwrap().to_bytes());
        let read: pb::GetReplayJobRequest = request(body, 100).await.unwrap();
        assert_eq!(read, asked);
    }
}
