//! Learns how long before their due times records are fired (ADR 12): about as long as the disk takes to sync them.

use common::units::{DueTime, TimestampMs};
use replication::takeover::FIRE_AHEAD_MS_MAX;

/// The longest lead time of a partition with ordinary records, which wait behind a FIRE frame that consumers do not get yet.
const SHARED_MS_MAX: i64 = 16;
/// The longest lead time of a partition with held records alone. Disks that are shared or behind a network stall so long every few seconds.
const ALONE_MS_MAX: i64 = 100;
/// In partitions with held records alone, records of so many milliseconds are fired together: a sync for each would cost more than they do.
const TOGETHER_MS: i64 = 4;

/// A turn changes the lead time by these parts of what it measured. A stall is one turn, in which all records are late. Stalls come every few seconds,
/// so one is remembered for a minute of turns: in these partitions, no record waits behind others.
const LATE_PART: f64 = 1.0;
const ON_TIME_PART: f64 = 0.00005;
const EVEN_PART: f64 = 0.05;

/// The lead times that the fire loops use.
#[derive(Debug)]
pub(super) struct LeadTime {
    /// The lead time of partitions with held records alone, in milliseconds: few records are late. It begins with the longest one, or the first stall
    /// after each start would make records late.
    alone: f64,
    /// The lead time of partitions that get ordinary records, too: half of the syncs take longer, since ordinary records wait behind a FIRE frame.
    shared: f64,
    shown_alone: Turn,
    shown_shared: Turn,
}

impl Default for LeadTime {
    fn default() -> Self {
        Self {
            alone: bounded(f64::MAX, ALONE_MS_MAX),
            shared: 0.0,
            shown_alone: Turn::default(),
            shown_shared: Turn::default(),
        }
    }
}

/// When records are fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FireTime {
    /// How long before their due times, at least.
    ms: i64,
    /// Records of so many milliseconds are fired together. All partitions have the same limits, so their records share a sync.
    at_once: i64,
}

impl Default for FireTime {
    /// Fires records when they are due.
    fn default() -> Self {
        Self { ms: 0, at_once: 1 }
    }
}

impl FireTime {
    /// Returns when a record is fired that is due at this time.
    pub(super) fn fire_at(self, due: DueTime) -> i64 {
        let latest = due.0 - self.ms;
        latest - latest.rem_euclid(self.at_once)
    }

    /// Returns the last due time of the records that are fired now.
    pub(super) fn last_due(self, now: TimestampMs) -> i64 {
        let since = now.0 - now.0.rem_euclid(self.at_once);
        since + self.at_once - 1 + self.ms
    }
}

/// The measurements of a turn. All its partitions share a sync, so a slow one counts once.
#[derive(Clone, Copy, Debug, Default)]
struct Turn {
    any: bool,
    late_by: Option<i64>,
}

impl LeadTime {
    /// Returns when the records of a partition are fired. `is_shared`: it gets ordinary records, too. `is_burst`: many records are due in one millisecond.
    pub(super) fn fire_time(&self, is_shared: bool, is_burst: bool) -> FireTime {
        let (ms, at_once) = match (is_shared, is_burst) {
            (true, _) => (whole(self.shared, SHARED_MS_MAX), 1),
            (false, true) => (FIRE_AHEAD_MS_MAX, 1),
            (false, false) => (whole(self.alone, ALONE_MS_MAX), TOGETHER_MS),
        };
        FireTime { ms, at_once }
    }

    /// Notes that a FIRE frame was durable when its records were due.
    pub(super) fn was_on_time(&mut self, is_shared: bool) {
        self.turn(is_shared).any = true;
    }

    /// Notes that a FIRE frame was durable so much later than its records were due.
    pub(super) fn was_late(&mut self, is_shared: bool, by_ms: i64) {
        let turn = self.turn(is_shared);
        turn.late_by = turn.late_by.max(Some(by_ms.clamp(1, ALONE_MS_MAX)));
    }

    fn turn(&mut self, is_shared: bool) -> &mut Turn {
        if is_shared {
            &mut self.shown_shared
        } else {
            &mut self.shown_alone
        }
    }

    /// Adapts the lead times to what the turn measured.
    pub(super) fn learn(&mut self) {
        let alone = std::mem::take(&mut self.shown_alone);
        let shared = std::mem::take(&mut self.shown_shared);
        #[expect(clippy::cast_precision_loss, reason = "some milliseconds")]
        let change = match alone {
            Turn {
                late_by: Some(by), ..
            } => by as f64 * LATE_PART,
            Turn { any: true, .. } => -self.alone * ON_TIME_PART,
            Turn { .. } => 0.0,
        };
        self.alone = bounded(self.alone + change, ALONE_MS_MAX);
        let step = self.shared.max(1.0) * EVEN_PART;
        self.shared = match shared {
            Turn {
                late_by: Some(_), ..
            } => bounded(self.shared + step, SHARED_MS_MAX),
            Turn { any: true, .. } => bounded(self.shared - step, SHARED_MS_MAX),
            Turn { .. } => self.shared,
        };
    }
}

/// Returns a lead time in whole milliseconds, as due times are.
fn whole(lead: f64, longest: i64) -> i64 {
    #[expect(clippy::cast_possible_truncation, reason = "within its bounds")]
    let lead = lead.ceil() as i64;
    lead.min(longest)
}

#[expect(clippy::cast_precision_loss, reason = "a small constant")]
fn bounded(lead: f64, longest: i64) -> f64 {
    lead.clamp(0.0, longest as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lead times that are learned if one of twenty syncs takes 9 ms, and the others 2 ms.
    fn taught(is_shared: bool) -> LeadTime {
        let mut lead = LeadTime::default();
        for turn in 0..100_000 {
            let takes = if turn % 20 == 0 { 9 } else { 2 };
            let ahead = lead.fire_time(is_shared, false).ms;
            if takes <= ahead {
                lead.was_on_time(is_shared);
            } else {
                lead.was_late(is_shared, takes - ahead);
            }
            lead.learn();
        }
        lead
    }

    #[test]
    fn with_held_records_alone_the_lead_time_covers_slow_syncs() {
        let lead = taught(false).fire_time(false, false).ms;
        assert!((8..=10).contains(&lead), "{lead}");
    }

    #[test]
    fn with_ordinary_records_the_lead_time_is_that_of_a_typical_sync() {
        let lead = taught(true).fire_time(true, true).ms;
        assert!((1..=3).contains(&lead), "{lead}");
    }

    #[test]
    fn records_up_to_the_last_due_time_fire_together() {
        for ahead in [(0, 1), (3, 1), (3, 4), (16, 4), (150, 1)] {
            let (ms, at_once) = ahead;
            let ahead = FireTime { ms, at_once };
            for now in 1_000..1_010 {
                let last = ahead.last_due(TimestampMs(now));
                assert!(ahead.fire_at(DueTime(last)) <= now);
                assert!(ahead.fire_at(DueTime(last + 1)) > now);
                assert!(last < now + ms + at_once);
            }
        }
    }

    #[test]
    fn a_stalling_disk_does_not_exceed_the_longest_lead_time() {
        let mut lead = LeadTime::default();
        for _ in 0..100 {
            lead.was_late(false, 10_000);
            lead.was_late(true, 10_000);
            lead.learn();
        }
        assert_eq!(
            [false, true].map(|is_shared| lead.fire_time(is_shared, false).ms),
            [ALONE_MS_MAX, SHARED_MS_MAX]
        );
    }
}
