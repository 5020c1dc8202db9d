//! A connection to a broker. Responses arrive in the order of the requests.

use std::{
    collections::{HashMap, VecDeque},
    io,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use bytes::{Bytes, BytesMut};
use kafka_protocol::{
    messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader},
    protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange},
};
use security::tls::Stream;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, BufReader},
    time::{Instant, timeout},
};

use super::login;
use crate::{
    address::{self, KAFKA_PORT},
    endpoint::Endpoint,
};

/// The largest response. A larger length means that the server does not speak Kafka's protocol.
const FRAME_MAX: usize = 256 << 20;
/// The longest time to wait for a response.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The longest time to wait for the first response.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The part of a session's lifetime in which requests are sent. The rest is for those that are on their way.
const USED_PART_OF_SESSION: f64 = 0.75;

/// A connection that knows which API versions the broker supports.
#[derive(Debug)]
pub struct Connection {
    endpoint: Endpoint,
    stream: BufReader<Stream>,
    client_id: StrBytes,
    /// The correlation id of the next request; `next_answer` is that of the next response.
    next_id: i32,
    next_answer: i32,
    versions: HashMap<i16, VersionRange>,
    /// The time from which a request needs a new login; `None` if the session has no end.
    renew_at: Option<Instant>,
    /// Responses that were read from the socket of the previous session.
    read_ahead: VecDeque<Bytes>,
}

impl Connection {
    /// Opens a connection, requests the supported versions, and logs in if the protocol has a login.
    pub async fn open(endpoint: &Endpoint, client_id: &str) -> anyhow::Result<Self> {
        let mut connection = Self::open_without_login(endpoint, client_id).await?;
        if let Some(login) = endpoint.login() {
            let began = Instant::now();
            let lifetime = login::log_in(&mut connection, login).await?;
            let usable = lifetime.map(|lifetime| lifetime.mul_f64(USED_PART_OF_SESSION));
            connection.renew_at = usable.and_then(|usable| began.checked_add(usable));
        }
        Ok(connection)
    }

    pub(super) async fn open_without_login(
        endpoint: &Endpoint,
        client_id: &str,
    ) -> anyhow::Result<Self> {
        let mut connection = Self {
            endpoint: endpoint.clone(),
            stream: BufReader::with_capacity(64 << 10, endpoint.connect().await?),
            client_id: super::text(client_id),
            next_id: 0,
            next_answer: 0,
            versions: HashMap::new(),
            renew_at: None,
            read_ahead: VecDeque::new(),
        };
        let answer = match timeout(FIRST_RESPONSE_TIMEOUT, connection.versions_offered()).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => match endpoint.diagnose_tls().await {
                Some(cause) => return Err(cause),
                None => bail!(
                    "{endpoint} does not speak Kafka's protocol, or is stopping; --bootstrap takes the address of listeners, by default port {KAFKA_PORT}"
                ),
            },
            Err(_) => {
                return Err(address::no_answer(
                    endpoint.address(),
                    FIRST_RESPONSE_TIMEOUT,
                ));
            }
        };
        super::Code(answer.error_code).ok()?;
        let versions = answer.api_keys.iter().map(|api| {
            let (min, max) = (api.min_version, api.max_version);
            (api.api_key, VersionRange { min, max })
        });
        connection.versions = versions.collect();
        Ok(connection)
    }

    async fn versions_offered(&mut self) -> anyhow::Result<ApiVersionsResponse> {
        // Every broker supports version 0.
        self.write(&ApiVersionsRequest::default(), 0).await?;
        self.read::<ApiVersionsRequest>(0).await
    }

    /// Returns whether the broker supports an API.
    pub fn offers<R: Request>(&self) -> bool {
        self.versions.contains_key(&R::KEY)
    }

    /// Returns the newest version that broker and codec support, at most `at_most`.
    pub fn version<R: Request>(&self, at_most: i16) -> anyhow::Result<i16> {
        let name = name(R::KEY);
        let Some(theirs) = self.versions.get(&R::KEY) else {
            bail!("the broker at {} does not offer {name}", self.endpoint);
        };
        let both = theirs.intersect(&R::VERSIONS);
        let version = both.max.min(at_most);
        ensure!(
            version >= both.min,
            "the broker at {} offers {name} in versions {theirs} only",
            self.endpoint
        );
        Ok(version)
    }

    /// Sends a request in the newest version, and returns the response.
    pub async fn ask<R: Request>(&mut self, request: &R) -> anyhow::Result<R::Response> {
        self.ask_up_to(request, i16::MAX).await
    }

    /// Sends a request in a version of at most `at_most`, and returns the response. Callers set a limit if later versions use other fields.
    pub async fn ask_up_to<R: Request>(
        &mut self,
        request: &R,
        at_most: i16,
    ) -> anyhow::Result<R::Response> {
        let version = self.version::<R>(at_most)?;
        self.send(request, version).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request without waiting for its response.
    pub async fn send<R: Request>(&mut self, request: &R, version: i16) -> anyhow::Result<()> {
        if self.renew_at.is_some_and(|at| Instant::now() >= at) {
            Box::pin(self.renew()).await?;
        }
        self.write(request, version).await
    }

    /// Waits for the response to the oldest unanswered request.
    pub async fn receive<R: Request>(&mut self, version: i16) -> anyhow::Result<R::Response> {
        let is_first_without_login = self.next_answer == 1 && self.endpoint.login().is_none();
        let error = match self.read::<R>(version).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        if is_first_without_login
            && error.is::<io::Error>()
            && Box::pin(login::is_required(&self.endpoint)).await
        {
            return Err(self.endpoint.login_required());
        }
        Err(error)
    }

    /// Replaces the socket by one with a new login, before the broker closes it at the end of the session (KIP-368).
    async fn renew(&mut self) -> anyhow::Result<()> {
        let unanswered = usize::try_from(self.next_id.wrapping_sub(self.next_answer))?;
        while self.read_ahead.len() < unanswered {
            let frame = read_frame(&mut self.stream).await;
            self.read_ahead
                .push_back(frame.with_context(|| format!("no response from {}", self.endpoint))?);
        }
        let new = Self::open(&self.endpoint, &self.client_id).await?;
        (self.stream, self.renew_at) = (new.stream, new.renew_at);
        Ok(())
    }

    /// Returns the broker's address and the settings of the connection.
    pub(super) fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Sends a request of the login in the newest version, and returns the response.
    pub(super) async fn exchange<R: Request>(
        &mut self,
        request: &R,
    ) -> anyhow::Result<R::Response> {
        let version = self.version::<R>(i16::MAX)?;
        self.write(request, version).await?;
        self.read::<R>(version).await
    }

    async fn write<R: Request>(&mut self, request: &R, version: i16) -> anyhow::Result<()> {
        let frame = frame(request, version, self.next_id, &self.client_id)?;
        self.next_id = self.next_id.wrapping_add(1);
        let stream = self.stream.get_mut();
        let sent = async {
            stream.write_all(&frame).await?;
            stream.flush().await
        };
        sent.await
            .with_context(|| format!("cannot write to {}", self.endpoint))
    }

    async fn read<R: Request>(&mut self, version: i16) -> anyhow::Result<R::Response> {
        let name = name(R::KEY);
        let frame = match self.read_ahead.pop_front() {
            Some(frame) => Ok(frame),
            None => read_frame(&mut self.stream).await,
        };
        let mut frame =
            frame.with_context(|| format!("no response from {} to {name}", self.endpoint))?;
        let header = R::Response::header_version(version);
        let reading = || format!("cannot read the response of {} to {name}", self.endpoint);
        let response_header = ResponseHeader::decode(&mut frame, header).with_context(reading)?;
        ensure!(
            response_header.correlation_id == self.next_answer,
            "{} sent responses in the wrong order",
            self.endpoint
        );
        self.next_answer = self.next_answer.wrapping_add(1);
        R::Response::decode(&mut frame, version).with_context(reading)
    }
}

