//! Defines the order in which held records fire: by due time, then by schedule id. Records of one partition that are
//! due in the same millisecond keep the order in which they were produced.

use std::ops::Range;

use common::units::{DueTime, ScheduleId};

/// The due times of records that the broker holds for itself. Such a timer never fires, and is no pending work. The range is far from each time in a
/// wrong unit, and from `i64::MAX`. Logs have these times, so the ranges are **a disk format**.
pub const BOOKKEEPING: Range<DueTime> = DueTime(1 << 62)..DueTime((1 << 62) + (1 << 48));
/// The part for records that remember ended schedules: its start plus the time of the end.
pub const ENDED: Range<DueTime> = BOOKKEEPING.start..DueTime((1 << 62) + (1 << 47));
/// The part for redirects: its start plus the time from which the original may be gone.
pub const REDIRECTS: Range<DueTime> = ENDED.end..BOOKKEEPING.end;

/// The position of a held record in firing order. The derived order of the fields equals the order of
/// [`TimerKey::to_bytes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimerKey {
    /// The due time.
    pub due: DueTime,
    /// The schedule id.
    pub id: ScheduleId,
}

impl TimerKey {
    /// The first position in firing order. No held record comes before it.
    pub const FIRST: Self = Self {
        due: DueTime(0),
        id: ScheduleId(0),
    };

    /// Returns whether the record is one of the broker's [own](BOOKKEEPING).
    pub fn is_bookkeeping(self) -> bool {
        BOOKKEEPING.contains(&self.due)
    }

    /// Returns bytes that have the same order as the keys.
    pub fn to_bytes(self) -> [u8; 16] {
        let ordered = |n: i64| u128::from(n.cast_unsigned() ^ (1 << 63));
        ((ordered(self.due.0) << 64) | ordered(self.id.0)).to_be_bytes()
    }

    /// Decodes the result of [`TimerKey::to_bytes`].
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let both = u128::from_be_bytes(bytes);
        let number = |n: u128| {
            let low = u64::try_from(n & u128::from(u64::MAX)).unwrap_or_default();
            (low ^ (1 << 63)).cast_signed()
        };
        Self {
            due: DueTime(number(both >> 64)),
            id: ScheduleId(number(both)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn keys_sort_alike_in_memory_and_as_bytes(a: (i64, i64), b: (i64, i64)) {
            let key = |(due, id)| TimerKey { due: DueTime(due), id: ScheduleId(id) };
            prop_assert_eq!(key(a).cmp(&key(b)), key(a).to_bytes().cmp(&key(b).to_bytes()));
            prop_assert_eq!(TimerKey::from_bytes(key(a).to_bytes()), key(a));
        }
    }
}
