//! Accepts connections for gRPC and HTTP. TLS handshakes run beside each other, so that a slow client delays no other.

use std::{io, net::SocketAddr, sync::Arc};

use kafka_compat::{error_log::ErrorLog, server::next_connection};
use security::{
    Listener, Session,
    tls::{HandshakeError, Stream},
};
use tokio::{net::TcpListener, task::JoinSet};

/// The most handshakes at the same time. Further connections wait in the kernel.
const HANDSHAKES_MAX: usize = 1024;
/// The advice for clients of gRPC and HTTP, which have no `security.protocol`.
const NOT_TLS: &str =
    "this looks like plain text on a TLS port: use https://, or turn on TLS in the client";

/// A port with the TLS of its listener.
#[derive(Debug)]
pub struct Acceptor {
    port: TcpListener,
    shared: Arc<(Listener, ErrorLog)>,
    handshakes: JoinSet<Option<(Stream, Session)>>,
}

impl Acceptor {
    /// Returns an acceptor for a port that listens.
    pub fn new(port: TcpListener, listener: &Listener) -> Self {
        Self {
            port,
            shared: Arc::new((listener.clone(), ErrorLog::default())),
            handshakes: JoinSet::new(),
        }
    }

    /// Returns the next connection. No connection is lost if the future is dropped.
    pub async fn next(&mut self) -> (Stream, Session) {
        loop {
            let (socket, peer) = tokio::select! {
                Some(done) = self.handshakes.join_next() => match done {
                    Ok(Some(connection)) => return connection,
                    _ => continue,
                },
                accepted = next_connection(&self.port, &self.shared.0.name), if self.handshakes.len() < HANDSHAKES_MAX => accepted,
            };
            // Small responses are sent at once.
            let _ = socket.set_nodelay(true);
            let shared = Arc::clone(&self.shared);
            self.handshakes.spawn(async move {
                let (listener, log) = &*shared;
                let accepted = listener.accept(socket, peer).await;
                match &accepted {
                    Ok(_) => {}
                    Err(HandshakeError::NotTls) => log.closed(&listener.name, peer, NOT_TLS),
                    Err(error) => log.handshake_failed(listener, peer, error),
                }
                accepted.ok()
            });
        }
    }
}

impl axum::serve::Listener for Acceptor {
    type Io = Stream;
    type Addr = Session;

    async fn accept(&mut self) -> (Stream, Session) {
        self.next().await
    }

    fn local_addr(&self) -> io::Result<Session> {
        let address: SocketAddr = self.port.local_addr()?;
        Ok(Session::anonymous(&self.shared.0.name, address.ip()))
    }
}
