//! Computes how much a job may do at once and how long it waits afterwards. This depends on its limits, and on the
//! speed at which the timestamps of the records pass.

use std::time::{Duration, Instant};

use common::RateLimit;
use metadata::JobSpec;
use partition::background::pace;

use super::runner::{Round, RoundLimits};

/// The approximate duration of one round of a job with a limit.
const ROUND: Duration = Duration::from_millis(100);

/// Limits the speed of a job.
pub(super) struct Paced {
    records: Option<RateLimit>,
    bytes: Option<RateLimit>,
    speed_milli: u64,
    /// The timestamp of the first record, and the time at which it was read.
    since: Option<(i64, Instant)>,
}

impl Paced {
    pub(super) fn new(spec: &JobSpec, begun: Instant) -> Self {
        // A job makes up for any time that it has lost.
        let limit = |rate| (rate > 0).then(|| RateLimit::new(rate, Duration::MAX, begun));
        Self {
            records: limit(spec.records_per_second),
            bytes: limit(spec.bytes_per_second),
            speed_milli: spec.speed_milli,
            since: None,
        }
    }

    /// Returns the limits for the next round.
    pub(super) fn limits(&self) -> RoundLimits {
        let rounds = 1_000 / u64::try_from(ROUND.as_millis()).unwrap_or(1).max(1);
        let of_round = |limit: Option<RateLimit>| {
            let amount = limit.map_or(u64::MAX, |limit| limit.per_second() / rounds);
            usize::try_from(amount.max(1)).unwrap_or(usize::MAX)
        };
        RoundLimits {
            records: of_round(self.records),
            bytes: of_round(self.bytes),
        }
    }

    /// Returns the timestamp up to which records may be appended now; `None` if there is no such limit.
    pub(super) fn horizon(&self) -> Option<i64> {
        if self.speed_milli == 0 {
            return None;
        }
        // Until the first timestamp is known, no record may be appended.
        let Some((first, at)) = self.since else {
            return Some(i64::MIN);
        };
        let passed = at
            .elapsed()
            .as_millis()
            .saturating_mul(u128::from(self.speed_milli))
            / 1_000;
        Some(first.saturating_add(i64::try_from(passed).unwrap_or(i64::MAX)))
    }

    /// Returns how long to wait after a round.
    pub(super) fn after(&mut self, round: &Round) -> Duration {
        let take = |limit: &mut Option<RateLimit>, amount| {
            let limit = limit.as_mut();
            limit.map_or(Duration::ZERO, |limit| limit.take(amount, pace::now()))
        };
        let rest = take(&mut self.records, round.records).max(take(&mut self.bytes, round.bytes));
        let Some(next) = round.not_before else {
            return rest;
        };
        let (first, at) = *self.since.get_or_insert((next, pace::now()));
        if round.has_more {
            return rest;
        }
        let ahead = u64::try_from(next.saturating_sub(first)).unwrap_or(0);
        let ahead = Duration::from_millis(ahead.saturating_mul(1_000) / self.speed_milli.max(1));
        rest.max(ahead.saturating_sub(at.elapsed()))
    }
}
