//! Finds the time of a cluster, though clocks differ. One wrong clock makes nothing early, late or expired (ADR 39).

use std::collections::{BTreeMap, VecDeque};

use common::units::NodeId;

use crate::Millis;

/// The number of measurements of a clock that count.
const MEASURED_MAX: usize = 16;

/// The wall clocks of the nodes, as one node knows them.
///
/// The others' clocks are measured against the monotonic clock. So they still count if this node's wall clock is set to another time, and after
/// their nodes have stopped.
#[derive(Clone, Debug)]
pub struct Clocks {
    skew_ms_max: Millis,
    /// The last measurements of each node's wall clock minus this node's monotonic clock. The delay of a heartbeat makes a clock seem slower, never faster, so
    /// that the highest is the best.
    measured: BTreeMap<NodeId, VecDeque<Millis>>,
    /// The best measurement of each node, sorted.
    offsets: Vec<Millis>,
}

/// The time on this node.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// The wall clock.
    pub wall: Millis,
    /// The monotonic clock.
    pub monotonic: Millis,
}

/// What the known clocks say about the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Estimate {
    /// This time has passed.
    pub earliest: Millis,
    /// The most likely time.
    pub best: Millis,
    /// It is not later than this, apart from the allowed skew.
    pub latest: Millis,
    /// How this node's clock compares with the others.
    pub verdict: Verdict,
}

/// How the clock of a node compares with the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It agrees with the median.
    Right,
    /// It is too far from the median. The node uses the median, and leads only if no other one can.
    Wrong,
    /// Half of the clocks disagree with the other half, so that nothing shows which are wrong.
    Disputed,
}

impl Clocks {
    /// Knows no other clock yet. `skew_ms_max` is the setting `cluster.clock.skew.max.ms`.
    pub const fn new(skew_ms_max: Millis) -> Self {
        Self {
            skew_ms_max,
            measured: BTreeMap::new(),
            offsets: Vec::new(),
        }
    }

    /// Notes the time that another node's clock showed when it sent a heartbeat, or answered one.
    pub fn measure(&mut self, node: NodeId, wall: Millis, now: Now) {
        let measured = self.measured.entry(node).or_default();
        if measured.len() == MEASURED_MAX {
            measured.pop_front();
        }
        measured.push_back(wall.saturating_sub(now.monotonic));
        self.sort_offsets();
    }

