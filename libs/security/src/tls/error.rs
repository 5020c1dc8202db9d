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

/// Says how to make a certificate again that OpenSSL or Java accept, and rustls does not.
pub(super) fn remedy(error: &CertificateError) -> Option<&'static str> {
    // rustls has most of these errors only as text.
    let error = format!("{error:?}");
    let remedies = [
        // OpenSSL before 3.2 makes certificates of version 1 if they get no extension.
        (
            "UnsupportedCertVersion",
            "has X.509 version 1; sign it again with an extension, for example openssl x509 -req … -extfile <(echo basicConstraints=CA:FALSE)",
        ),
        (
            "CaUsedAsEndEntity",
            "is marked as an authority; make it again with -addext basicConstraints=CA:FALSE",
        ),
        (
            "UnsupportedSignatureAlgorithm",
            "is signed with an algorithm that is not supported, such as SHA-1; sign it again with -sha256",
        ),
        (
            "CriticalExtension",
            "has a critical extension that is not supported, such as certificatePolicies; make it again without the mark critical",
        ),
    ];
    let found = remedies.iter().find(|(name, _)| error.contains(name));
    found.map(|(_, remedy)| *remedy)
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
            Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. }) if presented.is_empty() => {
                "the certificate of the other side has no subjectAltName, and its CN does not count as a host name; make it again with -addext subjectAltName=DNS:HOST".into()
            }
            Error::InvalidCertificate(error) if let Some(remedy) = remedy(error) => {
                format!("the certificate of the other side {remedy}")
            }
            Error::AlertReceived(AlertDescription::UnknownCA | AlertDescription::BadCertificate | AlertDescription::CertificateUnknown) => {
                "the other side does not accept our certificate; it must trust the authority that signed it, and use a host name that the certificate has".into()
            }
            other => format!("the TLS handshake failed: {other}"),
        })
    }
}
