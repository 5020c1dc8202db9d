//! Limits the memory of open calls: requests, and responses that the client has not read. Each connection has a little of its own. After a login,
//! it can also use its user's part of the memory of the port.

use bytes::Buf;
use common::{MemoryBudget, Reservation};
use data_plane::auth::{Connection, connection::OpenCall};
use futures::stream;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use tonic::{Status, codegen::http};

use super::{data::Body, encoded::STREAM_REPLAY, errors::exhausted, field_limits};

/// The bytes that a connection always may have, as on Kafka's port before a login.
const CONNECTION_BYTES: usize = 512 << 10;
/// The memory of a header besides its name and its value.
const HEADER_OVERHEAD: usize = 128;
/// Responses up to this size are not counted, so that a change is not refused after it was made.
const SMALL_RESPONSE_BYTES: usize = 4 << 10;
/// The memory of a replay stream that is not read: a response that is sent, and the records for the next one.
const REPLAY_STREAM_BYTES: usize = 1 << 20;

/// The memory for the calls of a connection. Each request has it in its extensions.
#[derive(Clone, Debug)]
pub(super) struct CallMemory {
    connection: Connection,
    own: MemoryBudget,
}

impl CallMemory {
    pub(super) fn new(connection: Connection) -> Self {
        Self {
            connection,
            own: MemoryBudget::new(CONNECTION_BYTES),
        }
    }

    /// Lets `respond` handle a call, and counts the call until its response is sent.
    pub(super) async fn count<B, F: Future<Output = http::Response<Body>>>(
        self,
        mut request: http::Request<B>,
        respond: impl FnOnce(http::Request<B>) -> F,
    ) -> Result<http::Response<Body>, Status> {
        let admitted = self.admit(&mut request)?;
        let path = request.uri().path();
        let (is_unary, is_replay) = (field_limits::is_unary(path), path == STREAM_REPLAY);
        let (head, mut body) = respond(request).await.into_parts();
        let mut of_stream = None;
        if !body.is_end_stream() {
            if is_unary {
                body = self.receive(body).await?;
            } else if is_replay {
                of_stream = Some(self.reserve(REPLAY_STREAM_BYTES)?);
            }
        }
        let body = body.map_err(move |error| {
            let _open = (&admitted, &of_stream);
            error
        });
        Ok(http::Response::from_parts(head, body.boxed_unsync()))
    }

    /// Counts a new call and its headers, until the result is dropped.
    fn admit<B>(&self, request: &mut http::Request<B>) -> Result<(OpenCall, Reservation), Status> {
        let headers = request.headers().iter();
        let headers: usize = headers
            .map(|(name, value)| HEADER_OVERHEAD + name.as_str().len() + value.len())
            .sum();
        let target = request
            .uri()
            .path_and_query()
            .map_or(0, |target| target.as_str().len());
        let reserved = self.reserve(headers + target)?;
        request.extensions_mut().insert(self.clone());
        Ok((self.connection.begin_call(), reserved))
    }

    /// Takes a whole response from the service or the node that makes it. Otherwise it would wait there, uncounted, until the client reads.
    async fn receive(&self, mut body: Body) -> Result<Body, Status> {
        let (mut frames, mut bytes) = (Vec::new(), 0);
        while let Some(frame) = body.frame().await {
            frames.push(Ok(match frame?.into_data() {
                Ok(mut data) => {
                    bytes += data.remaining();
                    if bytes > SMALL_RESPONSE_BYTES {
                        data.reservation = Some(self.reserve(data.remaining())?);
                    }
                    Frame::data(data)
                }
                Err(trailers) => trailers,
            }));
        }
        Ok(StreamBody::new(stream::iter(frames)).boxed_unsync())
    }

    /// Returns the address of the client.
    pub(super) fn address(&self) -> std::net::IpAddr {
        self.connection.session().address
    }

    /// Returns the most bytes that the calls of the client can have.
    pub(super) fn max(&self) -> usize {
        let of_user = self.connection.slot().memory();
        of_user.map_or(CONNECTION_BYTES, MemoryBudget::max)
    }

    /// Reserves memory, or fails at once.
    pub(super) fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        let of_user = self.connection.slot().memory();
        let own = self.own.try_reserve(bytes);
        if let Some(reserved) = own.or_else(|| of_user?.try_reserve_up_to_all(bytes)) {
            return Ok(reserved);
        }
        let limit = match of_user {
            Some(memory) => format!(
                "a user take {} bytes at most, and those of all users twice as much",
                memory.max()
            ),
            None => format!("a connection without a login take {CONNECTION_BYTES} bytes at most"),
        };
        let why = format!(
            "the open calls of {limit}; make fewer calls at the same time, and read their responses"
        );
        Err(exhausted("TOO_MANY_REQUESTS", why))
    }
}
