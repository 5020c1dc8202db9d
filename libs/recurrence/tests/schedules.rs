//! The planned times of rules, and the decisions of schedules. Expected times are from Python's `zoneinfo` with release 2026f.

#![cfg(test)]

use jiff::Timestamp;
use proptest::{prelude::*, test_runner::RngSeed};
use recurrence::{Held, Missed, Occurrence, Schedule, State, Zones, offset_within};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;

/// Parses a time in UTC. Without a year, it is in 2027.
fn at(time: &str) -> i64 {
    let year = if time.starts_with("20") { "" } else { "2027-" };
    let time: Timestamp = format!("{year}{time}Z").parse().unwrap();
    time.as_millisecond()
}

fn parse(rule: &str) -> Result<Schedule, String> {
    Ok(Schedule {
        rule: Zones::bundled().rule(rule, None)?,
        start: None,
        until: None,
        count: None,
        delay_ms: 0,
        missed: Missed::Latest,
    })
}

fn schedule(rule: &str) -> Schedule {
    parse(rule).unwrap()
}

fn times(schedule: &Schedule, created: i64, count: usize) -> Vec<i64> {
    let first = schedule.first(created).unwrap();
    schedule.due_times(first, created).take(count).collect()
}

#[test]
fn rules_keep_their_times_when_clocks_change() {
    let cases = "\
        America/New_York 0 9 * * MON-FRI | 03-12 00:00 | 03-12 14:00, 03-15 13:00, 03-16 13:00
        Europe/Berlin 30 2 * * * | 03-27 00:00 | 03-27 01:30, 03-28 01:00, 03-29 00:30
        Europe/Berlin 30 2 * * * | 10-30 00:00 | 10-30 00:30, 10-31 00:30, 11-01 01:30
        Europe/Berlin 30 2 * * * | 10-31 01:10 | 11-01 01:30
        Europe/Berlin */30 * * * * | 10-30 23:45 | 10-31 00:00, 10-31 00:30, 10-31 01:00, 10-31 01:30, 10-31 02:00
        Europe/Berlin 0 2,3 * * * | 03-27 12:00 | 03-28 01:00, 03-29 00:00, 03-29 01:00
        Africa/Cairo 0 */2 * * * | 04-29 19:00 | 04-29 20:00, 04-29 23:00, 04-30 01:00
        America/Santiago 0 0 * * SUN | 08-30 00:00 | 09-05 04:00, 09-12 03:00
        Australia/Lord_Howe 15 2 * * * | 10-01 00:00 | 10-01 15:45, 10-02 15:30, 10-03 15:15
        Asia/Kathmandu 0 12 L * * | 2028-01-01 00:00 | 2028-01-31 06:15, 2028-02-29 06:15
        UTC 0 0 29 2 * | 2028-02-29 00:00 | 2032-02-29 00:00, 2036-02-29 00:00
        America/Vancouver 0 9 * * * | 01-10 00:00 | 01-10 16:00
        Europe/Berlin 0 0 0/1 * * ? | 10-30 23:45 | 10-31 00:00, 10-31 01:00, 10-31 02:00
        America/Nuuk 30 23 * * SAT | 03-22 00:00 | 03-28 01:00, 04-04 00:30";
    for case in cases.lines() {
        let [rule, created, expected] = *case.trim().split(" | ").collect::<Vec<_>>() else {
            panic!("{case}");
        };
        let expected: Vec<_> = expected.split(", ").map(at).collect();
        let schedule = schedule(&format!("CRON_TZ={rule}"));
        assert_eq!(
            times(&schedule, at(created), expected.len()),
            expected,
            "{case}"
        );
    }
}

#[test]
fn an_interval_counts_from_the_epoch_or_its_start_and_has_the_jitter_of_its_key() {
    let mut every = schedule("@every 7m");
    every.delay_ms = offset_within(MINUTE, b"report", 0);
    let expected = [
        "01-01 00:16:02.820",
        "01-01 00:23:02.820",
        "01-01 00:30:02.820",
    ];
    assert_eq!(times(&every, at("01-01 00:10"), 3), expected.map(at));
    (every.start, every.delay_ms, every.count) = (Some(at("01-01 01:00")), 0, Some(2));
    assert_eq!(
        times(&every, at("01-01 00:10"), 9),
        ["01-01 01:00", "01-01 01:07"].map(at)
    );
    assert_eq!(times(&every, at("01-01 01:10"), 1), [at("01-01 01:14")]);
}

