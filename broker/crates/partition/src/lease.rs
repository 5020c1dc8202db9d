//! The time until which this node may answer as the leader of its partitions.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::time::Instant;

/// The end of a lease that does not run out.
const UNLIMITED: u64 = u64::MAX;

/// A node of a cluster renews its lease with each answer to a heartbeat. It runs out by the clock alone, so that a process which was paused does not
/// answer before it has learned whether other nodes lead. The lease of a single node is unlimited.
#[derive(Debug)]
pub struct Lease {
    created: Instant,
    /// The end, in milliseconds after `created`.
    until_ms: AtomicU64,
}

impl Default for Lease {
    fn default() -> Self {
        Self {
            created: Instant::now(),
            until_ms: AtomicU64::new(UNLIMITED),
        }
    }
}

impl Lease {
    /// Returns whether the node may answer as a leader and as a coordinator.
    pub fn is_valid(&self) -> bool {
        let until_ms = self.until_ms.load(Relaxed);
        until_ms == UNLIMITED || self.millis(Instant::now()) < until_ms
    }

    /// Sets the end of the lease; `None` for no end.
    pub fn set_end(&self, until: Option<Instant>) {
        let until_ms = until.map_or(UNLIMITED, |until| self.millis(until));
        self.until_ms.store(until_ms, Relaxed);
    }

    fn millis(&self, at: Instant) -> u64 {
        let millis = at.duration_since(self.created).as_millis();
        u64::try_from(millis).unwrap_or(UNLIMITED)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_runs_out_unless_it_is_renewed() {
        let (lease, second) = (Lease::default(), Duration::from_secs(1));
        assert!(lease.is_valid());
        lease.set_end(Some(Instant::now() + second));
        assert!(lease.is_valid());
        tokio::time::advance(second).await;
        assert!(!lease.is_valid());
        lease.set_end(None);
        assert!(lease.is_valid());
    }
}
