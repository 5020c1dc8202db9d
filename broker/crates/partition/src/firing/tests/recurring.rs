//! Tests of recurring schedules, spreads, deadlines and limits. Each occurrence is delivered once, and a key never has two held records.

use proptest::prelude::*;

use super::{
    copied_forward::{retain, world},
    *,
};
use crate::{KeyChange, held::frames::fired_records};

pub(super) type Headers = Vec<(&'static str, String)>;

pub(super) const KEY: Bytes = Bytes::from_static(b"k");

pub(super) fn every_second() -> Headers {
    vec![
        ("chronos-repeat", "@every 1s".into()),
        ("chronos-schedule-key", "k".into()),
    ]
}

pub(super) fn with(mut headers: Headers, name: &'static str, value: &dyn ToString) -> Headers {
    headers.push((name, value.to_string()));
    headers
}

pub(super) fn cancel_by_key() -> Headers {
    vec![
        ("chronos-cancel", "key".into()),
        ("chronos-schedule-key", "k".into()),
    ]
}

pub(super) fn send(world: &World, headers: Headers, value: &str) -> i64 {
    world.produce(&[(headers, value)]).unwrap().base_offset.0
}

/// Returns the due time, from `T0` on, and the value of each delivered record.
pub(super) fn delivered(world: &World) -> Vec<String> {
    let fired = world.consume().into_iter().filter(|fired| fired.id >= 0);
    let shown = |fired: Fired| {
        format!(
            "{} {}",
            fired.due - T0,
            String::from_utf8_lossy(&fired.value)
        )
    };
    fired.map(shown).collect()
}

/// Returns the headers of the first delivered record.
fn first_headers(world: &World) -> Vec<String> {
    let mut headers = Vec::new();
    let scanned = world.partition.log().scan_special_where(
        Offset(0),
        &|header| header.is_fire(),
        &mut |frame| {
            headers = fired_records(&frame)
                .unwrap()
                .next()
                .unwrap()
                .unwrap()
                .headers;
            std::ops::ControlFlow::Break(())
        },
    );
    scanned.unwrap();
    let shown = |(name, value): (Bytes, Option<Bytes>)| {
        String::from_utf8([&name, &b"="[..], &value.unwrap()].concat()).unwrap()
    };
    headers.into_iter().map(shown).collect()
}

pub(super) fn change(world: &World, change: KeyChange) -> bool {
    let found = world.partition.change_by_key(&KEY, change, world.now());
    found.unwrap().is_some()
}

#[tokio::test]
async fn an_occurrence_has_its_own_headers_and_none_that_would_repeat_it() {
    let mut world = World::new();
    let headers = with(
        with(every_second(), "chronos-message-id", &"m"),
        "colour",
        &"red",
    );
    let headers = with(
        with(headers, "chronos-repeat-count", &2),
        "chronos-missed",
        &9,
    );
    send(
        &world,
        with(headers, "chronos-repeat-state", &"0,0,0,7,1"),
        "a",
    );
    world.tick(T0 + 999);
    assert!(world.consume().is_empty());
    world.tick(T0 + 9_000);
    assert_eq!(
        (delivered(&world), world.pending()),
        (vec!["1000 a".into(), "2000 a".into()], 0)
    );
    let expected = "colour=red chronos-occurrence-of=k chronos-occurrence-at=1800000001000 \
        chronos-due-at=1800000001000 chronos-schedule-id=0 chronos-created-at=1800000000000";
    assert_eq!(first_headers(&world).join(" "), expected);
}

#[tokio::test]
async fn a_schedule_is_paused_triggered_resumed_and_cancelled() {
    let mut world = World::new();
    send(&world, every_second(), "a");
    world.tick(T0 + 1_100);
    assert!(change(&world, KeyChange::Pause));
    send(&world, every_second(), "b");
    let mut world = world.restarted(T0 + 5_500);
    assert!(change(&world, KeyChange::Trigger));
    world.tick(T0 + 5_600);
    assert!(change(&world, KeyChange::Resume));
    world.tick(T0 + 6_000);
    assert!(
        change(
            &world,
            KeyChange::Cancel(crate::held::change_request::Canceller::Program)
        ) && !change(
            &world,
            KeyChange::Cancel(crate::held::change_request::Canceller::Program)
        )
    );
    world.tick(T0 + HOUR);
    assert_eq!(delivered(&world), ["1000 a", "5500 b", "6000 b"]);
    send(
        &world,
        with(every_second().split_off(1), "chronos-deliver-after", &5),
        "once",
    );
    let refused = world
        .partition
        .change_by_key(&KEY, KeyChange::Pause, world.now());
    assert!(matches!(refused, Err(HeldError::NotRecurring)));
    send(&world, cancel_by_key(), "");
    assert_eq!(world.pending(), 0);
}

#[tokio::test]
async fn a_cancel_in_the_same_batch_ends_the_pause_of_the_old_schedule() {
    let mut world = World::new();
    send(&world, every_second(), "a");
    change(&world, KeyChange::Pause);
    let batch = [
        (cancel_by_key(), ""),
        (every_second(), "b"),
        (every_second(), "c"),
    ];
    world.produce(&batch).unwrap();
    world.tick(T0 + 1_000);
    assert_eq!(
        (delivered(&world), world.pending()),
        (vec!["1000 c".into()], 1)
    );
    change(&world, KeyChange::Pause);
    let paused = Loader::new(world.partition.held())
        .load_by_key(&KEY)
        .unwrap()
        .unwrap();
    let by_id = with(Vec::new(), "chronos-cancel", &paused.id.0);
    world
        .produce(&[(by_id, ""), (every_second(), "d")])
        .unwrap();
    world.tick(T0 + 2_000);
    assert_eq!(delivered(&world), ["1000 c", "2000 d"]);
}

#[tokio::test]
async fn skipped_occurrences_are_not_delivered_after_a_restart() {
    let mut world = World::new();
    send(
        &world,
        with(every_second(), "chronos-repeat-missed", &"skip"),
        "a",
    );
    world.tick(T0 + HOUR);
    let mut world = world.restarted(T0 + HOUR);
    world.tick(T0 + HOUR);
    let expected: Vec<_> = (3_540..=3_600)
        .map(|second| format!("{second}000 a"))
        .collect();
    assert_eq!((delivered(&world), world.pending()), (expected, 1));
}

/// The upsert must find the record that the fire loop has in hand, whether it is fired or not.
#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the test passes with any pause, and a fault needs one to show"
)]
fn an_upsert_waits_for_the_record_that_is_being_fired() {
    let world = World::new();
    send(&world, every_second(), "a");
    let (partition, due) = (Arc::clone(&world.partition), TimestampMs(T0 + 1_000));
    partition.held().promote_committed(due).unwrap();
    assert_eq!(partition.held().pop_due(due, 1).unwrap().len(), 1);
    let fire_loop = std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        partition.held().empty_hand(&[]);
    });
    send(&world, every_second(), "b");
    fire_loop.join().unwrap();
    assert_eq!(world.pending(), 1);
}

