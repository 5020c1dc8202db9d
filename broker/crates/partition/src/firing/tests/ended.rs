//! Tests of schedules that are sent again after their end.

use common::units::DueTime;
use scheduler::TimerKey;

use super::{
    copied_forward::{retain, world},
    recurring::{Headers, KEY, cancel_by_key, change, delivered, every_second, send, with},
    *,
};
use crate::KeyChange;

fn twice() -> Headers {
    with(every_second(), "chronos-repeat-count", &2)
}

/// Sends the schedule at `now`. Returns how many records it delivers.
fn deliveries_of_upsert(world: &mut World, now: i64) -> usize {
    world.tick(now);
    let value = now.to_string();
    send(world, twice(), &value);
    world.tick(now + 5_000);
    let delivered = delivered(world);
    delivered.iter().filter(|one| one.ends_with(&value)).count()
}

/// Opens the partition from its log alone, without timer files and schedule keys.
pub(super) fn new_replica(world: World, now: i64) -> World {
    let disk = world.disk.kill();
    drop(world);
    let files = disk.files().into_keys();
    for file in files.filter(|file| file.starts_with("/data/t-0/timers")) {
        disk.remove_file(&file).unwrap();
    }
    World::open(disk, now, &[]).unwrap()
}

pub(super) fn remembered(world: &World) -> u64 {
    world.partition.held().stored_size().records - world.partition.held().size().records
}

#[tokio::test]
async fn an_ended_schedule_is_remembered_until_a_cancel() {
    let mut world = World::new();
    assert_eq!(deliveries_of_upsert(&mut world, T0), 2);
    let mut world = world.restarted(T0 + HOUR);
    assert_eq!(deliveries_of_upsert(&mut world, T0 + HOUR), 0);
    assert_eq!(world.partition.held().sweep_keys().unwrap(), 0);
    let mut world = new_replica(world, T0 + DAY);
    assert_eq!(deliveries_of_upsert(&mut world, T0 + DAY), 0);
    assert_eq!(remembered(&world), 1);
    send(&world, cancel_by_key(), "");
    assert_eq!(deliveries_of_upsert(&mut world, T0 + 2 * DAY), 2);
    assert!(change(
        &world,
        KeyChange::Cancel(crate::held::change_request::Canceller::Program)
    ));
    assert_eq!(deliveries_of_upsert(&mut world, T0 + 3 * DAY), 2);
}

#[tokio::test]
async fn a_topic_that_forgets_starts_an_ended_schedule_again() {
    let mut world = World::new();
    assert_eq!(deliveries_of_upsert(&mut world, T0), 2);
    let forgets = [("chronos.schedule.ended", "forget")];
    let (disk, keys) = (world.disk.kill(), Arc::clone(&world.keys));
    drop(world);
    let mut world = World::open_with(disk, T0 + HOUR, &forgets, keys).unwrap();
    assert_eq!(remembered(&world), 1);
    for hours in 1..3 {
        assert_eq!(deliveries_of_upsert(&mut world, T0 + hours * HOUR), 2);
        assert_eq!(remembered(&world), 0);
    }
}

#[tokio::test]
async fn an_ended_schedule_is_no_pending_work() {
    let mut world = World::new();
    send(&world, with(twice(), "secret", &"header"), "value");
    world.tick(T0 + 5_000);
    let held = world.partition.held();
    assert_eq!((world.pending(), remembered(&world)), (0, 1));
    assert!(
        held.list(TimerKey::FIRST, DueTime(i64::MAX), 9)
            .unwrap()
            .is_empty()
    );
    assert_eq!(held.histogram(&[DueTime(T0)]).unwrap(), [0, 0]);
    assert!(!held.has_schedules().unwrap());
    assert_eq!(held.promote_committed(world.now()).unwrap(), None);
    assert!(Loader::new(held).load_by_key(&KEY).unwrap().is_none());
    for refused in [KeyChange::Pause, KeyChange::Resume, KeyChange::Trigger] {
        assert!(!change(&world, refused));
    }
    let ended = Loader::new(held).load_keyed(&KEY, true).unwrap().unwrap();
    assert!(ended.record.value.is_none() && ended.record.last_header("secret").is_none());
    assert!(matches!(held.get(ended.id), Ok(Held::NotFound)));
}

#[tokio::test]
async fn an_ended_schedule_is_copied_forward() {
    let mut world = world();
    assert_eq!(deliveries_of_upsert(&mut world, T0), 2);
    for _ in 0..4 {
        world.produce(&[(Vec::new(), &"x".repeat(15_000))]).unwrap();
    }
    world.tick(T0 + HOUR);
    retain(&world, T0 + HOUR);
    assert!(world.partition.log().first_kept() > Offset(5));
    let mut world = new_replica(world, T0 + HOUR);
    assert_eq!(deliveries_of_upsert(&mut world, T0 + HOUR), 0);
}

#[tokio::test]
async fn ended_schedules_are_forgotten_by_their_age_and_number() {
    let mut world = World::new();
    for (day, key) in (0..).zip(["a", "b", "c"]) {
        send(&world, with(twice(), "chronos-schedule-key", &key), key);
        world.tick(T0 + day * DAY + 2_000);
        world.tick(T0 + (day + 1) * DAY);
    }
    let left = |max: u64, day: i64| {
        let now = TimestampMs(T0 + day * DAY);
        world.partition.forget_ended_beyond(max, now).unwrap();
        let mut loader = Loader::new(world.partition.held());
        let mut has = |key: &str| loader.load_keyed(key.as_bytes(), true).unwrap().is_some();
        ["a", "b", "c"]
            .into_iter()
            .filter(|key| has(key))
            .collect::<String>()
    };
    assert_eq!(left(0, 30), "abc");
    assert_eq!(left(2, 399), "bc");
    assert_eq!(left(2, 402), "c");
    assert_eq!(remembered(&new_replica(world, T0 + 402 * DAY)), 1);
}

#[tokio::test]
async fn a_schedule_that_is_over_fails_no_batch_and_keeps_its_last_occurrence() {
    let mut world = World::new();
    let until = with(every_second(), "chronos-repeat-until", &(T0 + 1_000));
    let until = with(until, "chronos-repeat-jitter", &"300d");
    send(&world, until.clone(), "first");
    for now in [T0 + 2_000, T0 + 300 * DAY] {
        world.tick(now);
        let batch = [(until.clone(), "again"), (Vec::new(), "neighbor")];
        world.produce(&batch).unwrap();
    }
    world.tick(T0 + 600 * DAY);
    let values: Vec<_> = world.consume().into_iter().map(|one| one.value).collect();
    assert_eq!(values, ["neighbor", "again", "neighbor"]);
    assert_eq!((world.pending(), remembered(&world)), (0, 0));
}
