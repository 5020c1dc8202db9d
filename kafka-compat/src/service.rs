//! Defines the interface between the Kafka protocol and the broker.

use std::{future::Future, net::IpAddr, pin::Pin, sync::Arc, time::Duration};

use kafka_protocol::messages::ApiKey;
use security::{Session, sasl::LoginError, users::Users};

use crate::{limits::Limits, request::Request, response::Response};

/// The result of handling a request.
#[expect(
    clippy::large_enum_variant,
    reason = "most replies are of the large variant"
)]
pub enum Reply {
    /// A response that is ready.
    Now(Response),
    /// A response that may take a while. Responses are still sent in the order of their requests.
    Later(Pin<Box<dyn Future<Output = Response> + Send>>),
    /// No response (acks 0).
    None,
    /// No response: the connection is closed.
    Close,
}

impl std::fmt::Debug for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Now(_) => "Now",
            Self::Later(_) => "Later",
            Self::None => "None",
            Self::Close => "Close",
        })
    }
}

/// An event of a client's login.
#[derive(Clone, Copy, Debug)]
pub enum LoginEvent<'a> {
    /// The client has logged in, or has renewed its login.
    Succeeded,
    /// The login or the TLS handshake has failed. The connection is closed.
    Failed(&'a LoginError),
    /// The client did not renew its login in time. The connection is closed.
    Expired,
}

/// Handles requests. The broker implements this trait.
pub trait Service: Send + Sync + 'static {
    /// Handles a request. The requests of a connection take effect in order: a call begins after the previous one has
    /// returned.
    fn call(&self, request: Request) -> impl Future<Output = Reply> + Send;
    /// Waits until the connections that are open must be closed, without the responses that they wait for.
    fn interrupted(&self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
    /// Returns the current limits of connections.
    fn limits(&self) -> Limits;
    /// Returns how many connections from one address may be open at once.
    fn connections_max_of(&self, ip: IpAddr) -> usize;
    /// Counts a new connection. If its address opens too many, returns after how long it is closed.
    fn throttle_connection(&self, ip: IpAddr) -> Option<Duration>;
    /// Returns the users that can log in with a password.
    fn users(&self) -> Arc<Users>;
    /// Called when a login ends.
    fn on_login(&self, session: &Session, event: LoginEvent<'_>);
    /// Called after a response was sent, with the time since its request and the first error code.
    fn on_request_done(&self, api: ApiKey, took: Duration, error: Option<i16>);
    /// Called with the number of bytes received from clients and sent to them.
    fn on_bytes(&self, received: usize, sent: usize);
    /// Called with the number of open connections when it changes.
    fn on_connections(&self, open: usize);
}