#[test]
fn rules_of_other_schedulers_mean_what_they_mean_there() {
    for (copied, plain) in [
        ("\t0\t9  *  * mon-fri\r\n", "0 9 * * 1,2,3,4,5"),
        ("0 9 * * 7", "0 9 * * SUN"),
        ("0 9 * * 5-7", "0 9 * * 0,5,6"),
        ("0 9 * * SAT-SUN", "0 9 * * 0,6"),
        ("0 0 12 ? * WED", "0 12 * * 3"),
        ("0 0 12 * * ? *", "0 12 * * *"),
        ("0 0/15 * * * ?", "0,15,30,45 * * * *"),
        ("0 0 0 1/10 * ?", "0 0 1,11,21,31 * *"),
        ("0 15 10 ? * FRI#3", "15 10 * * 5#3"),
        ("0 15 10 ? * FRIL", "15 10 * * 5#L"),
        ("0 0 9 * * 1-5", "0 9 * * MON-FRI"),
        ("@Weekly", "0 0 * * 0"),
        ("TZ=asia/tokyo @daily", "0 15 * * *"),
        ("@EVERY 1h30m", "@every PT90M"),
    ] {
        let times = |rule| times(&schedule(rule), at("01-01 00:00"), 40);
        assert_eq!(times(copied), times(plain), "{copied}");
    }
}

#[test]
fn a_refusal_says_what_to_write() {
    for (rule, advice) in [
        ("", "has 0 fields"),
        ("0 9 * *", "has 4 fields"),
        ("0 0 9 * * 2-6 *", "write names"),
        ("\u{feff}0 9 * * *", "U+FEFF"),
        ("0 9 * * * # daily", "has a comment"),
        ("0 9 * * * /usr/bin/report", "without a command"),
        ("0 9 * * * root report", "without a command"),
        ("0 9 1 * MON", "MON#1"),
        ("0 9 */2 * MON", "MON#1"),
        ("0 0 9 ? * 6", "6 is Friday in Quartz"),
        ("0 0 9 ? * MON,6L", "6 is Friday in Quartz"),
        ("0 0 9 * * */2", "MON,WED,FRI"),
        ("0 10 * * ? *", "without a year"),
        ("0 0 9 * * ? 2030", "chronos-repeat-until"),
        ("0 0 31 2,4,6 *", "L is the last day"),
        ("0 0 30W 2 *", "L is the last day"),
        ("*/90 * * * *", "@every 90m"),
        ("0 22-2 * * *", "from low to high"),
        ("0 0 0 L-3 * ?", "not supported"),
        ("H 9 * * *", "chronos-repeat-jitter"),
        ("0 9 * * MON/2", "MON,WED,FRI"),
        ("60 9 * * *", "its minute is '60'; allowed values: 0 to 59"),
        (
            "0 9 * * MONDAY",
            "its weekday is 'MONDAY'; allowed values: 0 to 7, SUN to SAT",
        ),
        (
            "0 9 * * * Europe/Berlin",
            "has the zone Europe/Berlin as a field",
        ),
        ("UTC 0 9 * * MON", "has the zone UTC as a field"),
        ("* /5 * * * *", "the field '/5', which lacks a value"),
        ("0 9, 17 * * *", "the field '9,', which lacks a value"),
        ("@reboot", "allowed names"),
        ("@every", "allowed names"),
        ("@every 999ms", "1s or more"),
        ("@every -5s", "1s or more"),
        ("@every 1 month", "write a cron rule"),
        ("TZ=UTC @every 1h", "remove the zone"),
        ("CRON_TZ=Berlin 0 9 * * *", "unknown zone 'Berlin'"),
        ("CRON_TZ=Etc/Unknown 0 9 * * *", "unknown zone"),
        (&"1,".repeat(5_000), "10000 bytes"),
    ] {
        let why = parse(rule).unwrap_err();
        assert!(why.contains(advice), "{rule}: {why}");
    }
    let two = Zones::bundled().rule("TZ=UTC 0 9 * * *", Some("Asia/Tokyo"));
    assert!(two.unwrap_err().contains("another zone"));
    let padded = Zones::bundled().rule("@daily", Some(&format!("{:99}", "UTC")));
    assert!(padded.unwrap_err().contains("64 bytes"));
    let always_skipped = schedule("TZ=America/New_York * * 2 * 3 SUN#2");
    assert_eq!(always_skipped.first(at("01-01 00:00")), None);
}

