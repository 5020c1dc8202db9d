//! Accepts TLS connections. The files can be read again while the node runs; open connections are not affected.

use std::{sync::Arc, time::Duration};

use aws_lc_rs::digest;
use parking_lot::RwLock;
use rustls::{
    ServerConfig, SupportedProtocolVersion,
    pki_types::CertificateDer,
    server::{NoServerSessionStorage, VerifierBuilderError, WebPkiClientVerifier},
    sign::SingleCertAndKey,
    version::{TLS12, TLS13},
};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::TlsAcceptor;
use x509_parser::parse_x509_certificate;

use super::{
    HandshakeError, Identity, PemSource, PrincipalRules, Stream,
    pem::Pem,
    provider,
    stream::{begins_with_tls, buffered},
    subject,
};

/// How long a client may take for its handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The setting `ssl.client.auth`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients are not asked for certificates.
    None,
    /// A client may have a certificate of one of these authorities.
    Requested(PemSource),
    /// A client must have a certificate of one of these authorities.
    Required(PemSource),
}

/// The TLS settings of a listener.
#[derive(Clone, Debug)]
pub struct TlsOptions {
    /// The key and the certificates of the node.
    pub identity: Identity,
    /// Whether clients need certificates.
    pub client_auth: ClientAuth,
    /// The lists of revoked client certificates.
    pub revoked: Option<PemSource>,
    /// Whether TLS 1.2 is allowed.
    pub tls12: bool,
    /// Whether TLS 1.3 is allowed.
    pub tls13: bool,
    /// Turns the subjects of certificates into users.
    pub principal_rules: PrincipalRules,
    /// The application protocol that is negotiated (ALPN), for example `h2`.
    pub application_protocol: Option<&'static str>,
}

impl TlsOptions {
    /// Returns the settings for clients of [`super::ClientTls::for_channel_binding`].
    pub fn between_nodes(identity: Identity) -> Self {
        Self {
            identity,
            client_auth: ClientAuth::None,
            revoked: None,
            tls12: false,
            tls13: true,
            principal_rules: PrincipalRules::default(),
            application_protocol: None,
        }
    }
}

/// The TLS of a listener.
#[derive(Debug)]
pub struct ServerTls {
    options: TlsOptions,
    loaded: RwLock<Loaded>,
    reload_error: RwLock<Option<String>>,
}

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    /// A hash of the files. Their times say nothing: Kubernetes replaces a link to their folder.
    digest: Vec<u8>,
    expires_at: i64,
    lifetime_s: i64,
}

/// The content of the files of a listener.
struct Files<'a> {
    key: Pem<'a>,
    chain: Pem<'a>,
    authorities: Option<Pem<'a>>,
    revoked: Option<Pem<'a>>,
}

impl<'a> Files<'a> {
    fn read(options: &'a TlsOptions) -> Result<Self, String> {
        let authorities = match &options.client_auth {
            ClientAuth::None => None,
            ClientAuth::Requested(source) | ClientAuth::Required(source) => Some(source.read()?),
        };
        Ok(Self {
            key: options.identity.key.read()?,
            chain: options.identity.chain.read()?,
            authorities,
            revoked: options.revoked.as_ref().map(PemSource::read).transpose()?,
        })
    }

    fn digest(&self) -> Vec<u8> {
        let mut digest = digest::Context::new(&digest::SHA256);
        for pem in [&self.key, &self.chain]
            .into_iter()
            .chain(&self.authorities)
            .chain(&self.revoked)
        {
            digest.update(&pem.bytes);
        }
        digest.finish().as_ref().to_vec()
    }

