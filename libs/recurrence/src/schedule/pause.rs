//! Pauses and resumes a schedule. Occurrences that were due before a pause stay, and those that become due within it never come.

use common::units::DueTime;

use super::{Changed, Held, Schedule};
use crate::{Gap, Rescheduled, State, state::GAPS_MAX};

impl Schedule {
    /// Returns the occurrence to hold after a pause.
    pub fn pause(&self, held: Held, now: i64) -> Held {
        let is_rescheduled = self.is_rescheduled(&held);
        let Held { mut state, due } = held;
        if !state.is_paused {
            state.rescheduled = is_rescheduled.then_some(Rescheduled {
                due: due.min(DueTime::PAUSED.0),
                paused_at: now,
            });
            let first_in_pause = now - self.delay_ms + 1;
            if (is_rescheduled || state.planned < first_in_pause) && state.gaps.len() < GAPS_MAX {
                let from = first_in_pause.max(state.planned + 1);
                state.add_gap(from, from);
            }
            state.is_paused = true;
        }
        self.held_or_ending(state, now)
    }

    /// Returns the occurrence to hold when a pause ends.
    pub fn resume(&self, held: Held, now: i64) -> Changed {
        if !held.state.is_paused {
            return held.into();
        }
        let rescheduled = held.state.rescheduled;
        let state = State {
            is_paused: false,
            rescheduled: None,
            ..self.with_current_zone(held.state)
        };
        let (mut state, mut missed) = self.without_pause(state, now - self.delay_ms);
        if let Some(Rescheduled { due, paused_at }) =
            rescheduled.filter(|_| !self.has_ended(&state))
        {
            if !(paused_at + 1..=now).contains(&due) {
                let held = Held { state, due };
                return Changed { held, missed };
            }
            state = self.following(state);
            missed += 1;
        }
        let held = self.held_or_ending(state, now);
        Changed { held, missed }
    }

    /// Drops the occurrences from the beginning of the pause up to `end`. Returns their number, too.
    fn without_pause(&self, mut state: State, end: i64) -> (State, u64) {
        let marked = state.gaps.iter().position(|gap| gap.is_empty());
        // A pause that could not add a gap extends the last one. Release 0.4.0 has only one gap, and no backlog.
        let was_full = state.gaps.len() >= GAPS_MAX || state.backlog.is_empty();
        let extended = || {
            state
                .gaps
                .iter()
                .rposition(|gap| was_full && gap.from > state.last)
        };
        let Some(place) = marked.or_else(extended) else {
            return self.leave_out(state, end);
        };
        let from = (state.gaps.get(place)).map_or(end, |gap| gap.from);
        let (_, missed) = self.leave_out(self.planned_after(from - 1, state.clone()), end);
        state.gaps.retain(|gap| !gap.is_empty());
        if missed > 0 {
            state.gaps.retain(|gap| gap.from != from || gap.to > end);
            state.add_gap(from, end + 1);
            let pause = Gap { from, to: end + 1 };
            let backlog = state.backlog.iter().flat_map(|run| run.outside(pause));
            state.backlog = backlog.collect();
        }
        (state, missed)
    }
}
