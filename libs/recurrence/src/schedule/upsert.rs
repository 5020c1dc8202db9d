//! Decides what an upsert makes of a schedule's state. It loses no occurrence that is due, and repeats none. `docs/using/schedules.md` has the table.

use std::collections::BTreeSet;

use super::{COUNTED_MAX, Changed, Held, Missed, NEVER, Schedule};
use crate::{
    Gap, Run, State,
    state::{GAPS_MAX, RUNS_MAX},
};

/// The most searches for the waiting occurrences of a cron rule with [`Missed::All`]. The held records are locked meanwhile.
const SEARCHES_MAX: u64 = 100_000;

/// How the times of an upsert differ from those that its key had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Times {
    Same,
    /// The local times are the same.
    OtherZone,
    Other,
}

/// An upsert of a key that has a schedule.
struct Upsert<'a> {
    new: &'a Schedule,
    old: &'a Schedule,
    times: Times,
    now: i64,
    /// The occurrences that are planned up to this time are waiting, or were delivered.
    waiting_to: i64,
}

impl Schedule {
    /// Returns the occurrence that an upsert holds. `first` is the result of [`Self::first_or_ending`], and `previous` is the schedule that
    /// the key had. Occurrences that are due up to `fired_to` may have been delivered since `first` was planned.
    pub fn upsert(
        &self,
        first: Held,
        previous: Option<(&Self, Held)>,
        (now, fired_to): (i64, i64),
    ) -> Changed {
        let first = self.behind(fired_to, first.state);
        let Some((old, held)) = previous else {
            return self.held_or_ending(first, now).into();
        };
        let held = old.replan(held, now);
        let waiting_to = now.max(fired_to);
        let is_running = |schedule: &Self| schedule.postponed_to(waiting_to).is_none();
        let times = if self.has_times_of(old, now.min(held.state.planned)) {
            Times::Same
        } else if self.rule.has_local_times_of(&old.rule) && is_running(self) && is_running(old) {
            Times::OtherZone
        } else {
            Times::Other
        };
        let upsert = Upsert {
            new: self,
            old,
            times,
            now,
            waiting_to,
        };
        upsert.apply(first, held)
    }

    /// Returns whether two schedules have the same planned times from `from` on, apart from their start and end.
    pub fn has_times_of(&self, other: &Self, from: i64) -> bool {
        let phase = |of: &Self| of.rule.interval_ms().map(|ms| of.start.unwrap_or(0) % ms);
        self.rule.means_the_same(&other.rule, from) && phase(self) == phase(other)
    }

    /// Returns the start if it skips a time of the rule after `after`. A start that a program computes as "soon" skips none.
    fn postponed_to(&self, after: i64) -> Option<i64> {
        let skips = |start: &i64| *start > after && self.next(after) < *start;
        self.start.filter(skips)
    }
}

