//! Notes from where on the log has records that an operator has cancelled within the last day. Retention and compaction leave them for an undo.

use common::units::Offset;
use serde::{Deserialize, Serialize};

const DAY_MS: i64 = 86_400_000;

/// The cancels of operators in the last two days, by the parity of the day. So daily cancels do not keep the oldest record for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Undoable([Option<Day>; 2]);

/// The cancels of one day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Day {
    last_ms: i64,
    /// The offset of the oldest HOLD of their records.
    from: i64,
    /// The offset of the first CANCEL.
    first_cancel: i64,
}

/// The part of a log that the undo of recent cancels needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeptForUndo {
    /// The oldest HOLD of the cancelled records.
    pub first_hold: Offset,
    /// The first CANCEL. From here on, the log shows whether their keys were used again.
    pub first_cancel: Offset,
}

impl Day {
    /// A time far ahead is from a wrong clock.
    fn is_recent(self, now_ms: i64) -> bool {
        self.last_ms.abs_diff(now_ms) < DAY_MS.unsigned_abs()
    }
}

impl Undoable {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the CANCEL at `cancel`, whose records lie at `from` or later.
    pub(crate) fn add(&mut self, from: Offset, cancel: Offset, at_ms: i64) {
        let [even, odd] = &mut self.0;
        let day = if at_ms / DAY_MS % 2 == 0 { even } else { odd };
        let earlier = day.filter(|day| day.is_recent(at_ms));
        *day = Some(Day {
            last_ms: earlier.map_or(at_ms, |day| day.last_ms.max(at_ms)),
            from: earlier.map_or(from.0, |day| day.from.min(from.0)),
            first_cancel: earlier.map_or(cancel.0, |day| day.first_cancel.min(cancel.0)),
        });
    }

    pub(crate) fn kept(&self, now_ms: i64) -> Option<KeptForUndo> {
        let recent = self.0.iter().flatten().filter(|day| day.is_recent(now_ms));
        Some(KeptForUndo {
            first_hold: Offset(recent.clone().map(|day| day.from).min()?),
            first_cancel: Offset(recent.map(|day| day.first_cancel).min()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancel_keeps_its_record_for_one_to_two_days_however_many_follow() {
        const HOUR_MS: i64 = DAY_MS / 24;
        let mut undoable = Undoable::default();
        for hour in 0..200 {
            undoable.add(Offset(0), Offset(hour), hour * HOUR_MS);
            let first = undoable.kept(hour * HOUR_MS).unwrap().first_cancel.0;
            assert!(
                (hour - 48..=(hour - 23).max(0)).contains(&first),
                "{first} at {hour}"
            );
        }
        assert_eq!(undoable.kept(199 * HOUR_MS + DAY_MS), None);
    }
}
