//! The TLS settings of `chronosctl`, for rustls and for librdkafka.

use std::fmt;

use anyhow::bail;
use rdkafka::ClientConfig;
use security::tls::{ClientTls, ClientTlsOptions, Identity, PemSource};

use super::File;

/// The length of a line of Base64 in PEM text.
const PEM_COLUMNS: usize = 64;
const PEM_MARK: &str = "-----";

/// A setting with the path of a PEM file, or with PEM text.
#[derive(Clone)]
struct Pem {
    setting: &'static str,
    value: String,
}

/// Leaves out the value, which can be a private key.
impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.setting)
    }
}

impl Pem {
    /// Takes the first of these settings that a file has.
    fn take(file: &mut File, settings: &[&'static str]) -> anyhow::Result<Option<Self>> {
        let mut settings = settings.iter().copied();
        let Some((setting, value)) = settings.find_map(|name| Some((name, file.take(&[name])?)))
        else {
            return Ok(None);
        };
        let value = if is_text(&value) {
            with_line_breaks(&value)
        } else if setting.ends_with(".location") {
            file.resolve(&value).display().to_string()
        } else {
            bail!("{setting} takes PEM text that begins with -----BEGIN");
        };
        Ok(Some(Self { setting, value }))
    }

    fn source(&self) -> PemSource {
        PemSource::new(self.setting, &self.value)
    }

    /// Sets librdkafka's `ssl.KIND.location` or `ssl.KIND.pem`.
    fn configure(&self, kind: &str, config: &mut ClientConfig) {
        let form = if is_text(&self.value) {
            "pem"
        } else {
            "location"
        };
        config.set(format!("ssl.{kind}.{form}"), &self.value);
    }
}

fn is_text(value: &str) -> bool {
    value.contains("-----BEGIN")
}

/// Restores the line breaks that PEM text loses in a properties file. OpenSSL needs them.
fn with_line_breaks(text: &str) -> String {
    let mut lines = Vec::new();
    for (number, part) in text.split(PEM_MARK).enumerate() {
        if number % 2 == 1 {
            lines.push(format!("{PEM_MARK}{part}{PEM_MARK}"));
        } else {
            let base64: Vec<char> = part.chars().filter(|c| !c.is_whitespace()).collect();
            lines.extend(base64.chunks(PEM_COLUMNS).map(String::from_iter));
        }
    }
    lines.join("\n") + "\n"
}

/// The trusted authorities, and the client's own certificate.
#[derive(Clone, Debug)]
pub(super) struct Certificates {
    authorities: Option<Pem>,
    /// The key and the certificates.
    identity: Option<(Pem, Pem)>,
    checks_host: bool,
}

impl Certificates {
    /// Takes the settings from a file, and checks the files that they name.
    pub(super) fn take(file: &mut File) -> anyhow::Result<Self> {
        let authorities = [
            "ssl.ca.location",
            "ssl.ca.pem",
            "ssl.truststore.location",
            "ssl.truststore.certificates",
        ];
        // librdkafka's word for the authorities of the operating system.
        file.properties
            .retain(|key, value| key != "ssl.ca.location" || value != "probe");
        let authorities = Pem::take(file, &authorities)?;
        let store = Pem::take(file, &["ssl.keystore.location"])?;
        let key = Pem::take(
            file,
            &["ssl.key.location", "ssl.key.pem", "ssl.keystore.key"],
        )?;
        let chain = [
            "ssl.certificate.location",
            "ssl.certificate.pem",
            "ssl.keystore.certificate.chain",
        ];
        let identity = match (key.or(store.clone()), Pem::take(file, &chain)?.or(store)) {
            (Some(key), Some(chain)) => Some((key, chain)),
            (None, None) => None,
            _ => bail!(
                "a client certificate needs ssl.certificate.location and ssl.key.location, or both in the file of ssl.keystore.location"
            ),
        };
        let algorithm = file
            .properties
            .remove("ssl.endpoint.identification.algorithm");
        let checks_host = match algorithm.map(|name| name.to_ascii_lowercase()).as_deref() {
            None | Some("https") => true,
            Some("" | "none") => false,
            Some(_) => bail!("ssl.endpoint.identification.algorithm takes https or none"),
        };
        // The content of a file shows its type, and PEM files have no password.
        for store in ["ssl.keystore", "ssl.truststore"] {
            file.take(&[&format!("{store}.type")]);
            file.take(&[&format!("{store}.password")]);
        }
        let certificates = Self {
            authorities,
            identity,
            checks_host,
        };
        certificates.open(None, None)?;
        Ok(certificates)
    }

    pub(super) fn has_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// Reads the files.
    pub(super) fn open(
        &self,
        application_protocol: Option<&'static str>,
        other_host: Option<&str>,
    ) -> anyhow::Result<ClientTls> {
        let options = ClientTlsOptions {
            authorities: self.authorities.as_ref().map(Pem::source),
            identity: self.identity.as_ref().map(|(key, chain)| Identity {
                key: key.source(),
                chain: chain.source(),
            }),
            checks_host: self.checks_host,
            other_host: other_host.map(Into::into),
            application_protocol,
        };
        ClientTls::open(&options).map_err(anyhow::Error::msg)
    }

    /// Adds the settings to those of a client of librdkafka.
    pub(super) fn configure(&self, config: &mut ClientConfig) {
        if let Some(authorities) = &self.authorities {
            authorities.configure("ca", config);
        }
        if let Some((key, chain)) = &self.identity {
            key.configure("key", config);
            chain.configure("certificate", config);
        }
        let algorithm = if self.checks_host { "https" } else { "none" };
        config.set("ssl.endpoint.identification.algorithm", algorithm);
        default_to_system_authorities(config, "ssl");
    }
}

/// Makes librdkafka search for the authorities of the operating system, unless others are set. `protocol` is `ssl` or `https`.
pub fn default_to_system_authorities(config: &mut ClientConfig, protocol: &str) {
    // OpenSSL is linked statically, and knows only the folder of the distribution that it was built for.
    let has_variable = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    let location = format!("{protocol}.ca.location");
    let is_given =
        config.get(&location).is_some() || config.get(&format!("{protocol}.ca.pem")).is_some();
    if !is_given && !has_variable {
        config.set(location, "probe");
    }
}
