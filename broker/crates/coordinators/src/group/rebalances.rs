//! Measures the rebalances of groups with the classic protocol.

use std::{collections::HashMap, time::Duration};

use telemetry::GroupMetrics;

use super::classic::State;
use crate::Now;

/// Measures how long the rebalances of a shard take.
#[derive(Debug, Default)]
pub(super) struct Rebalances {
    metrics: Option<GroupMetrics>,
    /// When the current rebalance of each group began.
    began: HashMap<String, i64>,
}

impl Rebalances {
    pub(super) fn with_metrics(metrics: GroupMetrics) -> Self {
        Self {
            metrics: Some(metrics),
            began: HashMap::new(),
        }
    }

    pub(super) fn metrics(&self) -> Option<&GroupMetrics> {
        self.metrics.as_ref()
    }

    /// Forgets a group that was deleted or converted to the consumer protocol.
    pub(super) fn forget(&mut self, group: &str) {
        self.began.remove(group);
    }

    /// Notes a step of a group. A rebalance lasts from the step that leaves `Empty` or `Stable` to the one that reaches
    /// `Stable`.
    pub(super) fn stepped(&mut self, group: &str, before: State, after: State, now: Now) {
        let Some(metrics) = &self.metrics else {
            return;
        };
        match after {
            // Most steps do not change the state: heartbeats and commits.
            State::Stable | State::Empty if before == after => {}
            State::PreparingRebalance | State::CompletingRebalance => {
                if !self.began.contains_key(group) {
                    self.began.insert(group.to_owned(), now.steady);
                }
            }
            State::Stable => {
                if let Some(began) = self.began.remove(group) {
                    let took = u64::try_from(now.steady.saturating_sub(began)).unwrap_or(0);
                    metrics.rebalanced(Duration::from_millis(took));
                }
            }
            State::Empty => {
                self.began.remove(group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebalance_lasts_until_the_group_is_stable() {
        let metrics = GroupMetrics::unregistered().unwrap();
        let mut rebalances = Rebalances::with_metrics(metrics.clone());
        let mut go = |before, after, ms| {
            let now = Now {
                wall: common::units::TimestampMs(0),
                steady: ms,
            };
            rebalances.stepped("g", before, after, now);
        };
        go(State::Empty, State::PreparingRebalance, 1_000);
        go(State::PreparingRebalance, State::CompletingRebalance, 2_000);
        go(State::CompletingRebalance, State::PreparingRebalance, 2_500);
        go(State::PreparingRebalance, State::CompletingRebalance, 3_000);
        go(State::CompletingRebalance, State::Stable, 3_500);
        go(State::Stable, State::Stable, 9_000);
        assert_eq!(metrics.rebalances(), (1, 2.5));
        // A rebalance that leaves the group empty does not count.
        go(State::Stable, State::PreparingRebalance, 10_000);
        go(State::PreparingRebalance, State::Empty, 11_000);
        go(State::Empty, State::Empty, 12_000);
        assert_eq!(metrics.rebalances().0, 1);
    }
}
