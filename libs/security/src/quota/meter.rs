//! Measures how much a client uses, and computes how long it must wait. Source: Apache Kafka, `Rate`, `TokenBucket`, `QuotaUtils`.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// The longest delay. Kafka's protocol has 32 bits for its milliseconds.
const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The settings `quota.window.num` and `quota.window.size.seconds`.
#[derive(Clone, Copy, Debug)]
pub struct Windows {
    /// The number of windows.
    pub count: u32,
    /// The length of a window.
    pub length: Duration,
}

impl Windows {
    /// Returns the length of all windows.
    pub fn span(self) -> Duration {
        self.length.saturating_mul(self.count)
    }

    /// Returns the shortest time that a rate is averaged over.
    pub fn span_min(self) -> Duration {
        self.length
            .saturating_mul(self.count.saturating_sub(1).max(1))
    }
}

fn delay_of(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).map_or(DELAY_MAX, |delay| delay.min(DELAY_MAX))
}

/// The amounts of the last windows.
#[derive(Debug, Default)]
pub struct Rate(VecDeque<(Instant, f64)>);

impl Rate {
    /// Counts an amount.
    pub fn record(&mut self, amount: f64, now: Instant, windows: Windows) {
        match self.0.back_mut() {
            Some((began, sum)) if now.duration_since(*began) < windows.length => *sum += amount,
            _ => self.0.push_back((now, amount)),
        }
    }

    /// Returns how long the client must wait until its rate is `quota` per second.
    pub fn delay(&mut self, quota: f64, now: Instant, windows: Windows) -> Duration {
        self.forget(now, windows);
        let sum: f64 = self.0.iter().map(|(_, amount)| amount).sum();
        let elapsed = self
            .0
            .front()
            .map_or(Duration::ZERO, |(began, _)| now.duration_since(*began));
        delay_of(sum / quota - elapsed.max(windows.span_min()).as_secs_f64())
    }

    /// Removes old windows. Returns whether none is left.
    pub fn forget(&mut self, now: Instant, windows: Windows) -> bool {
        while self
            .0
            .pop_front_if(|(began, _)| now.duration_since(*began) >= windows.span())
            .is_some()
        {}
        self.0.is_empty()
    }
}

/// A budget that refills at the rate of the quota. One request can overdraw it.
#[derive(Debug)]
pub struct TokenBucket {
    used: f64,
    at: Instant,
}

impl TokenBucket {
    /// Returns a full bucket.
    pub fn new(now: Instant) -> Self {
        Self { used: 0.0, at: now }
    }

    /// Takes tokens.
    pub fn take(&mut self, amount: f64) {
        self.used += amount;
    }

    /// Returns how long it takes until the bucket is not overdrawn.
    pub fn delay(&mut self, quota: f64, now: Instant, windows: Windows) -> Duration {
        self.used = (self.used - now.duration_since(self.at).as_secs_f64() * quota).max(0.0);
        self.at = now;
        delay_of(self.used / quota - windows.span().as_secs_f64())
    }

    /// Returns whether all tokens are back.
    pub fn is_full(&self, quota: f64, now: Instant) -> bool {
        self.used <= now.duration_since(self.at).as_secs_f64() * quota
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: Windows = Windows {
        count: 11,
        length: Duration::from_secs(1),
    };

    #[test]
    fn a_client_that_waits_its_delays_gets_its_quota() {
        let (began, mut rate) = (Instant::now(), Rate::default());
        let (mut now, mut sent) = (began, 0.0);
        while now.duration_since(began) < Duration::from_mins(10) {
            rate.record(50.0, now, WINDOWS);
            sent += 50.0;
            now += rate
                .delay(1_000.0, now, WINDOWS)
                .max(Duration::from_millis(25));
        }
        let per_second = sent / now.duration_since(began).as_secs_f64();
        assert!((950.0..1_050.0).contains(&per_second), "{per_second}");
    }

    #[test]
    fn a_bucket_allows_a_burst_and_then_the_rate() {
        let now = Instant::now();
        let mut bucket = TokenBucket::new(now);
        bucket.take(22.0);
        assert_eq!(bucket.delay(2.0, now, WINDOWS), Duration::ZERO);
        bucket.take(10.0);
        assert_eq!(bucket.delay(2.0, now, WINDOWS), Duration::from_secs(5));
        assert_eq!(
            bucket.delay(2.0, now + Duration::from_secs(5), WINDOWS),
            Duration::ZERO
        );
        assert!(bucket.is_full(2.0, now + Duration::from_secs(16)));
    }
}
