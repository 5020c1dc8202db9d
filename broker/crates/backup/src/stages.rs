//! Decides the order in which a round cuts the cluster. This order makes a point consistent (ADR 32).

use std::collections::BTreeMap;

use common::units::NodeId;

/// A stage of a round. All live nodes finish it before the next one begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// The nodes follow the same metadata, and finish the commits that are decided.
    Begin,
    /// The nodes pause commits and dead letters, so that the cuts have each of them whole or not at all.
    Pause,
    /// The leaders cut the internal topics. Groups come first, so that none is ahead of its topics.
    CutGroups,
    /// The leaders cut all other topics.
    CutTopics,
    /// Commits continue. A node fails if its pause has ended earlier.
    Resume,
}

/// The origin of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    /// The metadata of the cluster.
    Cluster,
    /// The node with this id.
    Node(NodeId),
}

/// How far a round is, and why its point is partial.
#[derive(Debug)]
pub(crate) struct Stages {
    /// Whether the cluster has transactions or share groups.
    needs_pause: bool,
    done: Vec<Stage>,
    /// The first problem of each source.
    problems: BTreeMap<Source, String>,
}

impl Stages {
    pub(crate) fn new(needs_pause: bool) -> Self {
        Self {
            needs_pause,
            done: Vec::new(),
            problems: BTreeMap::new(),
        }
    }

    /// Returns the next stage; `None` if all logs are cut.
    pub(crate) fn next(&self) -> Option<Stage> {
        match self.done.last() {
            None => Some(Stage::Begin),
            // A point that is partial anyway is not worth a pause.
            Some(Stage::Begin) if self.needs_pause && self.problems.is_empty() => {
                Some(Stage::Pause)
            }
            Some(Stage::Begin | Stage::Pause) => Some(Stage::CutGroups),
            Some(Stage::CutGroups) => Some(Stage::CutTopics),
            Some(Stage::CutTopics) if self.done.contains(&Stage::Pause) => Some(Stage::Resume),
            Some(Stage::CutTopics | Stage::Resume) => None,
        }
    }

    /// Notes that each node has taken a stage, or has a problem.
    pub(crate) fn finish(&mut self, stage: Stage) {
        self.done.push(stage);
        self.assert_invariants();
    }

    /// Makes the point partial.
    pub(crate) fn note(&mut self, source: Source, why: &str) {
        self.problems.entry(source).or_insert_with(|| match source {
            Source::Cluster => why.to_owned(),
            Source::Node(id) => format!("node {id}: {why}"),
        });
    }

    /// Returns why the point is partial.
    pub(crate) fn problem(&self) -> Option<String> {
        let all: Vec<_> = self.problems.values().map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Panics if the stages so far could make an inconsistent point that counts as complete.
    fn assert_invariants(&self) {
        let has = |stage| self.done.contains(&stage);
        assert!(
            has(Stage::Begin) && self.done.is_sorted_by(|a, b| a < b),
            "a round takes its stages once, in their order"
        );
        assert!(
            has(Stage::CutGroups) || !has(Stage::CutTopics),
            "groups are cut before their topics"
        );
        if self.needs_pause && self.problems.is_empty() {
            assert!(
                has(Stage::Pause) || !has(Stage::CutGroups),
                "the logs of a complete point are cut while commits are paused"
            );
            assert!(
                has(Stage::CutTopics) || !has(Stage::Resume),
                "commits continue only after the last cut"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Stage::*, *};

    /// Returns the stages of a round in which node 2 fails at one of them.
    fn run(needs_pause: bool, fails_at: Option<Stage>) -> Stages {
        let mut stages = Stages::new(needs_pause);
        while let Some(stage) = stages.next() {
            if Some(stage) == fails_at {
                stages.note(Source::Node(NodeId(2)), "it is slow");
            }
            stages.finish(stage);
        }
        stages
    }

    #[test]
    fn each_pause_ends_and_each_failure_makes_the_point_partial() {
        let all = [Begin, Pause, CutGroups, CutTopics, Resume];
        let without_pause = [Begin, CutGroups, CutTopics];
        assert_eq!(run(false, None).done, without_pause);
        assert_eq!(run(true, None).done, all);
        assert_eq!(run(true, None).problem(), None);
        for stage in all {
            let stages = run(true, Some(stage));
            let expected: &[Stage] = if stage == Begin { &without_pause } else { &all };
            assert_eq!(stages.done, expected);
            assert_eq!(stages.problem().unwrap(), "node 2: it is slow");
        }
    }

    #[test]
    #[should_panic(expected = "cut while commits are paused")]
    fn the_invariants_notice_a_cut_during_commits() {
        let mut stages = Stages::new(true);
        stages.finish(Begin);
        stages.finish(CutGroups);
    }
}
