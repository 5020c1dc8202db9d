//! Parses numbers, times and durations in header values, as people and programs write them.
//!
//! | written by | a number | a time or duration |
//! |---|---|---|
//! | command lines | ASCII decimal | RFC 3339, `1h30m`, ISO 8601 |
//! | Spring's header mapper | ASCII decimal | the same text in quotation marks (JSON) |
//! | Apache Camel, Java's serializers | 8 or 4 bytes, big-endian | the number of milliseconds |
//! | Debezium | ASCII decimal | `P0Y0M0DT0H0M5S` |

use jiff::{Timestamp, civil::DateTime, fmt::temporal::Pieces};

/// Parses a duration into milliseconds. `of_text` parses one with units.
pub fn span_ms(value: &[u8], of_text: fn(&str) -> Option<i64>) -> Option<i64> {
    match decimal(unquoted(value)) {
        Some(number) => number.ok(),
        None => text(value)
            .and_then(|text| of_text(text.trim()))
            .or_else(|| binary(value)),
    }
}

/// Parses a time into epoch milliseconds. Returns `None` for a number that is probably in seconds.
pub fn time_ms(value: &[u8]) -> Option<i64> {
    match number(value) {
        Some(number) => number.ok().filter(|ms| *ms >= MILLIS_MIN),
        None => rfc3339(unquoted(value)),
    }
}

/// A smaller number is probably a time in seconds: as milliseconds it is before 1973, as seconds it is up to the year 5138.
pub const MILLIS_MIN: i64 = 100_000_000_000;

/// Returns a value as text; `None` if it is not UTF-8.
pub fn text(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(unquoted(value)).ok()
}

/// Parses a whole number. Returns `None` if the value is not a number, and an error if the number is too large.
pub fn number(value: &[u8]) -> Option<Result<i64, ()>> {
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
pub fn unquoted(value: &[u8]) -> &[u8] {
    match value {
        [b'"', text @ .., b'"'] => text,
        _ => value,
    }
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
