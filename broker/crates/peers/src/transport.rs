//! The TLS between nodes (ADR 0013). Certificates are not checked: the handshake proves `cluster.secret` for this very connection.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use rustix::net::sockopt::set_tcp_user_timeout;
use security::tls::{self, ClientTls, ServerTls, Stream, begins_with_tls};
use settings::ClusterTimeouts;
use tokio::net::{TcpStream, lookup_host};

use super::{handshake::HandshakeError, resolver::Resolver};

/// How this node protects its connections to others.
#[derive(Debug)]
#[cfg_attr(test, derive(Default))]
pub struct Transport {
    /// The times after which other nodes are given up.
    pub(super) timeouts: ClusterTimeouts,
    /// `None` if the node has no certificate.
    tls: Option<(Arc<ServerTls>, ClientTls)>,
    /// Whether nodes without TLS are refused.
    is_required: bool,
    resolver: Resolver,
    accepted_plain: AtomicU64,
    accepted_encrypted: AtomicU64,
}

impl Transport {
    /// Returns the transport of a node that has this certificate.
    pub fn new(
        server: Option<Arc<ServerTls>>,
        is_required: bool,
        timeouts: ClusterTimeouts,
    ) -> Result<Self, String> {
        let tls = server.map(|server| Ok::<_, String>((server, ClientTls::for_channel_binding()?)));
        Ok(Self {
            tls: tls.transpose()?,
            is_required,
            timeouts,
            resolver: Resolver::default(),
            accepted_plain: AtomicU64::new(0),
            accepted_encrypted: AtomicU64::new(0),
        })
    }

    pub(super) fn has_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(super) fn requires_tls(&self) -> bool {
        self.is_required
    }

    /// Returns how many connections of other nodes were accepted, with or without TLS.
    pub fn accepted(&self, is_encrypted: bool) -> u64 {
        self.counter(is_encrypted).load(Relaxed)
    }

    pub(super) fn count_accepted(&self, is_encrypted: bool) {
        self.counter(is_encrypted).fetch_add(1, Relaxed);
    }

    fn counter(&self, is_encrypted: bool) -> &AtomicU64 {
        if is_encrypted {
            &self.accepted_encrypted
        } else {
            &self.accepted_plain
        }
    }

    /// Does the TLS handshake if the other node begins one.
    pub(super) async fn accept(&self, socket: TcpStream) -> Result<Stream, HandshakeError> {
        self.set_options(&socket)?;
        match (&self.tls, begins_with_tls(&socket).await?) {
            (_, false) => Ok(Stream::Plain(socket)),
            (Some((server, _)), true) => server.accept(socket).await.map_err(|error| match error {
                tls::HandshakeError::Closed(error) => HandshakeError::Io(error),
                error => HandshakeError::Refused(error.to_string()),
            }),
            // The other node connects again without TLS.
            (None, true) => Err(HandshakeError::Io(std::io::ErrorKind::Unsupported.into())),
        }
    }

    /// Opens a connection, with TLS if both nodes have it. If it lacks TLS although they do, their greetings show that.
    pub(super) async fn connect(&self, address: &str) -> std::io::Result<Stream> {
        if let Some((_, client)) = &self.tls
            && let Ok(stream) = client.connect("node", self.open(address).await?).await
        {
            return Ok(stream);
        }
        Ok(Stream::Plain(self.open(address).await?))
    }

    async fn open(&self, address: &str) -> std::io::Result<TcpStream> {
        // The name is resolved for each connection, because the address of a node can change.
        let name = address.to_owned();
        let lookup = async { lookup_host(name).await.map(Iterator::collect) };
        // With TLS, a connection may be opened twice within the session timeout.
        let wait = self.timeouts.session / 8;
        let found = self.resolver.resolve(address, lookup, wait).await?;
        let socket = TcpStream::connect(&*found).await?;
        self.set_options(&socket)?;
        Ok(socket)
    }

    fn set_options(&self, socket: &TcpStream) -> std::io::Result<()> {
        socket.set_nodelay(true)?;
        // The connection breaks when sent bytes are not acked. Otherwise it would stay silent for minutes after the network was cut.
        let unacked_ms = u32::try_from(self.timeouts.session.as_millis()).unwrap_or(u32::MAX);
        Ok(set_tcp_user_timeout(socket, unacked_ms)?)
    }
}