/// Returns the name of an API, or its number if the codec does not know it.
fn name(key: i16) -> String {
    ApiKey::try_from(key).map_or_else(|()| format!("API {key}"), |key| format!("{key:?}"))
}

fn frame<R: Request>(
    request: &R,
    version: i16,
    id: i32,
    client_id: &StrBytes,
) -> anyhow::Result<Vec<u8>> {
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(id)
        .with_client_id(Some(client_id.clone()));
    let mut body = BytesMut::new();
    header.encode(&mut body, R::header_version(version))?;
    request.encode(&mut body, version).with_context(|| {
        format!(
            "{} version {version} cannot encode this request",
            name(R::KEY)
        )
    })?;
    let mut frame = u32::try_from(body.len())?.to_be_bytes().to_vec();
    frame.extend_from_slice(&body);
    Ok(frame)
}

async fn read_frame(stream: &mut BufReader<Stream>) -> anyhow::Result<Bytes> {
    let reading = async {
        let closed = "the broker has closed the connection; its log or chronosctl cluster health may say why";
        let length = usize::try_from(stream.read_u32().await.context(closed)?)?;
        ensure!(
            length <= FRAME_MAX,
            "a response of {length} bytes is not from a Kafka broker"
        );
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame).await?;
        Ok(frame.into())
    };
    let read = timeout(TIMEOUT, reading).await;
    read.unwrap_or_else(|_| bail!("timeout after {TIMEOUT:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_config::Api;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn who_does_not_speak_kafka_is_told_so() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad\r\n").await.unwrap();
        });
        let why = Connection::open(&Endpoint::plaintext(Api::Kafka, &address), "t")
            .await
            .unwrap_err();
        let expected = format!("{address} does not speak Kafka's protocol");
        assert!(why.to_string().starts_with(&expected), "{why}");
    }

    #[tokio::test]
    async fn what_a_broker_does_not_offer_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            // Correlation id, no error, one API: Metadata 0 to 2.
            let answer = [0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 3, 0, 0, 0, 2];
            stream.write_all(&answer).await.unwrap();
            std::future::pending::<()>().await;
        });
        let connection = Connection::open(&Endpoint::plaintext(Api::Kafka, &address), "t")
            .await
            .unwrap();
        assert!(connection.offers::<kafka_protocol::messages::MetadataRequest>());
        let missing = connection.version::<kafka_protocol::messages::ListTransactionsRequest>(9);
        let missing = missing.unwrap_err().to_string();
        assert!(
            missing.contains("does not offer ListTransactions"),
            "{missing}"
        );
    }
}
