//! Logs in each call, and checks its permissions on the node that the client is connected to. Streams end when the client loses them.
//!
//! Services get the [`Caller`] of a call, with which they leave out of lists what it may not see.

mod audited;
mod permissions;
mod revocable;

use std::sync::Arc;

use base64::{Engine, prelude::BASE64_STANDARD};
use data_plane::{
    Broker,
    auth::{
        Caller, Connection,
        header_login::{self, NotLoggedIn},
    },
};
use http_body_util::BodyExt;
use security::acl::{Operation, Resource};
use tokio::time::{Instant, sleep_until};
use tonic::{
    Code, Status,
    codegen::http::{self, HeaderMap, HeaderValue, header::AUTHORIZATION},
};

use self::{permissions::Needs, revocable::Revocable};
use super::{data::Body, errors::status, kafka, routing::Call};

/// Health checks need no login.
const HEALTH: &str = "/grpc.health.v1.Health/";
/// The header in which a node tells another one for which client it calls.
const SESSION: &str = "chronos-session-bin";

/// Returns the client of a call. On a node without logins and ACLs, it may do everything.
pub(super) fn caller_of<T>(request: &tonic::Request<T>) -> Caller {
    request
        .extensions()
        .get()
        .cloned()
        .unwrap_or_else(Caller::node)
}

/// Names the client in a request for this or another node. The client's own credentials are not passed on.
pub(super) fn pass_on<B>(caller: Option<&Caller>, request: &mut http::Request<B>) {
    let headers = request.headers_mut();
    headers.remove(AUTHORIZATION);
    headers.remove(SESSION);
    let Some(caller) = caller else { return };
    let json = serde_json::to_vec(caller.session()).unwrap_or_default();
    headers.extend(
        HeaderValue::try_from(BASE64_STANDARD.encode(json))
            .map(|value| (http::HeaderName::from_static(SESSION), value)),
    );
    request.extensions_mut().insert(caller.clone());
}

/// Takes over the client from a request of another node, which has authorized it.
pub(super) fn take_over<B>(broker: &Broker, request: &mut http::Request<B>) {
    let json = request
        .headers()
        .get(SESSION)
        .and_then(|value| BASE64_STANDARD.decode(value).ok());
    if let Some(session) = json.and_then(|json| serde_json::from_slice(&json).ok()) {
        let caller = broker.caller(session, request.uri().path());
        request.extensions_mut().insert(caller);
    }
}

/// Checks the calls of one connection.
#[derive(Clone, Debug)]
pub(super) struct Gate {
    broker: Arc<Broker>,
    connection: Connection,
}

/// A call that is logged in.
#[derive(Debug)]
pub(super) struct LoggedIn {
    gate: Gate,
    pub(super) caller: Caller,
    /// The credentials, which are checked again while a stream runs.
    headers: HeaderMap,
    /// When the token expires.
    expires: Option<Instant>,
}

impl Gate {
    /// Returns `None` if every client may do everything.
    pub(super) fn of(broker: &Arc<Broker>, connection: &Connection) -> Option<Self> {
        broker.auth.is_protected().then(|| Self {
            broker: Arc::clone(broker),
            connection: connection.clone(),
        })
    }

    /// Returns whether a path needs a login.
    pub(super) fn guards(path: &str) -> bool {
        !path.starts_with(HEALTH)
    }

    /// Logs in a call.
    pub(super) async fn log_in(self, path: &str, headers: &HeaderMap) -> Result<LoggedIn, Status> {
        let broker = &self.broker;
        let login = header_login::log_in(
            broker,
            &broker.auth.listeners.grpc,
            &self.connection,
            headers,
        );
        let (session, valid_for) = login.await.map_err(not_logged_in)?;
        Ok(LoggedIn {
            caller: broker.caller(session, path),
            headers: headers
                .get(AUTHORIZATION)
                .map(|value| (AUTHORIZATION, value.clone()))
                .into_iter()
                .collect(),
            expires: valid_for.and_then(|time| Instant::now().checked_add(time)),
            gate: self,
        })
    }
}

fn not_logged_in(error: NotLoggedIn) -> Status {
    let reason = match error {
        NotLoggedIn::Missing(_) => "LOGIN_REQUIRED",
        NotLoggedIn::Wrong => "AUTHENTICATION_FAILED",
    };
    status(Code::Unauthenticated, reason, error.message())
}

/// Checks an operation. An error names the permission that the client lacks.
pub(super) fn check(
    caller: &Caller,
    operation: Operation,
    resource: Resource<'_>,
) -> Result<(), Status> {
    caller.check(operation, resource).map_err(|code| {
        let why = format!(
            "{} needs the permission {operation} on {resource}",
            caller.session().principal
        );
        kafka::error_status(code, Some(&why))
    })
}

/// Returns whether a client could make a call. The call is neither made nor audited.
pub(super) fn would_allow(broker: &Broker, caller: &Caller, call: &Call) -> bool {
    let image = broker.metadata.image();
    Needs::of(call, &image, caller).is_ok_and(|needs| needs.are_granted(caller, &image))
}

impl LoggedIn {
    /// Authorizes a call, and lets `respond` answer it. The response has the [`Caller`] as an extension, which stays in the process.
    pub(super) async fn authorize<F>(
        self,
        call: Call,
        respond: impl FnOnce(Call) -> F,
    ) -> http::Response<Body>
    where
        F: Future<Output = http::Response<Body>>,
    {
        let needs = Needs::of(&call, &self.gate.broker.metadata.image(), &self.caller);
        let needs = match needs.and_then(|needs| needs.check(&self.caller).map(|()| needs)) {
            Ok(needs) => needs,
            Err(status) => return status.into_http(),
        };
        let path = call.path().to_owned();
        // The line comes first, because the change takes effect even if the client goes away, and may turn off the audit log.
        if let Some(request) = &needs.change {
            let tool = call
                .tool()
                .map_or_default(|tool| format!(" with {tool:.200}"));
            self.caller.audit(&format!("requested {request}{tool}"));
        }
        let mut response = respond(call).await;
        response.extensions_mut().insert(self.caller.clone());
        if !needs.is_stream {
            return response;
        }
        let revoked = async move { self.revoked(&path, &needs).await };
        response.map(|body| Revocable::new(body, revoked).boxed_unsync())
    }

    /// Waits until the token expires, or the client loses its login or a permission. Returns the error for the client.
    async fn revoked(self, path: &str, needs: &Needs) -> Status {
        let changed = async {
            let mut images = self.gate.broker.metadata.watch();
            loop {
                let access = Arc::clone(&images.borrow_and_update().access);
                let login = self.gate.clone().log_in(path, &self.headers).await;
                if let Err(status) = login.and_then(|login| needs.check(&login.caller)) {
                    return status;
                }
                if images
                    .wait_for(|image| !Arc::ptr_eq(&image.access, &access))
                    .await
                    .is_err()
                {
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            status = changed => status,
            () = sleep_until(self.expires.unwrap_or_else(Instant::now)), if self.expires.is_some() => {
                status(Code::Unauthenticated, "AUTHENTICATION_FAILED", "the token has expired; call again with a new one")
            }
        }
    }
}
