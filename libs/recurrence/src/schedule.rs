//! Decides which occurrence of a schedule is held, and which is delivered. `changes` has upserts and pauses.
//!
//! An occurrence *waits* from its planned time until it is delivered: for its jitter, for a limit, or for a node. Whatever drops a waiting
//! occurrence counts it as missed.

mod changes;

use std::sync::Arc;

use twox_hash::XxHash3_64;

pub use self::changes::Changed;
use crate::{Rule, State};

/// Release 0.4.0 writes a record at most this long before it is due. A new schedule begins later than that, so that it cannot repeat the last
/// occurrence of one that has just ended.
pub const AHEAD_MS: i64 = 250;
/// An occurrence that is later than this is missed.
const MISSED_AFTER_MS: i64 = 60_000;
/// The most missed occurrences of a cron rule that are counted, since each takes a search.
pub const COUNTED_MAX: u64 = 100;
/// The due time of a paused schedule: the start of the year 9000.
pub const PAUSED_DUE: i64 = 221_845_392_000_000;
/// The planned time of a schedule that has no further one.
const NEVER: i64 = i64::MAX;

/// The policy for missed occurrences.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Missed {
    /// Only the newest one that is due is delivered.
    #[default]
    Latest,
    /// Each is delivered, in order.
    All,
    /// None is delivered.
    Skip,
}

impl Missed {
    /// All policies.
    pub const ALL: [Self; 3] = [Self::Latest, Self::All, Self::Skip];

    /// Returns the name by which users choose the policy.
    pub fn name(self) -> &'static str {
        match self {
            Self::Latest => "latest",
            Self::All => "all",
            Self::Skip => "skip",
        }
    }
}

/// A rule with its limits.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The rule.
    pub rule: Arc<Rule>,
    /// The earliest planned time. An interval counts from it, or else from the Unix epoch.
    pub start: Option<i64>,
    /// The latest planned time.
    pub until: Option<i64>,
    /// The most deliveries.
    pub count: Option<u64>,
    /// Each occurrence is due this long after its planned time.
    pub delay_ms: i64,
    /// The policy for missed occurrences.
    pub missed: Missed,
}

/// The held occurrence of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The state of the schedule.
    pub state: State,
    /// The time of its timer. It follows from the state, unless a user has rescheduled the occurrence.
    pub due: i64,
}

/// An occurrence to deliver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occurrence {
    /// The planned time.
    pub planned: i64,
    /// The number of earlier occurrences that this one stands for.
    pub missed: u64,
}

/// The result of an occurrence that has become due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The occurrence to deliver.
    pub delivered: Option<Occurrence>,
    /// The occurrence to hold; `None` if the schedule ends.
    pub next: Option<Held>,
    /// The last state of a schedule that ends, if it must be remembered: without it, the same upsert would deliver again.
    pub ended: Option<State>,
    /// The number of occurrences that are never delivered.
    pub missed: u64,
}

/// Returns a number of milliseconds below `span_ms` that depends only on `key` and `seed`; 0 if the span is empty.
pub fn offset_within(span_ms: i64, key: &[u8], seed: u64) -> i64 {
    let hash = XxHash3_64::oneshot_with_seed(seed, key);
    let offset = hash.checked_rem(span_ms.unsigned_abs());
    offset.unwrap_or(0).cast_signed()
}

impl Schedule {
    /// Returns the first occurrence of a new schedule that is planned after `after`; `None` if there is none.
    pub fn first(&self, after: i64) -> Option<Held> {
        self.held(self.new_state(after))
    }

    /// Returns the result of [`Self::first`]. Without an occurrence, returns a record that ends the schedule at `now`.
    pub fn first_or_ending(&self, after: i64, now: i64) -> Held {
        self.held_or_ending(self.new_state(after), now)
    }

    fn new_state(&self, after: i64) -> State {
        let after = after.max(self.start.unwrap_or(0) - 1);
        self.planned_after(after, State::default())
    }

    /// Returns whether the schedule has reached its count or its last time.
    pub fn has_ended(&self, state: State) -> bool {
        state.planned > self.until.unwrap_or(NEVER - 1)
            || self.count.is_some_and(|count| state.delivered >= count)
    }

    /// Returns the occurrence to hold instead of one that was planned with other zone data.
    pub fn replan(&self, held: Held, now: i64) -> Held {
        let state = self.with_current_zone(held.state);
        if state.planned == held.state.planned || self.is_rescheduled(held) {
            return held;
        }
        self.held_or_ending(state, now)
    }

    /// Decides about an occurrence that is due. The next time follows from its planned time, so that nothing drifts or repeats when the clock is set.
    pub fn on_due(&self, held: Held, now: i64) -> Step {
        let state = self.with_current_zone(held.state);
        let is_early = |next: Held| !self.is_rescheduled(held) && next.due > now.max(held.due);
        if self.held(state).is_none_or(is_early) {
            return self.step_to(state, now);
        }
        let is_missed = |due: i64| now.saturating_sub(due) > MISSED_AFTER_MS && !state.is_paused;
        let (state, missed) = match self.missed {
            Missed::Skip if is_missed(held.due) => {
                let (last, later) =
                    self.last_until(state, now - self.delay_ms - MISSED_AFTER_MS - 1);
                return Step {
                    missed: later + 1,
                    ..self.step_to(self.planned_after(last.planned, last), now)
                };
            }
            // An occurrence that was moved beyond later ones is not delivered together with the newest of them.
            Missed::Latest if is_missed(held.due.min(self.due(state))) => {
                self.last_until(state, now - self.delay_ms)
            }
            _ => (state, 0),
        };
        let planned = state.planned;
        let delivered = State {
            last: planned,
            delivered: state.delivered.saturating_add(1),
            ..state
        };
        Step {
            delivered: Some(Occurrence { planned, missed }),
            missed,
            ..self.step_to(self.planned_after(planned, delivered), now)
        }
    }