#[test]
fn a_stray_space_beside_any_operator_is_refused() {
    let rule = "*/5 0,30 9-17/2 * JAN-JUN,DEC MON-FRI";
    let five_fields = rule.split_once(' ').unwrap().1;
    for rule in [rule, five_fields, "*/5 * * * *", "* * */2 * *"] {
        parse(rule).unwrap();
        for (at, _) in rule.match_indices(['/', ',', '-']) {
            for at in [at, at + 1] {
                let typed = format!("{} {}", &rule[..at], &rule[at..]);
                let why = parse(&typed).unwrap_err();
                assert!(why.contains("without spaces"), "{typed}: {why}");
            }
        }
    }
    Zones::bundled().stored_rule("* /5 * * * ?", None).unwrap();
    // Quartz reads these as `0/5`.
    parse("0 /5 * * * ?").unwrap();
    parse("/5 * * * *").unwrap();
}

/// Returns the deliveries of an hourly schedule after an outage from 09:30 to 13:20, and the due time that is held then.
fn after_outage(missed: Missed) -> (Vec<(i64, u64)>, i64) {
    let hourly = Schedule {
        missed,
        ..schedule("0 * * * *")
    };
    let (mut held, mut delivered) = (hourly.first(at("01-01 09:10")).unwrap(), Vec::new());
    while held.due <= at("01-01 13:20") {
        let step = hourly.on_due(held, at("01-01 13:20"));
        let hour = |one: Occurrence| ((one.planned - at("01-01 00:00")) / HOUR, one.missed);
        delivered.extend(step.delivered.map(hour));
        held = step.next.unwrap();
    }
    (delivered, held.due)
}

#[test]
fn missed_occurrences_follow_their_policy() {
    let next = at("01-01 14:00");
    assert_eq!(after_outage(Missed::Latest), (vec![(13, 3)], next));
    assert_eq!(
        after_outage(Missed::All),
        (vec![(10, 0), (11, 0), (12, 0), (13, 0)], next)
    );
    assert_eq!(after_outage(Missed::Skip), (vec![], next));
    let mut often = schedule("* * * * * MON");
    let held = often.first(at("01-01 00:00")).unwrap();
    let latest = |often: &Schedule| {
        often
            .on_due(held.clone(), at("12-31 00:00"))
            .delivered
            .unwrap()
    };
    assert_eq!(
        (latest(&often).planned, latest(&often).missed),
        (at("12-27 23:59:59"), 100)
    );
    often.until = Some(at("01-04 00:00:05"));
    assert_eq!(
        (Some(latest(&often).planned), latest(&often).missed),
        (often.until, 5)
    );
}

