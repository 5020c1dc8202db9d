//! The clock by which held records are delivered in a cluster. One node with a wrong clock delivers nothing early.

use std::time::Duration;

use parking_lot::Mutex;
use replication::clocks::{Clocks, Now};
use scheduler::{Clock, SystemClock};
use storage::units::TimestampMs;
use tokio::time::Instant;
use tracing::{info, warn};

/// The clocks of this node and of the others, which heartbeats measure.
#[derive(Debug)]
pub struct ClusterClock {
    started: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    clocks: Clocks,
    /// The other nodes that are alive.
    peers: Vec<i32>,
    /// The last time that was returned. It stands still while too few clocks are known.
    last: i64,
    is_off: bool,
}

impl ClusterClock {
    pub(super) fn new(skew_max: Duration) -> Self {
        let skew_ms_max = i64::try_from(skew_max.as_millis()).unwrap_or(i64::MAX);
        Self {
            started: Instant::now(),
            state: Mutex::new(State {
                clocks: Clocks::new(skew_ms_max),
                peers: Vec::new(),
                last: 0,
                is_off: false,
            }),
        }
    }

    fn now(&self) -> Now {
        Now {
            wall: SystemClock.wall().0,
            monotonic: i64::try_from(self.started.elapsed().as_millis()).unwrap_or(i64::MAX),
        }
    }

    /// Takes over which other nodes are alive.
    pub(super) fn set_peers(&self, peers: Vec<i32>) {
        self.state.lock().peers = peers;
    }

    /// Notes the time that another node's clock showed when it sent a heartbeat.
    pub(super) fn on_heartbeat(&self, node: i32, wall_ms: i64) {
        let now = self.now();
        self.state.lock().clocks.on_heartbeat(node, wall_ms, now);
    }

    /// Returns whether this node's clock is too far from those of the others, and logs when that changes.
    pub(super) fn is_off(&self) -> bool {
        let now = self.now();
        let mut state = self.state.lock();
        let Some(median) = state.clocks.median(state.peers.iter().copied(), now) else {
            return state.is_off;
        };
        let is_off = state.clocks.is_off(median, now);
        if is_off != state.is_off {
            state.is_off = is_off;
            let ahead_ms = now.wall - median;
            if is_off {
                warn!(
                    ahead_ms,
                    "the clock of this node differs from those of the others; they lead its partitions, if they can"
                );
            } else {
                info!(
                    ahead_ms,
                    "the clock of this node agrees with those of the others again"
                );
            }
        }
        is_off
    }

    /// Returns the time by which held records are delivered, and that of this node's clock.
    fn read(&self) -> (i64, i64) {
        let now = self.now();
        let mut state = self.state.lock();
        if let Some(median) = state.clocks.median(state.peers.iter().copied(), now) {
            state.last = state.clocks.firing_time(median, now);
        }
        (state.last, now.wall)
    }

    /// Returns the time for new records: that by which they are delivered, or that of this node while too few clocks are known.
    pub fn for_new_records(&self) -> TimestampMs {
        self.own_unless(|clocks, median, now| Some(clocks.firing_time(median, now)))
    }

    /// Returns the time at which a wait begins: that of this node, unless it is far off. A slow link makes the median lag, and its recovery would shorten the wait.
    pub fn for_new_waits(&self) -> TimestampMs {
        self.own_unless(|clocks, median, now| clocks.is_off(median, now).then_some(median))
    }

    /// Returns the time of this node, unless the median is known and `instead` derives a time from it.
    fn own_unless(&self, instead: impl FnOnce(&Clocks, i64, Now) -> Option<i64>) -> TimestampMs {
        let now = self.now();
        let state = self.state.lock();
        let median = state.clocks.median(state.peers.iter().copied(), now);
        let instead = median.and_then(|median| instead(&state.clocks, median, now));
        TimestampMs(instead.unwrap_or(now.wall))
    }
}

impl Clock for ClusterClock {
    fn wall(&self) -> TimestampMs {
        TimestampMs(self.read().0)
    }

    fn behind_machine_ms(&self) -> i64 {
        let (time, machine) = self.read();
        machine - time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_clock_stands_still_until_a_majority_of_clocks_is_known() {
        let clock = ClusterClock::new(Duration::from_secs(1));
        let alone = clock.wall();
        assert!(alone.0 > 0);
        clock.set_peers(vec![2, 3]);
        assert!(clock.wall() >= alone);
        let still = clock.wall();
        assert_eq!(clock.wall(), still);
        clock.on_heartbeat(2, SystemClock.wall().0 - 60_000);
        assert!(clock.wall().0 <= SystemClock.wall().0 - 60_000);
        assert!(clock.is_off());
        clock.on_heartbeat(3, SystemClock.wall().0);
        assert!(clock.wall() >= still);
        assert!(!clock.is_off());
        assert!(clock.behind_machine_ms() < 1_000);
    }

    #[tokio::test]
    async fn late_heartbeats_do_not_let_a_wait_begin_in_the_past() {
        for (behind_ms, is_own) in [(500, true), (60_000, false)] {
            let (clock, before) = (
                ClusterClock::new(Duration::from_secs(30)),
                SystemClock.wall(),
            );
            clock.set_peers(vec![2]);
            clock.on_heartbeat(2, before.0 - behind_ms);
            assert_eq!(clock.for_new_waits() >= before, is_own);
        }
    }
}