    /// Returns a step that holds the occurrence of a state, or ends the schedule.
    fn step_to(&self, state: State, now: i64) -> Step {
        // An upsert after the last time finds no occurrence by itself, unless a user has fired one early.
        let could_repeat = self.count.is_some() && state.delivered > 0 || state.last > now;
        Step {
            next: self.held(state),
            ended: (self.has_ended(state) && could_repeat).then_some(state),
            ..Step::default()
        }
    }

    /// Returns the due times of the held occurrence and of those after it. For a paused schedule, they are those after a resume at `now`.
    pub fn due_times(&self, held: Held, now: i64) -> impl Iterator<Item = i64> {
        let first = self.replan(self.resume(held, now).held, now);
        let first = self.held(first.state).map(|_| first);
        let (mut next, mut latest) = (first, i64::MIN);
        std::iter::from_fn(move || {
            loop {
                let held = next?;
                // Occurrences wait for an earlier one that was rescheduled beyond them, and can be missed meanwhile.
                latest = latest.max(held.due);
                let step = self.on_due(held, latest.max(now));
                next = step.next;
                if step.delivered.is_some() {
                    return Some(latest);
                }
            }
        })
    }

    fn next(&self, after: i64) -> Option<i64> {
        self.rule.next(after, self.start.unwrap_or(0))
    }

    /// Returns the state at the first planned time after `after` that is not in the gap.
    fn planned_after(&self, after: i64, state: State) -> State {
        let next = self.next(after).unwrap_or(NEVER);
        match state.gap {
            Some(gap) if next >= gap.from => {
                self.planned_after(after.max(gap.to - 1), State { gap: None, ..state })
            }
            _ => self.planned_at(next, state),
        }
    }

    fn planned_at(&self, planned: i64, state: State) -> State {
        State {
            planned,
            utc_offset: self.rule.utc_offset(planned),
            ..state
        }
    }

    fn due(&self, state: State) -> i64 {
        if state.is_paused {
            return PAUSED_DUE;
        }
        state.planned.saturating_add(self.delay_ms)
    }

    fn is_rescheduled(&self, held: Held) -> bool {
        self.held(held.state)
            .is_some_and(|planned| planned.due != held.due)
    }

    /// Returns the occurrence of a state; `None` if the schedule has ended.
    fn held(&self, state: State) -> Option<Held> {
        (!self.has_ended(state)).then(|| Held {
            state,
            due: self.due(state),
        })
    }

    /// Returns the occurrence of a state. If the schedule has ended, the occurrence is due now, and [`Self::on_due`] drops it.
    fn held_or_ending(&self, state: State, now: i64) -> Held {
        self.held(state).unwrap_or(Held { state, due: now })
    }

    /// Returns the state with the same local time in the zone data of this node.
    fn with_current_zone(&self, state: State) -> State {
        let ahead_s = i64::from(self.rule.utc_offset(state.planned)) - i64::from(state.utc_offset);
        if ahead_s == 0 {
            return state;
        }
        let before = state.planned.saturating_sub(1);
        if !self.rule.has_fixed_times() && self.next(before) == Some(state.planned) {
            return self.planned_at(state.planned, state);
        }
        let after = before.saturating_sub(ahead_s * 1_000).max(state.last);
        self.planned_after(after, state)
    }

    /// Returns the state at the last time that is planned up to `end`, and the number of times that it has advanced by.
    fn last_until(&self, state: State, end: i64) -> (State, u64) {
        let end = end.min(self.until.unwrap_or(NEVER));
        let before_gap = state.gap.map_or(end, |gap| end.min(gap.from - 1));
        let (last, count) = self.last_of_rule(state.planned, before_gap);
        match state.gap.map(|gap| self.planned_after(gap.from - 1, state)) {
            Some(behind) if behind.planned <= end => {
                let (last, later) = self.last_until(behind, end);
                (last, count + 1 + later)
            }
            _ => (self.planned_at(last, state), count),
        }
    }

    /// Returns the last time of the rule from `first` up to `end`, and the number of those after `first`.
    fn last_of_rule(&self, first: i64, end: i64) -> (i64, u64) {
        if let Some(interval_ms) = self.rule.interval_ms() {
            let count = (end - first).max(0) / interval_ms;
            return (first + count * interval_ms, count.unsigned_abs());
        }
        let next = |after| self.next(after).filter(|next| *next <= end);
        let (mut last, mut count) = (first, 0);
        while count < COUNTED_MAX {
            let Some(later) = next(last) else {
                return (last, count);
            };
            (last, count) = (later, count + 1);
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
}
