//! Reads keys and certificates. Files of other formats are refused with the command that converts them.

use std::{
    fmt,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use rustls::{
    Error, InconsistentKeys, RootCertStore,
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer},
    sign::CertifiedKey,
};

/// The first bytes of Java's key stores JKS and JCEKS.
const JAVA_STORES: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce, 0xce, 0xce, 0xce]];
/// PKCS #12 files have their version, 3, near their start.
const PKCS12_VERSION: [u8; 3] = [2, 1, 3];
/// The first byte of binary certificates, keys and PKCS #12 files.
const DER_SEQUENCE: u8 = 0x30;
/// The largest file. Revocation lists can have megabytes.
const BYTES_MAX: u64 = 64 << 20;
/// A longer value that names no file is probably the content of one.
const PATH_SHOWN_MAX: usize = 180;

/// A setting that names a PEM file, or has PEM text.
#[derive(Clone, PartialEq, Eq)]
pub struct PemSource {
    setting: String,
    content: Content,
}

#[derive(Clone, PartialEq, Eq)]
enum Content {
    File(PathBuf),
    Text(String),
}

/// Shows the setting and the path. A text is not shown, because it can be a private key.
impl fmt::Display for PemSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::File(path) if self.is_shown(path) => {
                write!(f, "{}={}", self.setting, path.display())
            }
            _ => f.write_str(&self.setting),
        }
    }
}

impl fmt::Debug for PemSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl PemSource {
    /// Returns a setting whose value is the path of a file, or PEM text.
    pub fn new(setting: &str, value: &str) -> Self {
        let content = if value.contains("-----BEGIN") {
            Content::Text(value.into())
        } else {
            Content::File(value.into())
        };
        Self {
            setting: setting.into(),
            content,
        }
    }

    /// Returns the present content. Blocks on the disk.
    pub(super) fn read(&self) -> Result<Pem<'_>, String> {
        let bytes = match &self.content {
            // Environment variables often have `\n` instead of line breaks.
            Content::Text(text) => text.replace("\\n", "\n").into_bytes(),
            Content::File(path) => {
                if std::fs::metadata(path)
                    .is_ok_and(|file| !file.is_file() || file.len() > BYTES_MAX)
                {
                    return Err(format!(
                        "{self}: this is not a file of at most {} MiB",
                        BYTES_MAX >> 20
                    ));
                }
                std::fs::read(path).map_err(|error| format!("{self}: {error}"))?
            }
        };
        Ok(Pem {
            source: self,
            bytes,
        })
    }

    /// Returns whether a path may be shown. A key without its PEM lines is taken for a path.
    fn is_shown(&self, path: &Path) -> bool {
        self.setting.ends_with("location") && path.as_os_str().len() <= PATH_SHOWN_MAX
            || path.exists()
    }

    fn path(&self) -> String {
        match &self.content {
            Content::File(path) => path.display().to_string(),
            Content::Text(_) => "FILE".into(),
        }
    }
}

/// The content of a [`PemSource`].
pub(super) struct Pem<'a> {
    pub(super) source: &'a PemSource,
    pub(super) bytes: Vec<u8>,
}

impl Pem<'_> {
    /// Returns the label and the bytes of each section whose label ends with `kind`. As in Kafka, line breaks are not needed.
    fn sections(&self, kind: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let text = String::from_utf8_lossy(&self.bytes);
        let mut sections = Vec::new();
        for section in text.split("-----BEGIN ").skip(1) {
            let damaged = || {
                format!(
                    "{}: a section of the PEM text is cut off or damaged",
                    self.source
                )
            };
            let (label, rest) = section.split_once("-----").ok_or_else(damaged)?;
            let (body, _) = rest.split_once("-----END ").ok_or_else(damaged)?;
            if !label.ends_with(kind) {
                continue;
            }
            if label.starts_with("ENCRYPTED") || body.contains("ENCRYPTED") {
                let (source, path) = (self.source, self.source.path());
                return Err(format!(
                    "{source}: the key is encrypted; decrypt it with: openssl pkey -in {path} -out key.pem"
                ));
            }
            let body: String = body.split_whitespace().collect();
            sections.push((
                label.into(),
                BASE64_STANDARD.decode(body).map_err(|_| damaged())?,
            ));
        }
        if sections.is_empty() {
            return Err(format!(
                "{}: {}",
                self.source,
                self.missing_section_error(kind)
            ));
        }
        Ok(sections)
    }

    /// Returns the message for a PEM file without a section of this kind.
    fn missing_section_error(&self, kind: &str) -> String {
        let path = self.source.path();
        if JAVA_STORES
            .iter()
            .any(|magic| self.bytes.starts_with(magic))
        {
            format!(
                "this is a JKS file, and only PEM is supported; convert it with: keytool -importkeystore -srckeystore {path} -destkeystore store.p12 -deststoretype PKCS12 && openssl pkcs12 -in store.p12 -nodes -out store.pem"
            )
        } else if self.bytes.first() != Some(&DER_SEQUENCE) {
            format!("there is no section -----BEGIN {kind}-----")
        } else if self
            .bytes
            .windows(3)
            .take(5)
            .any(|bytes| bytes == PKCS12_VERSION)
        {
            format!(
                "this is a PKCS #12 file, and only PEM is supported; convert it with: openssl pkcs12 -in {path} -nodes -out store.pem"
            )
        } else {
            let tool = match kind {
                "CERTIFICATE" => "x509",
                "CRL" => "crl",
                _ => "pkey",
            };
            format!(
                "this is a DER file, and only PEM is supported; convert it with: openssl {tool} -inform DER -in {path} -out converted.pem"
            )
        }
    }

    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        Ok(self
            .sections("CERTIFICATE")?
            .into_iter()
            .map(|(_, der)| der.into())
            .collect())
    }

    pub(super) fn revocation_lists(
        &self,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
        Ok(self
            .sections("CRL")?
            .into_iter()
            .map(|(_, der)| der.into())
            .collect())
    }

    /// Returns the certificates as trusted authorities.
    pub(super) fn roots(&self) -> Result<RootCertStore, String> {
        let mut roots = RootCertStore::empty();
        for certificate in self.certificates()? {
            roots
                .add(certificate)
                .map_err(|error| format!("{}: {error}", self.source))?;
        }
        Ok(roots)
    }

    /// Returns the private key of this file with the certificates of `chain`.
    pub(super) fn certified_key(&self, chain: &Pem<'_>) -> Result<CertifiedKey, String> {
        let source = self.source;
        let (_, der) = self
            .sections("PRIVATE KEY")?
            .into_iter()
            .next()
            .unwrap_or_default();
        let key = PrivateKeyDer::try_from(der).map_err(|why| format!("{source}: {why}"))?;
        CertifiedKey::from_der(chain.certificates()?, key, &super::provider()).map_err(|error| match error {
            Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => format!(
                "{source}: the key does not belong to the first certificate of {}; the own certificate must come before those of authorities",
                chain.source
            ),
            Error::InvalidCertificate(error) if let Some(remedy) = super::error::remedy(&error) => format!("{}: the certificate {remedy}", chain.source),
            Error::General(why) if why.contains("parse private key") => format!(
                "{source}: this kind of key is not supported, for example RSA-PSS or RSA with less than 2,048 bits; make the key and its certificate again with -newkey rsa:2048, or with ECDSA or Ed25519"
            ),
            error => format!("{source}: {error}"),
        })
    }
}

/// A private key and its certificates. Both can be in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The private key.
    pub key: PemSource,
    /// The own certificate, followed by those of intermediate authorities.
    pub chain: PemSource,
}
