//! Decides which of the bytes that were just written a fetch verifies. It always verifies older ones.
//!
//! Records go from the page cache to the socket without a copy. For consumers at the end of a log, verifying all of them would cost more than
//! sending them, so only as many bytes are verified as the scrub reads.

use std::time::Duration;

use common::RateLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Unused bytes are kept for this long.
const CREDIT_MAX: Duration = Duration::from_secs(1);

/// The bytes that the fetches of all consumers may still verify.
#[derive(Debug)]
pub struct VerifiedBytes(Option<Mutex<RateLimit>>);

impl VerifiedBytes {
    /// Returns a limit; with 0, nothing is verified.
    pub fn new(per_second: u64) -> Self {
        let limit = RateLimit::new(per_second, CREDIT_MAX, Instant::now().into_std());
        Self((per_second > 0).then(|| Mutex::new(limit)))
    }

    /// Returns whether these bytes are to be verified, and counts them then.
    pub(super) fn take(&self, bytes: usize) -> bool {
        let Some(mut limit) = self.0.as_ref().and_then(Mutex::try_lock) else {
            return false;
        };
        let now = Instant::now().into_std();
        let has_credit = !limit.credit(now).is_zero();
        if has_credit {
            limit.take(bytes as u64, now);
        }
        has_credit
    }
}
