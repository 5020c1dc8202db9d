//! The recent rates of a partition. They need no task: each count and each reading first moves the window of time forward.

use std::{iter::Sum, time::Duration};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Rates are averages over one to two of these periods.
const PERIOD: Duration = Duration::from_secs(5);

/// Amounts per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    /// Records that producers sent, held ones included.
    pub produced_records: f64,
    /// The size of these records.
    pub produced_bytes: f64,
    /// The size of the records that consumers fetched.
    pub consumed_bytes: f64,
    /// Held records that were delivered.
    pub delivered_records: f64,
}

impl Sum for Rates {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            produced_records: a.produced_records + b.produced_records,
            produced_bytes: a.produced_bytes + b.produced_bytes,
            consumed_bytes: a.consumed_bytes + b.consumed_bytes,
            delivered_records: a.delivered_records + b.delivered_records,
        })
    }
}

/// The amounts of one period.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Amounts {
    pub(super) produced_records: u64,
    pub(super) produced_bytes: u64,
    pub(super) consumed_bytes: u64,
    pub(super) delivered_records: u64,
}

/// The amounts of the current period and of the one before it.
#[derive(Debug)]
pub(super) struct RateMeter {
    begun: Instant,
    current: Amounts,
    previous: Amounts,
}

impl RateMeter {
    pub(super) fn new() -> Self {
        Self {
            begun: Instant::now(),
            current: Amounts::default(),
            previous: Amounts::default(),
        }
    }

    /// Returns the amounts of the current period.
    pub(super) fn current(&mut self) -> &mut Amounts {
        let age = self.begun.elapsed();
        if age >= 2 * PERIOD {
            *self = Self::new();
        } else if age >= PERIOD {
            self.begun += PERIOD;
            self.previous = std::mem::take(&mut self.current);
        }
        &mut self.current
    }

    pub(super) fn rates(&mut self) -> Rates {
        let (current, previous) = (*self.current(), self.previous);
        let seconds = (PERIOD + self.begun.elapsed()).as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "a rate needs few digits")]
        let rate = |of: fn(Amounts) -> u64| (of(previous) + of(current)) as f64 / seconds;
        Rates {
            produced_records: rate(|amounts| amounts.produced_records),
            produced_bytes: rate(|amounts| amounts.produced_bytes),
            consumed_bytes: rate(|amounts| amounts.consumed_bytes),
            delivered_records: rate(|amounts| amounts.delivered_records),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_rate_follows_the_load_and_falls_to_zero() {
        let mut meter = RateMeter::new();
        for _ in 0..13 {
            meter.current().produced_records += 100;
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!((meter.rates().produced_records - 100.0).abs() < 0.01);
        tokio::time::advance(2 * PERIOD).await;
        assert_eq!(meter.rates(), Rates::default());
    }
}
