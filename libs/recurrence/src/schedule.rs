//! Decides which occurrence of a schedule is held, and which is delivered. `times` finds the next occurrences of a state, `upsert` changes a
//! schedule, and `pause` stops and continues it.
//!
//! An occurrence *waits* from its planned time until it is delivered: for its jitter, for a limit, or for a node. Whatever drops a waiting
//! occurrence counts it as missed.

mod pause;
mod times;
mod upsert;

use std::sync::Arc;

use common::units::DueTime;
use twox_hash::XxHash3_64;

use crate::{Rule, State};

/// An occurrence that is later than this is missed.
const MISSED_AFTER_MS: i64 = 60_000;
/// The most missed occurrences of a cron rule that are counted, since each takes a search.
pub const COUNTED_MAX: u64 = 100;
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
#[derive(Clone, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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

/// The result of an upsert or a resume.
#[derive(Clone, Debug, PartialEq, Eq)]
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

    /// Returns the occurrence with which a key that has had no schedule begins instead of `first`, if the start has passed within the last minute.
    /// A program that starts a schedule "now" then gets its first occurrence, however long the record took to arrive.
    pub fn first_since_start(&self, first: &Held, now: i64) -> Option<Held> {
        let start = self.start.filter(|_| self.has_just_started(now))?;
        let held = self.first(start - 1)?;
        (held.state.planned <= first.state.planned).then_some(held)
    }

    fn has_just_started(&self, now: i64) -> bool {
        (self.start).is_some_and(|start| (now - MISSED_AFTER_MS..=now).contains(&start))
    }

    fn new_state(&self, after: i64) -> State {
        let after = after.max(self.start.unwrap_or(0) - 1);
        self.planned_after(after, State::default())
    }

    /// Returns whether the schedule has reached its count or its last time.
    pub fn has_ended(&self, state: &State) -> bool {
        state.planned > self.until.unwrap_or(NEVER - 1)
            || self.count.is_some_and(|count| state.delivered >= count)
    }

    /// Returns the occurrence to hold instead of one that was planned with other zone data.
    pub fn replan(&self, held: Held, now: i64) -> Held {
        let state = self.with_current_zone(held.state.clone());
        if state.planned == held.state.planned || self.is_rescheduled(&held) {
            return held;
        }
        self.held_or_ending(state, now)
    }

    /// Decides about an occurrence that is due. The next time follows from its planned time, so that nothing drifts or repeats when the clock is set.
    pub fn on_due(&self, held: Held, now: i64) -> Step {
        let is_rescheduled = self.is_rescheduled(&held);
        let state = self.with_current_zone(held.state);
        let is_early = !is_rescheduled && self.due(&state) > now.max(held.due);
        if is_early || self.has_ended(&state) {
            return self.step_to(state, now);
        }
        let is_missed = |due: i64| now.saturating_sub(due) > MISSED_AFTER_MS && !state.is_paused;
        let (mut state, missed) = match self.missed {
            Missed::Skip if is_missed(held.due) => {
                let (last, later) =
                    self.last_until(state, now - self.delay_ms - MISSED_AFTER_MS - 1);
                return Step {
                    missed: later + 1,
                    ..self.step_to(self.following(last), now)
                };
            }
            // An occurrence that was moved beyond later ones is not delivered together with the newest of them.
            Missed::Latest if is_missed(held.due.min(self.due(&state))) => {
                self.last_until(state, now - self.delay_ms)
            }
            _ => (state, 0),
        };
        let planned = state.planned;
        state.last = state.last.max(planned);
        state.delivered = state.delivered.saturating_add(1);
        Step {
            delivered: Some(Occurrence { planned, missed }),
            missed,
            ..self.step_to(self.following(state), now)
        }
    }

    /// Returns a step that holds the occurrence of a state, or ends the schedule.
    fn step_to(&self, state: State, now: i64) -> Step {
        if !self.has_ended(&state) {
            return Step {
                next: self.held(state),
                ..Step::default()
            };
        }
        // An upsert after the last time finds no occurrence by itself, unless a user has fired one early, or the start would count again.
        let could_repeat = state.last > now
            || state.delivered > 0 && (self.count.is_some() || self.has_just_started(now));
        Step {
            ended: could_repeat.then_some(state),
            ..Step::default()
        }
    }

    /// Returns the due times of the held occurrence and of those after it. For a paused schedule, they are those after a resume at `now`.
    pub fn due_times(&self, held: Held, now: i64) -> impl Iterator<Item = i64> {
        let first = self.replan(self.resume(held, now).held, now);
        let mut next = Some(first).filter(|first| !self.has_ended(&first.state));
        let mut latest = i64::MIN;
        std::iter::from_fn(move || {
            loop {
                let held = next.take()?;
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

    /// Returns the occurrence to hold after all that are due at `now` are dropped.
    pub fn without_due(&self, held: Held, now: i64) -> Held {
        let (state, _) = self.leave_out(self.with_current_zone(held.state), now - self.delay_ms);
        self.held_or_ending(state, now)
    }

    fn due(&self, state: &State) -> i64 {
        if state.is_paused {
            return DueTime::PAUSED.0;
        }
        state.planned.saturating_add(self.delay_ms)
    }

    fn is_rescheduled(&self, held: &Held) -> bool {
        !self.has_ended(&held.state) && self.due(&held.state) != held.due
    }

    /// Returns the occurrence of a state; `None` if the schedule has ended.
    fn held(&self, state: State) -> Option<Held> {
        let due = self.due(&state);
        (!self.has_ended(&state)).then_some(Held { state, due })
    }

    /// Returns the occurrence of a state. If the schedule has ended, the occurrence is due now, and [`Self::on_due`] drops it.
    fn held_or_ending(&self, state: State, now: i64) -> Held {
        let due = if self.has_ended(&state) {
            now
        } else {
            self.due(&state)
        };
        Held { state, due }
    }
}
