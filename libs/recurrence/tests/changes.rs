//! Upserts and pauses keep waiting occurrences or count them, and a schedule that is sent again does not deliver more.

#![cfg(test)]

use proptest::{prelude::*, test_runner::RngSeed};
use recurrence::{AHEAD_MS, Held, Missed, Schedule, State, Zones};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Midnight in UTC before Friday, 15 January 2027.
const T0: i64 = 1_799_971_200_000;

fn schedule(rule: &str) -> Schedule {
    Schedule {
        rule: Zones::bundled().rule(rule, None).unwrap(),
        start: None,
        until: None,
        count: None,
        delay_ms: 0,
        missed: Missed::All,
    }
}

fn jittered(rule: &str) -> Schedule {
    Schedule {
        delay_ms: 4 * HOUR,
        ..schedule(rule)
    }
}

fn counted(rule: &str, count: u64) -> Schedule {
    Schedule {
        count: Some(count),
        ..schedule(rule)
    }
}

/// A schedule key, as a partition keeps it. Times count from [`T0`].
#[derive(Default)]
struct Key {
    now: i64,
    stored: Option<(Schedule, Held)>,
    /// The planned times of the deliveries.
    delivered: Vec<i64>,
    missed: u64,
}

impl Key {
    fn with(schedule: &Schedule) -> Self {
        let mut key = Self::default();
        key.upsert(schedule);
        key
    }

    fn store(&mut self, schedule: &Schedule, held: Held) {
        let state = State::parse(held.state.to_string().as_bytes());
        assert_eq!(state, Some(held.state));
        self.stored = Some((schedule.clone(), held));
    }

    fn upsert(&mut self, schedule: &Schedule) -> &mut Self {
        let now = T0 + self.now;
        let first = schedule.first_or_ending(now + AHEAD_MS, now);
        let previous = self.stored.as_ref().map(|(stored, held)| (stored, *held));
        let changed = schedule.upsert(first, previous, (now, 0));
        self.missed += changed.missed;
        self.store(schedule, changed.held);
        self
    }

    fn pause(&mut self) -> &mut Self {
        let (schedule, held) = self.stored.take().unwrap();
        self.store(&schedule, schedule.pause(held, T0 + self.now));
        self
    }

    fn resume(&mut self) -> &mut Self {
        let (schedule, held) = self.stored.take().unwrap();
        let changed = schedule.resume(held, T0 + self.now);
        self.missed += changed.missed;
        self.store(&schedule, changed.held);
        self
    }

    /// Lets time pass without deliveries, as a limit or an outage does.
    fn wait_until(&mut self, now: i64) -> &mut Self {
        self.now = now;
        self
    }

    fn run_until(&mut self, end: i64) -> &mut Self {
        while let Some((schedule, held)) = self.stored.take_if(|(_, held)| held.due <= T0 + end) {
            self.now = self.now.max(held.due - T0);
            let step = schedule.on_due(held, T0 + self.now);
            self.delivered
                .extend(step.delivered.map(|one| one.planned - T0));
            self.missed += step.missed;
            let due = i64::MAX;
            if let Some(next) = step.next.or(step.ended.map(|state| Held { state, due })) {
                self.store(&schedule, next);
            }
        }
        self.wait_until(end)
    }

    /// Returns the hours of the deliveries, and the number of missed occurrences.
    fn hours(&self) -> (Vec<i64>, u64) {
        let hours = self.delivered.iter().map(|planned| planned / HOUR);
        (hours.collect(), self.missed)
    }
}

#[test]
fn an_upsert_keeps_the_occurrence_that_jitter_holds_or_counts_it() {
    let upserted_at = 9 * HOUR + 2 * MINUTE;
    let starting = |after: i64| Schedule {
        start: Some(T0 + upserted_at + after),
        ..jittered("0 9 * * *")
    };
    let ending = |until: i64| Schedule {
        until: Some(T0 + until),
        ..jittered("0 9 * * *")
    };
    for (new, hours, missed) in [
        // 9:01 of the first day lies before the upsert.
        (jittered("0,1 9 * * *"), vec![9, 33, 33], 0),
        (schedule("0 9,17 * * *"), vec![9, 17, 33], 0),
        (starting(5_000), vec![9, 33], 0),
        (ending(9 * HOUR), vec![9], 0),
        (jittered("0 10 * * *"), vec![10, 34], 1),
        (starting(2 * DAY), vec![], 1),
        (ending(8 * HOUR), vec![], 1),
    ] {
        let mut key = Key::with(&jittered("0 9 * * *"));
        key.run_until(upserted_at).upsert(&new).upsert(&new);
        assert_eq!(key.run_until(39 * HOUR).hours(), (hours, missed), "{new:?}");
    }
}

