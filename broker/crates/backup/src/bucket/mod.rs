//! Reads and writes the objects of a bucket or a folder. [`store`] has the client, and [`failure`] tells an outage from a refusal.

mod failure;
mod store;

use std::{
    fmt, fs, io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use object_store::{Error, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, path::Path};
use settings::{BackupConfig, BackupUrl};
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
};
use uuid::Uuid;

use self::{failure::Failure, store::Store};

/// How long an upload, or a step of another request, may take with its retries.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause between two attempts during an outage.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// So many objects are deleted in one step. Without bulk deletes, each takes a request.
const DELETED_AT_ONCE: usize = 500;
/// No larger object is read.
const OBJECT_BYTES_MAX: u64 = 2 << 30;

/// Receives the time for which a request has failed so far, and its last error.
pub type OnOutage = Box<dyn Fn(Duration, &str) + Send + Sync>;

/// The place of a backup.
pub struct Bucket {
    store: Store,
    /// See [`Store::plain`]. It is built at the first refusal.
    plain: OnceLock<Option<Arc<dyn ObjectStore>>>,
    /// Whether the plain client has made the last change.
    prefers_plain: AtomicBool,
    /// How long a request is repeated during an outage.
    wait: Duration,
    on_outage: OnOutage,
    pub(crate) url: BackupUrl,
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bucket({})", self.url)
    }
}

fn unless_missing<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Runs one step of a request.
async fn in_time<T, E: Into<Failure>>(
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    let late = |_| {
        Failure::Outage(format!(
            "no response within {} s",
            REQUEST_TIMEOUT.as_secs()
        ))
    };
    let result = timeout(REQUEST_TIMEOUT, step).await.map_err(late)?;
    result.map_err(Into::into)
}

/// Collects a download or a listing, which may take long as a whole.
async fn collect<T>(mut parts: BoxStream<'_, Result<T, Error>>) -> Result<Vec<T>, Failure> {
    let mut all = Vec::new();
    while let Some(part) = in_time(parts.try_next()).await? {
        all.push(part);
    }
    Ok(all)
}

/// Returns whether a request has failed because the bucket has refused it, and not because of an outage.
pub(crate) fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(Failure::Refusal(_)))
}

