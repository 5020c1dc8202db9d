//! Parses, formats and converts times and time spans.

pub use output::time::{When, delay, fixed, is_in_future, now_ms, span, spoken};
pub use proto::time::{duration_ms, millis, timestamp};
