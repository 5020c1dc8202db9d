//! Converts times and numbers from and to protobuf.

use std::borrow::Borrow;

use common::units::NodeId;
use kafka_compat::record_headers::MILLIS_MIN;
use prost_types::{Duration, Timestamp};
use tonic::Status;

use super::errors::invalid;

/// The first second of the year 1 and the last one of the year 9999: protobuf's timestamps end there.
const SECONDS_MIN: i64 = -62_135_596_800;
const SECONDS_MAX: i64 = 253_402_300_799;

/// Converts milliseconds. A producer may give its records any timestamp. Those out of protobuf's range are limited to it, since clients
/// that print JSON fail on the whole response otherwise.
pub(super) fn timestamp(ms: i64) -> Timestamp {
    let ms = ms.clamp(SECONDS_MIN * 1_000, SECONDS_MAX * 1_000 + 999);
    Timestamp {
        seconds: ms.div_euclid(1_000),
        nanos: i32::try_from(ms.rem_euclid(1_000) * 1_000_000).unwrap_or(0),
    }
}

/// Converts a number of milliseconds to a duration.
pub(super) fn duration(ms: i64) -> Duration {
    let Timestamp { seconds, nanos } = timestamp(ms);
    Duration { seconds, nanos }
}

/// Converts a number, and limits it to the largest one that messages can have.
pub(super) fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts rates.
pub(super) fn rates(rates: telemetry::Rates) -> proto::admin::v1::Rates {
    proto::admin::v1::Rates {
        produced_records: rates.produced_records,
        produced_bytes: rates.produced_bytes,
        consumed_bytes: rates.consumed_bytes,
        delivered_records: rates.delivered_records,
    }
}

/// Returns the milliseconds of a timestamp that [`timestamp`] has made.
pub(super) fn ms_of(at: &Timestamp) -> i64 {
    at.seconds * 1_000 + i64::from(at.nanos / 1_000_000)
}

/// Converts a timestamp to milliseconds. Rounds up, so that it is never too early.
pub(super) fn to_ms(field: &str, at: &Timestamp) -> Result<i64, Status> {
    let nanos = u32::try_from(at.nanos).ok().filter(|n| *n < 1_000_000_000);
    let nanos = nanos.ok_or_else(|| invalid(field, "nanos must be 0 to 999,999,999"))?;
    if !(0..=SECONDS_MAX).contains(&at.seconds) {
        let why =
            "must be between the years 1970 and 9999; are these milliseconds instead of seconds?";
        return Err(invalid(field, why));
    }
    Ok(at.seconds * 1_000 + i64::from(nanos.div_ceil(1_000_000)))
}

/// Converts a time of the node's clock to milliseconds, as [`ms_of`] does. Refuses times between 1970 and 1973, which can only be a
/// mistake; 0 is allowed and means "from the beginning".
pub(super) fn to_wall_ms(field: &str, at: &Timestamp) -> Result<i64, Status> {
    let ms = to_ms(field, at)?;
    if (1..MILLIS_MIN).contains(&ms) {
        let why = "must not be before 1973; were seconds taken for milliseconds?";
        return Err(invalid(field, why));
    }
    Ok(ms)
}

/// Converts an optional time of the node's clock, as [`wall_ms_of`] does.
pub(super) fn optional_wall_ms(field: &str, at: Option<&Timestamp>) -> Result<Option<i64>, Status> {
    at.map(|at| to_wall_ms(field, at)).transpose()
}

/// Converts an optional timestamp, as [`to_ms`] does.
pub(super) fn optional_ms(field: &str, at: Option<&Timestamp>) -> Result<Option<i64>, Status> {
    at.map(|at| to_ms(field, at)).transpose()
}

/// Returns the ids of nodes as the API has them.
pub(super) fn node_numbers(nodes: impl IntoIterator<Item = impl Borrow<NodeId>>) -> Vec<i32> {
    nodes.into_iter().map(|node| node.borrow().0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_of_milliseconds_is_a_valid_timestamp() {
        let seconds = |ms| timestamp(ms).seconds;
        assert_eq!(seconds(i64::MIN), SECONDS_MIN);
        assert_eq!(seconds(i64::MAX), SECONDS_MAX);
        let before_1970 = Timestamp {
            seconds: -1,
            nanos: 999_000_000,
        };
        assert_eq!(timestamp(-1), before_1970);
    }

    #[test]
    fn times_in_the_wrong_unit_are_refused() {
        let at = |seconds| Timestamp { seconds, nanos: 1 };
        assert_eq!(to_ms("t", &at(1_800_000_000)).unwrap(), 1_800_000_000_001);
        assert_eq!(
            to_wall_ms("t", &at(1_800_000_000)).unwrap(),
            1_800_000_000_001
        );
        // Milliseconds in the field for seconds.
        assert!(to_ms("t", &at(1_800_000_000_000)).is_err());
        assert!(to_ms("t", &at(-1)).is_err());
        // Seconds that were taken for milliseconds: records may have such timestamps, but the node's clock is past them.
        assert_eq!(to_ms("t", &at(1_800_000)).unwrap(), 1_800_000_001);
        assert!(to_wall_ms("t", &at(1_800_000)).is_err());
        assert_eq!(to_wall_ms("t", &Timestamp::default()).unwrap(), 0);
    }
}
