//! Decides which occurrence of a schedule is held, and which is delivered.

use std::sync::Arc;

use twox_hash::XxHash3_64;

use crate::{Rule, State};

/// A node writes a record at most this long before it is due. A new schedule begins later than that, so that it cannot repeat the last
/// occurrence of one that has just ended.
pub const AHEAD_MS: i64 = 250;
/// An occurrence that is later than this is missed.
const MISSED_AFTER_MS: i64 = 60_000;
/// The most missed occurrences of a cron rule that are counted, since each takes a search.
pub const COUNTED_MAX: u64 = 100;
/// The due time of a paused schedule: the start of the year 9000.
const PAUSED_DUE: i64 = 221_845_392_000_000;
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

    fn new_state(&self, after: i64) -> State {
        let new = State {
            planned: NEVER,
            utc_offset: 0,
            last: 0,
            delivered: 0,
            is_paused: false,
        };
        self.planned_after(after.max(self.start.unwrap_or(0) - 1), new)
    }

    /// Returns the occurrence that an upsert holds. `first` is the result of [`Self::first`], and `previous` is the schedule that the key had.
    /// Occurrences that are due up to `fired_to` may have been delivered since `first` was planned.
    pub fn upsert(
        &self,
        first: Held,
        previous: Option<(&Self, Held)>,
        (now, fired_to): (i64, i64),
    ) -> Held {
        let mut state = first.state;
        if state.planned <= fired_to {
            state = self.planned_after(fired_to, state);
        }
        let Some((previous, held)) = previous else {
            return self.held_or_ending(state, now);
        };
        let mut next = if self.has_times_of(previous) {
            self.after_same_rule(state, (previous, held), now)
        } else {
            let state = self.after_other_rule(state, (previous, held), (now, fired_to));
            self.held_or_ending(state, now)
        };
        // Less jitter must not make the held occurrence count as missed.
        if next.state.planned == held.state.planned {
            next.due = next.due.max(held.due.min(now));
        }
        next
    }

    /// Returns the occurrence with which this schedule replaces one that has the same times. `first` is the state of a new schedule.
    fn after_same_rule(&self, first: State, (previous, held): (&Self, Held), now: i64) -> Held {
        let old = self.with_current_zone(held.state);
        let starts_earlier = (old.last + 1..old.planned).contains(&first.planned);
        let starts_later = self.start.is_some_and(|start| start > now.max(old.planned));
        if starts_earlier || starts_later {
            return self.held_or_ending(self.planned_at(first.planned, old), now);
        }
        match self.held(old) {
            Some(_) if previous.is_rescheduled(held) => Held { state: old, ..held },
            _ => self.held_or_ending(old, now),
        }
    }

    /// Returns the state with which this schedule replaces one that has other times. `first` is that of a new schedule.
    fn after_other_rule(
        &self,
        first: State,
        (previous, held): (&Self, Held),
        (now, fired_to): (i64, i64),
    ) -> State {
        let State {
            planned,
            last,
            is_paused,
            ..
        } = held.state;
        let state = State { is_paused, ..first };
        // A user may have fired the last occurrence early, or the clock was set back.
        if first.planned == last || (first.planned..=now + MISSED_AFTER_MS).contains(&last) {
            return self.planned_after(last, State { last, ..state });
        }
        // Jitter, a limit or a burst can keep an occurrence waiting after its planned time. It stays if it is also this rule's last one.
        let is_waiting =
            planned <= fired_to.max(now + AHEAD_MS) && previous.held(held.state) == Some(held);
        if is_waiting
            && self.new_state(planned - 1).planned == planned
            && self.next(planned) == Some(first.planned)
        {
            return self.planned_at(planned, state);
        }
        state
    }

    /// Returns the occurrence to hold after a pause.
    pub fn pause(&self, held: Held, now: i64) -> Held {
        let state = State {
            is_paused: true,
            ..held.state
        };
        self.held_or_ending(state, now)
    }

    /// Returns the occurrence to hold when a pause ends. Occurrences during the pause are left out.
    pub fn resume(&self, held: Held, now: i64) -> Held {
        if !held.state.is_paused {
            return held;
        }
        let mut state = self.with_current_zone(held.state);
        state.is_paused = false;
        if self.due(state) <= now {
            state = self.planned_after(now - self.delay_ms, state);
        }
        self.held_or_ending(state, now)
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
        let Some(replanned) = self.held(state) else {
            return Step::default();
        };
        let mut step = Step::default();
        if !self.is_rescheduled(held) && replanned.due > now.max(held.due) {
            step.next = Some(replanned);
            return step;
        }
        let is_missed = now.saturating_sub(held.due) > MISSED_AFTER_MS && !state.is_paused;
        let mut planned = state.planned;
        if is_missed && self.missed == Missed::Skip {
            let (last, later) = self.last_until(planned, now - MISSED_AFTER_MS - 1);
            step.missed = later + 1;
            step.next = self.held(self.planned_after(last, state));
            return step;
        }
        if is_missed && self.missed == Missed::Latest {
            (planned, step.missed) = self.last_until(planned, now);
        }
        let delivered = State {
            last: planned,
            delivered: state.delivered.saturating_add(1),
            ..state
        };
        step.next = self.held(self.planned_after(planned, delivered));
        step.delivered = Some(Occurrence {
            planned,
            missed: step.missed,
        });
        step
    }

    /// Returns the due times of the held occurrence and of those after it. For a paused schedule, they are those after a resume at `now`.
    pub fn due_times(&self, held: Held, now: i64) -> impl Iterator<Item = i64> {
        let first = self.replan(self.resume(held, now), now);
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

    /// Returns whether two schedules have the same planned times, apart from their start and end.
    fn has_times_of(&self, other: &Self) -> bool {
        let phase = |of: &Self| of.rule.interval_ms().map(|ms| of.start.unwrap_or(0) % ms);
        self.rule == other.rule && phase(self) == phase(other)
    }

    fn next(&self, after: i64) -> Option<i64> {
        self.rule.next(after, self.start.unwrap_or(0))
    }

    fn planned_after(&self, after: i64, state: State) -> State {
        self.planned_at(self.next(after).unwrap_or(NEVER), state)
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
        let has_ended = state.planned > self.until.unwrap_or(NEVER - 1)
            || self.count.is_some_and(|count| state.delivered >= count);
        (!has_ended).then(|| Held {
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

    /// Returns the last planned time from `first` on that is due at `due_by`, and the number of those after `first`.
    fn last_until(&self, first: i64, due_by: i64) -> (i64, u64) {
        let end = (due_by - self.delay_ms).min(self.until.unwrap_or(NEVER));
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
