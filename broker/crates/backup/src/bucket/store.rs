//! Builds the client of a bucket or a folder from the settings.

use std::sync::Arc;

use anyhow::ensure;
use object_store::{
    ClientConfigKey, ObjectStore, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    local::LocalFileSystem,
    path::Path,
    prefix::PrefixStore,
};
use settings::{BackupConfig, BackupUrl};

/// The retries of a request take about two seconds. A node repeats the rest in its next round, and a command waits.
const RETRIES: usize = 5;
/// The library's timeout covers a whole download. [`super::Bucket`] limits the time without progress instead.
const LIBRARY_TIMEOUT: &str = "1day";

/// The client of a bucket or a folder.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) usual: Arc<dyn ObjectStore>,
    /// The settings of an S3 client without extensions, and its prefix.
    plain: Option<(AmazonS3Builder, Path)>,
}

fn build(builder: AmazonS3Builder, prefix: Path) -> object_store::Result<Arc<dyn ObjectStore>> {
    Ok(Arc::new(PrefixStore::new(builder.build()?, prefix)))
}

/// Returns the settings of an S3 client. Those of the node win over the variables `AWS_*`.
fn s3_settings(bucket: &str, config: &BackupConfig) -> anyhow::Result<AmazonS3Builder> {
    let mut builder = match config.read_keys()? {
        Some([access, secret]) => AmazonS3Builder::new()
            .with_access_key_id(access.expose())
            .with_secret_access_key(secret.expose()),
        None => AmazonS3Builder::from_env(),
    };
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, endpoint);
        if endpoint.starts_with("http:") {
            builder = builder.with_allow_http(true);
        }
    }
    if let Some(region) = &config.region {
        builder = builder.with_region(region);
    }
    let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
    let retry = RetryConfig {
        max_retries: RETRIES,
        ..RetryConfig::default()
    };
    Ok(builder
        .with_bucket_name(bucket)
        .with_config(timeout, LIBRARY_TIMEOUT)
        .with_retry(retry))
}

impl Store {
    /// Reads the keys. Blocks on the disk.
    pub(super) fn open(url: &BackupUrl, config: &BackupConfig) -> anyhow::Result<Self> {
        match url {
            BackupUrl::Folder(folder) => {
                // A new folder could hide that a disk is not mounted.
                ensure!(folder.metadata()?.is_dir(), "it is not a folder");
                let store = LocalFileSystem::new_with_prefix(folder)?;
                let store = store.with_fsync(true).with_automatic_cleanup(true);
                Ok(Self::of(Arc::new(store)))
            }
            BackupUrl::S3 { bucket, prefix } => {
                let builder = s3_settings(bucket, config)?;
                let prefix = Path::parse(prefix)?;
                // A bucket with Object Lock refuses writes without a checksum.
                let usual = builder.clone().with_checksum_algorithm(Checksum::SHA256);
                Ok(Self {
                    usual: build(usual, prefix.clone())?,
                    plain: Some((builder.with_disable_bulk_delete(true), prefix)),
                })
            }
        }
    }

    pub(super) fn of(usual: Arc<dyn ObjectStore>) -> Self {
        Self { usual, plain: None }
    }

    /// Returns a client for S3 servers that lack checksums or bulk deletes; `None` for a folder.
    pub(super) fn plain(&self) -> Option<Arc<dyn ObjectStore>> {
        let (builder, prefix) = self.plain.clone()?;
        // The usual client was built from the same settings.
        build(builder, prefix).ok()
    }
}