impl Bucket {
    /// Reads the keys, and prepares requests.
    pub fn open(url: BackupUrl, config: &BackupConfig) -> BoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            let place = url.clone();
            let config = config.clone();
            let opened = spawn_blocking(move || Store::open(&place, &config));
            let opened = async { timeout(REQUEST_TIMEOUT, opened).await?? };
            let store = opened.await.with_context(|| format!("cannot open {url}"))?;
            Ok(Self::new(store, url))
        })
    }

    #[cfg(test)]
    pub(crate) fn of(store: Arc<dyn ObjectStore>, url: &str) -> Self {
        Self::new(Store::of(store), url.parse().unwrap())
    }

    fn new(store: Store, url: BackupUrl) -> Self {
        Self {
            store,
            plain: OnceLock::new(),
            prefers_plain: AtomicBool::new(false),
            wait: Duration::ZERO,
            on_outage: Box::new(|_, _| {}),
            url,
        }
    }

    /// Lets each request wait so long for the end of an outage.
    #[must_use]
    pub fn waiting(self, wait: Duration, on_outage: OnOutage) -> Self {
        Self {
            wait,
            on_outage,
            ..self
        }
    }

    /// Repeats a request during an outage. The error has a [`Failure`].
    async fn request<'a, T>(
        &self,
        verb: &str,
        attempt: impl Fn() -> BoxFuture<'a, Result<T, Failure>>,
    ) -> anyhow::Result<T> {
        let began = Instant::now();
        loop {
            let failure = match attempt().await {
                Ok(result) => return Ok(result),
                Err(failure) => failure,
            };
            let url = &self.url;
            let waited = began.elapsed();
            let context = match &failure {
                Failure::Outage(why) if waited < self.wait => {
                    (self.on_outage)(waited, why);
                    sleep(RETRY_AFTER).await;
                    continue;
                }
                Failure::Outage(_) => format!("cannot {verb} {url}, which is unavailable"),
                Failure::Refusal(_) => format!("cannot {verb} {url}"),
            };
            return Err(anyhow::Error::new(failure).context(context));
        }
    }

    /// Writes or deletes. If the bucket refuses the client that has worked last, the other one tries.
    async fn change<'a, T>(
        &'a self,
        verb: &str,
        attempt: impl Fn(&'a dyn ObjectStore) -> BoxFuture<'a, Result<T, Error>> + Sync,
    ) -> anyhow::Result<T> {
        let with = async |is_plain: bool| {
            let store = if is_plain {
                self.plain.get_or_init(|| self.store.plain()).as_deref()
            } else {
                Some(&*self.store.usual)
            };
            let store = store.ok_or_else(|| Failure::Refusal("there is one client".into()))?;
            self.request(verb, || in_time(attempt(store)).boxed()).await
        };
        let is_plain = self.prefers_plain.load(Ordering::Relaxed);
        match with(is_plain).await {
            Err(refusal) if is_refusal(&refusal) => match with(!is_plain).await {
                Err(other) if is_refusal(&other) => Err(refusal),
                result => {
                    result.inspect(|_| self.prefers_plain.store(!is_plain, Ordering::Relaxed))
                }
            },
            result => result,
        }
    }

    async fn download(&self, name: &str) -> Result<Option<Bytes>, Failure> {
        let path = name.into();
        let Some(found) = in_time(self.store.usual.get(&path).map(unless_missing)).await? else {
            return Ok(None);
        };
        if found.meta.size > OBJECT_BYTES_MAX {
            let why = format!("{name} is too large for an object of a backup");
            return Err(Failure::Refusal(why));
        }
        Ok(Some(match found.payload {
            GetResultPayload::Stream(parts) => collect(parts).await?.concat().into(),
            GetResultPayload::File(..) => in_time(found.bytes()).await?,
        }))
    }

    /// Returns an object; `None` if it is missing.
    async fn get(&self, name: &str) -> anyhow::Result<Option<Bytes>> {
        self.request("read", || self.download(name).boxed()).await
    }

    /// Returns an object, or why it is lost. Fails during an outage, and if the bucket refuses a listing, too.
    pub(crate) async fn read(&self, name: &str) -> anyhow::Result<Result<Bytes, String>> {
        let mut found = self.get(name).await;
        if found.as_ref().is_err_and(is_refusal) {
            self.folders("").await?;
            found = self.get(name).await;
        }
        match found {
            Ok(found) => Ok(found.ok_or_else(|| format!("{name} is missing"))),
            Err(error) if is_refusal(&error) => Ok(Err(format!("{name} is unreadable: {error:#}"))),
            Err(error) => Err(error),
        }
    }

    /// Returns an object if the bucket gives it at once.
    pub(crate) async fn try_read(&self, name: &str) -> Option<Bytes> {
        self.download(name).await.ok()?
    }

    pub(crate) async fn has(&self, name: &str) -> anyhow::Result<bool> {
        let path = name.into();
        let head = || in_time(self.store.usual.head(&path).map(unless_missing)).boxed();
        Ok(self.request("read", head).await?.is_some())
    }

    /// Writes or replaces an object.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> anyhow::Result<()> {
        let path = name.into();
        let written = self.change("write to", |store| {
            store.put(&path, bytes.clone().into()).boxed()
        });
        written.await.map(drop)
    }

    /// Writes an object. Returns false if there is another one with this name.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> anyhow::Result<bool> {
        let path = name.into();
        let is_created = self.change("write to", |store| {
            let created = store.put_opts(&path, bytes.clone().into(), PutMode::Create.into());
            Box::pin(created.map(|result| match result {
                Err(Error::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }))
        });
        // The response to an earlier attempt may have been lost.
        Ok(is_created.await? || self.get(name).await? == Some(bytes))
    }

    async fn delete(&self, names: Vec<String>) -> anyhow::Result<()> {
        let deleted = self.change("delete from", |store| {
            let paths = stream::iter(names.clone()).map(|name| Ok(name.into()));
            let deleted = store.delete_stream(paths.boxed()).map(unless_missing);
            deleted.try_collect::<Vec<_>>().boxed()
        });
        deleted.await.map(drop)
    }

    /// Writes, reads and deletes an object in a folder. Fails also if two controllers could overwrite each other's points.
    pub(crate) async fn check_writes(&self, folder: &str) -> anyhow::Result<()> {
        let name = format!("{folder}/check-{}", Uuid::new_v4());
        if let Err(error) = self.create(&name, "first".into()).await {
            let is_folder = matches!(self.url, BackupUrl::Folder(_));
            if is_folder && is_refusal(&error) && self.put(&name, "first".into()).await.is_ok() {
                self.delete(vec![name]).await?;
                bail!(
                    "{} has no hard links, which a backup to a folder needs; use a local disk, NFS or s3://: {error:#}",
                    self.url
                );
            }
            return Err(error);
        }
        let is_overwritten = self.create(&name, "second".into()).await;
        self.delete(vec![name]).await?;
        ensure!(
            !is_overwritten?,
            "{} ignores conditional writes (If-None-Match), which backups need",
            self.url
        );
        Ok(())
    }

    /// Returns the names of the folders in a folder.
    pub(crate) async fn folders(&self, folder: &str) -> anyhow::Result<Vec<String>> {
        let path = folder.into();
        let list = || in_time(self.store.usual.list_with_delimiter(Some(&path))).boxed();
        let found = self.request("list", list).await?.common_prefixes;
        let names = found.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns the names of so many objects in a folder without folders.
    pub(crate) async fn objects(&self, folder: &str, most: usize) -> anyhow::Result<Vec<String>> {
        let path = folder.into();
        let list = || collect(self.store.usual.list(Some(&path)).take(most).boxed()).boxed();
        let found = self.request("list", list).await?;
        let names = found.iter().filter_map(|object| object.location.filename());
        Ok(names.map(str::to_owned).collect())
    }

    /// Deletes a folder without folders. Returns false if objects are left at `until`.
    pub(crate) async fn delete_all(&self, folder: &str, until: Instant) -> anyhow::Result<bool> {
        loop {
            let names = self.objects(folder, DELETED_AT_ONCE).await?;
            let is_last = names.len() < DELETED_AT_ONCE;
            let names = names.iter().map(|name| format!("{folder}/{name}"));
            self.delete(names.collect()).await?;
            if is_last {
                return self.remove_folder(folder).await.map(|()| true);
            }
            if Instant::now() >= until {
                return Ok(false);
            }
        }
    }

    /// Removes a folder of a file system, and its parent if that is empty. The library does not list the files of interrupted writes.
    async fn remove_folder(&self, folder: &str) -> anyhow::Result<()> {
        let BackupUrl::Folder(root) = &self.url else {
            return Ok(());
        };
        let attempt = || {
            let path = root.join(folder);
            let removed = spawn_blocking(move || {
                let removed = fs::remove_dir_all(&path);
                // It fails while the parent has another folder.
                let _ = path.parent().map(fs::remove_dir);
                match removed {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    removed => removed,
                }
            });
            in_time(async { removed.await? }).boxed()
        };
        self.request("delete from", attempt).await
    }
}