#[test]
fn an_upsert_keeps_a_backlog_as_far_as_the_new_rule_has_its_times() {
    let soon = Schedule {
        start: Some(T0 + 4 * HOUR + MINUTE + 5_000),
        ..schedule("@hourly")
    };
    let latest = Schedule {
        missed: Missed::Latest,
        ..schedule("*/30 * * * *")
    };
    for (new, hours, missed) in [
        (soon, vec![1, 2, 3, 4, 5], 0),
        (schedule("0 0-20 * * *"), vec![1, 2, 3, 4, 5], 0),
        (schedule("0 */2 * * *"), vec![2, 4], 2),
        (schedule("*/30 * * * *"), vec![1, 4, 5], 3),
        (latest, vec![4, 4, 5], 3),
    ] {
        let mut key = Key::with(&schedule("@hourly"));
        key.wait_until(4 * HOUR + MINUTE).upsert(&new);
        assert_eq!(key.run_until(5 * HOUR).hours(), (hours, missed), "{new:?}");
    }
}

#[test]
fn a_pause_keeps_the_backlog_of_all_and_counts_what_it_leaves_out() {
    for (missed, expected) in [
        (Missed::All, (vec![1, 2, 3, 4, 8], 3)),
        (Missed::Latest, (vec![8], 7)),
        (Missed::Skip, (vec![8], 7)),
    ] {
        let hourly = Schedule {
            missed,
            ..schedule("@hourly")
        };
        let mut key = Key::with(&hourly);
        key.wait_until(4 * HOUR + MINUTE).pause();
        key.run_until(6 * HOUR).pause().upsert(&hourly);
        key.run_until(7 * HOUR + MINUTE).resume().upsert(&hourly);
        assert_eq!(key.run_until(8 * HOUR).hours(), expected, "{missed:?}");
    }
}

#[test]
fn without_a_gap_the_backlog_is_dropped_and_counted() {
    let hourly = schedule("@hourly");
    let paused = hourly.pause(hourly.first(T0).unwrap(), T0 + 4 * HOUR);
    let now = T0 + 7 * HOUR;
    let changed = hourly.without_gap(hourly.resume(paused, now), now);
    assert_eq!(
        (changed.held.due, changed.held.state.gap, changed.missed),
        (T0 + 8 * HOUR, None, 7)
    );
}

#[test]
fn a_schedule_with_an_end_can_be_sent_each_day() {
    let until = Schedule {
        until: Some(T0 + 2 * DAY + 9 * HOUR),
        ..jittered("0 9 * * *")
    };
    for daily in [counted("0 9 * * *", 3), until] {
        let mut key = Key::with(&daily);
        for day in 0..10 {
            key.run_until(day * DAY + 10 * HOUR).upsert(&daily);
        }
        assert_eq!(key.run_until(20 * DAY).hours(), (vec![9, 33, 57], 0));
    }
}

#[test]
fn the_count_moves_with_a_running_schedule_and_other_times_follow_an_ended_one() {
    let mut key = Key::with(&counted("0 9 * * *", 3));
    key.run_until(2 * DAY).upsert(&counted("0 10 * * *", 3));
    assert_eq!(key.run_until(9 * DAY).hours().0, [9, 33, 58]);
    key.upsert(&counted("0 10 * * *", 4)).run_until(12 * DAY);
    assert_eq!(key.hours().0[3..], [9 * 24 + 10]);
    key.upsert(&counted("0 11 * * *", 4)).run_until(30 * DAY);
    assert_eq!((key.delivered.len(), key.missed), (8, 0));
}

#[test]
fn the_count_restarts_only_if_the_times_and_the_limit_change_together() {
    for (changed, expected) in [
        (schedule("0 10 * * *"), 2),
        (counted("0 9 * * *", 5), 2),
        (counted("0 10 * * *", 5), 0),
    ] {
        let mut key = Key::with(&schedule("0 9 * * *"));
        key.run_until(2 * DAY).upsert(&changed);
        assert_eq!(key.stored.unwrap().1.state.delivered, expected);
    }
}