    /// Forgets the clocks of nodes that have left the cluster. A node that is only lost still counts.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.measured.retain(|node, _| is_member(*node));
        self.sort_offsets();
    }

    fn sort_offsets(&mut self) {
        let best = (self.measured.values()).filter_map(|measured| measured.iter().max());
        self.offsets = best.copied().collect();
        self.offsets.sort_unstable();
    }

    /// Returns the time of the clock with this rank among all known ones. The slowest has rank 0.
    fn time_of_rank(&self, rank: usize, now: Now) -> Millis {
        let other = |at: usize| Some(self.offsets.get(at)?.saturating_add(now.monotonic));
        let slower = rank.checked_sub(1).and_then(other).unwrap_or(Millis::MIN);
        now.wall.clamp(slower, other(rank).unwrap_or(Millis::MAX))
    }

    /// Returns what the clocks say; `None` if no other clock is known.
    pub fn estimate(&self, now: Now) -> Option<Estimate> {
        let others = self.offsets.len();
        if others == 0 {
            return None;
        }
        // An odd number of clocks has one median, and an even number has two.
        let lower = self.time_of_rank(others / 2, now);
        let upper = self.time_of_rank(others.div_ceil(2), now);
        let median = now.wall.clamp(lower, upper);
        let are_apart = |a: Millis, b: Millis| a.abs_diff(b) > self.skew_ms_max.unsigned_abs();
        let (earliest, best, latest, verdict) = if are_apart(lower, upper) {
            (lower, median, upper, Verdict::Disputed)
        } else if are_apart(median, now.wall) {
            (lower, median, median, Verdict::Wrong)
        } else {
            // Slow links make the median lag. A delay that began then would be too short when they recover.
            (lower.min(now.wall), now.wall, now.wall, Verdict::Right)
        };
        Some(Estimate {
            earliest,
            best,
            latest,
            verdict,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

    const NOW: Now = Now {
        wall: 100_000,
        monotonic: 500,
    };

    /// Returns the view of a node that has measured how far other clocks are ahead of its own.
    fn clocks(ahead: &[Millis]) -> Clocks {
        let mut clocks = Clocks::new(1_000);
        for (node, ahead) in (2..).zip(ahead) {
            clocks.measure(NodeId(node), NOW.wall + ahead, NOW);
        }
        clocks
    }

    /// Returns the earliest, the best and the latest time, each relative to the own clock.
    fn estimate(clocks: &Clocks, now: Now) -> ([Millis; 3], Verdict) {
        let estimate = clocks.estimate(now).unwrap();
        let times = [estimate.earliest, estimate.best, estimate.latest];
        (times.map(|time| time - now.wall), estimate.verdict)
    }

    #[test]
    fn the_median_decides_and_two_clocks_that_differ_give_bounds() {
        for (ahead, expected) in [
            (&[9_000, 10][..], ([0, 0, 0], Right)),
            (&[-9_000, -10], ([-10, 0, 0], Right)),
            (&[900, 950], ([0, 0, 0], Right)),
            (&[-9_000, -9_100], ([-9_000; 3], Wrong)),
            (&[5_000, 5_100], ([5_000; 3], Wrong)),
            (&[5_000, 5_100, 5_200], ([5_000; 3], Wrong)),
            (&[-500], ([-500, 0, 0], Right)),
            (&[-5_000], ([-5_000, 0, 0], Disputed)),
            (&[5_000], ([0, 0, 5_000], Disputed)),
            (&[0, 5_000, 5_000], ([0, 0, 5_000], Disputed)),
        ] {
            assert_eq!(estimate(&clocks(ahead), NOW), expected, "{ahead:?}");
        }
        assert_eq!(clocks(&[]).estimate(NOW), None);
    }

    #[test]
    fn the_bounds_hold_whichever_clock_is_wrong() {
        for count in 2..=5 {
            for wrong in 0..count {
                for error in [-2_592_000_000, -3_600_000, 3_600_000, 2_592_000_000] {
                    let wall = |node| NOW.wall + if node == wrong { error } else { 0 };
                    let now = Now {
                        wall: wall(0),
                        ..NOW
                    };
                    let mut clocks = Clocks::new(1_000);
                    for node in 1..count {
                        clocks.measure(NodeId(node), wall(node), now);
                    }
                    let found = clocks.estimate(now).unwrap();
                    assert!((found.earliest..=found.latest).contains(&NOW.wall));
                    assert_eq!(found.verdict == Disputed, count == 2);
                    assert_eq!(found.verdict == Wrong, count > 2 && wrong == 0);
                    assert!(count == 2 || found.earliest == found.latest, "{found:?}");
                }
            }
        }
    }

    #[test]
    fn the_clock_of_a_lost_node_counts_until_the_node_is_removed() {
        let mut clocks = clocks(&[-9_000, 0]);
        let later = Now {
            wall: NOW.wall + 60_000,
            monotonic: NOW.monotonic + 60_000,
        };
        clocks.measure(NodeId(2), later.wall - 9_000, later);
        assert_eq!(estimate(&clocks, later), ([0; 3], Right));
        clocks.retain(|node| node == NodeId(2));
        assert_eq!(estimate(&clocks, later).1, Disputed);
    }

    #[test]
    fn a_late_heartbeat_does_not_make_a_clock_slower() {
        let mut clocks = clocks(&[0, 0]);
        let later = Now {
            wall: NOW.wall + 700,
            monotonic: NOW.monotonic + 700,
        };
        for node in [2, 3] {
            clocks.measure(NodeId(node), NOW.wall + 500, later);
        }
        assert_eq!(estimate(&clocks, later), ([0; 3], Right));
    }

    #[test]
    fn a_clock_that_was_set_back_counts_after_some_heartbeats() {
        let mut clocks = clocks(&[0]);
        for _ in 0..MEASURED_MAX {
            clocks.measure(NodeId(2), NOW.wall - 9_000, NOW);
        }
        assert_eq!(estimate(&clocks, NOW), ([-9_000, 0, 0], Disputed));
    }

    #[test]
    fn a_node_whose_clock_jumps_keeps_the_time_of_the_others() {
        let jumped = Now {
            wall: NOW.wall + 9_000,
            monotonic: NOW.monotonic + 1,
        };
        assert_eq!(estimate(&clocks(&[0, 0]), jumped), ([-8_999; 3], Wrong));
    }
}
