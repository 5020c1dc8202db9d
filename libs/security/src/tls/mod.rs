//! TLS 1.2 and 1.3 by rustls, with keys and certificates in PEM files.

mod client;
mod error;
mod pem;
mod principal_rules;
mod server;
mod stream;
mod subject;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub use self::{
    client::{ClientTls, ClientTlsOptions},
    error::HandshakeError,
    pem::{Identity, PemSource},
    principal_rules::PrincipalRules,
    server::{ClientAuth, ServerTls, TlsOptions},
    stream::{MaybeTls, ReadHalf, Stream, TlsStream, WriteHalf, begins_with_tls},
};

/// The mechanism of a session whose user is that of a certificate.
pub const MECHANISM: &str = "certificate";

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}
