//! Opens TLS connections: those of `chronosctl`, and those between nodes.

use std::sync::Arc;

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::SingleCertAndKey,
    version::TLS13,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use x509_parser::parse_x509_certificate;

use super::{HandshakeError, Identity, PemSource, Stream, provider, stream::buffered};

/// The TLS settings of a client.
#[derive(Clone, Debug)]
pub struct ClientTlsOptions {
    /// The trusted authorities; `None` for those of the operating system.
    pub authorities: Option<PemSource>,
    /// The client's key and certificate.
    pub identity: Option<Identity>,
    /// Whether the server's certificate must have the host that the client connects to.
    pub checks_host: bool,
    /// Another name of the server, which its certificate may have instead.
    pub other_host: Option<String>,
    /// The application protocol that is negotiated (ALPN), for example `h2`.
    pub application_protocol: Option<&'static str>,
}

/// The TLS of a client.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the files. An error names the setting and the cause. Blocks on the disk.
    pub fn open(options: &ClientTlsOptions) -> Result<Self, String> {
        let (roots, trusted) = if let Some(authorities) = &options.authorities {
            let authorities = authorities.read()?;
            (authorities.roots()?, authorities.certificates()?)
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            (roots, Vec::new())
        };
        let verifier = Verifier {
            roots: Some(roots),
            trusted,
            checks_host: options.checks_host,
            other_host: options.other_host.as_deref().and_then(server_name),
            ..Verifier::any()
        };
        let builder =
            ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?.dangerous();
        let builder = builder.with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match &options.identity {
            Some(Identity { key, chain }) => {
                let key = key.read()?.certified_key(&chain.read()?)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)))
            }
            None => builder.with_no_client_auth(),
        };
        config
            .alpn_protocols
            .extend(options.application_protocol.map(Into::into));
        Ok(Self(Arc::new(config)))
    }

    /// Returns a client that accepts any certificate. The caller must authenticate the server inside the connection, with a proof that
    /// includes [`Stream::channel_binding`].
    pub fn for_channel_binding() -> Result<Self, String> {
        let builder =
            ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[&TLS13]);
        let builder = builder.map_err(|error| error.to_string())?.dangerous();
        let mut config = builder
            .with_custom_certificate_verifier(Arc::new(Verifier::any()))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(Self(Arc::new(config)))
    }

    /// Does the handshake with a server. `host` is a name or an address.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let name = server_name(host);
        let name =
            name.ok_or_else(|| HandshakeError::Refused(format!("{host:?} is not a host name")))?;
        let handshake = TlsConnector::from(Arc::clone(&self.0)).connect(name, buffered(socket));
        Ok(Stream::Tls(Box::new(Box::pin(handshake).await?.into())))
    }
}

fn server_name(host: &str) -> Option<ServerName<'static>> {
    ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok()
}

/// Checks the certificate of a server.
#[derive(Debug)]
struct Verifier {
    /// `None` accepts any authority.
    roots: Option<RootCertStore>,
    /// The certificates of the trust store. A server may have one of them as its own, even if it is marked as an authority: `openssl req
    /// -x509` marks it so.
    trusted: Vec<CertificateDer<'static>>,
    checks_host: bool,
    other_host: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Returns a verifier that accepts any certificate.
    fn any() -> Self {
        Self {
            roots: None,
            trusted: Vec::new(),
            checks_host: false,
            other_host: None,
            algorithms: provider().signature_verification_algorithms,
        }
    }
}

fn check_validity(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, certificate) =
        parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
    let (validity, now) = (certificate.validity(), now.as_secs().cast_signed());
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(certificate)?;
        if self.trusted.iter().any(|trusted| trusted == certificate) {
            check_validity(certificate, now)?;
        } else {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        let has_name = |name: &ServerName<'_>| verify_server_name(&parsed, name).is_ok();
        if self.checks_host && !self.other_host.as_ref().is_some_and(has_name) {
            verify_server_name(&parsed, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
