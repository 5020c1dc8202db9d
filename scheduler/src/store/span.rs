//! Divides due times into spans. The runs of one span are in one file, which can be deleted as a whole when all its
//! timers have fired.

use std::path::{Path, PathBuf};

use common::units::{DueTime, TimestampMs};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// How far ahead due times are, and the width of their spans. Spans of the near future are short, so that their files
/// are small and soon deleted. Spans of the far future are long, so that there are few files.
const WIDTHS: [(i64, i64); 3] = [
    (2 * DAY_MS, HOUR_MS),
    (31 * DAY_MS, DAY_MS),
    (i64::MAX, 30 * DAY_MS),
];

/// A span of due times. Its runs are in one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Span {
    /// The first millisecond of the span.
    pub(super) start: i64,
    /// The width of the span in milliseconds.
    pub(super) width: i64,
}

impl Span {
    /// Returns the span for a due time. Overdue records get the current span.
    pub(super) fn of(due: DueTime, now: TimestampMs) -> Self {
        let due = due.0.max(now.0);
        let ahead = due.saturating_sub(now.0);
        let width = WIDTHS
            .iter()
            .find(|(reach, _)| ahead < *reach)
            .map_or(DAY_MS, |(_, width)| *width);
        Self {
            start: due - due.rem_euclid(width),
            width,
        }
    }

    /// Returns the span of a run with the due times of moved records. It has no width, and begins at the `latest` of them.
    pub(super) fn of_moved(latest: DueTime) -> Self {
        Self {
            start: latest.0,
            width: 0,
        }
    }

    pub(super) fn is_of_moved(self) -> bool {
        self.width == 0
    }
}

/// The suffix of files with runs.
pub(super) const RUNS_SUFFIX: &str = ".runs";

/// The name of a file with the runs of a span. Numbers are never reused, because an old manifest may still name a
/// deleted file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileName {
    pub(super) span: Span,
    pub(super) number: u64,
}

impl FileName {
    pub(super) fn path(self, dir: &Path) -> PathBuf {
        dir.join(self.name())
    }

    pub(super) fn name(self) -> String {
        let hours = self.span.width / HOUR_MS;
        format!(
            "{:015}-{hours}h-{}{RUNS_SUFFIX}",
            self.span.start, self.number
        )
    }

    /// Returns the number in the name of a file with runs.
    pub(super) fn number_in(name: &str) -> Option<u64> {
        name.strip_suffix(RUNS_SUFFIX)?
            .rsplit_once('-')?
            .1
            .parse()
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_aligned_and_hold_their_due_times() {
        let now = TimestampMs(1_800_000_123_456);
        for ahead in [
            -5,
            0,
            1,
            HOUR_MS,
            47 * HOUR_MS,
            3 * DAY_MS,
            40 * DAY_MS,
            3_650 * DAY_MS,
        ] {
            let due = now.0 + ahead;
            let span = Span::of(DueTime(due), now);
            assert_eq!(span.start % span.width, 0, "{ahead}");
            let filed = due.max(now.0);
            assert!(
                (span.start..span.start + span.width).contains(&filed),
                "{ahead}"
            );
            let name = FileName { span, number: 77 }.name();
            assert_eq!(FileName::number_in(&name), Some(77), "{name}");
        }
    }
}
