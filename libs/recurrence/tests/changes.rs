//! Upserts and pauses keep waiting occurrences or count them, and a schedule that is sent again does not deliver more.

#![cfg(test)]

use proptest::{prelude::*, test_runner::RngSeed};
use recurrence::{Held, Missed, Schedule, State, Zones};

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
        assert_eq!(state.as_ref(), Some(&held.state));
        self.stored = Some((schedule.clone(), held));
    }

    fn upsert(&mut self, schedule: &Schedule) -> &mut Self {
        let now = T0 + self.now;
        let first = schedule.first_or_ending(now, now);
        let previous = self
            .stored
            .as_ref()
            .map(|(stored, held)| (stored, held.clone()));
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
        if let Some((schedule, held)) = self.stored.take() {
            let changed = schedule.resume(held, T0 + self.now);
            self.missed += changed.missed;
            self.store(&schedule, changed.held);
        }
        self
    }

    /// Gives the held occurrence another due time.
    fn reschedule(&mut self, due: i64) -> &mut Self {
        self.stored.as_mut().unwrap().1.due = T0 + due;
        self
    }

    fn due(&self) -> i64 {
        self.stored.as_ref().unwrap().1.due - T0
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

/// The states of a schedule for 9:00 on its second day.
const STATES: [&str; 6] = [
    "not due",
    "overdue",
    "rescheduled",
    "delivered early",
    "paused",
    "ended",
];

fn daily_key(state: &str) -> Key {
    let mut key = Key::with(&Schedule {
        count: (state == "ended").then_some(1),
        ..schedule("0 9 * * *")
    });
    match state {
        "overdue" => key.wait_until(34 * HOUR),
        "rescheduled" => key.run_until(31 * HOUR).reschedule(38 * HOUR),
        "delivered early" => (key.run_until(31 * HOUR).reschedule(31 * HOUR)).run_until(31 * HOUR),
        "paused" => key.wait_until(10 * HOUR).pause().wait_until(34 * HOUR),
        _ => key.run_until(31 * HOUR),
    };
    key
}

fn change(key: &mut Key, change: &str) {
    let mut new = key.stored.clone().unwrap().0;
    match change {
        "pause" => {
            key.pause();
            return;
        }
        "nothing" => {}
        "later start" => new.start = Some(T0 + 70 * HOUR),
        "passed start" => new.start = Some(T0 + key.now - 30_000),
        "early end" => new.until = Some(T0 + 32 * HOUR),
        rule => new.rule = schedule(rule).rule,
    }
    // Programs repeat their upserts.
    key.upsert(&new).upsert(&new);
}

/// Each cell has the planned hours that are delivered after the first 9:00. A pause ends at 12:00.
#[test]
fn each_change_in_each_state_delivers_what_the_manual_says() {
    let table = "\
        nothing                | 33 57 81          | 33 57 81       | 33 57 81          | 33 57 81          | 57 81       |
        passed start           | 33 57 81          | 33 57 81       | 33 57 81          | 33 57 81          | 57 81       |
        0 11 * * *             | 35 59 83          | 33 35 59 83    | 35 59 83          | 33 35 59 83       | 59 83       | 35
        0 8,9 * * *            | 32 33 56 57 80 81 | 33 56 57 80 81 | 32 33 56 57 80 81 | 33 32 56 57 80 81 | 56 57 80 81 | 32
        TZ=Etc/GMT-3 0 9 * * * | 30 54 78          | 33 54 78       | 30 54 78          | 33 54 78          | 54 78       | 54
        TZ=Etc/GMT+3 0 9 * * * | 36 60             | 33 60          | 36 60             | 33 60             | 60          | 36
        later start            | 81                | 33 81          | 81                | 33 81             | 81          | 81
        early end              |                   |                |                   | 33                |             |
        pause                  | 57 81             | 33 57 81       | 33 57 81          | 33 57 81          | 57 81       |";
    for row in table.lines() {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        assert_eq!(cells.len(), 1 + STATES.len());
        for (state, cell) in STATES.into_iter().zip(&cells[1..]) {
            let mut key = daily_key(state);
            change(&mut key, cells[0]);
            key.run_until(36 * HOUR).resume().run_until(83 * HOUR);
            let later = cell.split_whitespace().map(|hour| hour.parse().unwrap());
            let expected: Vec<i64> = [9].into_iter().chain(later).collect();
            assert_eq!(key.hours().0, expected, "{} when {state}", cells[0]);
        }
    }
}

#[test]
fn a_rescheduled_occurrence_keeps_its_due_time_unless_that_lies_in_a_pause() {
    for unchanged in ["nothing", "TZ=Etc/GMT-3 0 9 * * *", "0 9,17 * * *", "pause"] {
        let mut key = daily_key("rescheduled");
        change(&mut key, unchanged);
        assert_eq!(
            key.wait_until(37 * HOUR).resume().due(),
            38 * HOUR,
            "{unchanged}"
        );
    }
    let mut key = daily_key("rescheduled");
    assert_eq!(key.pause().wait_until(39 * HOUR).resume().due(), 57 * HOUR);
}

#[test]
fn an_occurrence_that_a_user_has_made_due_stays_due() {
    for (other, hours) in [("0 8,9 * * *", vec![9, 31, 32]), ("pause", vec![9, 33])] {
        let mut key = daily_key("not due");
        change(key.reschedule(31 * HOUR), other);
        assert_eq!(key.resume().run_until(31 * HOUR).delivered.len(), 2);
        assert_eq!(key.run_until(48 * HOUR).hours().0, hours);
    }
}

#[test]
fn early_deliveries_block_only_their_own_times_through_further_changes() {
    let mut key = Key::with(&schedule("0 9 * * SUN"));
    for _ in 0..2 {
        key.reschedule(0).run_until(0);
    }
    key.upsert(&schedule("0 9 * * *")).run_until(DAY);
    key.upsert(&schedule("TZ=Etc/GMT+3 0 9 * * *"));
    let hours = key.run_until(11 * DAY).hours().0;
    let days: Vec<_> = hours.iter().map(|hour| hour / 24).collect();
    assert_eq!(days, [2, 9, 0, 1, 3, 4, 5, 6, 7, 8, 10]);
}

#[test]
fn a_backlog_has_no_more_occurrences_than_its_count_had_left() {
    let mut key = Key::with(&counted("@every 1h", 3));
    key.run_until(2 * HOUR).wait_until(12 * HOUR);
    key.upsert(&counted("0 20 * * *", 2));
    assert_eq!(key.run_until(3 * DAY).hours().0, [1, 2, 3, 20]);
}

#[test]
fn a_move_to_another_zone_and_back_keeps_one_renewal_in_each_month() {
    let (berlin, new_york) = (
        "TZ=Europe/Berlin 0 9 15 * *",
        "TZ=America/New_York 0 9 15 * *",
    );
    for (first, second) in [(berlin, new_york), (new_york, berlin)] {
        for (moved_at, returned_at) in (1..20).flat_map(|at| (at..20).map(move |back| (at, back))) {
            for delivers in [true, false] {
                let mut key = Key::with(&schedule(first));
                for (hour, rule) in [
                    (moved_at, second),
                    (returned_at, second),
                    (returned_at, first),
                ] {
                    if delivers {
                        key.run_until(hour * HOUR);
                    }
                    key.wait_until(hour * HOUR).upsert(&schedule(rule));
                }
                let renewals = key.run_until(40 * DAY).hours().0;
                assert!(
                    matches!(renewals[..], [0..24, 700..800]),
                    "{renewals:?} {first} {moved_at} {returned_at} {delivers}"
                );
            }
        }
    }
    let mut key = Key::with(&schedule("TZ=Europe/Berlin 0 * * * *"));
    key.run_until(2 * HOUR)
        .upsert(&schedule("TZ=America/New_York 0 * * * *"));
    assert_eq!(key.run_until(4 * HOUR).hours(), (vec![1, 2, 3, 4], 0));
}

#[test]
fn a_start_counts_for_a_minute_and_its_schedule_is_then_remembered() {
    let once = Schedule {
        start: Some(T0),
        until: Some(T0),
        ..schedule("@every 1d")
    };
    let first = |now| once.first_since_start(&once.first_or_ending(now, now), now);
    assert_eq!((first(T0 - 1), first(T0 + MINUTE + 1)), (None, None));
    let step = once.on_due(first(T0 + MINUTE).unwrap(), T0 + MINUTE);
    assert_eq!(step.delivered.unwrap().planned, T0);
    assert!(step.ended.is_some());
}

#[test]
fn an_upsert_keeps_the_occurrence_that_jitter_holds_unless_a_limit_excludes_it() {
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
        (jittered("0 10 * * *"), vec![9, 10, 34], 0),
        (starting(2 * DAY), vec![], 1),
        (ending(8 * HOUR), vec![], 1),
    ] {
        let mut key = Key::with(&jittered("0 9 * * *"));
        key.run_until(upserted_at).upsert(&new).upsert(&new);
        assert_eq!(key.run_until(39 * HOUR).hours(), (hours, missed), "{new:?}");
    }
}

