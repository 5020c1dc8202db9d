//! Parses times and time spans as users type them, and formats spans.

use std::{str::FromStr, time::Duration};

use anyhow::{Context, ensure};
use jiff::{
    SignedDuration, Span, SpanRelativeTo, Timestamp, civil::DateTime, fmt::temporal::Pieces,
};

/// Returns the current time in epoch milliseconds.
pub fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

/// The smallest number that is read as milliseconds (March 1973). Smaller numbers are probably seconds.
const MILLIS_MIN: i64 = 100_000_000_000;
/// The last millisecond of the year 9999. Larger numbers are probably microseconds or nanoseconds.
const MILLIS_MAX: i64 = 253_402_300_799_999;

/// A time that a user typed. All commands read times by [`When::from_str`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// Epoch milliseconds.
    At(i64),
    /// Milliseconds from now; negative in the past.
    FromNow(i64),
}

impl When {
    /// Returns the time in epoch milliseconds.
    pub fn ms(self) -> i64 {
        self.ms_from(now_ms())
    }

    /// Returns the time in epoch milliseconds; a relative time counts from `now_ms`.
    pub fn ms_from(self, now_ms: i64) -> i64 {
        match self {
            Self::At(ms) => ms,
            Self::FromNow(ms) => now_ms.saturating_add(ms),
        }
    }
}

impl FromStr for When {
    type Err = anyhow::Error;

    /// Reads epoch milliseconds, RFC 3339, or a span from now (`+1h30m`, `-1d`).
    fn from_str(text: &str) -> anyhow::Result<Self> {
        let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
        if !text.is_empty() && is_number(text) {
            return millis_since_epoch(text).map(Self::At);
        }
        if let Some(after) = text.strip_prefix('+') {
            return Ok(Self::FromNow(span_ms(after)?));
        }
        if let Some(before) = text.strip_prefix('-') {
            return Ok(Self::FromNow(-span_ms(before)?));
        }
        ensure!(
            span(text).is_err(),
            "'{text}' is a span of time: write +{text} or -{text} for a time from now"
        );
        rfc3339(text).map(Self::At).with_context(|| {
            format!(
                "'{text}' is neither epoch milliseconds, nor RFC 3339 with offset (2027-01-31T09:00:00Z), nor +1h30m or -1d from now"
            )
        })
    }
}

/// Checks a time, and returns it as typed, or in epoch milliseconds if it counts from now.
pub fn fixed(text: &str) -> anyhow::Result<String> {
    Ok(match text.parse()? {
        When::At(_) => text.to_owned(),
        relative @ When::FromNow(_) => relative.ms().to_string(),
    })
}

/// Returns whether a time that [`fixed`] returned is still to come. So is one in a form that only the node reads.
pub fn is_in_future(text: &str) -> bool {
    text.parse::<When>().map_or(true, |at| at.ms() > now_ms())
}

/// Checks a delay in milliseconds or as a span, and returns it as typed: the node reads both.
pub fn delay(text: &str) -> anyhow::Result<String> {
    if text.parse::<u64>().is_err() {
        span(text)?;
    }
    Ok(text.to_owned())
}

/// Reads epoch milliseconds. 0 means the beginning; numbers that look like another unit are refused.
fn millis_since_epoch(digits: &str) -> anyhow::Result<i64> {
    let ms = digits.parse().unwrap_or(i64::MAX);
    ensure!(
        ms == 0 || ms >= MILLIS_MIN,
        "'{digits}' is not a time in milliseconds: is it in seconds? Then append 000"
    );
    ensure!(
        ms <= MILLIS_MAX,
        "'{digits}' is not a time in milliseconds: is it in microseconds or nanoseconds?"
    );
    Ok(ms)
}

fn rfc3339(text: &str) -> Option<i64> {
    if let Ok(at) = text.parse::<Timestamp>() {
        return Some(at.as_millisecond());
    }
    // jiff's timestamps end on 9999-12-30, but 9999-12-31T23:59:59Z is a usual way to write "never".
    let pieces = Pieces::parse(text).ok()?;
    let offset = i64::from(pieces.to_numeric_offset()?.seconds()) * 1_000;
    let at = pieces.date().to_datetime(pieces.time()?);
    let since_epoch = at.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
    let ms = i64::try_from(since_epoch.as_millis()).ok()? - offset;
    (Timestamp::MAX.as_millisecond()..=MILLIS_MAX)
        .contains(&ms)
        .then_some(ms)
}

