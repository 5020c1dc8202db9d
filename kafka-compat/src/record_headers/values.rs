//! Says why a time or a duration in a header is refused.

use std::ops::Range;

pub(super) use common::header_values::{number, text, unquoted};
use common::header_values::{span_ms, time_ms};
use recurrence::duration_ms;

use super::HeaderRefused;

/// The epoch milliseconds from the year 1980 to 2500. No time of this century lies there as seconds, microseconds, or the digits of a date.
const PLAUSIBLE_MS: Range<i64> = 315_532_800_000..16_725_225_600_000;
/// The year 9999 in any zone, which programs use for "never", as they do the largest number.
const NEVER_MS: Range<i64> = 253_370_678_400_000..253_402_387_200_000;

/// Fails if the header `name` has a number that is probably not epoch milliseconds.
pub(super) fn check_unit(name: &str, value: Option<&[u8]>) -> Result<(), HeaderRefused> {
    match value.and_then(number) {
        Some(Ok(ms))
            if !(PLAUSIBLE_MS.contains(&ms) || NEVER_MS.contains(&ms) || ms == i64::MAX) =>
        {
            Err(HeaderRefused::Malformed(format!(
                "header {name} '{ms}' is not a time from 1980 to 2500 in epoch milliseconds (is it in another unit, or a date?); use milliseconds or RFC 3339"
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
