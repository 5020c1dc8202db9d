//! The protection of a listener.

use std::{fmt, net::SocketAddr, str::FromStr, sync::Arc};

use tokio::net::TcpStream;

use crate::{
    Session,
    sasl::SaslOptions,
    tls::{self, HandshakeError, ServerTls, Stream},
};

/// One of Kafka's four security protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// No encryption and no login.
    Plaintext,
    /// TLS. Clients can log in with a certificate.
    Ssl,
    /// A login by SASL, without encryption.
    SaslPlaintext,
    /// TLS, and a login by SASL.
    SaslSsl,
}

impl Protocol {
    const ALL: [Self; 4] = [
        Self::Plaintext,
        Self::Ssl,
        Self::SaslPlaintext,
        Self::SaslSsl,
    ];

    /// Returns Kafka's name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Returns whether connections are encrypted.
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Returns whether clients log in by SASL.
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Protocol {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = Self::ALL.into_iter();
        all.find(|protocol| protocol.name().eq_ignore_ascii_case(text.trim()))
            .ok_or("the protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL")
    }
}

/// The name of a listener, its TLS and its logins.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The name, in upper case.
    pub name: Arc<str>,
    /// `None` if connections are not encrypted.
    pub tls: Option<Arc<ServerTls>>,
    /// `None` if clients do not log in by SASL.
    pub sasl: Option<Arc<SaslOptions>>,
    /// Whether clients need a password, a token or a certificate.
    pub requires_login: bool,
}

impl Listener {
    /// Returns a listener without TLS and logins.
    pub fn plaintext(name: &str) -> Self {
        Self {
            name: name.into(),
            tls: None,
            sasl: None,
            requires_login: false,
        }
    }

    /// Returns the protocol that clients must use.
    pub fn protocol(&self) -> Protocol {
        match (self.tls.is_some(), self.sasl.is_some()) {
            (false, false) => Protocol::Plaintext,
            (true, false) => Protocol::Ssl,
            (false, true) => Protocol::SaslPlaintext,
            (true, true) => Protocol::SaslSsl,
        }
    }

    /// Does the TLS handshake of a new connection, if the listener has TLS. On a listener without SASL, the session has the user of the
    /// client's certificate.
    pub async fn accept(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
    ) -> Result<(Stream, Session), HandshakeError> {
        let anonymous = Session::anonymous(&self.name, peer.ip());
        let Some(server) = &self.tls else {
            return Ok((Stream::Plain(socket), anonymous));
        };
        let stream = server.accept(socket).await?;
        let session = match stream.peer_certificate().filter(|_| self.sasl.is_none()) {
            Some(certificate) => anonymous.logged_in(&server.user_of(certificate)?, tls::MECHANISM),
            None => anonymous,
        };
        Ok((stream, session))
    }
}
