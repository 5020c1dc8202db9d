//! Leader epochs above those that lost metadata had. Clients ignore an epoch below one that they know (ADR 30).

use common::units::TimestampMs;

/// A recovery or a restore raises epochs by this much, for the elections that it has missed.
pub const RECOVERY_STEP: i32 = 1_000;

/// Epochs count the seconds from the start of 2026.
const ZERO_MS: i64 = 1_767_225_600_000;
/// A wrong clock must leave epochs for later elections.
const TIMED_EPOCH_MAX: i32 = 2_000_000_000;

/// Returns the lowest epoch of an election at this time.
pub fn of_time(now: TimestampMs) -> i32 {
    let seconds = (now.0 - ZERO_MS).max(0) / 1_000;
    i32::try_from(seconds)
        .unwrap_or(i32::MAX)
        .min(TIMED_EPOCH_MAX)
}