#[tokio::test]
async fn an_upsert_that_was_checked_before_the_last_occurrence_does_not_repeat_it() {
    let mut world = World::new();
    let until = with(every_second(), "chronos-repeat-until", &(T0 + 1_000));
    send(&world, until.clone(), "a");
    world.tick(T0 + 1_000);
    world.clock.set(TimestampMs(T0 + 700));
    send(&world, until, "b");
    world.tick(T0 + 5_000);
    assert_eq!(
        (delivered(&world), world.pending()),
        (vec!["1000 a".into()], 0)
    );
}

#[tokio::test]
async fn bad_headers_are_refused_and_nothing_is_stored() {
    let world = World::new();
    let at = |ms: i64| vec![("chronos-deliver-at", (T0 + ms).to_string())];
    for (headers, why) in [
        (
            with(every_second(), "chronos-timezone", &"UTC"),
            "chronos-repeat-zone",
        ),
        (
            with(every_second(), "chronos-repeat", &"* /5 * * * *"),
            "without spaces",
        ),
        (every_second()[..1].to_vec(), "needs chronos-schedule-key"),
        (
            with(at(5), "chronos-repeat-zone", &"UTC"),
            "chronos-repeat is missing",
        ),
        (
            with(every_second(), "chronos-repeat-tz", &"UTC"),
            "chronos-repeat-zone",
        ),
        (
            with(every_second(), "chronos-repeat", &"0 9 1 * MON"),
            "MON#1",
        ),
        (
            with(every_second(), "chronos-repeat-count", &0),
            "from 1 on",
        ),
        (
            with(every_second(), "chronos-repeat-missed", &"some"),
            "latest, all, skip",
        ),
        (
            with(every_second(), "chronos-repeat-jitter", &"400d"),
            "366 days",
        ),
        (
            with(every_second(), "chronos-deliver-spread", &"1m"),
            "chronos-repeat-jitter",
        ),
        (
            with(every_second(), "chronos-cancel", &"key"),
            "exclude each other",
        ),
        (cancel_by_key()[..1].to_vec(), "needs chronos-schedule-key"),
        (with(at(5), "chronos-deliver-by", &(T0 + 4)), "1 ms before"),
        (
            with(at(5), "chronos-deliver-by", &"1h"),
            "neither epoch milliseconds",
        ),
        (
            with(at(5), "chronos-deliver-spread", &"9999d"),
            "schedule.max.delay.ms",
        ),
        (
            with(
                with(at(5), "chronos-deliver-spread", &10),
                "chronos-deliver-by",
                &(T0 + 9),
            ),
            "6 ms before",
        ),
    ] {
        let refused = world.produce(&[(headers, "v")]).unwrap_err();
        assert!(refused.contains(why), "{why}: {refused}");
    }
    assert_eq!(world.partition.offsets().log_end, Offset(0));
}

