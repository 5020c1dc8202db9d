//! Finds the occurrences of a state: the times of its backlog, and those of the rule that are in no gap.

use super::{COUNTED_MAX, NEVER, Schedule};
use crate::{Run, State};

impl Schedule {
    /// Returns the first time of the rule after `after`; [`NEVER`] if it has none.
    pub(super) fn next(&self, after: i64) -> i64 {
        (self.rule.next(after, self.start.unwrap_or(0))).unwrap_or(NEVER)
    }

    fn next_outside_gaps(&self, after: i64, state: &State) -> i64 {
        state.gaps.iter().fold(self.next(after), |next, gap| {
            if (gap.from..gap.to).contains(&next) {
                self.next(gap.to - 1)
            } else {
                next
            }
        })
    }

    /// Returns the state at the first occurrence after `after`.
    pub(super) fn planned_after(&self, after: i64, mut state: State) -> State {
        let next = self.next_outside_gaps(after, &state);
        let next = next.min(next_of_backlog(after, &state));
        state.gaps.retain(|gap| gap.to > next);
        state.backlog.retain(|run| run.last >= next);
        state.rescheduled = None;
        self.planned_at(next, state)
    }

    /// Returns the state at the occurrence behind the held one.
    pub(super) fn following(&self, state: State) -> State {
        self.planned_after(state.planned, state)
    }

    /// Returns a state whose occurrence is planned after `time`.
    pub(super) fn behind(&self, time: i64, state: State) -> State {
        if state.planned > time {
            return state;
        }
        self.planned_after(time, state)
    }

    fn planned_at(&self, planned: i64, state: State) -> State {
        State {
            planned,
            utc_offset: self.rule.utc_offset(planned),
            ..state
        }
    }

    /// Returns the state with the same local time in the zone data of this node.
    pub(super) fn with_current_zone(&self, state: State) -> State {
        let ahead_s = i64::from(self.rule.utc_offset(state.planned)) - i64::from(state.utc_offset);
        if ahead_s == 0 {
            return state;
        }
        let before = state.planned.saturating_sub(1);
        if !self.rule.has_fixed_times() && self.next(before) == state.planned {
            return self.planned_at(state.planned, state);
        }
        let delivered = if state.last < state.planned {
            state.last
        } else {
            0
        };
        let after = before.saturating_sub(ahead_s * 1_000).max(delivered);
        self.planned_after(after, state)
    }

    /// Returns the occurrences from the held one up to `end` that follow each other at equal distances, as far as that is known without a search.
    pub(super) fn run_from(&self, state: &State, end: i64) -> Run {
        let planned = state.planned;
        if let Some(run) = run_of_backlog(state) {
            return run.part(planned, end.min(self.next_outside_gaps(planned, state) - 1));
        }
        let run = self.rule.interval_ms().map(|step| Run {
            first: planned,
            last: NEVER,
            step,
        });
        run.map_or(Run::single(planned), |run| {
            run.part(planned, end_of_rule(state, end))
        })
    }

    /// Returns the state at the last occurrence up to `end`, and the number of occurrences that it has advanced by.
    pub(super) fn last_until(&self, mut state: State, end: i64) -> (State, u64) {
        let end = end.min(self.until.unwrap_or(NEVER));
        let mut count = 0;
        loop {
            let (last, later) =
                if run_of_backlog(&state).is_some() || self.rule.interval_ms().is_some() {
                    let run = self.run_from(&state, end);
                    (run.last, run.steps())
                } else {
                    self.last_of_cron(state.planned, end_of_rule(&state, end))
                };
            count += later;
            let next = self.planned_after(last, state.clone());
            if next.planned > end {
                return (self.planned_at(last, state), count);
            }
            state = next;
            count += 1;
        }
    }

    /// Returns the last time of a cron rule from `first` up to `end`, and the number of those after `first`.
    fn last_of_cron(&self, first: i64, end: i64) -> (i64, u64) {
        let next = |after| Some(self.next(after)).filter(|next| *next <= end);
        let mut last = first;
        let mut count = 0;
        while count < COUNTED_MAX {
            let Some(later) = next(last) else {
                return (last, count);
            };
            last = later;
            count += 1;
        }
        // A binary search: no time is planned after `none_after`.
        let mut none_after = end;
        while last < none_after {
            let middle = last + (none_after - last) / 2;
            match next(middle) {
                Some(later) => last = later,
                None => none_after = middle,
            }
        }
        (last, count)
    }

    /// Drops the occurrences that are planned up to `end`. Returns the state after them, and their number.
    pub(super) fn leave_out(&self, state: State, end: i64) -> (State, u64) {
        if state.planned > end || self.has_ended(&state) {
            return (state, 0);
        }
        let (last, later) = self.last_until(state, end);
        (self.following(last), later + 1)
    }
}

fn next_of_backlog(after: i64, state: &State) -> i64 {
    let next = state.backlog.iter().find_map(|run| run.next(after));
    next.unwrap_or(NEVER)
}

/// Returns the run of the backlog that has the held occurrence.
fn run_of_backlog(state: &State) -> Option<Run> {
    let mut runs = state.backlog.iter().copied();
    runs.find(|run| run.next(state.planned - 1) == Some(state.planned))
}

/// Returns the time up to which the occurrences behind the held one are exactly the times of the rule; at most `end`.
fn end_of_rule(state: &State, end: i64) -> i64 {
    let gap = state.gaps.iter().find(|gap| gap.to > state.planned);
    let end = gap.map_or(end, |gap| end.min(gap.from - 1));
    end.min(next_of_backlog(state.planned, state) - 1)
}
