//! Accepts connections for gRPC and HTTP. TLS handshakes run beside each other, so that a slow client delays no other.

use std::{net::SocketAddr, sync::Arc};

use kafka_compat::{error_log, server::next_connection, slots::Slots};
use security::{
    Listener,
    tls::{HandshakeError, Stream},
};
use tokio::{net::TcpListener, sync::mpsc, task::JoinSet};

use super::Connection;
use crate::capacity::Capacity;

/// The advice for clients of gRPC and HTTP, which have no `security.protocol`.
const NOT_TLS: &str =
    "this looks like plain text on a TLS port: use https://, or turn on TLS in the client";

/// A port with the TLS of its listener, and a limit for its connections.
#[derive(Debug)]
pub struct Acceptor {
    accepted: mpsc::Receiver<(Stream, Connection)>,
    /// Closes the port when it is dropped.
    _task: JoinSet<()>,
}

/// The state that the connections of a port share.
#[derive(Debug)]
pub(super) struct Port {
    listener: Listener,
    slots: Arc<Slots>,
}

impl Port {
    /// Logs that a connection is closed because the port has too many.
    pub(super) fn log_full(&self, peer: SocketAddr) {
        error_log::closed(&self.listener.name, peer, &self.slots.why_full());
    }
}

impl Acceptor {
    /// Begins to accept the connections of a port that listens.
    pub fn new(socket: TcpListener, listener: &Listener) -> Self {
        let port = Arc::new(Port {
            listener: listener.clone(),
            slots: Slots::new(Capacity::of_process().admin_connections()),
        });
        let (sender, accepted) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(accept(socket, port, sender));
        Self {
            accepted,
            _task: task,
        }
    }

    /// Returns the next connection. No connection is lost if the future is dropped.
    pub async fn next(&mut self) -> (Stream, Connection) {
        match self.accepted.recv().await {
            Some(accepted) => accepted,
            // The runtime stops.
            None => std::future::pending().await,
        }
    }
}

async fn accept(
    socket: TcpListener,
    port: Arc<Port>,
    accepted: mpsc::Sender<(Stream, Connection)>,
) {
    let _watched = common::tasks::watch("accepting connections of gRPC or HTTP");
    let mut handshakes = JoinSet::new();
    loop {
        let (socket, peer) = next_connection(&socket, &port.listener.name).await;
        while handshakes.try_join_next().is_some() {}
        let Some(slot) = port.slots.take(peer.ip()).await else {
            port.log_full(peer);
            continue;
        };
        // Small responses are sent at once.
        let _ = socket.set_nodelay(true);
        let (port, accepted) = (Arc::clone(&port), accepted.clone());
        handshakes.spawn(async move {
            let listener = &port.listener;
            let handshake = tokio::select! {
                handshake = listener.accept(socket, peer) => handshake,
                () = slot.evicted() => return port.log_full(peer),
            };
            match handshake {
                Ok((stream, session)) => {
                    // An error means that the server has stopped.
                    let _ = accepted
                        .send((stream, Connection::new(session, peer, slot, port)))
                        .await;
                }
                Err(HandshakeError::NotTls) => error_log::closed(&listener.name, peer, NOT_TLS),
                Err(error) => error_log::handshake_failed(listener, peer, &error),
            }
        });
    }
}
