//! Says why a time or a duration in a header is refused.

use std::ops::Range;

pub(super) use common::header_values::{number, text, unquoted};
use common::header_values::{span_ms, time_ms};
use recurrence::duration_ms;

use super::HeaderRefused;

/// The numbers that are times from 2001 to 2100 in other forms than epoch milliseconds, or would be before 1980. Any other number is valid, since
/// programs have many ways to write "never".
const OTHER_UNITS: [Range<i64>; 5] = [
    // Seconds, and yyyyMMddHHmm.
    0..315_532_800_000,
    // yyyyMMddHHmmss.
    20_010_000_000_000..21_010_000_000_000,
    // Microseconds.
    1_000_000_000_000_001..4_133_980_800_000_000,
    // yyyyMMddHHmmssSSS.
    20_010_000_000_000_000..21_010_000_000_000_000,
    // Nanoseconds.
    1_000_000_000_000_000_001..4_133_980_800_000_000_000,
];

/// Fails if the header `name` has a number that is probably not epoch milliseconds.
pub(super) fn check_unit(name: &str, value: Option<&[u8]>) -> Result<(), HeaderRefused> {
    match value.and_then(number) {
        Some(Ok(ms)) if OTHER_UNITS.iter().any(|range| range.contains(&ms)) => {
            Err(HeaderRefused::Malformed(format!(
                "header {name} '{ms}' is not a time from 1980 on in epoch milliseconds (is it in another unit, or a date?); use milliseconds or RFC 3339"
            )))
        }
        _ => Ok(()),
    }
}

/// Parses the time in the header `name` into epoch milliseconds.
pub(super) fn time(name: &str, value: &[u8]) -> Result<i64, HeaderRefused> {
    time_ms(value).ok_or_else(|| {
        let why = match number(value) {
            Some(Err(())) => "is too large",
            Some(Ok(_)) => "is not a valid time in milliseconds (is it in seconds?)",
            None => "is neither epoch milliseconds, nor RFC 3339 with offset, nor 8 bytes",
        };
        HeaderRefused::Malformed(format!("header {name} '{}' {why}", shown(value)))
    })
}

/// Parses the duration in the header `name` into milliseconds. It is rounded up, so that a record is never delivered early.
pub(super) fn span(name: &str, value: &[u8]) -> Result<i64, HeaderRefused> {
    span_ms(value, duration_ms).ok_or_else(|| {
        HeaderRefused::Malformed(format!(
            "header {name} '{}' is neither milliseconds, nor like 1h30m, nor like PT15M",
            shown(value)
        ))
    })
}

/// Returns the beginning of a value for an error message.
pub(super) fn shown(value: &[u8]) -> String {
    String::from_utf8_lossy(value.get(..40).unwrap_or(value)).into_owned()
}
