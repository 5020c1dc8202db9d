//! The state of a job apart from its progress. The target stores it in the same transactions, and the node gets it with each report. The later of
//! both counts. **This is a disk format.**

use std::collections::BTreeMap;

use proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::{
    job::request::{Outcome, Redrive},
    time::now_ms,
};

/// The state of a job apart from its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// Rises with each change, at least to its time: a worker without transactions does not see the version of the target.
    pub(super) version: i64,
    /// Whether records were forwarded without transactions, so that the progress in the target lacks them.
    pub(super) is_ahead_of_target: bool,
    /// Whether a seek has moved the job. A progress that was stored before can then be too far, so that of the node counts.
    pub(super) has_moved: bool,
    pub(super) dead_letters: u64,
    pub(super) open_dead_letters: u64,
    /// The topic that `last_redriven` is about.
    pub(super) dead_letter_topic: String,
    /// The last dead letter with a verdict, by partition.
    pub(super) last_redriven: BTreeMap<i32, Position>,
    pub(super) redrive: Option<Redrive>,
    pub(super) outcome: Option<Outcome>,
}

/// The position of a dead letter in its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) offset: i64,
    /// The highest timestamp up to there. A topic that was created again has later ones at lower offsets.
    pub(super) timestamp: i64,
}

impl Ledger {
    /// Returns the ledger that the node knows.
    pub(super) fn of(summary: &pb::JobSummary) -> Self {
        serde_json::from_str(&summary.worker_state).unwrap_or_default()
    }

    pub(super) fn summary(&self) -> pb::JobSummary {
        pb::JobSummary {
            dead_letters: self.dead_letters,
            open_dead_letters: self.open_dead_letters,
            outcome: self.outcome.as_ref().map(Outcome::to_proto),
            worker_state: serde_json::to_string(self).unwrap_or_default(),
        }
    }

    /// Returns the next version, for a change.
    pub(super) fn next(&self) -> Self {
        Self {
            version: now_ms().max(self.version + 1),
            ..self.clone()
        }
    }

    /// Returns the next version, with further dead letters.
    pub(super) fn with_dead_letters(&self, count: u64) -> Self {
        Self {
            dead_letters: self.dead_letters + count,
            open_dead_letters: self.open_dead_letters + count,
            ..self.next()
        }
    }

    /// Returns whether a dead letter has a verdict.
    pub(super) fn is_redriven(&self, partition: i32, letter: Position) -> bool {
        let last = self.last_redriven.get(&partition);
        last.is_some_and(|last| letter.offset <= last.offset && letter.timestamp <= last.timestamp)
    }

    /// Notes that the dead letters up to this one have a verdict.
    pub(super) fn pass(&mut self, partition: i32, letter: Position) {
        let last = self.last_redriven.entry(partition).or_insert(letter);
        last.offset = letter.offset;
        last.timestamp = last.timestamp.max(letter.timestamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_letters_of_a_topic_that_was_created_again_are_open() {
        let at = |offset, timestamp| Position { offset, timestamp };
        let mut ledger = Ledger::default().with_dead_letters(2);
        ledger.pass(0, at(4, 200));
        ledger.pass(0, at(5, 100));
        let ledger = Ledger::of(&ledger.summary());
        assert!(ledger.is_redriven(0, at(4, 200)) && ledger.is_redriven(0, at(5, 100)));
        for (partition, letter) in [(0, at(6, 100)), (0, at(0, 300)), (1, at(0, 100))] {
            assert!(!ledger.is_redriven(partition, letter), "{letter:?}");
        }
    }
}
