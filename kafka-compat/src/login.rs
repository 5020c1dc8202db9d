//! The login of a connection by SASL, and its renewal (KIP-368). Source: Apache Kafka, `SaslServerAuthenticator`.
//!
//! ```text
//! [ApiVersions] ──▶ SaslHandshake ──▶ SaslAuthenticate … ──▶ other requests ──▶ SaslHandshake ──▶ …
//! ```
//! After a handshake of version 0, the messages of the mechanism are frames without a header.

use std::{sync::Arc, time::Duration};

use bytes::{BufMut, Bytes};
use kafka_protocol::{
    error::ResponseError,
    messages::{ApiKey, RequestKind, SaslAuthenticateResponse, SaslHandshakeResponse},
    protocol::StrBytes,
};
use security::{
    Listener, Session,
    sasl::{Exchange, Login, LoginError, Mechanism, SaslOptions, Step},
};
use storage::log::Chunk;
use tokio::time::{Instant, sleep_until};

use crate::{
    api_table,
    header::{RequestHeader, has_api_key},
    origin::{EXPIRY_GRACE, Origin},
    request::RequestBody,
    response::Response,
    response_writer::{QueuedResponse, ResponseState},
    service::{LoginEvent, Service},
    slots::Slot,
};

/// How long a new connection may take for its login.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest time between two renewals.
const RENEW_EVERY_MIN: Duration = Duration::from_secs(1);
/// ApiVersions requests before the login. A client repeats the request if the node does not know its version.
const VERSION_REQUESTS_MAX: u8 = 2;

/// The login of a connection.
#[derive(Debug)]
pub(crate) struct ConnectionLogin<'a> {
    listener: &'a Listener,
    slot: &'a Slot,
    origin: Arc<Origin>,
    state: State,
    /// The time by which the first login must be complete; `None` when it is.
    deadline: Option<Instant>,
    /// How long the connection was muted since the last login. The client could not renew it in this time.
    muted: Duration,
    last_renewal: Option<Instant>,
}

#[derive(Debug)]
enum State {
    /// The client has not chosen a mechanism.
    New { version_requests: u8 },
    /// The client sends the messages of a mechanism.
    Exchanging {
        exchange: Exchange,
        mechanism: Mechanism,
        has_headers: bool,
    },
    /// The client may send requests.
    Open,
    /// The login has failed.
    Failed,
}

/// The handler of a frame.
#[derive(Debug)]
pub(crate) enum Route {
    /// It is an ordinary request.
    Service,
    /// [`ConnectionLogin::handle`].
    Login,
    /// None: the connection is closed for this reason.
    Close(String),
}

impl Drop for ConnectionLogin<'_> {
    fn drop(&mut self) {
        self.origin.closed.cancel();
    }
}

impl<'a> ConnectionLogin<'a> {
    pub(crate) fn new(listener: &'a Listener, session: Session, slot: &'a Slot) -> Self {
        let has_sasl = listener.sasl.is_some();
        if !has_sasl {
            slot.log_in(&session);
        }
        Self {
            slot,
            listener,
            origin: Arc::new(Origin::new(session)),
            state: if has_sasl {
                State::New {
                    version_requests: 0,
                }
            } else {
                State::Open
            },
            deadline: has_sasl.then(|| Instant::now() + LOGIN_TIMEOUT),
            muted: Duration::ZERO,
            last_renewal: None,
        }
    }

    /// Returns the client.
    pub(crate) fn origin(&self) -> &Arc<Origin> {
        &self.origin
    }

