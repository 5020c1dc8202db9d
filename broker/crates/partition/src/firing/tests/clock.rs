//! Tests of clocks that are set, of late turns, and of the bursts that these cause.

use scheduler::{Clock, ManualClock};

use super::{
    super::{
        fire::FIRE_BYTES_MAX,
        fire_loop::{BYTES_PER_TURN, FireHandle},
    },
    *,
};
use crate::testing::*;

/// Berlin's clocks of 2027 are put forward on 28 March and back on 31 October, at 01:00 UTC.
const SPRING: i64 = 1_806_195_600_000;
const AUTUMN: i64 = 1_824_944_400_000;

/// Holds a record for each of these times, beginning with the last one. Returns due times and ids in firing order.
fn hold_around_both_changes(world: &World) -> Vec<(i64, i64)> {
    let moments = [
        ("2027-03-28T01:59:59.999+01:00", SPRING - 1),
        ("2027-03-28T03:00:00+02:00", SPRING),
        ("2027-03-28T03:30:00+02:00", SPRING + HOUR / 2),
        ("2027-03-28T04:00:00+02:00", SPRING + HOUR),
        ("2027-10-31T02:00:00+02:00", AUTUMN - HOUR),
        ("2027-10-31T02:59:59.999+02:00", AUTUMN - 1),
        ("2027-10-31T02:00:00+01:00", AUTUMN),
        // New York changes a week later.
        ("2027-10-30T21:30:00-04:00", AUTUMN + HOUR / 2),
        ("2027-10-31T03:00:00+01:00", AUTUMN + HOUR),
    ];
    let mut held = Vec::new();
    for (text, due) in moments.into_iter().rev() {
        let at = vec![("chronos-deliver-at", text.to_owned())];
        held.push((due, world.produce(&[(at, "v")]).unwrap().base_offset.0));
    }
    held.sort_unstable();
    held
}

fn fired(world: &World) -> Vec<(i64, i64)> {
    let fired = world.consume();
    fired.iter().map(|f| (f.due, f.id)).collect()
}

/// Around each change, the clock is set forward and back by an hour. A record fires once, when the clock first shows its due time.
#[test]
fn records_fire_once_if_the_clock_is_set_by_an_hour() {
    let mut world = World::new();
    let held = hold_around_both_changes(&world);
    let mut latest = T0;
    for change in [SPRING, AUTUMN] {
        for now in [
            change - HOUR - 1,
            change - 2 * HOUR,
            change - 1,
            change,
            change - HOUR,
            change + HOUR / 2,
            change - HOUR / 2,
            change + HOUR,
            change,
        ] {
            world.tick(now);
            latest = latest.max(now);
            let due = held.iter().copied().take_while(|(due, _)| *due <= latest);
            assert_eq!(fired(&world), due.collect::<Vec<_>>(), "{now}");
        }
    }
    assert_eq!(world.pending(), 0);
}

#[test]
fn records_fire_in_order_after_a_clock_step_of_months() {
    let mut world = World::new();
    let held = hold_around_both_changes(&world);
    world.tick(SPRING - 2);
    assert!(world.consume().is_empty());
    world.tick(AUTUMN + DAY);
    assert_eq!(fired(&world), held);
    world.tick(SPRING);
    world.tick(AUTUMN + 2 * DAY);
    assert_eq!(fired(&world), held);
}

/// Schedulers that count the ticks of a timer wheel drift in this case. The fire loop reads the clock in every turn, so its lateness does
/// not add up.
#[test]
fn the_lateness_of_turns_does_not_add_up() {
    let mut world = World::new();
    let dues: Vec<i64> = (1..=2_000).map(|i| T0 + i * 10).collect();
    world.hold_many(&dues);
    let mut now = T0;
    for turn in 1..=500 {
        // Each turn is a millisecond late. Of every fifty turns, some are left out.
        now += if turn % 50 == 0 { 500 } else { 11 };
        world.tick(now);
        let waiting = dues.iter().filter(|due| **due > now).count();
        assert_eq!(world.pending(), waiting, "turn {turn}");
    }
    world.tick(T0 + 20_000);
    assert_eq!(world.fired_ids(), (0..2_000).collect::<Vec<_>>());
}

/// Other schedulers lost or repeated records in this case, since they added due records to a queue while it was read. Here, a turn takes
/// more records than fit a frame and puts the rest back, and more records are held and become due before the burst is through.
#[test]
fn records_that_become_due_during_a_burst_fire_once() {
    let mut world = World::new();
    let value = "x".repeat(1_000);
    let hold = |world: &World, due: i64, count: i64| {
        let at = || vec![("chronos-deliver-at", due.to_string())];
        let records: Vec<_> = (0..count).map(|_| (at(), value.as_str())).collect();
        let first = world.produce(&records).unwrap().base_offset.0;
        first..first + count
    };
    let mut held = Vec::new();
    for _ in 0..6 {
        held.extend(hold(&world, T0 + 1, 600));
    }
    for now in (T0 + 1..).take(30) {
        world.clock.set(TimestampMs(now));
        held.extend(hold(&world, now + 1, 20));
        world.fire_loop.turn();
    }
    world.tick(T0 + 31);
    assert_eq!(world.fired_ids(), held);
    assert_eq!(world.pending(), 0);
}

/// More records are due than one turn appends, so that other tasks of the runtime run in between.
#[test]
fn a_clock_step_of_ten_days_is_fired_in_several_turns() {
    let worlds: Vec<World> = (1..=5).map(World::of_topic).collect();
    let value = "x".repeat(1_000);
    let dues: Vec<i64> = (0..1_200)
        .map(|i| T0 + 1 + (i * 7_919_000) % (9 * DAY))
        .collect();
    for world in &worlds {
        for some in dues.chunks(600) {
            let at = |due: &i64| vec![("chronos-deliver-at", due.to_string())];
            let records: Vec<_> = some.iter().map(|due| (at(due), value.as_str())).collect();
            world.produce(&records).unwrap();
        }
    }
    let clock: Arc<dyn Clock> = Arc::new(ManualClock::at(TimestampMs(T0 + 10 * DAY)));
    let fire = FireHandle::new(1);
    let mut fire_loop = fire.loops(&clock).remove(0);
    for world in &worlds {
        fire.watch(&world.partition);
    }
    let appended = || -> u64 {
        let logs = worlds
            .iter()
            .map(|world| world.partition.log().size_bytes());
        logs.sum()
    };
    let mut turns = Vec::new();
    while worlds.iter().any(|world| world.pending() > 0) {
        let before = appended();
        fire_loop.turn();
        turns.push(appended() - before);
        assert!(turns.len() < 100, "{turns:?}");
    }
    // The last frame of a turn may exceed the limit, and so may the last record of a frame.
    let most = (BYTES_PER_TURN + FIRE_BYTES_MAX + 2 * value.len()) as u64;
    assert!(turns.iter().all(|bytes| *bytes <= most), "{turns:?}");
    let mut expected: Vec<(i64, i64)> = dues.iter().copied().zip(0..).collect();
    expected.sort_unstable();
    for world in &worlds {
        assert_eq!(fired(world), expected);
    }
}
