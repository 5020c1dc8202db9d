//! Held records whose HOLD, or whose transaction's commit marker, is appended but not committed.

use std::collections::{BTreeSet, HashSet, VecDeque};

use common::units::{DueTime, Offset, ScheduleId};
use scheduler::TimerEntry;

/// The held records of one append, sorted by id, and the log end that must be committed before they can fire.
pub(super) type Appended = (Offset, Vec<TimerEntry>);

#[derive(Debug, Default)]
pub(super) struct Uncommitted {
    /// In log order.
    appends: VecDeque<Appended>,
    /// No record is due before this time. It spares most turns of the fire loop a scan of all records.
    due_from: Option<DueTime>,
}

impl Uncommitted {
    /// Adds the records of an append, which must be sorted by id. They are committed when the log is committed up to `end`.
    pub(super) fn push(&mut self, end: Offset, entries: Vec<TimerEntry>) {
        let dues = entries.iter().map(|entry| entry.key.due);
        self.due_from = dues.chain(self.due_from).min();
        self.appends.push_back((end, entries));
    }

    /// Returns the log end at which the oldest append is committed.
    pub(super) fn next_end(&self) -> Option<Offset> {
        self.appends.front().map(|(end, _)| *end)
    }

    /// Returns the log end of the newest append with a record that is due at `now`.
    pub(super) fn last_due_end(&mut self, now: DueTime) -> Option<Offset> {
        if self.due_from? > now {
            return None;
        }
        self.due_from = self.iter().map(|entry| entry.key.due).min();
        let mut newest_first = self.appends.iter().rev();
        let found =
            newest_first.find(|(_, entries)| entries.iter().any(|entry| entry.key.due <= now));
        found.map(|(end, _)| *end)
    }

    /// Removes and returns the oldest append if the log is committed up to its end.
    pub(super) fn take_committed(&mut self, committed: Offset) -> Option<Appended> {
        self.appends.pop_front_if(|(end, _)| *end <= committed)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TimerEntry> {
        self.appends.iter().flat_map(|(_, entries)| entries)
    }

    /// Returns the record with this id.
    pub(super) fn find(&self, id: ScheduleId) -> Option<&TimerEntry> {
        let (append, at) = self.position(id)?;
        self.appends.get(append)?.1.get(at)
    }

    fn position(&self, id: ScheduleId) -> Option<(usize, usize)> {
        self.appends
            .iter()
            .enumerate()
            .find_map(|(append, (_, entries))| {
                let ids = entries.first()?.key.id..=entries.last()?.key.id;
                let at = ids.contains(&id).then(|| {
                    let found = entries.binary_search_by_key(&id, |entry| entry.key.id);
                    found.ok()
                });
                Some((append, at.flatten()?))
            })
    }

    /// Replaces the given records by what `moved` returns for them, or removes them if it returns `None`. Returns the records that are not
    /// uncommitted.
    pub(super) fn change(
        &mut self,
        records: &[TimerEntry],
        moved: impl Fn(TimerEntry) -> Option<TimerEntry>,
    ) -> Vec<TimerEntry> {
        if self.appends.is_empty() {
            return records.to_vec();
        }
        let (mut appends, mut taken_out) = (BTreeSet::new(), HashSet::new());
        let mut others = Vec::new();
        for record in records {
            let place = self.position(record.key.id);
            let slot = place.and_then(|(append, at)| self.appends.get_mut(append)?.1.get_mut(at));
            let (Some((append, _)), Some(slot)) = (place, slot.filter(|it| it.key == record.key))
            else {
                others.push(*record);
                continue;
            };
            if let Some(entry) = moved(*record) {
                *slot = entry;
                self.due_from = self.due_from.min(Some(entry.key.due));
            } else {
                appends.insert(append);
                taken_out.insert(record.key.id);
            }
        }
        // Each append is searched through only once, even if many of its records are removed.
        for append in appends {
            if let Some((_, entries)) = self.appends.get_mut(append) {
                entries.retain(|entry| !taken_out.contains(&entry.key.id));
            }
        }
        others
    }

    pub(super) fn clear(&mut self) {
        self.appends.clear();
    }
}

#[cfg(test)]
mod tests {
    use scheduler::{HoldPlace, TimerKey};

    use super::*;

    fn entry(id: i64, due: i64) -> TimerEntry {
        TimerEntry {
            key: TimerKey {
                due: DueTime(due),
                id: ScheduleId(id),
            },
            place: HoldPlace {
                hold: Offset(id),
                index: 0,
                moved: false,
                bytes: 1,
            },
        }
    }

    /// The ids of a transaction's records may lie between those of other appends.
    #[test]
    fn records_are_found_rescheduled_and_removed() {
        let mut uncommitted = Uncommitted::default();
        uncommitted.push(Offset(20), vec![entry(10, 5), entry(11, 5), entry(19, 5)]);
        uncommitted.push(Offset(30), vec![entry(2, 5), entry(12, 5), entry(25, 5)]);
        let ids = |uncommitted: &Uncommitted| -> Vec<i64> {
            uncommitted.iter().map(|entry| entry.key.id.0).collect()
        };
        for id in ids(&uncommitted) {
            let found = uncommitted.find(ScheduleId(id));
            assert_eq!(found.map(|entry| entry.key.id.0), Some(id));
        }
        assert_eq!(uncommitted.find(ScheduleId(13)), None);
        let moved = uncommitted.change(&[entry(12, 5), entry(13, 5)], |_| Some(entry(12, 7)));
        assert_eq!(moved, [entry(13, 5)]);
        assert_eq!(
            uncommitted.find(ScheduleId(12)).map(|e| e.key.due),
            Some(DueTime(7))
        );
        assert_eq!(uncommitted.last_due_end(DueTime(4)), None);
        assert_eq!(uncommitted.last_due_end(DueTime(5)), Some(Offset(30)));
        uncommitted.change(&[entry(10, 5)], |_| Some(entry(10, 3)));
        assert_eq!(uncommitted.last_due_end(DueTime(3)), Some(Offset(20)));
        uncommitted.change(&[entry(10, 3)], |_| Some(entry(10, 5)));
        // An entry whose due time differs is not changed.
        let records = [entry(2, 5), entry(11, 5), entry(12, 5), entry(19, 5)];
        assert_eq!(uncommitted.change(&records, |_| None), [entry(12, 5)]);
        assert_eq!(ids(&uncommitted), [10, 12, 25]);
        assert_eq!(uncommitted.next_end(), Some(Offset(20)));
        assert_eq!(uncommitted.take_committed(Offset(19)), None);
        let first = uncommitted.take_committed(Offset(20));
        assert_eq!(first, Some((Offset(20), vec![entry(10, 5)])));
    }
}
