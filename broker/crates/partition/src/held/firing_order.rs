//! Lists held records of several partitions in the order in which they fire, page by page.

use common::units::{DueTime, Offset, ScheduleId};
use scheduler::{TimerEntry, TimerKey};

use super::{HeldError, HeldRecords};

/// A position in the firing order of several partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// When the record is due.
    pub due: DueTime,
    /// The record's partition.
    pub partition: i32,
    /// The record's schedule id.
    pub id: ScheduleId,
}

impl Position {
    /// Returns the position before all records that are due at this time.
    pub const fn at(due: DueTime) -> Self {
        Self {
            due,
            partition: 0,
            id: ScheduleId(0),
        }
    }

    /// Returns the smallest key of a partition's timers that is not before this position.
    pub fn first_of(self, partition: i32) -> TimerKey {
        let (due, id) = match partition.cmp(&self.partition) {
            std::cmp::Ordering::Less => (DueTime(self.due.0.saturating_add(1)), ScheduleId(0)),
            std::cmp::Ordering::Equal => (self.due, self.id),
            std::cmp::Ordering::Greater => (self.due, ScheduleId(0)),
        };
        TimerKey { due, id }
    }
}

/// A page of timers, each with the index of its partition in the request; the position of the next page, if there is one; and for each
/// partition the log end at which its timers were read. Records that fire later lie behind that log end.
pub type Page = (
    Vec<(Position, usize, TimerEntry)>,
    Option<Position>,
    Vec<Offset>,
);

/// Returns at most `size` timers from `from` on that are due before `before`. Blocks on the disk.
pub fn page<'a>(
    partitions: impl IntoIterator<Item = &'a HeldRecords>,
    from: Position,
    before: DueTime,
    size: usize,
) -> Result<Page, HeldError> {
    let mut entries = Vec::new();
    let mut log_ends = Vec::new();
    for (which, held) in partitions.into_iter().enumerate() {
        let index = held.key.index;
        // One more record shows that there is another page.
        let enough = entries.len() + size;
        let log_end = held.for_each(from.first_of(index), before, &mut |entry| {
            let at = Position {
                due: entry.key.due,
                partition: index,
                id: entry.key.id,
            };
            entries.push((at, which, entry));
            entries.len() <= enough
        })?;
        log_ends.push(log_end);
    }
    entries.sort_unstable_by_key(|(at, ..)| *at);
    let next = entries.get(size).map(|(at, ..)| *at);
    entries.truncate(size);
    Ok((entries, next, log_ends))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_starts_at_its_position_in_every_partition() {
        let at = Position {
            due: DueTime(50),
            partition: 1,
            id: ScheduleId(7),
        };
        let keys: Vec<_> = (0..3)
            .map(|p| at.first_of(p))
            .map(|k| (k.due.0, k.id.0))
            .collect();
        assert_eq!(keys, [(51, 0), (50, 7), (50, 0)]);
    }
}