/// Reads a span of time such as `1h30m`, `7d` or `PT15M`. A day has 24 hours.
pub fn span(text: &str) -> anyhow::Result<Duration> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    ensure!(
        !is_number,
        "'{text}' has no unit: write {text}s, {text}m, {text}h or {text}d"
    );
    let span = if let Ok(span) = text.parse::<SignedDuration>() {
        span
    } else {
        let span = text.parse::<Span>();
        let span = span.with_context(|| format!("'{text}' is not a time span such as 1h30m"))?;
        span.to_duration(SpanRelativeTo::days_are_24_hours())
            .with_context(|| format!("'{text}' has no fixed length: write it in days"))?
    };
    Duration::try_from(span).with_context(|| format!("'{text}' is negative"))
}

/// A step of a clock for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStep {
    /// The clock moves by a span.
    By(Duration),
    /// The clock moves to a time, in epoch milliseconds.
    To(i64),
}

impl FromStr for ClockStep {
    type Err = anyhow::Error;

    /// Reads a span, or RFC 3339.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        if let Some(at) = rfc3339(text) {
            return Ok(Self::To(at));
        }
        ensure!(
            text.parse::<DateTime>().is_err() || text.parse::<u64>().is_ok(),
            "'{text}' lacks its time or its offset: write it like 2027-01-31T09:00:00Z"
        );
        span(text).map(Self::By)
    }
}

fn span_ms(text: &str) -> anyhow::Result<i64> {
    i64::try_from(span(text)?.as_millis()).with_context(|| format!("'{text}' is too long"))
}

/// Returns a time span in its two largest units, such as `1h 2m`.
pub fn spoken(ms: i64) -> String {
    // Adds a millisecond: 59,999 ms are shown as a minute.
    let seconds = (ms + 1) / 1_000;
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
    ];
    let mut shown: Vec<String> = units
        .iter()
        .skip_while(|(n, _)| *n == 0)
        .take(2)
        .filter(|(n, _)| *n > 0)
        .map(|(n, unit)| format!("{n}{unit}"))
        .collect();
    if shown.is_empty() {
        shown.push(format!("{ms}ms"));
    }
    shown.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_000_000;
    const HOUR: i64 = 3_600_000;

    fn read(text: &str) -> Result<i64, String> {
        let when = text.parse::<When>();
        when.map(|when| when.ms_from(NOW))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn times_are_fixed_or_count_from_now() {
        assert_eq!(read("1800000000000"), Ok(NOW));
        assert_eq!(read("2027-01-15T08:00:00Z"), Ok(NOW));
        assert_eq!(read("2027-01-15T09:00:00+01:00"), Ok(NOW));
        assert_eq!(read("+1h30m"), Ok(NOW + 3 * HOUR / 2));
        assert_eq!(read("-1h30m"), Ok(NOW - 3 * HOUR / 2));
        assert_eq!(read("0"), Ok(0), "from the beginning");
        for wrong in ["tomorrow", "", "-", "+", "2027-01-15T08:00:00", "-1h-"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        let span = read("3h").unwrap_err();
        assert!(span.contains("write +3h or -3h"), "{span}");
    }

    #[test]
    fn times_in_another_unit_than_milliseconds_are_refused() {
        let seconds = read("1800000000").unwrap_err();
        assert!(seconds.contains("is it in seconds?"), "{seconds}");
        for smaller in [
            "1800000000000000",
            "1800000000000000000",
            "99999999999999999999",
        ] {
            let why = read(smaller).unwrap_err();
            assert!(why.contains("microseconds"), "{why}");
        }
        let no_unit = read("-5").unwrap_err();
        assert!(no_unit.contains("'5' has no unit"), "{no_unit}");
    }

    #[test]
    fn the_end_of_the_year_9999_is_a_time() {
        assert_eq!(read("9999-12-31T23:59:59Z"), Ok(253_402_300_799_000));
        assert_eq!(read("9999-12-31T23:59:59.999Z"), Ok(MILLIS_MAX));
        assert_eq!(read("253402300799999"), Ok(MILLIS_MAX));
        assert!(read("9999-12-31T23:59:59").is_err(), "no offset");
    }

    #[test]
    fn a_day_has_24_hours() {
        assert_eq!(read("-1d"), Ok(NOW - 24 * HOUR));
        assert_eq!(read("+1w2d"), Ok(NOW + 9 * 24 * HOUR));
        assert_eq!(span("1d12h").unwrap(), Duration::from_hours(36));
        assert_eq!(span("P1DT12H").unwrap(), Duration::from_hours(36));
        let month = span("1mo").unwrap_err().to_string();
        assert!(month.contains("in days"), "{month}");
        for wrong in ["-1h", "5", "", "soon"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn spans_show_their_largest_units() {
        assert_eq!([999, 59_999, 3_600_000].map(spoken), ["1s", "1m", "1h"]);
        assert_eq!(spoken(72), "72ms");
    }
}
