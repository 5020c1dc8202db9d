//! Opens TLS connections: those of `chronosctl`, and those between nodes.

use std::sync::Arc;

use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        Resumption,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
    sign::SingleCertAndKey,
    version::TLS13,
};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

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
    /// The application protocol that is negotiated (ALPN), for example `h2`.
    pub application_protocol: Option<&'static str>,
}

/// The TLS of a client.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<ClientConfig>);

impl ClientTls {
    /// Reads the files. An error names the setting and the cause. Blocks on the disk.
    pub fn open(options: &ClientTlsOptions) -> Result<Self, String> {
        let roots = if let Some(authorities) = &options.authorities {
            authorities.read()?.roots()?
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        };
        let builder =
            ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| error.to_string())?;
        let builder = if options.checks_host {
            builder.with_root_certificates(roots)
        } else {
            builder
                .dangerous()
                .with_custom_certificate_verifier(AnyHost::new(Some(roots)))
        };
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
            .with_custom_certificate_verifier(AnyHost::new(None))
            .with_no_client_auth();
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(Self(Arc::new(config)))
    }

    /// Does the handshake with a server. `host` is a name or an address.
    pub async fn connect(&self, host: &str, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name =
            name.map_err(|_| HandshakeError::Refused(format!("{host:?} is not a host name")))?;
        let handshake = TlsConnector::from(Arc::clone(&self.0)).connect(name, buffered(socket));
        Ok(Stream::Tls(Box::new(Box::pin(handshake).await?.into())))
    }
}

/// Accepts a certificate whatever hosts it names. Without `roots`, it also accepts any authority.
#[derive(Debug)]
struct AnyHost {
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyHost {
    fn new(roots: Option<RootCertStore>) -> Arc<Self> {
        Arc::new(Self {
            roots,
            algorithms: provider().signature_verification_algorithms,
        })
    }
}

impl ServerCertVerifier for AnyHost {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(roots) = &self.roots {
            let certificate = ParsedCertificate::try_from(certificate)?;
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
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
