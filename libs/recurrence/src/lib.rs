//! The times of recurring schedules. Nothing here reads a clock or a log. All times are epoch milliseconds.
//!
//! [`Zones`] parses a [`Rule`], which finds planned times. A [`Schedule`] adds limits to a rule, and decides how the [`State`] of its held
//! occurrence changes: at an upsert, a pause and a delivery.

mod dialects;
mod local_time;
mod meaning;
mod rule;
mod schedule;
mod state;
mod zones;

use jiff::{SignedDuration, Span, SpanRelativeTo};

pub use self::{
    rule::Rule,
    schedule::{COUNTED_MAX, Changed, Held, Missed, Occurrence, Schedule, Step, offset_within},
    state::{Gap, Rescheduled, Run, State},
    zones::Zones,
};

/// Parses a duration, and rounds it up to milliseconds. A day has 24 hours and a week has seven days. Months and years are refused, since
/// their length varies, and so are negative durations.
pub fn duration_ms(text: &str) -> Option<i64> {
    let duration: SignedDuration = text.parse().ok().or_else(|| {
        let span: Span = text.parse().ok()?;
        span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()
    })?;
    let millis = duration.as_millis() + i128::from(duration.subsec_nanos() % 1_000_000 != 0);
    i64::try_from(millis)
        .ok()
        .filter(|_| !duration.is_negative())
}
