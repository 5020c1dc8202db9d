//! The changes and the view of an operator: a redrive, the end of a wait, and the list of unfinished records.

use std::{collections::BTreeSet, sync::Arc};

use storage::batch::BatchView;

use super::{Rules, Window, runs::Lock};
use crate::state::{LetterPosition, ParkedRecord};

/// The result of delivering a finished record again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RedriveOutcome {
    /// The group gets the record again.
    Done,
    /// The group has not finished the record.
    Unfinished,
    /// Neither the log nor the dead letter has the record.
    Removed,
    /// Too many records, or too many bytes of copies, are parked.
    TooMany,
    /// The dead letter was redriven before.
    Before,
}

/// Where a redriven record comes from.
#[derive(Debug)]
pub(crate) enum Source {
    Log,
    Copy(Arc<BatchView>),
    Refused(RedriveOutcome),
}

/// A record that a group has begun and not finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// Its offset.
    pub offset: i64,
    /// Its failed tries.
    pub failures: i16,
    /// Its state.
    pub state: RecordState,
}

/// The state of an unfinished record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// A member can get it.
    Ready,
    /// A member has it until this wall time.
    Running(i64),
    /// Its next try is at this wall time.
    Waiting(i64),
    /// It waits for earlier records of its key.
    Blocked,
    /// Its dead letter is not written yet.
    GivenUp,
}

impl Window {
    /// Gives a finished record all its tries again, and marks its dead letter.
    pub(crate) fn redrive(
        &mut self,
        offset: i64,
        source: Source,
        letter: Option<LetterPosition>,
        rules: &Rules,
    ) -> RedriveOutcome {
        let parked = self.parked.get(offset);
        let is_unfinished = offset >= self.end || self.describe(offset, rules).is_some();
        let copy = match source {
            Source::Refused(RedriveOutcome::Before) if is_unfinished => {
                return RedriveOutcome::Unfinished;
            }
            Source::Refused(why) => return why,
            Source::Log => None,
            Source::Copy(copy) => Some(copy),
        };
        if is_unfinished {
            // A second dead letter of a redriven record must not run it once more.
            if parked
                .is_some_and(|at| at.given_up.is_none() && (copy.is_none() || at.copy.is_some()))
            {
                self.mark_redriven(letter);
            }
            return RedriveOutcome::Unfinished;
        }
        let record = ParkedRecord {
            copy,
            ..ParkedRecord::waiting(offset, 0, rules.due)
        };
        // Blocked records take each free place up to the limit.
        let parked_max = rules.config.parked_max * if self.is_ordered() { 2 } else { 1 };
        if self.parked.len() >= parked_max
            || self.parked.copy_bytes + record.copy_bytes().len() > rules.config.copy_bytes_max
        {
            return RedriveOutcome::TooMany;
        }
        self.mark_redriven(letter);
        self.parked.set(record, self.version);
        if self.is_ordered() {
            self.keys.unread.insert(offset);
        }
        RedriveOutcome::Done
    }

    fn mark_redriven(&mut self, letter: Option<LetterPosition>) {
        let version = self.raise_version();
        self.redriven.extend(letter.map(|letter| (version, letter)));
    }

    /// Returns the redriven dead letters that are not committed.
    pub(crate) fn uncommitted_letters(&self) -> Vec<LetterPosition> {
        self.redriven.iter().map(|(_, letter)| *letter).collect()
    }

    /// Returns the stored copy of a record.
    pub(crate) fn copy_of(&self, offset: i64) -> Option<Arc<BatchView>> {
        (self.parked.copy_bytes > 0).then(|| self.parked.get(offset)?.copy)?
    }

    /// Ends the wait of a record. Returns the version that must be committed; `None` if the record does not wait.
    pub(crate) fn retry_now(&mut self, offset: i64, rules: &Rules) -> Option<u64> {
        let record = self
            .describe(offset, rules)
            .filter(|at| matches!(at.state, RecordState::Waiting(_)))?;
        self.park(offset..offset + 1, |at| {
            ParkedRecord::waiting(at, record.failures, rules.due)
        });
        Some(self.version)
    }

    /// Returns up to `max` records from an offset on.
    pub(crate) fn unfinished(&self, from: i64, max: usize, rules: &Rules) -> Vec<Unfinished> {
        let begun = self
            .runs
            .within(from..i64::MAX)
            .flat_map(|(offsets, _)| offsets);
        let offsets: BTreeSet<_> = begun
            .take(max)
            .chain(self.parked.offsets(from).take(max))
            .chain(self.ahead.iter().copied().filter(|offset| *offset >= from))
            .collect();
        offsets
            .into_iter()
            .take(max)
            .filter_map(|offset| self.describe(offset, rules))
            .collect()
    }

    fn describe(&self, offset: i64, rules: &Rules) -> Option<Unfinished> {
        let (failures, state) = match (self.runs.get(offset), self.parked.get(offset)) {
            (Some(record), _) => match record.lock {
                Lock::Acquired { until, .. } => (
                    record.failures,
                    RecordState::Running(rules.wall + until - rules.now),
                ),
                Lock::Free { .. } => (record.failures, RecordState::Ready),
            },
            (None, Some(at)) if at.given_up.is_some() => (at.failures, RecordState::GivenUp),
            (None, Some(at)) if at.due > rules.due => (at.failures, RecordState::Waiting(at.due)),
            (None, Some(at)) if self.keys.blocks(offset) => (at.failures, RecordState::Blocked),
            (None, None) if self.ahead.binary_search(&offset).is_ok() => (0, RecordState::Blocked),
            (None, parked) => (parked?.failures, RecordState::Ready),
        };
        Some(Unfinished {
            offset,
            failures,
            state,
        })
    }
}