#[test]
fn the_policy_decides_about_the_backlog_of_another_rule_and_of_a_pause() {
    for (missed, hours, count) in [
        (Missed::All, vec![1, 2, 3, 4, 6, 10], 1),
        (Missed::Latest, vec![6, 10], 5),
        (Missed::Skip, vec![10], 6),
    ] {
        let with_policy = |rule| Schedule {
            missed,
            ..schedule(rule)
        };
        let mut key = Key::with(&with_policy("@hourly"));
        key.wait_until(4 * HOUR + MINUTE)
            .upsert(&with_policy("0 */2 * * *"));
        key.wait_until(7 * HOUR).pause();
        key.wait_until(9 * HOUR)
            .upsert(&with_policy("0 */2 * * *"))
            .resume();
        assert_eq!(
            key.run_until(11 * HOUR).hours(),
            (hours, count),
            "{missed:?}"
        );
    }
}

#[test]
fn a_large_backlog_stays_whole_and_a_huge_one_keeps_its_ends() {
    for (rule, days, delivered, missed) in [
        ("@every 1m", 100, 144_000, 0),
        ("*/5 9-17 * * *", 100, 10_800, 0),
        ("0 9,17 * * *", 600, 998, 100),
    ] {
        let mut key = Key::with(&schedule(rule));
        key.wait_until(days * DAY).upsert(&schedule("0 0 29 2 *"));
        key.run_until(days * DAY);
        assert_eq!(
            (key.delivered.len(), key.missed),
            (delivered, missed),
            "{rule}"
        );
        assert!(key.delivered.last() > Some(&((days - 1) * DAY)));
    }
}

