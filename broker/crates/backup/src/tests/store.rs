//! A store in memory whose requests can fail.

use std::{fmt, io, sync::Arc};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result, memory::InMemory, path::Path,
};
use parking_lot::Mutex;
use rustix::io::Errno;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Outage,
    /// The request has its effect.
    LostResponse,
    Refusal,
}

/// Gets the verb and the path of each request.
type Rule = Box<dyn FnMut(&str, &str) -> Option<Fault> + Send>;

#[derive(Clone, Default)]
pub(super) struct FaultyStore {
    pub(super) objects: Arc<InMemory>,
    rule: Arc<Mutex<Option<Rule>>>,
}

impl FaultyStore {
    pub(super) fn fail(&self, rule: impl FnMut(&str, &str) -> Option<Fault> + Send + 'static) {
        *self.rule.lock() = Some(Box::new(rule));
    }

    /// Lets `count` requests fail, from the one with this number on. The result says whether one has.
    pub(super) fn fail_from(
        &self,
        first: usize,
        count: usize,
        fault: Fault,
    ) -> impl Fn() -> bool + use<> {
        let requests = Arc::new(Mutex::new(0));
        let seen = Arc::clone(&requests);
        self.fail(move |_, _| {
            let mut requests = requests.lock();
            *requests += 1;
            (*requests > first && *requests - first <= count).then_some(fault)
        });
        move || *seen.lock() > first
    }

    pub(super) fn heal(&self) {
        *self.rule.lock() = None;
    }

    /// Returns the names that contain a text.
    pub(super) async fn names(&self, part: &str) -> Vec<String> {
        let names = self
            .objects
            .list(None)
            .map_ok(|object| object.location.to_string());
        let names: Vec<_> = names.try_collect().await.unwrap();
        names
            .into_iter()
            .filter(|name| name.contains(part))
            .collect()
    }

    pub(super) async fn bytes(&self, name: &str) -> Bytes {
        self.objects
            .get(&name.into())
            .await
            .unwrap()
            .bytes()
            .await
            .unwrap()
    }

    /// Changes one bit of an object. A second call undoes that.
    pub(super) async fn flip(&self, name: &str, at: usize) {
        let mut bytes = self.bytes(name).await.to_vec();
        bytes[at] ^= 1;
        self.objects.put(&name.into(), bytes.into()).await.unwrap();
    }

    async fn request<T>(
        &self,
        verb: &str,
        path: &Path,
        effect: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let fault = self
            .rule
            .lock()
            .as_mut()
            .and_then(|rule| rule(verb, path.as_ref()));
        let errno = match fault {
            None => return effect.await,
            Some(Fault::Outage) => Errno::TIMEDOUT,
            Some(Fault::LostResponse) => {
                let _ = effect.await;
                Errno::TIMEDOUT
            }
            Some(Fault::Refusal) => Errno::ACCESS,
        };
        Err(Error::Generic {
            store: "test",
            source: io::Error::from(errno).into(),
        })
    }
}

impl fmt::Debug for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FaultyStore")
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let verb = if options.mode == PutMode::Create {
            "create"
        } else {
            "put"
        };
        self.request(verb, path, self.objects.put_opts(path, payload, options))
            .await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.request("get", path, self.objects.get_opts(path, options))
            .await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        let delete = move |path: Path| {
            let store = store.clone();
            async move {
                store
                    .request("delete", &path, store.objects.delete(&path))
                    .await
                    .map(|()| path.clone())
            }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (self.clone(), prefix.cloned().unwrap_or_default());
        let listed = async move {
            store
                .request("list", &prefix, async {
                    Ok(store.objects.list(Some(&prefix)))
                })
                .await
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let path = prefix.cloned().unwrap_or_default();
        self.request("list", &path, self.objects.list_with_delimiter(prefix))
            .await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}
