//! Finds out up to which time each partition of the inbox is read (ADR 38).
//!
//! The worker notes the time, and then asks for the ends of the partitions. When a partition has reached its end, the node has all that was acked in the
//! inbox at that time. The ends include open transactions. Times come from the node, so that neither the clock of the worker nor timestamps matter.

use std::time::Duration;

use proto::admin::v1 as pb;
use tokio::time::Instant;

use super::cursor::Cursor;

/// The time between two requests for the ends. A delivery is late by up to this time.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// The longest wait for a record while a goal is open. A reader passes markers without returning a record.
const POLL_FOR_GOAL: Duration = Duration::from_millis(20);

/// A time of the node, which had passed at an instant of this process.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeTime {
    pub(super) ms: i64,
    pub(super) at: Instant,
}

impl NodeTime {
    /// Returns a time that has passed on the node at a later instant.
    fn advanced_to(self, at: Instant) -> i64 {
        self.ms + i64::try_from(at.duration_since(self.at).as_millis()).unwrap_or(0)
    }
}

/// The end that a partition had at a time.
#[derive(Clone, Copy, Debug)]
struct Goal {
    end: i64,
    time_ms: i64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Partition {
    goal: Option<Goal>,
    read_up_to_ms: Option<i64>,
    /// What the last report has assumed.
    is_at_limit: bool,
}

/// The progress of all partitions in time.
#[derive(Debug)]
pub(super) struct ReadTimes {
    /// The time of the node's last response.
    pub(super) node_time: NodeTime,
    asked_at: Option<Instant>,
    /// Whether the ends were requested since the last report.
    has_asked: bool,
    partitions: Vec<Partition>,
}

impl ReadTimes {
    pub(super) fn new(partitions: usize, node_time: NodeTime) -> Self {
        Self {
            node_time,
            asked_at: None,
            has_asked: false,
            partitions: vec![Partition::default(); partitions],
        }
    }

    /// Returns how long the worker may wait for a record.
    pub(super) fn poll_timeout(&self, now: Instant) -> Duration {
        let next = self.asked_at.map_or(now, |at| at + ASK_EVERY);
        let has_goal = self
            .partitions
            .iter()
            .any(|partition| partition.goal.is_some());
        next.duration_since(now)
            .min(if has_goal { POLL_FOR_GOAL } else { ASK_EVERY })
    }

    /// Returns the partitions that need a new goal, if it is time to ask for their ends.
    pub(super) fn without_goal(&self, cursors: &[Cursor], now: Instant) -> Option<Vec<i32>> {
        let is_due = self
            .asked_at
            .is_none_or(|at| now.duration_since(at) >= ASK_EVERY);
        let all = (0..).zip(self.partitions.iter().zip(cursors));
        let wanted = all
            .filter(|(_, (partition, cursor))| partition.goal.is_none() && cursor.bounds.is_some());
        is_due.then(|| wanted.map(|(index, _)| index).collect())
    }

    /// Takes the ends that the inbox has returned for a request at `asked_at`.
    pub(super) fn set_goals(
        &mut self,
        ends: impl IntoIterator<Item = (i32, i64)>,
        asked_at: Instant,
        now: Instant,
    ) {
        let time_ms = self.node_time.advanced_to(asked_at);
        for (index, end) in ends {
            if let Some(partition) = self.partition(index) {
                partition.goal = Some(Goal { end, time_ms });
            }
        }
        (self.asked_at, self.has_asked) = (Some(now), true);
    }

    /// Forgets how far a partition is read, because its cursor has gone back.
    pub(super) fn forget(&mut self, index: i32) {
        if let Some(partition) = self.partition(index) {
            *partition = Partition::default();
        }
    }

    fn partition(&mut self, index: i32) -> Option<&mut Partition> {
        self.partitions.get_mut(usize::try_from(index).ok()?)
    }

    /// Returns the times of all partitions, if there is news since the last report. A report can be lost, so each is complete.
    pub(super) fn take_report(&mut self, cursors: &[Cursor]) -> Option<Vec<pb::InboxRead>> {
        let mut has_news = std::mem::take(&mut self.has_asked);
        let mut report = Vec::new();
        for (index, (partition, cursor)) in (0..).zip(self.partitions.iter_mut().zip(cursors)) {
            let Some(leader_epoch) = cursor.own_epoch else {
                continue;
            };
            if let Some(goal) = partition.goal.take_if(|goal| cursor.has_reached(goal.end)) {
                partition.read_up_to_ms = Some(goal.time_ms);
                has_news = true;
            }
            has_news |= std::mem::replace(&mut partition.is_at_limit, cursor.is_at_limit)
                != cursor.is_at_limit;
            // Only deliveries can unblock a partition at a limit, so it does not wait. Afterwards its time goes back.
            let time_ms = if cursor.is_at_limit {
                Some(self.node_time.ms)
            } else {
                partition.read_up_to_ms
            };
            report.push(pb::InboxRead {
                partition: index,
                leader_epoch,
                time_ms: time_ms.unwrap_or(i64::MIN),
            });
        }
        has_news.then_some(report)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::state, *};

    #[test]
    fn a_partition_is_read_up_to_the_time_before_the_request_for_its_end() {
        let start = Instant::now();
        let mut cursors = [0, 1].map(|_| Cursor::new(state::Partition::starting_at(0, None, 0)));
        for cursor in &mut cursors {
            cursor.set_bounds(Some(0..9));
            cursor.own_epoch = Some(7);
            cursor.assign().unwrap();
        }
        let mut times = ReadTimes::new(
            2,
            NodeTime {
                ms: 5_000,
                at: start,
            },
        );
        let read = |times: &mut ReadTimes, cursors: &[Cursor]| -> Vec<_> {
            let report = times.take_report(cursors).into_iter().flatten();
            report.map(|read| read.time_ms).collect()
        };
        let asked_at = start + Duration::from_millis(30);
        assert_eq!(times.without_goal(&cursors, asked_at), Some(vec![0, 1]));
        times.set_goals([(0, 0), (1, 9)], asked_at, asked_at + ASK_EVERY);
        assert_eq!(read(&mut times, &cursors), [5_030, i64::MIN]);
        assert_eq!(times.without_goal(&cursors, asked_at + ASK_EVERY), None);
        // The partition that is behind keeps its goal, since it might never reach the newest one.
        let later = asked_at + 2 * ASK_EVERY;
        assert_eq!(times.without_goal(&cursors, later), Some(vec![0]));
        cursors[1].reach(8);
        assert_eq!(times.take_report(&cursors), None);
        cursors[1].reach(9);
        assert_eq!(read(&mut times, &cursors), [5_030, 5_030]);

        times.set_goals([(1, 100)], later, later);
        times.node_time.ms = 6_000;
        cursors[1].is_at_limit = true;
        assert_eq!(read(&mut times, &cursors), [5_030, 6_000]);
        cursors[1].is_at_limit = false;
        assert_eq!(read(&mut times, &cursors), [5_030, 5_030]);

        times.forget(1);
        times.set_goals([], later, later);
        assert_eq!(read(&mut times, &cursors), [5_030, i64::MIN]);
    }
}