    /// Returns the time by which the first login must be complete; `None` when it is.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns whether the connection must be closed after the last response.
    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed)
    }

    /// Returns the size of the largest frame. A client that is not logged in may send only small ones.
    pub(crate) fn request_bytes_max(&self, limit: usize) -> usize {
        match (&self.state, &self.listener.sasl) {
            (State::Open, _) | (_, None) => limit,
            (_, Some(sasl)) => sasl.request_bytes_max,
        }
    }

    /// Waits until the connection is not muted, for `time_max` at most.
    pub(crate) async fn wait_while_muted(&mut self, time_max: Duration) {
        let began = Instant::now();
        self.origin.wait_while_muted(time_max).await;
        self.muted += began.elapsed();
    }

    /// Decides about the next frame.
    pub(crate) fn route(&mut self, frame: &[u8], service: &impl Service) -> Route {
        let is = |api| has_api_key(frame, api);
        match &mut self.state {
            State::New { .. } | State::Open if is(ApiKey::SaslHandshake) => Route::Login,
            State::Open if self.origin.has_expired(self.muted.min(EXPIRY_GRACE)) => {
                service.on_login(&self.origin.session, LoginEvent::Expired);
                Route::Close("the login has expired, and the client did not renew it".into())
            }
            State::Open if is(ApiKey::SaslAuthenticate) => Route::Login,
            State::Open => Route::Service,
            State::New { version_requests }
                if is(ApiKey::ApiVersions) && *version_requests < VERSION_REQUESTS_MAX =>
            {
                *version_requests += 1;
                Route::Service
            }
            State::New { .. } | State::Failed => Route::Close(format!(
                "the client has not logged in: set security.protocol={} and a user in the client",
                self.listener.protocol()
            )),
            State::Exchanging {
                has_headers: true, ..
            } if !is(ApiKey::SaslAuthenticate) => {
                Route::Close("the client sent another request during its login".into())
            }
            State::Exchanging { .. } => Route::Login,
        }
    }

    /// Handles a frame of the login. After an error, the connection must be closed.
    pub(crate) async fn handle(
        &mut self,
        mut frame: Bytes,
        service: &impl Service,
    ) -> Result<QueuedResponse, String> {
        let received = Instant::now();
        let queued = |api, chunks, error| QueuedResponse {
            api,
            version: 0,
            correlation_id: 0,
            received,
            request_bytes: 0,
            state: ResponseState::Encoded(chunks, error),
            of_connection: None,
            memory: Vec::new(),
        };
        if let State::Exchanging {
            has_headers: false, ..
        } = self.state
        {
            let response = self.authenticate(&frame, service, received).await;
            if response.error_code != 0 {
                return Err("the login has failed".into());
            }
            let mut bare = Vec::new();
            bare.put_u32(u32::try_from(response.auth_bytes.len()).unwrap_or(0));
            bare.put(response.auth_bytes);
            return Ok(queued(
                ApiKey::SaslAuthenticate,
                vec![Chunk::Bytes(bare.into())],
                None,
            ));
        }
        let header = RequestHeader::take(&mut frame).map_err(|error| error.to_string())?;
        let version = header.version;
        let row =
            api_table::find(header.api_key).filter(|row| (row.min..=row.max).contains(&version));
        let api = row
            .ok_or_else(|| format!("version {version} of the login is not supported"))?
            .key;
        let error_of = |code: i16| (code != 0).then_some(code);
        let response = match RequestBody::decode(api, version, frame)
            .map_err(|error| format!("{api:?}: {error}"))?
        {
            RequestBody::Codec(RequestKind::SaslHandshake(request)) => {
                let body = self
                    .handshake(&request.mechanism, version, service, received)
                    .await;
                let error = error_of(body.error_code);
                Response::new(body, error)
            }
            RequestBody::Codec(RequestKind::SaslAuthenticate(request)) => {
                let body = self
                    .authenticate(&request.auth_bytes, service, received)
                    .await;
                let error = error_of(body.error_code);
                Response::new(body, error)
            }
            _ => return Err(format!("{api:?} is not a part of the login")),
        };
        let error = response.first_error();
        let chunks = response
            .into_frame(api, version, header.correlation_id)
            .map_err(|error| error.to_string())?;
        Ok(queued(api, chunks, error))
    }

    async fn handshake(
        &mut self,
        name: &str,
        version: i16,
        service: &impl Service,
        received: Instant,
    ) -> SaslHandshakeResponse {
        let response = SaslHandshakeResponse::default();
        let is_renewal = matches!(self.state, State::Open);
        let may_renew = self.origin.expires().is_some()
            && self
                .last_renewal
                .is_none_or(|last| received - last >= RENEW_EVERY_MIN);
        let Some(sasl) = self
            .listener
            .sasl
            .as_ref()
            .filter(|_| !is_renewal || may_renew)
        else {
            return response.with_error_code(ResponseError::IllegalSaslState.code());
        };
        let enabled = || sasl.mechanisms.iter().map(|(mechanism, _)| *mechanism);
        let response = response.with_mechanisms(
            enabled()
                .map(|mechanism| StrBytes::from_static_str(mechanism.name()))
                .collect(),
        );
        let Some(mechanism) = enabled().find(|mechanism| mechanism.name() == name) else {
            let name = Mechanism::of(name).map_or("of the client", Mechanism::name);
            let error = LoginError::public(&format!(
                "the mechanism {name} is not in sasl.enabled.mechanisms"
            ));
            service.on_login(&self.origin.session, LoginEvent::Failed(&error));
            self.fail(sasl, received).await;
            return response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
        };
        if is_renewal {
            self.last_renewal = Some(received);
        }
        self.state = State::Exchanging {
            exchange: Exchange::new(mechanism),
            mechanism,
            has_headers: version >= 1,
        };
        response
    }

    async fn authenticate(
        &mut self,
        message: &[u8],
        service: &impl Service,
        received: Instant,
    ) -> SaslAuthenticateResponse {
        let refuse = |code: ResponseError, why: String| {
            SaslAuthenticateResponse::default()
                .with_error_code(code.code())
                .with_error_message(Some(StrBytes::from_string(why)))
        };
        let listener = self.listener;
        let (sasl, exchange, mechanism, has_headers) = match (
            &listener.sasl,
            std::mem::replace(&mut self.state, State::Failed),
        ) {
            (
                Some(sasl),
                State::Exchanging {
                    exchange,
                    mechanism,
                    has_headers,
                },
            ) => (sasl, exchange, mechanism, has_headers),
            (_, state) => {
                self.state = state;
                let why = "SaslAuthenticate request received after successful authentication";
                return refuse(ResponseError::IllegalSaslState, why.into());
            }
        };
        let attempt = Session {
            mechanism: mechanism.name().into(),
            ..self.origin.session.clone()
        };
        let was_reported = exchange.failure().is_some();
        let response = SaslAuthenticateResponse::default();
        let error = match exchange.step(message, sasl, &service.users()).await {
            Ok(Step::Continue(bytes, exchange)) => {
                // Some clients close the connection as soon as they get the error of their token.
                if let Some(error) = exchange.failure() {
                    service.on_login(&attempt, LoginEvent::Failed(error));
                }
                self.state = State::Exchanging {
                    exchange,
                    mechanism,
                    has_headers,
                };
                return response.with_auth_bytes(bytes.into());
            }
            Ok(Step::Done(bytes, login)) => match self.open(sasl, mechanism, &login) {
                Ok(lifetime) => {
                    service.on_login(&self.origin.session, LoginEvent::Succeeded);
                    let lifetime_ms = lifetime.map_or(0, |time| {
                        i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
                    });
                    return response
                        .with_auth_bytes(bytes.into())
                        .with_session_lifetime_ms(lifetime_ms);
                }
                Err(error) => error,
            },
            Err(error) => error,
        };
        if !was_reported {
            service.on_login(&attempt, LoginEvent::Failed(&error));
        }
        self.fail(sasl, received).await;
        refuse(ResponseError::SaslAuthenticationFailed, error.message)
    }

    /// Lets the client send requests. Returns for how long.
    fn open(
        &mut self,
        sasl: &SaslOptions,
        mechanism: Mechanism,
        login: &Login,
    ) -> Result<Option<Duration>, LoginError> {
        let session = self.origin.session.logged_in(&login.user, mechanism.name());
        if self.deadline.take().is_some() {
            self.slot.log_in(&session);
            self.origin = Arc::new(Origin::new(session));
        } else if session != self.origin.session {
            return Err(LoginError::public(
                "a login can be renewed only by the same user with the same mechanism",
            ));
        }
        let limit = sasl
            .mechanisms
            .iter()
            .find_map(|(enabled, limit)| limit.filter(|_| *enabled == mechanism));
        let lifetime = limit.into_iter().chain(login.valid_for).min();
        self.origin.set_lifetime(lifetime);
        self.muted = Duration::ZERO;
        self.state = State::Open;
        Ok(lifetime)
    }

    /// Waits until the failure may be reported. The delay begins with the request, so it hides how long the check took.
    async fn fail(&mut self, sasl: &SaslOptions, received: Instant) {
        self.state = State::Failed;
        sleep_until(received + sasl.failure_delay).await;
    }
}
