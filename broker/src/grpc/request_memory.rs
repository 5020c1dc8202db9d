//! Limits the memory of the requests that clients send at the same time. Each connection has a little of its own. After a login, it can also use
//! the memory that all connections share.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::{Status, codegen::http};

use super::errors::exhausted;
use crate::auth::{Connection, connection::OpenCall};

/// The bytes of requests that a connection always may have, as on Kafka's port before a login.
const CONNECTION_BYTES: usize = 512 << 10;

/// The memory for the requests of a connection. Each request has it in its extensions.
#[derive(Clone, Debug)]
pub(super) struct RequestMemory {
    connection: Connection,
    own: Arc<Semaphore>,
    shared: Arc<Semaphore>,
}

impl RequestMemory {
    pub(super) fn new(connection: Connection, shared: &Arc<Semaphore>) -> Self {
        Self {
            connection,
            own: Arc::new(Semaphore::new(CONNECTION_BYTES)),
            shared: Arc::clone(shared),
        }
    }

    /// Counts a new call and its headers, until the result is dropped.
    pub(super) fn admit<B>(
        &self,
        request: &mut http::Request<B>,
    ) -> Result<(OpenCall, OwnedSemaphorePermit), Status> {
        let headers = request.headers().iter();
        let headers: usize = headers
            .map(|(name, value)| name.as_str().len() + value.len())
            .sum();
        let target = request
            .uri()
            .path_and_query()
            .map_or(0, |target| target.as_str().len());
        let reserved = self.reserve(headers + target)?;
        request.extensions_mut().insert(self.clone());
        Ok((self.connection.begin_call(), reserved))
    }

    /// Reserves memory, or fails at once.
    pub(super) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Status> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let take = |memory: &Arc<Semaphore>| Arc::clone(memory).try_acquire_many_owned(bytes).ok();
        let shared = || {
            self.connection
                .slot()
                .has_login()
                .then(|| take(&self.shared))?
        };
        take(&self.own).or_else(shared).ok_or_else(|| {
            let why = format!(
                "the open requests of this connection exceed {CONNECTION_BYTES} bytes, and the node has no memory left for larger ones; send fewer at the same time"
            );
            exhausted("TOO_MANY_REQUESTS", why)
        })
    }
}
