//! Limits the rate of work that reads or writes the disk in the background, in bytes per second.

use std::time::{Duration, Instant};

use common::RateLimit;
use tokio_util::sync::CancellationToken;

/// The interval at which waiting work checks whether the node stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Pauses a thread as long as its limit in bytes per second requires.
#[derive(Debug)]
pub struct Pace(RateLimit);

impl Pace {
    /// Creates a limit that counts from now on.
    pub fn new(bytes_per_second: u64) -> Self {
        Self(RateLimit::new(bytes_per_second, CHECK_INTERVAL, now()))
    }

    /// Counts bytes, and waits if there were too many. Returns false if the node stops.
    pub fn passed(&mut self, bytes: usize, stopped: &CancellationToken) -> bool {
        let mut pause = self.0.take(bytes as u64, now());
        while !pause.is_zero() && !stopped.is_cancelled() {
            nap(pause.min(CHECK_INTERVAL));
            pause = self.0.take(0, now());
        }
        !stopped.is_cancelled()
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
