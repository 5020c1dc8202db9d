//! Configures the clients of other HTTP servers.

use std::time::Duration;

use ureq::{
    Agent,
    config::ConfigBuilder,
    tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem},
    typestate::AgentScope,
};

use crate::tls;

/// Returns the settings for requests below `url`. Trusts the `authorities` in PEM, or else those of the machine. Blocks on the disk.
pub fn config(
    url: &str,
    authorities: Option<&[u8]>,
    timeout: Duration,
) -> ConfigBuilder<AgentScope> {
    let roots: Vec<_> = match authorities {
        Some(pem) => parse_pem(pem)
            .map_while(Result::ok)
            .filter_map(|item| match item {
                PemItem::Certificate(certificate) => Some(certificate),
                _ => None,
            })
            .collect(),
        None => rustls_native_certs::load_native_certs()
            .certs
            .iter()
            .map(|root| Certificate::from_der(root).to_owned())
            .collect(),
    };
    let tls = TlsConfig::builder()
        .unversioned_rustls_crypto_provider(tls::provider())
        .root_certs(RootCerts::new_with_certs(&roots));
    Agent::config_builder()
        .tls_config(tls.build())
        // A redirect must not lead to a connection without TLS.
        .https_only(url.to_ascii_lowercase().starts_with("https"))
        .timeout_global(Some(timeout))
}