    fn load(&self, options: &TlsOptions) -> Result<Loaded, String> {
        let key = self.key.certified_key(&self.chain)?;
        let (expires_at, lifetime_s) =
            expiry(&key.cert).map_err(|why| format!("{}: {why}", self.chain.source))?;
        let versions = [(options.tls13, &TLS13), (options.tls12, &TLS12)].into_iter();
        let versions: Vec<&SupportedProtocolVersion> = versions
            .filter_map(|(is_on, version)| is_on.then_some(version))
            .collect();
        let builder =
            ServerConfig::builder_with_provider(provider()).with_protocol_versions(&versions);
        let builder = builder.map_err(|error| format!("ssl.enabled.protocols: {error}"))?;
        let builder = match &self.authorities {
            None => builder.with_no_client_auth(),
            Some(authorities) => {
                let mut verifier = WebPkiClientVerifier::builder_with_provider(
                    Arc::new(authorities.roots()?),
                    provider(),
                );
                if let Some(revoked) = &self.revoked {
                    // An authority without a list has revoked nothing.
                    verifier = verifier
                        .with_crls(revoked.revocation_lists()?)
                        .allow_unknown_revocation_status();
                }
                if matches!(options.client_auth, ClientAuth::Requested(_)) {
                    verifier = verifier.allow_unauthenticated();
                }
                let source = self.revoked.as_ref().unwrap_or(authorities).source;
                builder.with_client_cert_verifier(
                    verifier
                        .build()
                        .map_err(|error| match error {
                            VerifierBuilderError::InvalidCrl(_) => format!("{source}: {error}; a revocation list must have version 2: set crlnumber in the settings of openssl ca, and make it again"),
                            _ => format!("{source}: {error}"),
                        })?,
                )
            }
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        // Connections live for hours, so resuming sessions saves nothing. It would skip the check of a client's certificate.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config
            .alpn_protocols
            .extend(options.application_protocol.map(Into::into));
        Ok(Loaded {
            config: Arc::new(config),
            digest: self.digest(),
            expires_at,
            lifetime_s,
        })
    }
}

/// Returns when the first certificate of a chain expires, in seconds since 1970, and its lifetime. Fails if the own certificate has expired.
fn expiry(chain: &[CertificateDer<'_>]) -> Result<(i64, i64), String> {
    let mut first = (i64::MAX, 0);
    for (index, der) in chain.iter().enumerate() {
        let (_, certificate) = parse_x509_certificate(der).map_err(|error| error.to_string())?;
        let end = certificate.validity().not_after;
        if index == 0 && end < x509_parser::time::ASN1Time::now() {
            return Err(format!(
                "the certificate of {} has expired on {end}; renew it",
                certificate.subject()
            ));
        }
        first = first.min((
            end.timestamp(),
            end.timestamp() - certificate.validity().not_before.timestamp(),
        ));
    }
    Ok(first)
}

impl ServerTls {
    /// Reads the files. An error names the setting, the cause and what to do. Blocks on the disk.
    pub fn open(options: TlsOptions) -> Result<Self, String> {
        let loaded = RwLock::new(Files::read(&options)?.load(&options)?);
        Ok(Self {
            options,
            loaded,
            reload_error: RwLock::default(),
        })
    }

    /// Reads the files again, and returns whether they have changed. After an error, the old ones stay in use. Blocks on the disk.
    pub fn reload(&self) -> Result<bool, String> {
        let result = self.load_if_changed();
        *self.reload_error.write() = result.clone().err();
        result
    }

    /// Returns why the last reload has failed.
    pub fn reload_error(&self) -> Option<String> {
        self.reload_error.read().clone()
    }

    fn load_if_changed(&self) -> Result<bool, String> {
        let files = Files::read(&self.options)?;
        let has_changed = files.digest() != self.loaded.read().digest;
        if has_changed {
            let loaded = files.load(&self.options)?;
            *self.loaded.write() = loaded;
        }
        Ok(has_changed)
    }

    /// Returns when the first certificate of the node's chain expires, in seconds since 1970.
    pub fn expires_at(&self) -> i64 {
        self.loaded.read().expires_at
    }

    /// Returns for how many seconds the certificate of [`Self::expires_at`] was issued.
    pub fn lifetime_s(&self) -> i64 {
        self.loaded.read().lifetime_s
    }

    /// Does the handshake with a client.
    pub async fn accept(&self, socket: TcpStream) -> Result<Stream, HandshakeError> {
        let handshake = async {
            if !begins_with_tls(&socket)
                .await
                .map_err(HandshakeError::Closed)?
            {
                return Err(HandshakeError::NotTls);
            }
            let acceptor = TlsAcceptor::from(Arc::clone(&self.loaded.read().config));
            Ok(Stream::Tls(Box::new(
                acceptor.accept(buffered(socket)).await?.into(),
            )))
        };
        let late = |_| HandshakeError::Closed(std::io::ErrorKind::TimedOut.into());
        timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake))
            .await
            .map_err(late)?
    }

    /// Returns the user of a client's certificate.
    pub(crate) fn user_of(
        &self,
        certificate: &CertificateDer<'_>,
    ) -> Result<String, HandshakeError> {
        let subject = subject::of(certificate).ok_or_else(|| {
            HandshakeError::Refused("the subject of the client's certificate cannot be read".into())
        })?;
        let user = self.options.principal_rules.apply(&subject);
        user.ok_or_else(|| {
            HandshakeError::Refused(format!(
                "no rule of ssl.principal.mapping.rules matches the certificate of {subject}"
            ))
        })
    }
}
