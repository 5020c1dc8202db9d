//! The client that a request comes from.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use security::Session;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// The end of a login without a limit.
const NEVER: u64 = u64::MAX;
/// A request that had to wait in the node is still handled for so long after the end of its login.
pub(crate) const EXPIRY_GRACE: Duration = Duration::from_secs(30);

/// The client of a connection. All its requests share this.
#[derive(Debug)]
pub struct Origin {
    /// The identity of the client.
    pub session: Session,
    /// Cancelled when the connection reads no more requests.
    pub closed: CancellationToken,
    /// Cancelled if the client closes the connection while a Produce waits, or sends so much that nobody would notice that. Its later requests are
    /// still handled, unless that one closes the connection.
    pub hung_up: CancellationToken,
    created: Instant,
    /// Until when no request is read, in milliseconds after `created`; 0 if the connection is not muted.
    muted_until_ms: AtomicU64,
    /// When the login ends unless it is renewed, in milliseconds after `created`.
    expires_ms: AtomicU64,
}

impl Origin {
    /// Returns a client that is not muted.
    pub fn new(session: Session) -> Self {
        Self {
            session,
            closed: CancellationToken::new(),
            hung_up: CancellationToken::new(),
            created: Instant::now(),
            muted_until_ms: AtomicU64::new(0),
            expires_ms: AtomicU64::new(NEVER),
        }
    }

    /// Stops reading requests for a while, because the client has exceeded a quota (KIP-219). Responses are still sent.
    pub fn mute(&self, time: Duration) {
        self.muted_until_ms.fetch_max(self.ms_after(time), Relaxed);
    }

    /// Returns the moment that is `time` ahead, in milliseconds after `created`.
    fn ms_after(&self, time: Duration) -> u64 {
        u64::try_from(self.created.elapsed().saturating_add(time).as_millis()).unwrap_or(NEVER)
    }

    /// Sets for how long the login is valid; `None` for no limit.
    pub(crate) fn set_lifetime(&self, lifetime: Option<Duration>) {
        self.expires_ms
            .store(lifetime.map_or(NEVER, |time| self.ms_after(time)), Relaxed);
    }

    /// Returns when the login ends unless it is renewed; `None` if it has no limit.
    pub fn expires(&self) -> Option<Instant> {
        let ms = Some(self.expires_ms.load(Relaxed)).filter(|ms| *ms != NEVER)?;
        self.created.checked_add(Duration::from_millis(ms))
    }

    /// Returns whether the login has ended more than `grace` ago.
    pub(crate) fn has_expired(&self, grace: Duration) -> bool {
        self.expires()
            .is_some_and(|end| end + grace <= Instant::now())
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