impl Upsert<'_> {
    fn apply(&self, mut first: State, held: Held) -> Changed {
        let Self { new, old, now, .. } = *self;
        first.delivered = self.deliveries(&held.state);
        if old.has_ended(&held.state) {
            let first = self.without_delivered(first, &held.state);
            return new.held_or_ending(first, now).into();
        }
        let beyond_limits = self.beyond_limits(State {
            delivered: first.delivered,
            ..held.state.clone()
        });
        let planned = held.state.planned;
        let next = new.behind(held.state.last, first.clone()).planned;
        let is_moved = next < planned || new.postponed_to(self.waiting_to) > Some(planned);
        let mut changed = if self.times == Times::Same && !is_moved {
            self.take_over(&held, next).into()
        } else {
            self.begin_at(first, held)
        };
        changed.missed += beyond_limits;
        changed
    }

    /// Returns the deliveries that count for the new schedule. Three reminders stay three if they move to another hour. After the end, other times
    /// are another schedule, and so is one with a new start that skips a time.
    fn deliveries(&self, state: &State) -> u64 {
        let Self { new, old, .. } = *self;
        let continues = if old.has_ended(state) {
            self.times == Times::Same
                && (new.start == old.start || new.postponed_to(self.now).is_none())
        } else {
            self.times == Times::Same || new.count == old.count
        };
        if continues { state.delivered } else { 0 }
    }

    /// Returns the number of waiting occurrences that are beyond the new count or end.
    fn beyond_limits(&self, state: State) -> u64 {
        let beyond = match self.new.until {
            _ if self.new.has_ended(&state) => state,
            Some(until) if until < self.waiting_to => self.old.planned_after(until, state),
            _ => return 0,
        };
        self.old.leave_out(beyond, self.waiting_to).1
    }

    /// Continues with the held occurrence. A gap ends at `next`, since the start may be earlier than before.
    fn take_over(&self, held: &Held, next: i64) -> Held {
        let mut state = held.state.clone();
        for gap in &mut state.gaps {
            gap.to = gap.to.min(next).max(gap.from);
        }
        self.with_due_of(state, held)
    }

    /// Returns the new occurrence of a state, which stands for the one that was held.
    fn with_due_of(&self, state: State, held: &Held) -> Held {
        let mut next = self.new.held_or_ending(state, self.now);
        if !self.new.has_ended(&next.state) {
            next.due = if self.old.is_rescheduled(held) {
                held.due
            } else {
                // Less jitter must not make the held occurrence count as missed.
                next.due.max(held.due.min(self.now))
            };
        }
        next
    }

    /// Continues with the waiting occurrences of the old schedule, and then with the times of the new one from `first` on.
    fn begin_at(&self, first: State, held: Held) -> Changed {
        let Self { new, old, now, .. } = *self;
        let is_paused = held.state.is_paused;
        let Changed { held, missed } = old.resume(held, now);
        // Occurrences that only wait for their jitter are not due yet. A pause and a later start apply to them.
        let stops = is_paused || new.postponed_to(self.waiting_to).is_some();
        let end = if stops {
            now - old.delay_ms
        } else {
            self.waiting_to
        };
        let (backlog, rest, left_out) = self.backlog(&held, end);
        let (rest, not_due) = old.leave_out(rest, self.waiting_to);
        let first = match self.times {
            Times::OtherZone => self.in_new_zone(first, &rest, is_paused),
            Times::Same | Times::Other => self.without_delivered(first, &rest),
        };
        let is_same_occurrence = backlog.is_empty() && self.times == Times::OtherZone;
        let state = self.with_backlog(first, backlog);
        let next = if state.planned == held.state.planned
            || is_same_occurrence && old.is_rescheduled(&held)
        {
            self.with_due_of(state, &held)
        } else {
            new.held_or_ending(state, now)
        };
        Changed {
            held: if is_paused {
                new.pause(next, now)
            } else {
                next
            },
            missed: missed + left_out + not_due,
        }
    }

    /// Returns the occurrences of the old schedule up to `end`, the state behind them, and the number of those that do not fit into a backlog. The
    /// newest one always fits.
    fn backlog(&self, held: &Held, end: i64) -> (Vec<Run>, State, u64) {
        let old = self.old;
        let mut state = held.state.clone();
        if state.planned > end && old.is_rescheduled(held) && held.due <= self.now {
            // A user has made the occurrence due early. With its planned time, the new times before that one would wait for it.
            state.last = state.last.max(state.planned);
            return (vec![Run::single(held.due)], old.following(state), 0);
        }
        let end = end.min(old.until.unwrap_or(NEVER));
        let searches_max = match self.new.missed {
            Missed::All => SEARCHES_MAX,
            Missed::Latest | Missed::Skip => COUNTED_MAX,
        };
        let mut backlog = Vec::new();
        let mut searches = 0;
        let mut left_out = 0;
        // With `all`, each occurrence uses up one delivery of the count.
        let count = old.count.filter(|_| old.missed == Missed::All);
        let mut left = count.map_or(u64::MAX, |count| count.saturating_sub(state.delivered));
        while state.planned <= end && left > 0 {
            if searches == searches_max || backlog.len() + 1 == RUNS_MAX {
                (state, left_out) = old.last_until(state, end);
            }
            let run = old.run_from(&state, end).at_most(left);
            left -= run.steps() + 1;
            run.add_to(&mut backlog);
            state = old.planned_after(run.last, state);
            searches += 1;
        }
        (backlog, state, left_out)
    }

    /// Returns a state that begins with a backlog. The times of the rule before those of `first` stay out.
    fn with_backlog(&self, mut first: State, backlog: Vec<Run>) -> State {
        let Some(oldest) = backlog.first().map(|run| run.first) else {
            return first;
        };
        if oldest + 1 < first.planned {
            first.add_gap(oldest + 1, first.planned);
        }
        let after = oldest.min(first.planned) - 1;
        self.new.planned_after(after, State { backlog, ..first })
    }

    /// Returns `first` without the times that the old schedule has delivered. They can lie ahead: a user may have fired occurrences early, or the
    /// clock was set back.
    fn without_delivered(&self, mut first: State, old: &State) -> State {
        first.last = self.in_new_times(old.last);
        if first.planned > first.last || self.times != Times::Other && old.planned > old.last {
            return self.new.behind(first.last, first);
        }
        for Gap { from, to } in self.delivered_ahead(old, first.planned) {
            first.add_gap(self.in_new_times(from), self.in_new_times(to - 1) + 1);
        }
        self.new.planned_after(first.planned - 1, first)
    }

    /// Returns the times from `from` on that the old schedule has delivered. If they are many, the last gap also has the times between them.
    fn delivered_ahead(&self, old: &State, from: i64) -> BTreeSet<Gap> {
        let up_to_last = |from| Gap {
            from,
            to: old.last + 1,
        };
        let known = old.gaps.iter().copied();
        let known = known.filter(|gap| !gap.is_empty() && gap.to <= old.last + 1);
        let mut gaps: BTreeSet<_> = known.chain([up_to_last(old.last)]).collect();
        let mut time = self.old.next(from.max(self.old.start.unwrap_or(0)) - 1);
        while time < old.last.min(old.planned) {
            if gaps.len() >= GAPS_MAX / 2 {
                gaps.insert(up_to_last(time));
                break;
            }
            gaps.insert(Gap {
                from: time,
                to: time + 1,
            });
            time = self.old.next(time);
        }
        gaps
    }

    /// Returns the state at the local time of `rest`, which is the first old occurrence behind the backlog. In the new zone, that time can have passed.
    fn in_new_zone(&self, mut first: State, rest: &State, is_paused: bool) -> State {
        let next = self.in_new_times(rest.planned);
        if !is_paused || next > first.planned {
            first = self.new.planned_after(next - 1, first);
        }
        let mut first = self.without_delivered(first, rest);
        // A later upsert must not take the local times that have passed in the old zone for new ones.
        let passed = self.in_new_times(self.waiting_to).min(first.planned - 1);
        first.last = first.last.max(passed);
        first
    }

    /// Returns the time of the new schedule that stands for a time of the old one: in another zone, that with the same local time.
    fn in_new_times(&self, time: i64) -> i64 {
        if self.times != Times::OtherZone || time == 0 {
            return time;
        }
        (self.new.rule.same_local_time(&self.old.rule, time)).unwrap_or(time)
    }
}
