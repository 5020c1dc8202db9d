//! Computes how much a job may do at once and how long it waits afterwards. This depends on its limits, and on the
//! speed at which the timestamps of the records pass.

use std::time::{Duration, Instant};

use metadata::JobSpec;
use partition::background::pace;

use super::runner::{Round, RoundLimits};

/// The approximate duration of one round of a job with a limit.
const ROUND: Duration = Duration::from_millis(100);

/// Limits the speed of a job.
pub(super) struct Paced {
    begun: Instant,
    records_per_second: u64,
    bytes_per_second: u64,
    speed_milli: u64,
    /// The timestamp of the first record, and the time at which it was read.
    since: Option<(i64, Instant)>,
    records: u64,
    bytes: u64,
}

impl Paced {
    pub(super) fn new(spec: &JobSpec, begun: Instant) -> Self {
        Self {
            begun,
            records_per_second: spec.records_per_second,
            bytes_per_second: spec.bytes_per_second,
            speed_milli: spec.speed_milli,
            since: None,
            records: 0,
            bytes: 0,
        }
    }

    /// Returns the limits for the next round.
    pub(super) fn limits(&self) -> RoundLimits {
        let rounds = 1_000 / u64::try_from(ROUND.as_millis()).unwrap_or(1).max(1);
        let of_round = |per_second: u64| match per_second {
            0 => usize::MAX,
            limit => usize::try_from((limit / rounds).max(1)).unwrap_or(usize::MAX),
        };
        RoundLimits {
            records: of_round(self.records_per_second),
            bytes: of_round(self.bytes_per_second),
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
        self.records += round.records;
        self.bytes += round.bytes;
        let due = |done: u64, per_second: u64| match per_second {
            0 => Duration::ZERO,
            limit => Duration::from_millis(done.saturating_mul(1_000) / limit),
        };
        let due =
            due(self.records, self.records_per_second).max(due(self.bytes, self.bytes_per_second));
        let rest = due.saturating_sub(self.begun.elapsed());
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
