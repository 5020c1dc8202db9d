//! Reads and writes the objects of a bucket or a folder. Each request has a timeout.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, anyhow, ensure};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::BoxFuture, stream};
use object_store::{
    ClientOptions, Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig, aws::AmazonS3Builder,
    local::LocalFileSystem, path::Path, prefix::PrefixStore,
};
use settings::{BackupConfig, BackupUrl};
use tokio::{task::spawn_blocking, time::timeout};
use uuid::Uuid;

/// How long a request may take, with its retries.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The retries of a request take about two seconds. The next round repeats the rest.
const RETRIES: usize = 5;
/// S3 deletes so many objects with one request.
const DELETED_AT_ONCE: usize = 1_000;
/// No larger object is read.
const OBJECT_BYTES_MAX: u64 = 2 << 30;

/// The place of a backup.
#[derive(Debug)]
pub struct Bucket {
    store: Arc<dyn ObjectStore>,
    pub(crate) url: BackupUrl,
}

fn store_of(url: &BackupUrl, config: &BackupConfig) -> anyhow::Result<Arc<dyn ObjectStore>> {
    let (bucket, prefix) = match url {
        BackupUrl::Folder(folder) => {
            // A new folder could hide that a disk is not mounted.
            ensure!(folder.metadata()?.is_dir(), "it is not a folder");
            return Ok(Arc::new(
                LocalFileSystem::new_with_prefix(folder)?
                    .with_fsync(true)
                    .with_automatic_cleanup(true),
            ));
        }
        BackupUrl::S3 { bucket, prefix } => (bucket, prefix),
    };
    let mut builder = match config.read_keys()? {
        Some([access, secret]) => AmazonS3Builder::new()
            .with_access_key_id(access.expose())
            .with_secret_access_key(secret.expose()),
        None => AmazonS3Builder::from_env(),
    };
    let mut options = ClientOptions::new().with_timeout_disabled();
    if let Some(endpoint) = &config.endpoint {
        builder = builder.with_endpoint(endpoint);
        options = options.with_allow_http(endpoint.starts_with("http:"));
    }
    let retry = RetryConfig {
        max_retries: RETRIES,
        ..RetryConfig::default()
    };
    let builder = builder
        .with_bucket_name(bucket)
        .with_region(&config.region)
        .with_client_options(options)
        .with_retry(retry);
    Ok(Arc::new(PrefixStore::new(
        builder.build()?,
        Path::parse(prefix)?,
    )))
}

/// Returns the text of an error with its root cause. The library repeats the causes between them.
fn flattened(error: Error) -> anyhow::Error {
    let error = anyhow::Error::new(error);
    let (text, root) = (error.to_string(), error.root_cause().to_string());
    let text = if text.contains(&root) {
        text
    } else {
        format!("{text}: {root}")
    };
    anyhow!(text.replace(char::is_control, " "))
}

fn unless_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Bucket {
    /// Reads the keys, and prepares requests.
    pub fn open(url: BackupUrl, config: &BackupConfig) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            let (place, config) = (url.clone(), config.clone());
            let opened = async {
                timeout(
                    REQUEST_TIMEOUT,
                    spawn_blocking(move || store_of(&place, &config)),
                )
                .await??
            };
            let store = opened.await.with_context(|| format!("cannot open {url}"))?;
            Ok(Self { store, url })
        })
    }

    async fn request<T>(
        &self,
        verb: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> anyhow::Result<T> {
        let result = match timeout(REQUEST_TIMEOUT, request).await {
            Ok(result) => result.map_err(flattened),
            Err(_) => Err(anyhow!(
                "no response within {} s",
                REQUEST_TIMEOUT.as_secs()
            )),
        };
        result.with_context(|| format!("cannot {verb} {}", self.url))
    }

    /// Returns an object; `None` if it is missing.
    async fn get(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        let found = self.request("read", async {
            unless_missing(self.store.get(&name.into()).await)
        });
        let Some(found) = found.await? else {
            return Ok(None);
        };
        ensure!(
            found.meta.size <= OBJECT_BYTES_MAX,
            "{name} is too large for an object of a backup"
        );
        self.request("read", found.bytes()).await.map(Some)
    }

    /// Returns an object, or why it is lost. Fails if the whole bucket does.
    pub(crate) async fn read(&self, name: &str) -> anyhow::Result<Result<Bytes, String>> {
        let mut found = self.get(name).await;
        if found.is_err() {
            self.list("").await?;
            found = self.get(name).await;
        }
        let found = found.map_err(|error| format!("{name} is unreadable: {error:#}"));
        Ok(found.and_then(|found| found.ok_or_else(|| format!("{name} is missing"))))
    }

    pub(crate) async fn has(&self, name: &str) -> anyhow::Result<bool> {
        let found = self.request("read", async {
            unless_missing(self.store.head(&name.into()).await)
        });
        Ok(found.await?.is_some())
    }

    /// Writes or replaces an object.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> anyhow::Result<()> {
        self.request("write to", self.store.put(&name.into(), bytes.into()))
            .await
            .map(drop)
    }

    /// Writes an object. Returns false if there is another one with this name.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> anyhow::Result<bool> {
        let create = async {
            match self
                .store
                .put_opts(&name.into(), bytes.clone().into(), PutMode::Create.into())
                .await
            {
                Err(Error::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }
        };
        // The response to an earlier attempt may have been lost.
        Ok(self.request("write to", create).await? || self.get(name).await? == Some(bytes))
    }

    /// Fails if two controllers could overwrite each other's points.
    pub(crate) async fn check_conditional_writes(&self, folder: &str) -> anyhow::Result<()> {
        let name = format!("{folder}/check-{}", Uuid::new_v4());
        self.create(&name, "first".into()).await?;
        let is_overwritten = self.create(&name, "second".into()).await;
        self.request("delete from", self.store.delete(&name.into()))
            .await?;
        ensure!(
            !is_overwritten?,
            "{} ignores conditional writes (If-None-Match), which backups need",
            self.url
        );
        Ok(())
    }

    /// Returns the names of the objects and folders in a folder.
    pub(crate) async fn list(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let found = self
            .request("list", self.store.list_with_delimiter(Some(&folder.into())))
            .await?;
        let paths = found
            .objects
            .iter()
            .map(|object| &object.location)
            .chain(&found.common_prefixes);
        Ok(paths
            .filter_map(Path::filename)
            .map(str::to_owned)
            .collect())
    }

    /// Deletes the objects in a folder.
    pub(crate) async fn delete_all(&self, folder: &str) -> anyhow::Result<()> {
        for names in self.list(folder).await?.chunks(DELETED_AT_ONCE) {
            let paths: Vec<_> = names
                .iter()
                .map(|name| Ok(format!("{folder}/{name}").into()))
                .collect();
            let deleted = self
                .store
                .delete_stream(stream::iter(paths).boxed())
                .map(unless_missing);
            self.request("delete from", deleted.try_collect::<Vec<_>>())
                .await?;
        }
        Ok(())
    }
}