#[test]
fn an_upsert_takes_over_the_occurrence_the_count_and_the_pause() {
    let hourly = schedule("0 * * * *");
    let first = hourly.first(at("01-01 09:10")).unwrap();
    let held = hourly.on_due(first.clone(), first.due).next.unwrap();
    let upsert = |new: &Schedule, held: &Held, now: &str| {
        let first = new.first(at(now)).unwrap();
        new.upsert(first, Some((&hourly, held.clone())), (at(now), 0))
            .held
    };
    let same = schedule("0 0 * * * ?");
    for now in ["01-01 09:59:59", "01-01 10:59:59.900", "01-01 15:30"] {
        assert_eq!(upsert(&same, &held, now), held, "{now}");
    }
    let moved = Held {
        due: held.due + 5,
        ..held.clone()
    };
    assert_eq!(upsert(&same, &moved, "01-01 10:30"), moved);
    let paused = hourly.pause(held.clone(), at("01-01 10:30"));
    assert_eq!(upsert(&same, &paused, "01-01 10:30"), paused);
    let other = upsert(&schedule("30 * * * *"), &paused, "01-01 10:10").state;
    assert_eq!(
        (other.planned, other.delivered, other.is_paused),
        (at("01-01 10:30"), 1, true)
    );

    let later = Schedule {
        start: Some(at("02-01 00:00")),
        ..hourly.clone()
    };
    let postponed = upsert(&later, &held, "01-01 10:30");
    assert_eq!(
        (postponed.due, postponed.state.delivered),
        (at("02-01 00:00"), 1)
    );
    assert_eq!(upsert(&hourly, &postponed, "01-01 10:30"), held);
    let once = Schedule {
        count: Some(1),
        ..hourly.clone()
    };
    let ending = upsert(&once, &held, "01-01 10:30");
    let step = once.on_due(ending.clone(), ending.due);
    assert_eq!(
        (ending.due, step.delivered, step.next),
        (at("01-01 10:30"), None, None)
    );

    let again = hourly.first(ending.due).unwrap();
    assert_eq!(
        hourly.upsert(again, Some((&once, ending.clone())), (ending.due, 0)),
        held.clone().into()
    );
    let waiting = upsert(&schedule("0 8-17 * * *"), &held, "01-01 11:10");
    assert_eq!(waiting.due, at("01-01 11:00"));

    assert_eq!(
        hourly.resume(paused.clone(), at("01-01 10:59:59.999")),
        held.clone().into()
    );
    assert_eq!(
        hourly.resume(paused, at("01-01 13:20")).held.due,
        at("01-01 14:00")
    );
    let after_end = hourly.upsert(first.clone(), None, (at("01-01 09:59"), first.due));
    assert_eq!(after_end.held.due, at("01-01 11:00"));
}

#[test]
fn another_rule_neither_repeats_nor_invents_an_occurrence() {
    let hourly = schedule("0 * * * *");
    let held = hourly.first(at("01-01 09:10")).unwrap();
    let changed = |rule: &str, held: &Held, [now, after]: [&str; 2]| {
        let new = schedule(rule);
        let first = new.first(at(after)).unwrap();
        let changed = new.upsert(first, Some((&hourly, held.clone())), (at(now), 0));
        changed.held.due
    };
    assert_eq!(
        changed("1-59 * * * *", &held, ["01-01 09:55:30"; 2]),
        at("01-01 09:56")
    );
    let delayed = ["01-01 09:30", "01-01 10:30"];
    assert_eq!(changed("0 8-17 * * *", &held, delayed), at("01-01 11:00"));
    let moved = Held {
        due: at("01-01 10:30"),
        ..held.clone()
    };
    assert_eq!(
        changed("0 8-17 * * *", &moved, ["01-01 10:05"; 2]),
        moved.due
    );
    let next = hourly.on_due(held.clone(), held.due).next.unwrap();
    assert_eq!(
        changed("0 */2 * * *", &next, ["01-01 09:30"; 2]),
        at("01-01 12:00")
    );
    assert_eq!(
        changed("* * * * * *", &next, ["01-01 09:59:59"; 2]),
        at("01-01 10:00:01")
    );
}

#[test]
fn an_occurrence_keeps_its_local_time_when_zone_data_changes() {
    let stored = |planned: &str, hours: i32| Held {
        state: State {
            planned: at(planned),
            utc_offset: hours * 3_600,
            last: at(planned) - 24 * HOUR,
            delivered: 1,
            ..State::default()
        },
        due: at(planned),
    };
    let daily = schedule("TZ=America/Vancouver 0 9 * * *");
    // Release 2025b has an offset of -8 hours in this winter.
    assert_eq!(
        daily.replan(stored("01-10 17:00", -8), 0).due,
        at("01-10 16:00")
    );
    let early = daily.on_due(stored("01-10 15:00", -6), at("01-10 15:00"));
    assert_eq!(
        (early.delivered, early.next.unwrap().due),
        (None, at("01-10 16:00"))
    );
    let hourly = schedule("TZ=America/Vancouver 0 * * * *");
    assert_eq!(
        hourly.replan(stored("01-10 15:00", -6), 0).due,
        at("01-10 15:00")
    );
    let state = stored("01-10 17:00", -8).state;
    assert_eq!(state.to_string(), "1799600400000,-28800,1799514000000,1,0");
    assert_eq!(
        State::parse(b"1799600400000,-28800,1799514000000,1,0,later"),
        Some(state)
    );
}

