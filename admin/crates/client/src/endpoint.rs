//! Opens connections with or without TLS. If the server expects something else, the error names the setting to change.

use std::{fmt, sync::Arc, time::Duration};

use anyhow::anyhow;
use security::{
    Protocol,
    tls::{ClientTls, HandshakeError, Stream},
};
use tokio::{io::AsyncReadExt, time::timeout};

use crate::{
    address,
    command_config::{Api, CommandConfig, Login},
};

/// The longest time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time to look for the cause of a failure.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(1);

/// The address of an interface of a node, with the settings for connecting to it. It is displayed as the address.
#[derive(Clone, Debug)]
pub struct Endpoint {
    address: String,
    api: Api,
    config: Arc<CommandConfig>,
    /// Another name of the node, which its certificate may have instead of the host of the address.
    other_host: Option<String>,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.address)
    }
}

/// The port of gRPC or HTTP has another protocol than the settings say. The message names the setting.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct OwnProtocolDiffers(String);

impl Endpoint {
    /// Creates an endpoint. The address of Kafka listeners can be a comma-separated list.
    pub fn new(api: Api, address: &str, config: Arc<CommandConfig>) -> Self {
        Self {
            address: address.to_owned(),
            api,
            config,
            other_host: None,
        }
    }

    /// Creates an endpoint without TLS and login.
    pub fn plaintext(api: Api, address: &str) -> Self {
        Self::new(api, address, Arc::default())
    }

    /// Returns the same interface at another address of the cluster.
    #[must_use]
    pub fn at(&self, address: &str) -> Self {
        Self {
            address: address.to_owned(),
            ..self.clone()
        }
    }

    /// Also accepts a certificate for the host of another endpoint of the same node.
    #[must_use]
    pub fn with_host_of(self, other: &Self) -> Self {
        Self {
            other_host: Some(address::host(&other.address).to_owned()),
            ..self
        }
    }

    /// Returns another interface of the cluster.
    #[must_use]
    pub fn with_api(&self, api: Api, address: &str) -> Self {
        Self::new(api, address, Arc::clone(&self.config))
    }

    /// Returns the address.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the settings.
    pub fn config(&self) -> &CommandConfig {
        &self.config
    }

    /// Returns the protocol of this interface.
    pub fn protocol(&self) -> Protocol {
        self.config.protocol(self.api)
    }

    /// Returns the login, if the protocol has one.
    pub fn login(&self) -> Option<&Login> {
        self.config.login(self.api)
    }

    /// Opens a connection, and does the TLS handshake if the protocol has TLS.
    pub async fn connect(&self) -> anyhow::Result<Stream> {
        let tls = self.config.tls(self.api, self.other_host.as_deref())?;
        let socket = address::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let Some(tls) = tls else {
            return Ok(Stream::Plain(socket));
        };
        match timeout(
            HANDSHAKE_TIMEOUT,
            tls.connect(address::host(&self.address), socket),
        )
        .await
        {
            Ok(Ok(stream)) => Ok(stream),
            Ok(Err(error)) => Err(self.handshake_failed(error)),
            Err(_) => Err(address::no_answer(&self.address, HANDSHAKE_TIMEOUT)),
        }
    }

    fn handshake_failed(&self, error: HandshakeError) -> anyhow::Error {
        let HandshakeError::Refused(why) = error else {
            let advice = self.advice(false, self.protocol().has_sasl());
            return self.protocol_differs(format!(
                "{self} does not speak TLS, or is stopping; if it has no TLS, {advice}"
            ));
        };
        let place = self.config.place();
        if why.contains("not valid for name") {
            anyhow!(
                "cannot use TLS with {self}: {why}; use a host name that the certificate has, or set ssl.endpoint.identification.algorithm=none in {place}"
            )
        } else {
            anyhow!("cannot use TLS with {self} and the settings of {place}: {why}")
        }
    }

    /// Looks for a cause in TLS after the server has ended a new connection. Opens another connection, and sends no credentials on it.
    pub async fn diagnose_tls(&self) -> Option<anyhow::Error> {
        let diagnosis = async {
            if self.protocol().has_tls() {
                self.diagnose_client_certificate().await
            } else {
                self.diagnose_missing_tls().await
            }
        };
        timeout(DIAGNOSIS_TIMEOUT, Box::pin(diagnosis)).await.ok()?
    }

