//! The clock of a node in a cluster. All parts of the node use it, so that one wrong clock changes nothing (ADR 39).

use std::{collections::BTreeSet, time::Duration};

use common::units::{NodeId, TimestampMs};
use parking_lot::Mutex;
use replication::clocks::{Clocks, Now, Verdict};
use scheduler::{Agreement, Clock, SystemClock, TimeBounds};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::single_clock::SingleClock;

/// The clocks of this node and of the others, which heartbeats measure.
#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    state: Mutex<State>,
    /// The clock while the cluster has no other node.
    alone: SingleClock,
}

#[derive(Debug)]
struct State {
    clocks: Clocks,
    /// The other nodes of the cluster, also the lost ones.
    others: BTreeSet<NodeId>,
    /// Whether this node can serve clients while all others are lost: it is the only voter.
    may_serve_alone: bool,
    /// The last verdict that was logged.
    verdict: Verdict,
}

impl State {
    /// Returns the most likely time, and its bounds.
    fn time(&self, now: Now) -> (TimestampMs, TimeBounds) {
        let own = TimestampMs(now.wall);
        let Some(estimate) = self.clocks.estimate(now) else {
            return (own, self.bounds_of_own_clock(own));
        };
        let bounds = TimeBounds {
            earliest: TimestampMs(estimate.earliest),
            latest: TimestampMs(estimate.latest),
            agreement: match estimate.verdict {
                Verdict::Right | Verdict::Wrong => Agreement::Agreed,
                Verdict::Disputed => Agreement::Disputed,
            },
        };
        (TimestampMs(estimate.best), bounds)
    }

    /// Returns the bounds while no other clock is known.
    fn bounds_of_own_clock(&self, own: TimestampMs) -> TimeBounds {
        let (earliest, agreement) = if self.may_serve_alone {
            (own, Agreement::Unconfirmed)
        } else {
            // Another voter must answer before this node serves clients, so this state is short.
            (TimestampMs(0), Agreement::Disputed)
        };
        TimeBounds {
            earliest,
            latest: own,
            agreement,
        }
    }
}

impl ClusterClock {
    pub(super) fn new(skew_max: Duration) -> Self {
        let skew_ms_max = i64::try_from(skew_max.as_millis()).unwrap_or(i64::MAX);
        Self {
            started: Instant::now(),
            alone: SingleClock::default(),
            state: Mutex::new(State {
                clocks: Clocks::new(skew_ms_max),
                others: BTreeSet::new(),
                may_serve_alone: true,
                verdict: Verdict::Right,
            }),
        }
    }

    fn now(&self) -> Now {
        Now {
            wall: SystemClock.wall().0,
            monotonic: i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// Returns the clock that counts while the cluster has no other node.
    pub fn alone(&self) -> &SingleClock {
        &self.alone
    }

    /// Returns the most likely time and its bounds; `None` while the cluster has no other node.
    fn time(&self, now: Now) -> Option<(TimestampMs, TimeBounds)> {
        let state = self.state.lock();
        (!state.others.is_empty()).then(|| state.time(now))
    }

    /// Takes over which other nodes the cluster has, and whether this node is its only voter.
    pub(super) fn set_members(&self, others: BTreeSet<NodeId>, is_only_voter: bool) {
        let mut state = self.state.lock();
        state.clocks.retain(|node| others.contains(&node));
        (state.others, state.may_serve_alone) = (others, is_only_voter);
    }

    /// Notes the time that another node's clock showed when it sent a heartbeat, or answered one.
    pub(super) fn measure(&self, node: NodeId, wall_ms: i64) {
        let now = self.now();
        let mut state = self.state.lock();
        if state.others.contains(&node) {
            state.clocks.measure(node, wall_ms, now);
        }
    }

    /// Returns how this node's clock compares with those of the others, and logs when that changes.
    pub fn verdict(&self) -> Verdict {
        let now = self.now();
        let mut state = self.state.lock();
        let Some(estimate) = state.clocks.estimate(now) else {
            return Verdict::Right;
        };
        if std::mem::replace(&mut state.verdict, estimate.verdict) != estimate.verdict {
            match estimate.verdict {
                Verdict::Right => {
                    info!("the clock of this node agrees with those of the others again");
                }
                Verdict::Wrong => warn!(
                    ahead_ms = now.wall - estimate.best,
                    "the clock of this node differs from those of the others; they lead its partitions, if they can"
                ),
                Verdict::Disputed => warn!(
                    apart_ms = estimate.latest - estimate.earliest,
                    "the known clocks disagree, and none has a majority; relative delays and append times are refused, and nothing expires"
                ),
            }
        }
        estimate.verdict
    }
}

impl Clock for ClusterClock {
    fn wall(&self) -> TimestampMs {
        (self.time(self.now())).map_or_else(|| self.alone.wall(), |(wall, _)| wall)
    }

    fn bounds(&self) -> TimeBounds {
        (self.time(self.now())).map_or_else(|| self.alone.bounds(), |(_, bounds)| bounds)
    }

    fn expiry_time(&self) -> Option<TimestampMs> {
        (self.time(self.now())).map_or_else(
            || self.alone.expiry_time(),
            |(_, bounds)| bounds.expiry_time(),
        )
    }

    fn behind_machine_ms(&self) -> i64 {
        let now = self.now();
        (self.time(now)).map_or_else(
            || self.alone.behind_machine_ms(),
            |(_, bounds)| now.wall - bounds.earliest.0,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_expires_by_a_time_that_only_one_node_believes() {
        let (clock, before) = (
            ClusterClock::new(Duration::from_secs(30)),
            SystemClock.wall(),
        );
        assert!(clock.expiry_time() >= Some(before), "a cluster of one node");

        clock.set_members([NodeId(2)].into(), true);
        assert_eq!(clock.bounds().agreement, Agreement::Unconfirmed);
        assert!(clock.earliest() >= before && clock.expiry_time().is_none());

        clock.set_members([NodeId(2), NodeId(3)].into(), false);
        assert_eq!((clock.earliest().0, clock.expiry_time()), (0, None));

        clock.measure(NodeId(2), before.0 - 3_600_000);
        assert_eq!(
            (clock.verdict(), clock.expiry_time()),
            (Verdict::Disputed, None)
        );
        assert!(clock.earliest() < before && clock.wall() >= before);

        clock.measure(NodeId(4), before.0);
        assert_eq!(clock.verdict(), Verdict::Disputed, "no member");
        clock.measure(NodeId(3), SystemClock.wall().0 + 10);
        assert_eq!(clock.verdict(), Verdict::Right);
        assert!(clock.expiry_time() >= Some(before));
        assert!(clock.behind_machine_ms() < 1_000);
    }
}
