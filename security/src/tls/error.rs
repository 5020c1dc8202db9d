//! Explains why a TLS handshake has failed.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};
use thiserror::Error;

/// The reason why a connection has no TLS.
#[derive(Debug, Error)]
pub enum HandshakeError {
    /// The other side closed the connection, or it broke.
    #[error("the connection ended during the TLS handshake: {0}")]
    Closed(io::Error),
    /// The other side sent something else than TLS.
    #[error("the other side speaks plain text on a connection with TLS")]
    NotTls,
    /// One side refuses the other.
    #[error("{0}")]
    Refused(String),
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        let Some(tls) = error
            .get_ref()
            .and_then(|inner| inner.downcast_ref::<Error>())
        else {
            return Self::Closed(error);
        };
        Self::Refused(match tls {
            Error::InvalidMessage(_) => return Self::NotTls,
            Error::NoCertificatesPresented => "the client has no certificate, and ssl.client.auth is required".into(),
            Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
                "the certificate of the other side is not signed by a trusted authority; check ssl.truststore.location".into()
            }
            Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
                "the certificate of the other side has expired; renew it".into()
            }
            Error::InvalidCertificate(CertificateError::Revoked) => "the certificate of the other side is revoked".into(),
            Error::InvalidCertificate(CertificateError::Other(other)) if other.to_string().contains("UnsupportedCertVersion") => {
                format!("the certificate of the other side {}", super::pem::VERSION_1)
            }
            Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::CertificateUnknown) => {
                "the other side does not accept our certificate; it must trust the authority that signed it, and use a host name that the certificate has".into()
            }
            other => format!("the TLS handshake failed: {other}"),
        })
    }
}