#[test]
fn a_later_start_begins_an_ended_schedule_anew() {
    let starting = |start: i64| Schedule {
        start: Some(T0 + start),
        ..counted("0 9 * * *", 1)
    };
    let mut key = Key::with(&starting(HOUR));
    key.run_until(2 * DAY).upsert(&starting(2 * DAY + MINUTE));
    key.run_until(4 * DAY)
        .upsert(&starting(6 * DAY))
        .upsert(&starting(6 * DAY));
    key.run_until(8 * DAY).upsert(&starting(6 * DAY));
    assert_eq!(key.run_until(10 * DAY).hours(), (vec![9, 6 * 24 + 9], 0));
}

#[test]
fn rules_and_zones_are_compared_by_their_times() {
    let is_same = |one: &str, other: &str| {
        let mut key = Key::with(&counted(one, 1));
        key.run_until(400 * DAY).upsert(&counted(other, 1));
        key.run_until(800 * DAY).delivered.len() == 1
    };
    for (one, other) in [
        ("*/15 * * * *", "0/15 * * * *"),
        ("*/15 9 * * *", "0,15,30,45 9 * * *"),
        ("0 9 * * *", "0 9 1-31 JAN-DEC *"),
        ("0 9 * * *", "0 9 * * 0-6"),
        ("0 9 * * MON", "0 9 * * 1#1,1#2,1#3,1#4,1#5"),
        ("0 9 31 1 *", "0 9 L 1 *"),
        ("0 9 * * *", "TZ=Etc/UTC 0 9 * * *"),
        ("TZ=Europe/Kiev 0 9 * * *", "TZ=Europe/Kyiv 0 9 * * *"),
        ("TZ=Asia/Calcutta @daily", "TZ=Asia/Kolkata 0 0 * * *"),
        ("@every 90m", "@every 1h30m"),
    ] {
        assert!(is_same(one, other), "{one} and {other}");
    }
    for (one, other) in [
        ("0 9 28 2 *", "0 9 L 2 *"),
        ("0 9 * * FRI#4", "0 9 * * FRI#L"),
        ("0 9 15 * *", "0 9 15W * *"),
        ("0 9 * * *", "1 0 9 * * *"),
        ("0 9 * * *", "TZ=Europe/London 0 9 * * *"),
        ("TZ=America/Phoenix @daily", "TZ=America/Denver @daily"),
    ] {
        assert!(!is_same(one, other), "{one} and {other}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(76), ..ProptestConfig::default() })]

    /// The occurrences are the times of each rule from its upsert to the next one.
    #[test]
    fn each_occurrence_is_delivered_once_or_counted(
        steps in prop::collection::vec((0..6_u8, 1..4_i64, 0..3_usize, 0..3_i64, 1..8_i64), 1..16),
    ) {
        let mut key = Key::with(&schedule("@hourly"));
        let (mut hours, mut occurrences) = (1, Vec::new());
        key.wait_until(30 * MINUTE);
        for (kind, every, policy, jitter, wait) in steps {
            match kind {
                0 => _ = key.pause(),
                1 => _ = key.resume(),
                2 | 3 => {
                    hours = every;
                    key.upsert(&Schedule {
                        missed: Missed::ALL[policy],
                        delay_ms: jitter * 100 * MINUTE,
                        ..schedule(&format!("0 */{every} * * *"))
                    });
                }
                _ => _ = key.run_until(key.now),
            }
            let passed = key.now / HOUR + 1..=key.now / HOUR + wait;
            occurrences.extend(passed.filter(|hour| hour % hours == 0).map(|hour| hour * HOUR));
            key.wait_until(key.now + wait * HOUR);
        }
        let last = Schedule { until: Some(T0 + key.now), ..key.stored.clone().unwrap().0 };
        let end = key.now + DAY;
        key.resume().upsert(&last).run_until(end);
        prop_assert!(key.delivered.is_sorted_by(|a, b| a < b));
        prop_assert!(key.delivered.iter().all(|planned| occurrences.contains(planned)));
        prop_assert_eq!(key.delivered.len() as u64 + key.missed, occurrences.len() as u64);
    }
}
