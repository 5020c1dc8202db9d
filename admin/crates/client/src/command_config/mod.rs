//! Reads the file of `--command-config`: a Kafka client's properties, with the names of librdkafka or of Java's clients.
//!
//! Only the settings for TLS and logins are used. They apply to the Kafka listener, to gRPC and to HTTP. Two settings are our own:
//! `admin.security.protocol` if gRPC and HTTP have another protocol than the Kafka listener, and `sasl.oauthbearer.token.file`.

mod certificates;
mod login;
mod password;
#[cfg(test)]
mod tests;

use std::{
    fs,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail, ensure};
use rdkafka::ClientConfig;
use security::{
    Protocol,
    properties::{self, Properties},
    tls::ClientTls,
};

use self::certificates::Certificates;
pub use self::certificates::default_to_system_authorities;
pub use self::login::{Login, read_token};

const PROTOCOL: &str = "security.protocol";
const ADMIN_PROTOCOL: &str = "admin.security.protocol";
/// The largest file.
const BYTES_MAX: u64 = 1 << 20;

/// One of the three interfaces of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// A Kafka listener.
    Kafka,
    /// The admin API.
    Grpc,
    /// The metrics.
    Http,
}

impl Api {
    /// Returns the setting that chooses the protocol of this interface alone.
    pub fn protocol_setting(self) -> &'static str {
        match self {
            Self::Kafka => PROTOCOL,
            Self::Grpc | Self::Http => ADMIN_PROTOCOL,
        }
    }
}

/// The protocols, the certificates and the login for a cluster. The default has no TLS and no login.
#[derive(Clone, Debug)]
pub struct CommandConfig {
    path: Option<PathBuf>,
    protocol: Protocol,
    admin_protocol: Protocol,
    certificates: Option<Certificates>,
    login: Option<Login>,
    /// The names of security settings that have no effect.
    unused: Vec<String>,
}

impl Default for CommandConfig {
    fn default() -> Self {
        Self {
            path: None,
            protocol: Protocol::Plaintext,
            admin_protocol: Protocol::Plaintext,
            certificates: None,
            login: None,
            unused: Vec::new(),
        }
    }
}

/// The settings of a file that are not taken yet.
struct File {
    path: PathBuf,
    properties: Properties,
}

impl File {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let mut bytes = Vec::new();
        fs::File::open(path)?
            .take(BYTES_MAX + 1)
            .read_to_end(&mut bytes)?;
        ensure!(
            bytes.len() as u64 <= BYTES_MAX,
            "the file is too large for a properties file"
        );
        Self::parse(path, &bytes)
    }

    fn parse(path: &Path, bytes: &[u8]) -> anyhow::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            properties: properties::parse(bytes)?,
        })
    }

    /// Removes the first of these settings that has a value, and returns the value.
    fn take(&mut self, names: &[&str]) -> Option<String> {
        let mut values = names
            .iter()
            .filter_map(|name| self.properties.remove(*name));
        values.find(|value| !value.is_empty())
    }

    fn take_protocol(&mut self, name: &str) -> anyhow::Result<Option<Protocol>> {
        let protocol = self.take(&[name]).map(|text| text.parse());
        protocol.transpose().map_err(|why| anyhow!("{name}: {why}"))
    }

    /// Finds a relative path in the current folder, as Kafka's tools do, or else in the folder of this file.
    fn resolve(&self, path: &str) -> PathBuf {
        let beside = self.path.parent().unwrap_or(&self.path).join(path);
        if !Path::new(path).exists() && beside.exists() {
            beside
        } else {
            path.into()
        }
    }

    /// Returns the names of the remaining settings about security.
    fn security_settings(&self) -> Vec<String> {
        let prefixes = ["security.", "admin.", "sasl.", "ssl.", "enable.ssl."];
        let is_security = |key: &&String| prefixes.iter().any(|prefix| key.starts_with(prefix));
        self.properties
            .keys()
            .filter(is_security)
            .cloned()
            .collect()
    }
}

