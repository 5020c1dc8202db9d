//! The time that an action gives held records.

use crate::{Error, Params, Result, Times};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewTime {
    Now,
    /// All records get this time.
    At(i64),
    /// Each record is later by so many milliseconds; earlier if they are negative.
    By(i64),
}

impl NewTime {
    /// Reads the parameters `at` and `by`.
    pub(super) fn read(params: &Params, times: &Times) -> Result<Self> {
        match (times.read(params, "at")?, params.word("by").as_str()) {
            (None, "") => Err(Error::invalid("enter the new due time, or a span")),
            (Some(at), "") => Ok(Self::At(at)),
            (Some(_), _) => Err(Error::invalid("enter a new due time or a span, not both")),
            (None, by) => {
                let sign = if by.starts_with('-') { -1 } else { 1 };
                let span = output::time::span(by.strip_prefix(['+', '-']).unwrap_or(by));
                let span = span.map_err(|why| Error::invalid(format!("by: {why}")))?;
                match i64::try_from(span.as_millis()) {
                    Ok(ms @ 1..) => Ok(Self::By(sign * ms)),
                    _ => Err(Error::invalid(format!(
                        "by: '{by}' changes no due time; enter a span such as 1h"
                    ))),
                }
            }
        }
    }

    /// Returns the new time of a record that is due at `due`; `None` for now.
    pub(super) fn of(self, due: i64) -> Option<i64> {
        match self {
            Self::Now => None,
            Self::At(at) => Some(at),
            Self::By(ms) => Some(due.saturating_add(ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_counts_from_the_time_of_each_record() {
        let times = Times::new(None, 1_800_000_000_000);
        let read = |form: &str| NewTime::read(&Params::parse(form.as_bytes()), &times).ok();
        for (form, expected) in [
            ("by=1h", 3_605_000),
            ("by=%2B1h", 3_605_000),
            ("by=-2s", 3_000),
            ("at=%2B1s", 1_800_000_001_000),
        ] {
            assert_eq!(read(form).unwrap().of(5_000), Some(expected), "{form}");
        }
        for form in ["", "by=5", "by=0s", "by=--1h", "by=1h&at=now"] {
            assert_eq!(read(form), None, "{form}");
        }
    }
}
