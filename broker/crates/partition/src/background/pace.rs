//! Limits the rate of work that reads or writes the disk in the background, in bytes per second.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

/// The interval at which waiting work checks whether the node stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A limit in bytes per second.
#[derive(Debug)]
pub struct Pace {
    bytes_per_second: f64,
    since: Instant,
    bytes: f64,
}

impl Pace {
    /// Creates a limit that counts from now on.
    pub fn new(bytes_per_second: f64) -> Self {
        Self {
            bytes_per_second: bytes_per_second.max(1.0),
            since: now(),
            bytes: 0.0,
        }
    }

    /// Counts bytes, and waits if there were too many. Returns false if the node stops.
    pub fn passed(&mut self, bytes: usize, stopped: &CancellationToken) -> bool {
        #[expect(clippy::cast_precision_loss, reason = "a rate")]
        let bytes = bytes as f64;
        self.bytes += bytes;
        let due = Duration::try_from_secs_f64(self.bytes / self.bytes_per_second);
        let due = due.unwrap_or(Duration::MAX);
        while !stopped.is_cancelled() {
            let ahead = due.saturating_sub(self.since.elapsed());
            if ahead.is_zero() {
                if due + CHECK_INTERVAL < self.since.elapsed() {
                    // Time that was not used does not allow a burst later.
                    (self.since, self.bytes) = (now(), 0.0);
                }
                return true;
            }
            nap(ahead.min(CHECK_INTERVAL));
        }
        false
    }
}

/// Sleeps. Only for threads that do blocking work.
#[expect(
    clippy::disallowed_methods,
    reason = "a thread for blocking work, which has nothing else to do"
)]
pub fn nap(long: Duration) {
    std::thread::sleep(long);
}

/// Returns the current time, for measuring durations in threads that do blocking work.
#[expect(
    clippy::disallowed_methods,
    reason = "a thread outside tokio; only measures spans"
)]
pub fn now() -> Instant {
    Instant::now()
}