impl CommandConfig {
    /// Reads and checks a file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let config = File::read(path).and_then(Self::of);
        config.with_context(|| format!("cannot use --command-config {}", path.display()))
    }

    fn of(mut file: File) -> anyhow::Result<Self> {
        let protocol = file.take_protocol(PROTOCOL)?;
        let admin_protocol = file.take_protocol(ADMIN_PROTOCOL)?;
        if let (None, None, Some(setting)) =
            (protocol, admin_protocol, file.security_settings().first())
        {
            bail!(
                "{setting} has no effect without {PROTOCOL}; set it to SASL_SSL, SASL_PLAINTEXT or SSL"
            );
        }
        let protocol = protocol.unwrap_or(Protocol::Plaintext);
        let admin_protocol = admin_protocol.unwrap_or(protocol);
        let has_tls = protocol.has_tls() || admin_protocol.has_tls();
        let has_sasl = protocol.has_sasl() || admin_protocol.has_sasl();
        Ok(Self {
            path: Some(file.path.clone()),
            protocol,
            admin_protocol,
            certificates: has_tls.then(|| Certificates::take(&mut file)).transpose()?,
            login: has_sasl.then(|| Login::take(&mut file)).transpose()?,
            unused: file.security_settings(),
        })
    }

    /// Returns a warning about security settings that are misspelled, not supported, or not needed by the protocol.
    pub fn warning(&self) -> Option<String> {
        let path = self.path.as_ref().filter(|_| !self.unused.is_empty())?;
        let unused = self.unused.join(", ");
        Some(format!("{}: chronosctl ignores {unused}", path.display()))
    }

    /// Returns the words for the place where the user changes a setting.
    pub fn place(&self) -> String {
        match &self.path {
            Some(path) => path.display().to_string(),
            None => "a file for --command-config".into(),
        }
    }

    /// Returns whether the user has given a file.
    pub fn is_given(&self) -> bool {
        self.path.is_some()
    }

    /// Returns the protocol of an interface.
    pub fn protocol(&self, api: Api) -> Protocol {
        match api {
            Api::Kafka => self.protocol,
            Api::Grpc | Api::Http => self.admin_protocol,
        }
    }

    /// Returns the login, if the protocol of an interface has one.
    pub fn login(&self, api: Api) -> Option<&Login> {
        self.login
            .as_ref()
            .filter(|_| self.protocol(api).has_sasl())
    }

    /// Returns whether the client has a certificate of its own.
    pub fn has_certificate(&self) -> bool {
        self.certificates
            .as_ref()
            .is_some_and(Certificates::has_identity)
    }

    /// Returns the TLS client, if the protocol of an interface has TLS. Reads the files again, so that a worker uses renewed certificates.
    /// The certificate of the server may have the name `other_host` instead of the one that is called.
    pub fn tls(&self, api: Api, other_host: Option<&str>) -> anyhow::Result<Option<ClientTls>> {
        let certificates = self
            .certificates
            .as_ref()
            .filter(|_| self.protocol(api).has_tls());
        let application_protocol = (api == Api::Grpc).then_some("h2");
        certificates
            .map(|certificates| certificates.open(application_protocol, other_host))
            .transpose()
    }

    /// Adds the settings to those of a client of librdkafka. A token comes from the client's context instead.
    pub fn configure(&self, config: &mut ClientConfig) {
        config.set(PROTOCOL, self.protocol.name());
        if let Some(certificates) = self
            .certificates
            .as_ref()
            .filter(|_| self.protocol.has_tls())
        {
            certificates.configure(config);
        }
        let Some(login) = self.login(Api::Kafka) else {
            return;
        };
        config.set("sasl.mechanism", login.mechanism());
        if let Login::Password { user, password, .. } = login {
            config
                .set("sasl.username", user)
                .set("sasl.password", password.current().expose());
        }
    }
}
