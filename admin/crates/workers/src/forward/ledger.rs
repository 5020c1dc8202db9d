//! The state of a job apart from its progress. It is stored wherever the progress is, and the node gets it with each report. The later of both
//! counts. **This is a disk format.**

use std::collections::BTreeMap;

use admin_client::time::now_ms;
use proto::admin::v1 as pb;
use serde::{Deserialize, Serialize};

use crate::job::request::{Outcome, Redrive};

/// The state of a job apart from its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// Rises with each change, at least to its time: a worker without transactions does not see the version of the target.
    pub(super) version: i64,
    /// The id of the cluster that the job has last written to; empty if none has told its id.
    pub(super) target: String,
    /// Whether records were forwarded without transactions, so that the progress in the target lacks them.
    pub(super) is_ahead_of_target: bool,
    /// Whether a seek has moved the job. A progress that was stored before can then be too far, so that of the node counts.
    pub(super) has_moved: bool,
    pub(super) dead_letters: u64,
    /// Only a verdict lowers this number, also if the job can no longer read the dead letters.
    pub(super) open_dead_letters: u64,
    /// The last dead letter with a verdict, by `CLUSTER/TOPIC/PARTITION`. A job can return to an earlier cluster or topic.
    pub(super) last_redriven: BTreeMap<String, Position>,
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

    /// Returns the next version if a session writes to another cluster, or in another mode.
    pub(super) fn for_session(&self, target: Option<&str>, is_exact: bool) -> Option<Self> {
        let target = target.unwrap_or(&self.target);
        (self.target != target || self.is_ahead_of_target == is_exact).then(|| Self {
            target: target.to_owned(),
            is_ahead_of_target: !is_exact,
            ..self.next()
        })
    }

    /// Returns whether the progress in this cluster can lack records that the job has forwarded.
    pub(super) fn is_ahead_of(&self, target: Option<&str>) -> bool {
        self.is_ahead_of_target
            || !self.target.is_empty() && target.is_some_and(|id| id != self.target)
    }

    fn key(&self, (topic, partition): (&str, i32)) -> String {
        format!("{}/{topic}/{partition}", self.target)
    }

    /// Returns whether a dead letter has a verdict.
    pub(super) fn is_redriven(&self, place: (&str, i32), letter: Position) -> bool {
        let last = self.last_redriven.get(&self.key(place));
        last.is_some_and(|last| letter.offset <= last.offset && letter.timestamp <= last.timestamp)
    }

    /// Notes that the dead letters up to this one have a verdict.
    pub(super) fn pass(&mut self, place: (&str, i32), letter: Position) {
        let last = self.last_redriven.entry(self.key(place)).or_insert(letter);
        last.offset = letter.offset;
        last.timestamp = last.timestamp.max(letter.timestamp);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: i64, timestamp: i64) -> Position {
        Position { offset, timestamp }
    }

    #[test]
    fn the_letters_of_a_topic_that_was_created_again_are_open() {
        let mut ledger = Ledger::default().with_dead_letters(2);
        ledger.pass(("dead", 0), at(4, 200));
        ledger.pass(("dead", 0), at(5, 100));
        let ledger = Ledger::of(&ledger.summary());
        let has_verdict = |partition, letter| ledger.is_redriven(("dead", partition), letter);
        assert!(has_verdict(0, at(4, 200)) && has_verdict(0, at(5, 100)));
        for (partition, letter) in [(0, at(6, 100)), (0, at(0, 300)), (1, at(0, 100))] {
            assert!(!has_verdict(partition, letter), "{letter:?}");
        }
    }

    #[test]
    fn a_verdict_counts_in_its_own_cluster_and_topic_and_outlasts_all_changes() {
        let places = [("a", "dead"), ("a", "other"), ("b", "dead"), ("b", "other")];
        let mut ledger = Ledger::default();
        for is_return in [false, true] {
            for (cluster, topic) in places {
                ledger = ledger.for_session(Some(cluster), true).unwrap_or(ledger);
                assert_eq!(ledger.is_redriven((topic, 0), at(1, 1)), is_return);
                ledger.pass((topic, 0), at(1, 1));
            }
        }
    }

    #[test]
    fn the_progress_in_a_cluster_is_whole_only_after_a_session_there_with_transactions() {
        assert!(!Ledger::default().is_ahead_of(Some("a")));
        for (last, is_exact) in [("a", true), ("a", false), ("b", true), ("b", false)] {
            let ledger = Ledger::default().for_session(Some(last), is_exact).unwrap();
            assert_eq!(ledger.is_ahead_of(Some("a")), last != "a" || !is_exact);
            assert_eq!(ledger.is_ahead_of(None), !is_exact);
            for target in [Some(last), None] {
                assert_eq!(ledger.for_session(target, is_exact), None);
            }
        }
    }
}
