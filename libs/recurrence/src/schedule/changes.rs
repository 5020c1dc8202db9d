//! Decides what upserts and pauses make of a schedule's state.

use super::{AHEAD_MS, COUNTED_MAX, Held, MISSED_AFTER_MS, Missed, NEVER, Schedule};
use crate::{Gap, State};

/// The result of an upsert or a resume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The occurrence to hold.
    pub held: Held,
    /// The number of waiting occurrences that are never delivered.
    pub missed: u64,
}

impl From<Held> for Changed {
    fn from(held: Held) -> Self {
        Self { held, missed: 0 }
    }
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
        let mut first = first.state;
        if first.planned <= fired_to {
            first = self.planned_after(fired_to, first);
        }
        let Some((previous, held)) = previous else {
            return self.held_or_ending(first, now).into();
        };
        let old = previous.with_current_zone(held.state);
        let is_same = self.has_times_of(previous, now.min(old.planned));
        let has_ended = previous.has_ended(old);
        // Three reminders stay three if they move to another hour. After the end, other times are another schedule.
        // So is one with a new start that skips a time.
        let begins_anew =
            has_ended && self.start != previous.start && self.postponed_to(now).is_some();
        if is_same && !begins_anew || !has_ended && self.count == previous.count {
            first.delivered = old.delivered;
        }
        first.last = old.last;
        // A user may have fired occurrences early, or the clock was set back.
        let may_repeat = is_same || old.last <= first.planned.max(now + MISSED_AFTER_MS);
        let waiting_to = fired_to.max(now + AHEAD_MS).min(first.planned - 1);
        if first.planned <= old.last && may_repeat {
            first = self.planned_after(old.last, first);
        }
        if has_ended {
            return self.held_or_ending(first, now).into();
        }
        first.is_paused = old.is_paused;
        let is_moved =
            first.planned < old.planned || self.postponed_to(waiting_to) > Some(old.planned);
        let (state, missed) = if is_same && !is_moved {
            self.take_over(first, (previous, old), waiting_to)
        } else {
            self.keep_waiting(first, (previous, old), (now, waiting_to))
        };
        let mut next = self.held_or_ending(state, now);
        if state.planned == old.planned && !self.has_ended(state) {
            next.due = if previous.is_rescheduled(held) {
                held.due
            } else {
                // Less jitter must not make the held occurrence count as missed.
                next.due.max(held.due.min(now))
            };
        }
        Changed { held: next, missed }
    }

    /// Returns whether two schedules have the same planned times from `from` on, apart from their start and end.
    pub fn has_times_of(&self, other: &Self, from: i64) -> bool {
        let phase = |of: &Self| of.rule.interval_ms().map(|ms| of.start.unwrap_or(0) % ms);
        self.rule.means_the_same(&other.rule, from) && phase(self) == phase(other)
    }

    /// Returns the start if it skips a time of the rule after `after`. A start that a program computes as "soon" skips none.
    fn postponed_to(&self, after: i64) -> Option<i64> {
        let skips = |start: &i64| *start > after && self.next(after) < Some(*start);
        self.start.filter(skips)
    }

    /// Continues a schedule with the same times. Returns its state, and the number of waiting occurrences that are beyond the new limits.
    fn take_over(
        &self,
        first: State,
        (previous, old): (&Self, State),
        waiting_to: i64,
    ) -> (State, u64) {
        let beyond = match self.until {
            _ if self.has_ended(old) => Some(old),
            Some(until) if until < waiting_to => Some(previous.planned_after(until, old)),
            _ => None,
        };
        let missed = beyond.map_or(0, |beyond| previous.leave_out(beyond, waiting_to).1);
        // An earlier start shortens the gap.
        let gap = old.gap.map(|Gap { from, to }| Gap {
            from,
            to: to.min(first.planned).max(from),
        });
        (State { gap, ..old }, missed)
    }

    /// Returns a state that begins with the waiting occurrences whose times this schedule has, too, and continues at `first`. Also returns
    /// the number of the others. The kept ones must follow each other in this rule: it must not deliver times from before its upsert that
    /// the previous rule lacked.
    fn keep_waiting(
        &self,
        first: State,
        (previous, old): (&Self, State),
        (now, waiting_to): (i64, i64),
    ) -> (State, u64) {
        let (mut old, mut missed) = previous.without_pause(old, now);
        let earliest_due = self.postponed_to(waiting_to);
        let waiting_to = waiting_to.min(previous.until.unwrap_or(NEVER));
        // The first and the last time to keep, and the number of times.
        let mut kept: Option<(i64, i64, u64)> = None;
        for _ in 0..COUNTED_MAX {
            let at = old.planned;
            if at > waiting_to {
                break;
            }
            let fits = self.next(at - 1) == Some(at)
                && earliest_due <= Some(at + self.delay_ms)
                && !self.has_ended(self.planned_at(at, first));
            match kept {
                None if fits => kept = Some((at, at, 1)),
                Some((from, to, count)) if fits && self.next(to) == Some(at) => {
                    kept = Some((from, at, count + 1));
                }
                // Only `all` prefers old occurrences to new ones.
                Some((_, to, count))
                    if fits && self.missed != Missed::All && to + self.delay_ms <= now =>
                {
                    (kept, missed) = (Some((at, at, 1)), missed + count);
                }
                _ => missed += 1,
            }
            old = previous.planned_after(at, old);
        }
        missed += previous.leave_out(old, waiting_to).1;
        let state = kept.map_or(first, |(from, to, _)| {
            self.with_gap(self.planned_at(from, first), to + 1, first.planned)
        });
        (state, missed)
    }

    /// Returns the occurrence to hold after a pause.
    pub fn pause(&self, held: Held, now: i64) -> Held {
        let mut state = held.state;
        if !state.is_paused && state.gap.is_none_or(Gap::is_empty) {
            // The occurrences before the gap were due before the pause. A resume extends the gap.
            let from = now - self.delay_ms + 1;
            state.gap = (state.planned < from).then_some(Gap { from, to: from });
        }
        state.is_paused = true;
        self.held_or_ending(state, now)
    }

    /// Returns the occurrence to hold when a pause ends. Occurrences that are due by now are left out, but [`Missed::All`] keeps those that
    /// were due before the pause.
    pub fn resume(&self, held: Held, now: i64) -> Changed {
        if !held.state.is_paused {
            return held.into();
        }
        let (state, missed) = self.without_pause(self.with_current_zone(held.state), now);
        let held = self.held_or_ending(state, now);
        Changed { held, missed }
    }

    fn without_pause(&self, mut state: State, now: i64) -> (State, u64) {
        if !std::mem::take(&mut state.is_paused) {
            return (state, 0);
        }
        let end = now - self.delay_ms;
        match state.gap {
            Some(Gap { from, .. }) if self.missed == Missed::All => {
                let (behind, missed) = self.leave_out(self.planned_after(from - 1, state), end);
                (self.with_gap(state, from, behind.planned), missed)
            }
            _ => self.leave_out(state, end),
        }
    }

    /// Drops the occurrences before a gap.
    pub fn without_gap(&self, changed: Changed, now: i64) -> Changed {
        let state = changed.held.state;
        let Some(gap) = state.gap.filter(|gap| !gap.is_empty()) else {
            return changed;
        };
        let (state, missed) = self.leave_out(state, gap.from - 1);
        Changed {
            held: self.held_or_ending(state, now),
            missed: changed.missed + missed,
        }
    }

    /// Returns a state that skips the planned times from `from` on that are before `to`.
    fn with_gap(&self, state: State, from: i64, to: i64) -> State {
        let gap = self.next(from - 1).map(|from| Gap { from, to });
        State {
            gap: gap.filter(|gap| !gap.is_empty()),
            ..state
        }
    }

    /// Drops the occurrences that are planned up to `end`. Returns the state after them, and their number.
    fn leave_out(&self, state: State, end: i64) -> (State, u64) {
        if state.planned > end || self.has_ended(state) {
            return (state, 0);
        }
        let (last, later) = self.last_until(state, end);
        (self.planned_after(last.planned, last), later + 1)
    }
}
