//! Limits the rate of bytes or records. The work is done first and counted afterwards, so that a large piece needs no large burst.

use std::time::{Duration, Instant};

/// A limit per second. The caller passes the time in, and pauses as long as the limit says.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    per_second: u64,
    /// Unused time is kept for this long.
    credit_max: Duration,
    /// When the amount so far is within the limit.
    free_at: Instant,
}

impl RateLimit {
    /// Returns a limit that counts from `now` on. Unused time up to `credit_max` allows more work later.
    pub fn new(per_second: u64, credit_max: Duration, now: Instant) -> Self {
        Self {
            per_second: per_second.max(1),
            credit_max,
            free_at: now,
        }
    }

    /// Returns the limit.
    pub fn per_second(&self) -> u64 {
        self.per_second
    }

    /// Returns the time that was not used, and is still kept.
    pub fn credit(&self, now: Instant) -> Duration {
        let unused = now.saturating_duration_since(self.free_at);
        unused.min(self.credit_max)
    }

    /// Counts an amount. Returns the time until it is within the limit.
    pub fn take(&mut self, amount: u64, now: Instant) -> Duration {
        let oldest = now.checked_sub(self.credit_max).unwrap_or(self.free_at);
        let nanos = u128::from(amount) * 1_000_000_000 / u128::from(self.per_second);
        let needed = Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX));
        self.free_at = self.free_at.max(oldest) + needed;
        self.free_at.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn amounts_add_up_and_idle_time_is_kept_only_up_to_the_credit() {
        let now = tokio::time::Instant::now().into_std();
        let mut limit = RateLimit::new(1_000, 200 * MS, now);
        assert_eq!(limit.take(500, now), 500 * MS);
        assert_eq!(limit.take(500, now + 100 * MS), 900 * MS);
        assert_eq!(limit.credit(now + 1_050 * MS), 50 * MS);
        assert_eq!(limit.take(1_000, now + 60_000 * MS), 800 * MS);
    }
}