fn field(low: u32, high: u32) -> impl Strategy<Value = String> {
    let value = move || low..=high;
    prop_oneof![
        Just("*".to_owned()),
        value().prop_map(|value| value.to_string()),
        (value(), value()).prop_map(|(a, b)| format!("{a},{b}")),
        (value(), value()).prop_map(|(a, b)| format!("{}-{}", a.min(b), a.max(b))),
        (1..=high).prop_map(|step| format!("*/{step}")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(52), ..ProptestConfig::default() })]

    /// Upserts and the search for the latest occurrence depend on this.
    #[test]
    fn a_search_finds_the_same_time_wherever_it_begins(
        (minute, hour) in (field(0, 59), field(0, 4)),
        (zone, change) in prop::sample::select(vec![
            ("Europe/Berlin", "03-28 01:00"), ("Europe/Berlin", "10-31 01:00"), ("America/Santiago", "09-05 04:00"),
            ("America/Havana", "11-07 05:00"), ("Australia/Lord_Howe", "04-03 15:00"), ("Australia/Lord_Howe", "10-02 15:30"),
        ]),
        around in prop::collection::vec(-2 * HOUR..2 * HOUR, 20),
    ) {
        let schedule = schedule(&format!("TZ={zone} {minute} {hour} * * *"));
        let chain = times(&schedule, at(change) - 3 * HOUR, 400);
        prop_assert!(chain.is_sorted_by(|a, b| a < b));
        for after in around.into_iter().chain([-1, 0]).map(|ms| at(change) + ms) {
            let expected = chain.iter().copied().find(|time| *time > after);
            prop_assert_eq!(schedule.first(after).map(|held| held.due), expected);
        }
    }

    #[test]
    fn any_text_is_refused_or_has_later_times(
        fields in prop::collection::vec("[*?]|[*?0-9LW#/,-]{1,4}|[0-9]|mon|FEB|@every|é", 1..8),
        after in 0..200_000_000_000_000_i64,
    ) {
        if let Ok(schedule) = parse(&fields.join(" ")) {
            prop_assert!(schedule.first(after).is_none_or(|held| held.due > after));
        }
    }
}

#[test]
fn an_upsert_keeps_an_occurrence_that_waits_in_a_burst_or_for_its_jitter() {
    let (hourly, ten) = (schedule("0 * * * *"), at("01-01 10:00"));
    let held = hourly.first(ten - 1).unwrap();
    // The upsert has arrived before the burst, and gets the lock during it.
    let other = schedule("@every 1h");
    let arrived = ten - 1;
    let first = other.first(arrived).unwrap();
    assert_eq!(
        other
            .upsert(first, Some((&hourly, held)), (arrived, ten))
            .held
            .due,
        ten
    );

    let skips = Schedule {
        missed: Missed::Skip,
        ..hourly
    };
    let jittered = Schedule {
        delay_ms: 30 * MINUTE,
        ..skips.clone()
    };
    let (held, now) = (jittered.first(ten - 1).unwrap(), ten + 10 * MINUTE);
    let kept = skips.upsert(skips.first(now).unwrap(), Some((&jittered, held)), (now, 0));
    let step = skips.on_due(kept.held, now);
    assert_eq!(step.delivered.map(|delivered| delivered.planned), Some(ten));
    assert_eq!(step.next.unwrap().due, ten + HOUR);
}

#[test]
fn next_times_leave_out_the_occurrences_that_a_move_lets_be_missed() {
    let ten = at("01-01 10:00");
    let minutes = |missed| {
        let hourly = Schedule {
            missed,
            ..schedule("@hourly")
        };
        let moved = Held {
            due: ten + 7 * HOUR / 2,
            ..hourly.first(ten - 1).unwrap()
        };
        let times = hourly.due_times(moved, ten - 1).take(4);
        times.map(|time| (time - ten) / MINUTE).collect::<Vec<_>>()
    };
    assert_eq!(minutes(Missed::All), [210; 4]);
    assert_eq!(minutes(Missed::Latest), [210, 240, 300, 360]);
    assert_eq!(minutes(Missed::Skip), [210, 240, 300, 360]);
}
