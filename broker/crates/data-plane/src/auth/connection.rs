//! A client's connection to the gRPC or HTTP port. It is closed if it stays without calls, or if the port is full.

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use hyper_util::server::graceful::GracefulConnection;
use kafka_compat::slots::Slot;
use security::Session;
use tokio::{sync::watch, time::timeout};

use super::acceptor::Port;

/// How long a connection may be without calls before its first login.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest head of a request. A token with hundreds of groups has tens of kilobytes.
pub const HEADER_BYTES_MAX: u32 = 64 << 10;
/// How long a connection without calls and without a login may take to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection. All clones share the same state.
#[derive(Clone, Debug)]
pub struct Connection(Arc<State>);

#[derive(Debug)]
struct State {
    session: Session,
    peer: SocketAddr,
    slot: Slot,
    port: Arc<Port>,
    open_calls: watch::Sender<usize>,
}

/// Keeps a connection from being idle until it is dropped.
#[derive(Debug)]
pub struct OpenCall(watch::Sender<usize>);

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.send_modify(|calls| *calls -= 1);
    }
}

impl Connection {
    pub(super) fn new(session: Session, peer: SocketAddr, slot: Slot, port: Arc<Port>) -> Self {
        Self(Arc::new(State {
            session,
            peer,
            slot,
            port,
            open_calls: watch::Sender::new(0),
        }))
    }

    /// Returns the identity of the client by its address and certificate.
    pub fn session(&self) -> &Session {
        &self.0.session
    }

    /// Returns the place of the connection in its port.
    pub fn slot(&self) -> &Slot {
        &self.0.slot
    }

    /// Counts a call.
    pub fn begin_call(&self) -> OpenCall {
        self.0.open_calls.send_modify(|calls| *calls += 1);
        OpenCall(self.0.open_calls.clone())
    }

    /// Waits until there was no call for `idle_max`.
    async fn idle(&self, idle_max: Duration) {
        let mut calls = self.0.open_calls.subscribe();
        loop {
            // The sender lives as long as `self`.
            let _ = calls.wait_for(|calls| *calls == 0).await;
            let limit = if self.0.slot.has_login() {
                idle_max
            } else {
                idle_max.min(LOGIN_TIMEOUT)
            };
            if timeout(limit, calls.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Runs the server of this connection. If the connection is idle, or after `stopped` is ready, running calls end, and no new ones begin.
    pub async fn serve(
        self,
        server: impl GracefulConnection,
        idle_max: Duration,
        stopped: impl Future<Output = ()>,
    ) {
        let serve = async {
            let mut server = pin!(server);
            // The client knows why the connection ended, so it is not logged.
            tokio::select! {
                _ = server.as_mut() => return,
                () = self.idle(idle_max) => {}
                () = stopped => {}
            }
            server.as_mut().graceful_shutdown();
            // A call counts as ended when its response is queued. A slow client may still read it.
            let close_timeout = if self.0.slot.has_login() {
                idle_max.max(LOGIN_TIMEOUT)
            } else {
                CLOSE_TIMEOUT
            };
            tokio::select! {
                _ = server => {}
                () = self.idle(close_timeout) => {}
            }
        };
        tokio::select! {
            () = serve => {}
            () = self.0.slot.evicted() => self.0.port.log_full(self.0.peer),
        }
    }
}
