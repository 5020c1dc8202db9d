//! Parses, formats and converts times and time spans.

pub use output::time::{When, delay, fixed, is_in_future, now_ms, span, spoken};
pub use proto::time::{duration_ms, millis, timestamp};

/// Reads a span of time into milliseconds. It is rounded up, so that a record is never delivered early.
pub fn span_ms(text: &str) -> anyhow::Result<i64> {
    let ms = span(text)?.as_nanos().div_ceil(1_000_000);
    i64::try_from(ms).map_err(|_| anyhow::anyhow!("'{text}' is too long"))
}
