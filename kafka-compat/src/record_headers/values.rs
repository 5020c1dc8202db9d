//! Parses numbers, times and durations in header values, as people and programs write them.
//!
//! | written by | a number | a time or duration |
//! |---|---|---|
//! | command lines | ASCII decimal | RFC 3339, `1h30m`, ISO 8601 |
//! | Spring's header mapper | ASCII decimal | the same text in quotation marks (JSON) |
//! | Apache Camel, Java's serializers | 8 or 4 bytes, big-endian | the number of milliseconds |
//! | Debezium | ASCII decimal | `P0Y0M0DT0H0M5S` |

use std::ops::Range;

use jiff::{Timestamp, civil::DateTime, fmt::temporal::Pieces};
use recurrence::duration_ms;

use super::{HeaderRefused, MILLIS_MIN};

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
    let malformed =
        |why: &str| HeaderRefused::Malformed(format!("header {name} '{}' {why}", shown(value)));
    let millis = if let Some(number) = number(value) {
        number.map_err(|()| malformed("is too large"))?
    } else if let Some(at) = rfc3339(unquoted(value)) {
        return Ok(at);
    } else {
        return Err(malformed(
            "is neither epoch milliseconds, nor RFC 3339 with offset, nor 8 bytes",
        ));
    };
    if millis < MILLIS_MIN {
        return Err(malformed(
            "is not a valid time in milliseconds (is it in seconds?)",
        ));
    }
    Ok(millis)
}

/// Parses the duration in the header `name` into milliseconds. It is rounded up, so that a record is never delivered early.
pub(super) fn span(name: &str, value: &[u8]) -> Result<i64, HeaderRefused> {
    let millis = match decimal(unquoted(value)) {
        Some(number) => number.ok(),
        None => text(value)
            .and_then(|text| duration_ms(text.trim()))
            .or_else(|| binary(value)),
    };
    millis.ok_or_else(|| {
        HeaderRefused::Malformed(format!(
            "header {name} '{}' is neither milliseconds, nor like 1h30m, nor like PT15M",
            shown(value)
        ))
    })
}

/// Returns a value as text; `None` if it is not UTF-8.
pub(super) fn text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(unquoted(value)).ok()
}

/// Parses a whole number. Returns `None` if the value is not a number, and an error if the number is too large.
pub(super) fn number(value: &[u8]) -> Option<Result<i64, ()>> {
    decimal(unquoted(value)).or_else(|| binary(value).map(Ok))
}

fn decimal(value: &[u8]) -> Option<Result<i64, ()>> {
    if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = value.iter().try_fold(0i64, |number, digit| {
        let digit = i64::from(digit - b'0');
        number.checked_mul(10)?.checked_add(digit)
    });
    Some(number.ok_or(()))
}

/// Parses a big-endian number of 8 or 4 bytes. Its first byte must be a control character. So a text of this length is
/// never mistaken for a number.
fn binary(value: &[u8]) -> Option<i64> {
    if let Ok(bytes) = <[u8; 8]>::try_from(value) {
        // The first byte is 0 for all times before the year 2,000,000.
        return bytes.starts_with(&[0]).then(|| i64::from_be_bytes(bytes));
    }
    let bytes = <[u8; 4]>::try_from(value).ok()?;
    let is_text = bytes.first().is_some_and(|first| *first >= b' ');
    (!is_text).then(|| i64::from(i32::from_be_bytes(bytes)))
}

/// Removes the quotation marks that JSON puts around a text.
pub(super) fn unquoted(value: &[u8]) -> &[u8] {
    match value {
        [b'"', text @ .., b'"'] => text,
        _ => value,
    }
}

/// Returns the beginning of a value for an error message.
pub(super) fn shown(value: &[u8]) -> String {
    String::from_utf8_lossy(value.get(..40).unwrap_or(value)).into_owned()
}

fn rfc3339(value: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(value).ok()?;
    let Ok(at) = text.parse::<Timestamp>() else {
        return last_hours_of_9999(text);
    };
    let millis = at.as_millisecond();
    // The time is rounded up, so that the record is never delivered early. `as_millisecond` rounds towards zero.
    let exact = at.as_nanosecond().rem_euclid(1_000_000) == 0;
    Some(if exact || millis < 0 {
        millis
    } else {
        millis + 1
    })
}

/// Parses times in the last hours of the year 9999, which jiff's timestamps cannot express. The last second of that
/// year is often used for "never".
fn last_hours_of_9999(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = i64::from(pieces.to_numeric_offset()?.seconds()) * 1_000;
    let at = pieces.date().to_datetime(pieces.time()?);
    let since_epoch = at.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
    let millis = i64::try_from(since_epoch.as_millis()).ok()? - offset;
    (millis > Timestamp::MAX.as_millisecond()).then_some(millis)
}