#[tokio::test]
async fn a_spread_fills_its_span() {
    let mut world = World::new();
    let headers = with(
        vec![("chronos-deliver-after", "1s".into())],
        "chronos-deliver-spread",
        &"10s",
    );
    world.produce(&vec![(headers, "v"); 2_000]).unwrap();
    world.tick(T0 + 11_000);
    let mut per_second = [0; 11];
    for fired in world.consume() {
        per_second[usize::try_from((fired.due - T0) / 1_000).unwrap()] += 1;
    }
    let is_even = per_second[1..]
        .iter()
        .all(|count| (150..250).contains(count));
    assert!(per_second[0] == 0 && is_even, "{per_second:?}");
}

#[tokio::test]
async fn a_record_is_dropped_after_its_deadline() {
    let mut world = World::new();
    let by = |due: i64, by: i64| {
        with(
            vec![("chronos-deliver-at", (T0 + due).to_string())],
            "chronos-deliver-by",
            &(T0 + by),
        )
    };
    let ids = [
        send(&world, by(-9, -1), "arrives late"),
        send(&world, by(10, 499), "late"),
        send(&world, by(0, -2).split_off(1), "has no delay"),
    ];
    send(&world, by(10, 500), "in time");
    send(&world, by(250, 250), "on time");
    world.tick(T0 + 500);
    let mut world = world.restarted(T0 + 10);
    world.tick(T0 + 10);
    assert_eq!(
        (delivered(&world), world.pending()),
        (vec!["10 in time".into(), "250 on time".into()], 0)
    );
    for id in ids {
        assert!(matches!(
            world.partition.held().get(ScheduleId(id)),
            Ok(Held::Expired)
        ));
    }
}

#[tokio::test]
async fn a_limit_delivers_in_order_and_waiting_records_can_be_cancelled() {
    let open = |disk, rate| {
        World::open(
            disk,
            T0,
            &[("chronos.schedule.max.deliveries.per.second", rate)],
        )
        .unwrap()
    };
    let mut paused = open(new_disk(), "0");
    paused.hold_many(&(1..=300).rev().map(|ms| T0 + ms).collect::<Vec<_>>());
    paused.tick(T0 + HOUR);
    assert!(paused.consume().is_empty());
    let outcomes = paused
        .partition
        .cancel(&[ScheduleId(299)], b"", paused.now())
        .await;
    assert_eq!(outcomes.unwrap(), [Outcome::Done]);
    let mut world = open(paused.disk.kill(), "100");
    for ms in (0..=2_000).step_by(5) {
        world.tick(T0 + HOUR + ms);
        // Without this, tokio stops reporting commits to a task that never waits.
        tokio::task::yield_now().await;
    }
    assert_eq!(world.fired_ids(), (99..299).rev().collect::<Vec<_>>());
}

#[tokio::test]
async fn expired_records_do_not_delay_others_under_a_limit() {
    let limit = [("chronos.schedule.max.deliveries.per.second", "1")];
    let mut world = World::open(new_disk(), T0, &limit).unwrap();
    let expiring = with(
        vec![("chronos-deliver-after", "1".into())],
        "chronos-deliver-by",
        &(T0 + 5),
    );
    world.produce(&vec![(expiring, "v"); 3_000]).unwrap();
    let first = world.hold_many(&[T0 + 2; 2]);
    world.tick(T0 + 300);
    world.tick(T0 + 1_300);
    assert_eq!((world.fired_ids(), world.pending()), (vec![first], 1));
}

