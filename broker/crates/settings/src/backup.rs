//! The settings of backups.

use std::{fmt, path::PathBuf, str::FromStr, time::Duration};

use anyhow::ensure;
use security::secret::Secret;

use crate::{ConfigError, Layer, Loaded, RESTORE_PENDING, cluster::read_secret};

const URL: &str = "backup.url";
const KEYS: [&str; 2] = ["backup.s3.access.key", "backup.s3.secret.key"];

/// The place of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupUrl {
    /// A folder.
    Folder(PathBuf),
    /// A part of a bucket.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// The start of all names in it.
        prefix: String,
    },
}

impl FromStr for BackupUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected s3://BUCKET/PREFIX or file:///FOLDER";
        let text = text.trim();
        let folder = text.strip_prefix("file://").unwrap_or(text);
        if folder.starts_with('/') {
            return Ok(Self::Folder(folder.into()));
        }
        let rest = text.strip_prefix("s3://").ok_or(EXPECTED)?;
        if rest.contains(['@', '?']) {
            return Err(
                "the URL must not have credentials or options; use the settings backup.s3.*",
            );
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() || !bucket.chars().all(common::is_name_char) {
            return Err(EXPECTED);
        }
        Ok(Self::S3 {
            bucket: bucket.into(),
            prefix: prefix.trim_matches('/').into(),
        })
    }
}

impl fmt::Display for BackupUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Folder(folder) => write!(f, "file://{}", folder.display()),
            Self::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{prefix}"),
        }
    }
}

/// `backup.*`
#[derive(Clone, Debug)]
pub struct BackupConfig {
    /// `backup.url`
    pub url: Option<BackupUrl>,
    /// `backup.interval.ms`
    pub interval: Duration,
    /// `backup.full.interval.ms`
    pub full_interval_ms: i64,
    /// `backup.retention.ms`
    pub retention_ms: i64,
    /// `backup.max.bytes.per.second`
    pub bytes_per_second: u64,
    /// `backup.s3.endpoint`
    pub endpoint: Option<String>,
    /// `backup.s3.region`; `None` if it is not set.
    pub region: Option<String>,
    /// [`RESTORE_PENDING`]
    pub restore_pending: bool,
    /// The access key and the secret key; `None` if the environment has the credentials.
    keys: Option<[Secret; 2]>,
}

impl BackupConfig {
    pub(super) fn read(l: &Loaded) -> Result<Self, ConfigError> {
        let url = l.given(URL).map(str::parse).transpose();
        let url = url.map_err(|why| l.invalid_hidden(URL, why))?;
        let has_keys = l.text("backup.s3.credentials").trim() == "keys";
        let data = std::path::absolute(l.folder("log.dirs")?);
        match &url {
            Some(BackupUrl::Folder(folder)) if data.is_ok_and(|data| folder.starts_with(data)) => {
                return Err(l.invalid(URL, "must be outside of log.dirs"));
            }
            Some(BackupUrl::S3 { .. })
                if has_keys && KEYS.iter().any(|key| l.given(key).is_none()) =>
            {
                return Err(l.invalid(URL, &no_keys()));
            }
            _ => {}
        }
        let endpoint = l.given("backup.s3.endpoint");
        if !endpoint.is_none_or(is_endpoint) {
            return Err(l.invalid_hidden(
                "backup.s3.endpoint",
                "expected https://HOST:PORT or http://HOST:PORT",
            ));
        }
        let region = l
            .given("backup.s3.region")
            .filter(|region| region.chars().all(common::is_name_char))
            .ok_or_else(|| l.invalid("backup.s3.region", "expected a name such as eu-central-1"))?;
        let has_region = l.get("backup.s3.region").1 != Layer::Default;
        Ok(Self {
            url,
            interval: l.millis("backup.interval.ms")?,
            full_interval_ms: l.number("backup.full.interval.ms")?,
            retention_ms: l.number("backup.retention.ms")?,
            bytes_per_second: l.number("backup.max.bytes.per.second")?,
            endpoint: endpoint.map(str::to_owned),
            region: has_region.then(|| region.to_owned()),
            restore_pending: l.flag(RESTORE_PENDING)?,
            keys: has_keys.then(|| KEYS.map(|key| Secret::new(l.text(key)))),
        })
    }

    /// Returns the access key and the secret key; `None` if the environment has the credentials. Blocks on the disk.
    pub fn read_keys(&self) -> anyhow::Result<Option<[Secret; 2]>> {
        let Some([access, secret]) = &self.keys else {
            return Ok(None);
        };
        let read = |name: &str, given| {
            let key = read_secret(name, given)?;
            ensure!(!key.expose().is_empty(), no_keys());
            ensure!(
                !key.expose().contains(char::is_control),
                "{name}: expected one line with only the key"
            );
            Ok(key)
        };
        Ok(Some([read(KEYS[0], access)?, read(KEYS[1], secret)?]))
    }
}

fn no_keys() -> String {
    format!(
        "a bucket needs {}, or backup.s3.credentials=environment",
        KEYS.join(" and ")
    )
}

fn is_endpoint(text: &str) -> bool {
    let rest = text
        .strip_prefix("https://")
        .or(text.strip_prefix("http://"));
    rest.is_some_and(|rest| {
        !rest.is_empty()
            && rest
                .chars()
                .all(|c| common::is_name_char(c) || ":/[]".contains(c))
    })
}
