//! Held records that are being copied forward, so that old segments can be deleted. See `docs/adr/0009-copy-forward.md`.

use std::collections::{HashMap, HashSet, VecDeque};

use common::units::{Offset, ScheduleId};
use scheduler::{HoldPlace, TimerEntry};

/// The number of records that may be settled or rescheduled while segments are emptied. If there are more, the segments keep their records
/// until the next attempt.
const CHANGED_MAX: usize = 64 * 1024;

/// Old segments whose held records are being copied forward by this node.
#[derive(Debug)]
pub struct CopyingForward {
    /// The end of the last of these segments.
    below: Offset,
    /// Records of these segments that were settled, rescheduled or taken by the fire loop after their timers were read.
    changed: HashSet<ScheduleId>,
}

impl CopyingForward {
    /// Begins to copy the held records of the segments that end at `below` or before.
    pub fn new(below: Offset) -> Self {
        Self {
            below,
            changed: HashSet::new(),
        }
    }

    /// Notes that records were settled, rescheduled or taken by the fire loop. Returns false if there are too many to remember.
    pub(super) fn add_changed(&mut self, entries: &[TimerEntry]) -> bool {
        let entries = entries.iter().filter(|e| e.place.hold < self.below);
        self.changed.extend(entries.map(|entry| entry.key.id));
        self.changed.len() <= CHANGED_MAX
    }

    /// Returns whether a record was settled, rescheduled or taken by the fire loop after the timers were read.
    pub fn has_changed(&self, entry: &TimerEntry) -> bool {
        self.changed.contains(&entry.key.id)
    }
}

/// HOLD frames with copies of held records that are appended but not committed, in log order. Until a frame is committed, the timers keep
/// the old places of its records.
#[derive(Debug, Default)]
pub(super) struct UncommittedCopies(VecDeque<CopyFrame>);

#[derive(Debug)]
struct CopyFrame {
    /// The log end at which the frame is committed.
    end: Offset,
    /// The timer of each record, and the record's new place.
    records: HashMap<ScheduleId, (TimerEntry, HoldPlace)>,
}

impl UncommittedCopies {
    /// Adds the records of a frame, each with its new place.
    pub(super) fn push(&mut self, end: Offset, records: Vec<(TimerEntry, HoldPlace)>) {
        let records = records.into_iter();
        let records = records.map(|(entry, place)| (entry.key.id, (entry, place)));
        self.0.push_back(CopyFrame {
            end,
            records: records.collect(),
        });
    }

    /// Replaces the timer of a rescheduled record, which still gets the place of its copy. Other replicas give it that place, and delete the old
    /// one when they lead.
    pub(super) fn reschedule(&mut self, entry: TimerEntry) {
        for frame in &mut self.0 {
            if let Some((timer, _)) = frame.records.get_mut(&entry.key.id) {
                *timer = entry;
            }
        }
    }

    /// Removes a record that was settled, so that it does not get the place of its copy.
    pub(super) fn remove(&mut self, id: ScheduleId) {
        for frame in &mut self.0 {
            frame.records.remove(&id);
        }
    }

    /// Returns the log end at which the oldest frame is committed.
    pub(super) fn next_end(&self) -> Option<Offset> {
        self.0.front().map(|frame| frame.end)
    }

    /// Returns the log end at which all frames are committed.
    pub(super) fn last_end(&self) -> Option<Offset> {
        self.0.back().map(|frame| frame.end)
    }

    /// Removes and returns the records of the oldest frame if the log is committed up to its end.
    pub(super) fn take_committed(
        &mut self,
        committed: Offset,
    ) -> Option<Vec<(TimerEntry, HoldPlace)>> {
        let oldest = self.0.pop_front_if(|frame| frame.end <= committed);
        oldest.map(|frame| frame.records.into_values().collect())
    }
}
