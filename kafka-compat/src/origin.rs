//! The client that a request comes from.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use security::Session;
use tokio::time::{Instant, sleep_until};

/// The client of a connection. All its requests share this.
#[derive(Debug)]
pub struct Origin {
    /// The identity of the client.
    pub session: Session,
    created: Instant,
    /// Until when no request is read, in milliseconds after `created`; 0 if the connection is not muted.
    muted_until_ms: AtomicU64,
}

impl Origin {
    /// Returns a client that is not muted.
    pub fn new(session: Session) -> Self {
        Self {
            session,
            created: Instant::now(),
            muted_until_ms: AtomicU64::new(0),
        }
    }

    /// Stops reading requests for a while, because the client has exceeded a quota (KIP-219). Responses are still sent.
    pub fn mute(&self, time: Duration) {
        let until = (self.created.elapsed() + time).as_millis();
        self.muted_until_ms
            .fetch_max(u64::try_from(until).unwrap_or(u64::MAX), Relaxed);
    }

    pub(crate) fn is_muted(&self) -> bool {
        self.muted_until_ms.load(Relaxed) != 0
    }

    /// Waits until the connection is not muted, but not longer than `time_max`: the client may have gone away.
    pub(crate) async fn wait_while_muted(&self, time_max: Duration) {
        let until = Duration::from_millis(self.muted_until_ms.swap(0, Relaxed));
        sleep_until(self.created + until.min(self.created.elapsed().saturating_add(time_max)))
            .await;
    }
}