#[derive(Clone, Debug)]
enum Step {
    Upsert(usize),
    Tick(i64),
    Fill,
    Retain,
    Checkpoint,
    Kill,
    LoseTimers,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0..20_usize).prop_map(Step::Upsert),
        6 => prop::sample::select(vec![1, 300, 1_000, 4_000, 70_000]).prop_map(Step::Tick),
        1 => Just(Step::Fill),
        2 => Just(Step::Retain),
        2 => Just(Step::Checkpoint),
        2 => Just(Step::Kill),
        1 => Just(Step::LoseTimers),
    ]
}

/// Upserts the first `count` of 20 schedules, whose intervals are 2 to 40 s. The value of each is its interval.
fn upsert(world: &World, count: usize) {
    let values: Vec<_> = (1..=count)
        .map(|number| (number * 2_000).to_string())
        .collect();
    let batch = values.iter().map(|ms| {
        let headers = with(Vec::new(), "chronos-repeat", &format!("@every {ms}ms"));
        let headers = with(
            with(headers, "chronos-schedule-key", ms),
            "chronos-deliver-at",
            &T0,
        );
        (with(headers, "chronos-repeat-missed", &"all"), ms.as_str())
    });
    world.produce(&batch.collect::<Vec<_>>()).unwrap();
}

fn check(steps: Vec<Step>) {
    let (mut world, mut now, mut seen) = (world(), T0, BTreeMap::new());
    upsert(&world, 20);
    for step in steps.into_iter().chain([Step::Tick(1)]) {
        match step {
            Step::Upsert(count) => upsert(&world, count + 1),
            Step::Tick(ms) => {
                now += ms;
                world.tick(now);
                seen.extend(
                    world
                        .consume()
                        .into_iter()
                        .filter(|f| f.id >= 0)
                        .map(|f| (f.offset, f)),
                );
            }
            Step::Fill => drop(world.produce(&[(Vec::new(), &"x".repeat(15_000))])),
            Step::Retain => drop(retain(&world, now)),
            Step::Checkpoint => drop(world.partition.held().checkpoint_timers(1, world.now())),
            Step::Kill | Step::LoseTimers => {
                let (disk, keys) = (world.disk.kill(), Arc::clone(&world.keys));
                drop(world);
                if matches!(step, Step::LoseTimers) {
                    let files = disk.files().into_keys();
                    for file in files.filter(|file| file.starts_with("/data/t-0/timers")) {
                        disk.remove_file(&file).unwrap();
                    }
                }
                world = World::open_with(disk, now, &SMALL_SEGMENTS, keys).unwrap();
            }
        }
        assert_eq!(world.pending(), 20);
    }
    for interval in (1..=20).map(|number| number * 2_000) {
        let own = seen
            .values()
            .filter(|fired| fired.value == interval.to_string());
        let expected: Vec<_> = (0..=(now - T0) / interval)
            .map(|n| T0 + n * interval)
            .collect();
        assert_eq!(own.map(|fired| fired.due).collect::<Vec<_>>(), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn each_occurrence_is_delivered_once_through_upserts_retention_and_kills(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _inside = runtime.enter();
        check(steps);
    }
}

#[tokio::test]
async fn a_start_that_has_passed_counts_once_for_a_new_key() {
    let mut world = World::new();
    let started = || with(every_second(), "chronos-deliver-at", &(T0 - 10));
    // The delivery of another record must not make the start count as delivered.
    world.hold(T0 + 1);
    world.tick(T0 + 1);
    for headers in [started(), started(), cancel_by_key(), started()] {
        send(&world, headers, "v");
        world.tick(T0 + 1);
    }
    world.tick(T0 + 990);
    assert_eq!(delivered(&world), ["1 v", "-10 v", "990 v"]);
}

#[tokio::test]
async fn an_end_before_the_first_occurrence_ends_the_schedule() {
    let mut world = World::new();
    let started = with(every_second(), "chronos-deliver-at", &(T0 + 5_000));
    send(&world, started.clone(), "v");
    send(
        &world,
        with(started, "chronos-repeat-until", &(T0 + 4_000)),
        "v",
    );
    world.tick(T0 + 9_000);
    assert_eq!((delivered(&world).len(), world.pending()), (0, 0));
}
