//! Decides which segments retention removes.

use common::units::Offset;

/// All frames of a log may take this many times `retention.bytes`. A delivered record is in the log twice: held, hidden; and fired, visible.
pub(super) const HIDDEN_SHARE: u64 = 2;

/// The settings of retention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionRules {
    /// `retention.ms`: a segment is removed when its youngest visible record is older. `None` keeps all.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`: the oldest segments are removed while the others have at least this many bytes of visible records, or twice as many of
    /// all frames. Hidden frames do not count in segments that held records keep. `None` keeps all.
    pub retention_bytes: Option<u64>,
    /// `file.delete.delay.ms`: how long a removed file stays on the disk.
    pub file_delete_delay_ms: i64,
}

/// Records that somebody has not read yet. They stay although the rules would remove them, up to these limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeededRecords {
    /// The offset of the first one.
    pub from: Offset,
    /// The age at which they are removed nevertheless. `None` keeps all.
    pub retention_ms: Option<i64>,
    /// The size of the log at which they are removed nevertheless, as in [`RetentionRules::retention_bytes`]. `None` keeps all.
    pub retention_bytes: Option<u64>,
}

impl NeededRecords {
    /// All records of a log, without limits.
    pub const ALL: Self = Self {
        from: Offset(0),
        retention_ms: None,
        retention_bytes: None,
    };
}

/// The properties of a segment by which retention decides.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentFacts {
    /// One past its last offset.
    pub(super) end: Offset,
    /// One past its last visible record; 0 if it has none.
    pub(super) visible_end: Offset,
    /// Timestamp of its youngest visible record. Without one, the time when the next segment was created.
    pub(super) youngest_ms: i64,
    pub(super) visible_bytes: u64,
    /// Bytes of all frames; only of visible ones if a held record keeps the segment.
    pub(super) bytes: u64,
    pub(super) has_batches: bool,
}

/// Returns how many of the oldest segments can be removed, and how many more could be without [`NeededRecords`].
pub(super) fn removable_counts(
    segments: &[SegmentFacts],
    deleted_to: Offset,
    rules: &RetentionRules,
    needed: &[NeededRecords],
    now_ms: i64,
) -> (usize, usize) {
    let count = removable_count(segments, deleted_to, rules, now_ms);
    let allowed = needed.iter().map(|needed| {
        let is_read = |segment: &&SegmentFacts| segment.visible_end <= needed.from;
        let read = segments.iter().take_while(is_read).count();
        let limits = RetentionRules {
            retention_ms: needed.retention_ms,
            retention_bytes: needed.retention_bytes,
            ..*rules
        };
        read.max(removable_count(segments, deleted_to, &limits, now_ms))
    });
    let removable = allowed.fold(count, usize::min);
    (removable, count - removable)
}

/// Returns how many of the oldest segments the rules allow to remove, without regard to [`NeededRecords`].
fn removable_count(
    segments: &[SegmentFacts],
    deleted_to: Offset,
    rules: &RetentionRules,
    now_ms: i64,
) -> usize {
    let expired = |s: &SegmentFacts| {
        rules
            .retention_ms
            .is_some_and(|keep| s.has_batches && now_ms.saturating_sub(s.youngest_ms) > keep)
    };
    let by_time = segments.iter().take_while(|s| expired(s)).count();
    let sizes = segments.iter().skip(by_time);
    let mut rest: u64 = sizes.clone().map(|s| s.visible_bytes).sum();
    let mut all: u64 = sizes.clone().map(|s| s.bytes).sum();
    let by_size = sizes
        .take_while(|s| {
            rest -= s.visible_bytes;
            all -= s.bytes;
            let is_over = |keep: u64| rest >= keep || all >= keep.saturating_mul(HIDDEN_SHARE);
            s.has_batches && rules.retention_bytes.is_some_and(is_over)
        })
        .count();
    let below = segments
        .iter()
        .take_while(|s| s.has_batches && s.end <= deleted_to)
        .count();
    (by_time + by_size).max(below)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts(list: &[(i64, i64, u64)]) -> Vec<SegmentFacts> {
        list.iter()
            .map(|(end, youngest_ms, visible_bytes)| SegmentFacts {
                end: Offset(*end),
                visible_end: Offset(*end),
                youngest_ms: *youngest_ms,
                visible_bytes: *visible_bytes,
                bytes: *visible_bytes,
                has_batches: true,
            })
            .collect()
    }

    #[test]
    fn only_the_oldest_segments_are_removed() {
        let keep_all = RetentionRules {
            retention_ms: None,
            retention_bytes: None,
            file_delete_delay_ms: 0,
        };
        let segments = facts(&[(10, 100, 50), (20, 900, 50), (30, 200, 50), (40, 950, 10)]);
        let count = |rules, start| removable_count(&segments, Offset(start), &rules, 1000);
        assert_eq!(count(keep_all, 0), 0);
        assert_eq!(count(keep_all, 20), 2, "completely below the log start");
        assert_eq!(count(keep_all, 29), 2, "the third one has records above it");
        let time = |ms| RetentionRules {
            retention_ms: Some(ms),
            ..keep_all
        };
        assert_eq!(
            count(time(500), 0),
            1,
            "a younger segment keeps those behind it"
        );
        assert_eq!(count(time(10), 0), 4, "the active segment as well");
        assert_eq!(count(time(900), 0), 0, "as old as the limit, not older");
        let bytes = |n| RetentionRules {
            retention_bytes: Some(n),
            ..keep_all
        };
        assert_eq!(count(bytes(110), 0), 1);
        assert_eq!(
            count(bytes(111), 0),
            0,
            "at least retention.bytes must be left"
        );
        assert_eq!(count(bytes(0), 0), 4);
        let both = RetentionRules {
            retention_bytes: Some(60),
            ..time(500)
        };
        assert_eq!(count(both, 0), 2, "one by time, then one by size");
        let mut segments = segments;
        segments[1].bytes += 200;
        let count = |n| removable_count(&segments, Offset(0), &bytes(n), 1000);
        assert_eq!([156, 155, 61, 60].map(count), [0, 1, 1, 2], "hidden frames");
    }

    #[test]
    fn records_that_are_needed_have_limits_of_their_own() {
        let segments = facts(&[(10, 100, 50), (20, 200, 50), (30, 300, 50), (40, 950, 10)]);
        let needed = NeededRecords {
            from: Offset(15),
            retention_ms: None,
            retention_bytes: None,
        };
        let counts = |needed: Option<NeededRecords>, start| {
            let rules = RetentionRules {
                retention_ms: Some(500),
                retention_bytes: None,
                file_delete_delay_ms: 0,
            };
            // A reader without limits that has read everything changes nothing.
            let mut all = vec![NeededRecords {
                from: Offset(40),
                ..NeededRecords::ALL
            }];
            all.extend(needed);
            removable_counts(&segments, Offset(start), &rules, &all, 1_000)
        };
        assert_eq!(counts(None, 0), (3, 0));
        assert_eq!(counts(Some(needed), 0), (1, 2));
        assert_eq!(counts(Some(needed), 20), (2, 1), "deleted by a client");
        let from = Offset(40);
        assert_eq!(counts(Some(NeededRecords { from, ..needed }), 0), (3, 0));
        let by_age = NeededRecords {
            retention_ms: Some(750),
            ..needed
        };
        assert_eq!(counts(Some(by_age), 0), (2, 1));
        let by_size = NeededRecords {
            retention_bytes: Some(60),
            ..needed
        };
        assert_eq!(counts(Some(by_size), 0), (2, 1));
    }
}