#[test]
fn dropping_the_due_occurrences_keeps_the_next_one() {
    let hourly = schedule("@hourly");
    let held = hourly.without_due(hourly.first(T0).unwrap(), T0 + 7 * HOUR);
    assert_eq!(held.due, T0 + 8 * HOUR);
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

    /// With [`Missed::All`], nothing is lost that was due outside a pause.
    #[test]
    fn all_delivers_each_occurrence_outside_pauses(
        steps in prop::collection::vec((0..6_u8, 1..4_i64, any::<bool>(), 1..8_i64), 1..24),
    ) {
        let mut key = Key::with(&schedule("@hourly"));
        let mut hours = 1;
        let mut is_paused = false;
        let mut occurrences = Vec::new();
        key.wait_until(30 * MINUTE);
        for (kind, every, is_interval, wait) in steps {
            match kind {
                0 | 1 => {
                    is_paused = kind == 0;
                    _ = if is_paused { key.pause() } else { key.resume() };
                }
                2..=4 => {
                    hours = every;
                    key.upsert(&schedule(&if is_interval { format!("@every {every}h") } else { format!("0 */{every} * * *") }));
                }
                _ => _ = key.run_until(key.now),
            }
            let passed = key.now / HOUR + 1..=key.now / HOUR + wait;
            occurrences.extend(passed.filter(|hour| hour % hours == 0 && !is_paused));
            key.wait_until(key.now + wait * HOUR);
        }
        let now = key.now;
        prop_assert_eq!(key.resume().run_until(now).hours().0, occurrences);
    }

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
