//! Limits the rate at which replicas copy that are not in sync.
//!
//! The leader and the follower each count the bytes of a response against their limits, and the follower pauses for the longer of the two times. So
//! no call waits for a limit, and a replica that has reached the high watermark can ignore the pause and join the ISR. The first
//! response is counted before it is sent: otherwise many new replicas would each get a batch at once.

use std::time::Duration;

use common::{RateLimit, units::PartitionKey};
use metadata::Image;
use parking_lot::Mutex;
use settings::{
    LiveConfig,
    throttles::{self, CopyRates, FOLLOWER_REPLICAS, LEADER_REPLICAS},
};
use tokio::time::Instant;

/// A throttled response has as many bytes as the rate allows in this time, so that traffic stays even with many partitions.
const RESPONSE_TIME: Duration = Duration::from_millis(10);
/// Smaller responses would cost more than they carry.
const RESPONSE_BYTES_MIN: usize = 16 << 10;
/// Unused time is kept for this long. It makes up for round trips and syncs.
const CREDIT_MAX: Duration = Duration::from_millis(500);

/// The part of a node in a copy.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Leader,
    Follower,
}

/// The limits of a partition in bytes per second: that of all copies, and that of the replicas that topics list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rates([Option<u64>; 2]);

impl Rates {
    pub(super) fn lowest(self) -> Option<u64> {
        self.0.into_iter().flatten().min()
    }
}

/// The responses that were counted against one limit.
#[derive(Clone, Copy, Debug)]
struct Counted {
    limit: RateLimit,
    /// The size of the largest recent response. A batch is sent whole, so replicas with small ones need larger responses to get their share.
    largest: usize,
}

/// Counts `bytes` against a limit. Returns the time until they are within it. Another rate begins without the bytes of the last one.
fn take(counted: &mut Option<Counted>, rate: u64, bytes: usize, now: Instant) -> Duration {
    let now = now.into_std();
    let known = counted.map(|counted| counted.limit);
    let known = known.filter(|limit| limit.per_second() == rate.max(1));
    let mut limit = known.unwrap_or_else(|| RateLimit::new(rate, CREDIT_MAX, now));
    let pause = limit.take(bytes as u64, now);
    let earlier = counted.map_or(0, |counted| counted.largest);
    let largest = bytes.max(earlier - bytes.min(earlier) / 4);
    *counted = Some(Counted { limit, largest });
    pause
}

/// Returns the size of the next response. It grows with the unused time, so that a long round trip does not lower the rate.
fn response_bytes(counted: Option<Counted>, rate: u64, now: Instant) -> usize {
    let credit = counted.map_or(Duration::ZERO, |c| c.limit.credit(now.into_std()));
    let bytes = u128::from(rate) * credit.max(RESPONSE_TIME).as_millis() / 1_000;
    usize::try_from(bytes)
        .unwrap_or(usize::MAX)
        .max(counted.map_or(0, |counted| counted.largest / 2))
        .max(RESPONSE_BYTES_MIN)
}

/// The limits of one side of this node, which all its partitions share.
#[derive(Debug)]
pub(super) struct Throttle {
    side: Side,
    config: LiveConfig,
    all_counted: Mutex<[Option<Counted>; 2]>,
}

impl Throttle {
    pub(super) fn new(side: Side, config: LiveConfig) -> Self {
        Self {
            side,
            config,
            all_counted: Mutex::default(),
        }
    }

    /// Returns the limits of a partition.
    pub(super) fn rates(&self, image: &Image, key: PartitionKey) -> Rates {
        let config = self.config.get();
        if config.copy_rates == CopyRates::default() {
            return Rates::default();
        }
        let (rate, setting) = match self.side {
            Side::Leader => (config.copy_rates.leader, LEADER_REPLICAS),
            Side::Follower => (config.copy_rates.follower, FOLLOWER_REPLICAS),
        };
        let is_listed = |_: &u64| {
            let list = image
                .topic_by_id(key.topic)
                .and_then(|topic| topic.configs.get(setting));
            list.is_some_and(|list| throttles::lists(list, key.index, config.node_id))
        };
        Rates([config.copy_rates.all, rate.filter(is_listed)])
    }

    /// Returns the most bytes of a response, if there is a limit.
    pub(super) fn response_bytes(&self, rates: Rates) -> Option<usize> {
        rates.lowest()?;
        let (all_counted, now) = (*self.all_counted.lock(), Instant::now());
        let sizes = all_counted.into_iter().zip(rates.0);
        sizes
            .filter_map(|(counted, rate)| Some(response_bytes(counted, rate?, now)))
            .min()
    }

    /// Counts the bytes of a response. Returns how long the follower must pause.
    pub(super) fn take(&self, rates: Rates, bytes: usize) -> Duration {
        if rates.0 == [None; 2] {
            return Duration::ZERO;
        }
        let (mut all_counted, now) = (self.all_counted.lock(), Instant::now());
        let pauses = all_counted.iter_mut().zip(rates.0);
        let pauses = pauses.filter_map(|(counted, rate)| Some(take(counted, rate?, bytes, now)));
        pauses.max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn round_trips_do_not_lower_the_rate() {
        for round_trip_ms in [0, 4, 60, 200] {
            let (began, mut counted, mut copied) = (Instant::now(), None, 0);
            let mut now = began;
            while now - began < 60_000 * MS {
                let bytes = response_bytes(counted, 2_000_000, now);
                now += round_trip_ms * MS;
                now += take(&mut counted, 2_000_000, bytes, now);
                copied += bytes;
            }
            assert!(
                (118_000_000..122_000_000).contains(&copied),
                "{round_trip_ms} ms: {copied}"
            );
        }
    }

    #[test]
    fn responses_are_large_only_beside_large_batches() {
        let (now, mut counted) = (Instant::now(), None);
        take(&mut counted, 1_000_000, 900_000, now);
        let mut next = || {
            let bytes = response_bytes(counted, 1_000_000, now);
            take(&mut counted, 1_000_000, bytes, now);
            bytes
        };
        assert_eq!(next(), 450_000);
        assert_eq!(
            std::iter::repeat_with(next).nth(50),
            Some(RESPONSE_BYTES_MIN)
        );
    }

    #[test]
    fn partitions_share_a_limit_until_it_changes_and_idle_time_is_not_saved_up() {
        let (now, mut counted) = (Instant::now(), None);
        let mut pause = |rate, after_ms: u32| take(&mut counted, rate, 1_000, now + after_ms * MS);
        assert_eq!([pause(1_000, 0), pause(1_000, 0)], [1_000 * MS, 2_000 * MS]);
        assert_eq!(pause(1_000, 60_000), 500 * MS);
        assert_eq!(pause(10_000, 60_000), 100 * MS);
    }
}
