//! Gives groups access to the metadata.

use std::sync::Arc;

use metadata::{Image, Metadata};

/// Returns the present metadata. Clones share the source.
#[derive(Clone)]
pub struct Images(Arc<dyn Fn() -> Arc<Image> + Send + Sync>);

impl std::fmt::Debug for Images {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Images")
    }
}

impl Images {
    /// Returns the metadata of the cluster.
    pub fn of(metadata: Metadata) -> Self {
        Self::new(move || metadata.image())
    }

    /// Returns the metadata that `now` returns, for tests.
    pub fn new(now: impl Fn() -> Arc<Image> + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    /// Returns the present metadata.
    pub fn now(&self) -> Arc<Image> {
        (self.0)()
    }
}