    async fn diagnose_missing_tls(&self) -> Option<anyhow::Error> {
        let socket = address::connect(&self.address).await.ok()?;
        let any_certificate = ClientTls::for_channel_binding().ok()?;
        let handshake = any_certificate
            .connect(address::host(&self.address), socket)
            .await;
        matches!(handshake, Ok(_) | Err(HandshakeError::Refused(_))).then(|| {
            if self.config.is_given() {
                let advice = self.advice(true, self.protocol().has_sasl());
                self.protocol_differs(format!("{self} requires TLS: {advice}"))
            } else {
                anyhow!(
                    "{self} requires TLS: give --command-config FILE, with security.protocol=SASL_SSL or SSL in the file"
                )
            }
        })
    }

    /// Waits for an alert: with TLS 1.3, a server refuses a client's certificate after the client has finished the handshake.
    async fn diagnose_client_certificate(&self) -> Option<anyhow::Error> {
        let error = self.connect().await.ok()?.read_u8().await.err()?;
        let HandshakeError::Refused(why) = error.into() else {
            return None;
        };
        Some(self.certificate_refused(&why))
    }

    fn certificate_refused(&self, why: &str) -> anyhow::Error {
        let place = self.config.place();
        if self.config.has_certificate() {
            anyhow!("{self} refuses the client certificate of {place}: {why}")
        } else {
            anyhow!(
                "{self} requires a client certificate: set ssl.certificate.location and ssl.key.location in {place}"
            )
        }
    }

    /// Returns the error for a server that requires a login if the settings have none.
    pub fn login_required(&self) -> anyhow::Error {
        let advice = self.advice(self.protocol().has_tls(), true);
        self.protocol_differs(format!(
            "{self} requires a login: {advice}, with sasl.mechanism, sasl.username and sasl.password"
        ))
    }

    /// Returns the error for a server that has no logins if the settings have one.
    pub fn login_not_offered(&self) -> anyhow::Error {
        let advice = self.advice(self.protocol().has_tls(), false);
        self.protocol_differs(format!("{self} does not offer a login: {advice}"))
    }

    /// Returns the error for a server that does not accept the login, or the lack of one. `why` is the server's message.
    pub fn login_refused(&self, why: &str) -> anyhow::Error {
        match self.login() {
            // gRPC and HTTP finish the handshake without a certificate, because health checks need none.
            _ if why.contains("client certificate") => self.certificate_refused(why),
            None => self.login_required(),
            Some(Login::Password { user, .. }) => anyhow!(
                "{self} refuses the login of {user} ({why}); check the user and the password in {}",
                self.config.place()
            ),
            Some(Login::Token(path)) => anyhow!(
                "{self} refuses the token ({why}); write a valid one to {}",
                path.display()
            ),
        }
    }

    /// Returns the error for a message with [advice](Self::advice).
    fn protocol_differs(&self, message: String) -> anyhow::Error {
        if self.api == Api::Kafka || !self.config.is_given() {
            return anyhow!(message);
        }
        OwnProtocolDiffers(message).into()
    }

    /// Tells the user to set the protocol that has these properties.
    fn advice(&self, has_tls: bool, has_sasl: bool) -> String {
        let protocol = match (has_tls, has_sasl) {
            (false, false) => Protocol::Plaintext,
            (true, false) => Protocol::Ssl,
            (false, true) => Protocol::SaslPlaintext,
            (true, true) => Protocol::SaslSsl,
        };
        let place = self.config.place();
        let general = Api::Kafka.protocol_setting();
        if self.api == Api::Kafka || !self.config.is_given() {
            format!("set {general}={protocol} in {place}")
        } else if self.protocol() == self.config.protocol(Api::Kafka) {
            let own = self.api.protocol_setting();
            format!(
                "set {general}={protocol} in {place} ({own} if the Kafka listener has another protocol)"
            )
        } else {
            format!("set {}={protocol} in {place}", self.api.protocol_setting())
        }
    }
}
