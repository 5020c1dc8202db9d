//! Tests of records that were copied forward. Each fires once, whatever happens to its first HOLD frame, to the copy, and in between.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    path::PathBuf,
};

use proptest::prelude::*;
use storage::disk::{Disk, DiskSpace};

use super::{
    model::{Step, check},
    *,
};
use crate::testing::*;

pub(super) fn world() -> World {
    World::open(new_disk(), T0, &SMALL_SEGMENTS).unwrap()
}

/// Holds some records for years, among many ordinary ones, in several segments. Returns the ids of the held records.
fn few_among_many(world: &World) -> Vec<i64> {
    let mut ids = Vec::new();
    for n in 0..40 {
        let large = "x".repeat(1_500);
        world.produce(&[(Vec::new(), large.as_str())]).unwrap();
        if n % 4 == 0 {
            ids.push(world.hold(T0 + 3_650 * DAY + n));
        }
    }
    ids
}

fn segments(world: &World) -> usize {
    let files = world.disk.list(&PathBuf::from("/data/t-0/segments"));
    files.unwrap().len()
}

pub(super) fn retain(world: &World, now: i64) -> storage::log::Retained {
    world.clock.set(TimestampMs(now));
    world
        .partition
        .retain_or_copy_forward(TimestampMs(now), None)
        .unwrap()
}

pub(super) async fn cancel(world: &World, ids: &[i64], now: i64) -> Vec<Outcome> {
    let ids: Vec<_> = ids.iter().copied().map(ScheduleId).collect();
    world
        .partition
        .cancel(&ids, b"", TimestampMs(now))
        .await
        .unwrap()
}

pub(super) fn open(disk: CrashDisk, now: i64) -> World {
    World::open(disk, now, &SMALL_SEGMENTS).unwrap()
}

#[tokio::test]
async fn copies_take_only_the_space_that_is_free_and_are_tried_again_at_once() {
    let mut world = world();
    few_among_many(&world);
    world.tick(T0 + HOUR);
    let (partition, now) = (&world.partition, world.now());
    let (end, bytes) = (
        partition.offsets().log_end,
        partition.held().size().with_entries(),
    );
    // This disk has no reserve.
    let disk = |free| Some(DiskSpace { total: 0, free });
    partition
        .retain_or_copy_forward(now, Some(&|| disk(1)))
        .unwrap();
    // A producer fills the disk after the copying has begun.
    let free = Cell::new(1 << 30);
    let filled = || {
        Some(DiskSpace {
            total: 1 << 30,
            free: free.take(),
        })
    };
    partition
        .retain_or_copy_forward(now, Some(&filled))
        .unwrap();
    assert_eq!(partition.offsets().log_end, end);
    let before = segments(&world);
    let retained = partition
        .retain_or_copy_forward(now, Some(&|| disk(bytes / 2)))
        .unwrap();
    assert!(segments(&world) < before && !retained.pinned.is_empty());
    assert_eq!(world.pending(), 10);
}

#[tokio::test]
async fn nothing_is_copied_from_behind_a_held_record_of_an_open_transaction() {
    let mut world = world();
    let later = transactional::at(T0 + DAY);
    world.produce_in_transaction(1, 0, &[(later, "v")]).unwrap();
    few_among_many(&world);
    world.tick(T0 + HOUR);
    let end = world.partition.offsets().log_end;
    retain(&world, T0 + HOUR);
    assert_eq!(world.partition.offsets().log_end, end);
    world.end(1, storage::control::MarkerKind::Commit);
    world.tick(T0 + HOUR);
    assert!(retain(&world, T0 + HOUR).pinned.is_empty());
    assert_eq!(world.pending(), 11);
}

#[tokio::test]
async fn a_record_due_in_ten_years_costs_about_its_own_bytes() {
    let mut world = world();
    let ids = few_among_many(&world);
    world.tick(T0);
    let bytes = world.partition.log().size_bytes();
    let now = T0 + HOUR;
    let retained = retain(&world, now);
    assert!(retained.pinned.is_empty(), "{retained:?}");
    assert_eq!(segments(&world), 1);
    let left = world.partition.log().size_bytes();
    assert!(left < bytes / 10, "{left} of {bytes}");
    assert_eq!(world.pending(), 10);
    assert!(world.consume().is_empty());
    let first = world.partition.log().first_kept();
    assert!(ids.iter().all(|id| *id < first.0));

    // Only the copies of the records are left. They can still be found, listed, rescheduled, cancelled and delivered now.
    let Held::Pending(held) = world.partition.held().get(ScheduleId(ids[3])).unwrap() else {
        panic!("not found");
    };
    assert_eq!((held.id.0, held.due.0), (ids[3], T0 + 3_650 * DAY + 12));
    assert_eq!(held.created.0, T0);
    assert_eq!(cancel(&world, &[ids[0]], now).await, [Outcome::Done]);
    let asked = |change| ChangeRequest {
        change,
        expected: None,
        request_id: b"",
    };
    for (id, change) in [
        (ids[1], Change::MoveTo(DueTime(now + 50))),
        (ids[2], Change::Now(DueTime(now))),
    ] {
        let id = ScheduleId(id);
        let moved = world
            .partition
            .reschedule(id, asked(change), TimestampMs(now));
        assert_eq!(moved.await.unwrap(), Outcome::Done);
    }
    world.tick(now + 50);
    assert_eq!(world.fired_ids(), [ids[2], ids[1]]);

    // The records are also found after a start from the checkpoint, and after one from the log alone.
    for checkpoint in [true, false] {
        if checkpoint {
            let done = world
                .partition
                .held()
                .checkpoint_timers(1, TimestampMs(now));
            done.unwrap();
        }
        let disk = world.disk.kill();
        if !checkpoint {
            let manifest = PathBuf::from("/data/t-0/timers/manifest");
            disk.remove_file(&manifest).unwrap();
        }
        let mut again = open(disk, now + 50);
        assert_eq!(again.pending(), 7);
        let found = again.partition.held().get(ScheduleId(ids[4])).unwrap();
        assert!(matches!(found, Held::Pending(_)), "{found:?}");
        again.tick(T0 + 3_651 * DAY);
        let mut expected = vec![ids[2], ids[1]];
        expected.extend_from_slice(&ids[3..]);
        assert_eq!(again.fired_ids(), expected);
        assert_eq!(again.pending(), 0);
    }
}

/// The first HOLD of a copied record is gone, and after the cancel, its timer is gone, too. A repeated request must still get the same
/// response.
#[tokio::test]
async fn a_repeated_cancel_of_a_copied_record_gets_the_same_response() {
    let mut world = world();
    let ids = few_among_many(&world);
    world.tick(T0);
    let now = T0 + HOUR;
    assert!(retain(&world, now).pinned.is_empty());
    for restarted in [false, false, true] {
        if restarted {
            world = open(world.disk.kill(), now);
        }
        let id = ScheduleId(ids[0]);
        let done = world.partition.cancel(&[id], b"r", TimestampMs(now)).await;
        assert_eq!(done.unwrap(), [Outcome::Done], "after a start: {restarted}");
    }
}

/// The last held record of a segment fires after the timers' checkpoint was written. The segment is removed, and the checkpoint still has the record.
#[tokio::test]
async fn a_record_that_fires_while_its_segment_is_removed_is_not_held_after_a_start() {
    let mut world = world();
    world.hold(T0 + HOUR);
    for _ in 0..40 {
        let large = "x".repeat(1_500);
        world.produce(&[(Vec::new(), large.as_str())]).unwrap();
    }
    world.tick(T0);
    let now = TimestampMs(T0 + HOUR);
    let partition = Arc::clone(&world.partition);
    let world = RefCell::new(world);
    let oldest_hold = || {
        partition.held().checkpoint_when_emptied(now)?;
        world.borrow_mut().tick(now.0);
        Ok(partition.held().lock().oldest_hold())
    };
    let rules = partition.config().retention;
    let retained = partition.log().retain(&rules, now.0, &oldest_hold);
    assert!(retained.unwrap().segments > 1);
    let world = open(world.into_inner().disk.kill(), now.0);
    assert_eq!(world.pending(), 0);
}

#[tokio::test]
async fn many_held_records_keep_their_segments() {
    let mut world = world();
    for n in 0..200 {
        let due = (T0 + 300 * DAY + n).to_string();
        let large = "x".repeat(500);
        let held = [(vec![("chronos-deliver-at", due)], large.as_str())];
        world.produce(&held).unwrap();
    }
    world.tick(T0);
    let before = segments(&world);
    let retained = retain(&world, T0 + HOUR);
    assert!(retained.pinned_bytes() > 0);
    assert_eq!(segments(&world), before);
    // After most of the records are cancelled, the segments can be emptied.
    let ids: Vec<_> = (0..200).filter(|n| n % 20 != 0).collect();
    let now = T0 + 2 * HOUR;
    cancel(&world, &ids, now).await;
    assert!(retain(&world, now).pinned.is_empty());
    assert!(segments(&world) <= 2);
    assert_eq!(world.pending(), 10);
    world.tick(T0 + 301 * DAY);
    assert_eq!(world.fired_ids(), (0..200).step_by(20).collect::<Vec<_>>());
}

/// Copies are copied again, while other records are held, fired and cancelled, with a restart after each round.
#[tokio::test]
async fn records_are_copied_forward_again_and_again() {
    let mut world = world();
    let mut expected = few_among_many(&world);
    for round in 1..12 {
        let now = T0 + round * HOUR;
        world.tick(now);
        assert!(retain(&world, now).pinned.is_empty());
        assert_eq!(segments(&world), 1, "round {round}");
        if round % 3 == 0 {
            let gone = expected.remove(usize::try_from(round).unwrap() / 2);
            assert_eq!(cancel(&world, &[gone], now).await, [Outcome::Done]);
        }
        if round % 4 == 1 {
            let done = world
                .partition
                .held()
                .checkpoint_timers(1, TimestampMs(now));
            done.unwrap();
        }
        world = open(world.disk.kill(), now);
        assert_eq!(world.pending(), expected.len(), "round {round}");
        for _ in 0..12 {
            let large = "y".repeat(1_500);
            world.produce(&[(Vec::new(), large.as_str())]).unwrap();
        }
        if round % 5 == 0 {
            expected.push(world.hold(T0 + 3_650 * DAY + 1_000 + round));
        }
    }
    world.tick(T0 + 3_700 * DAY);
    let fired = world.delivered_ids();
    assert_eq!(fired, expected);
}

/// Segments are emptied in one thread while their records are fired and cancelled in another.
#[tokio::test]
async fn records_that_fire_while_they_are_copied_fire_once() {
    let mut world = world();
    let mut expected = BTreeSet::new();
    // The ids that a consumer has read, each with its offset.
    let mut read = BTreeMap::new();
    let mut emptied = 0;
    for round in 0..30 {
        let now = T0 + round * HOUR;
        world.clock.set(TimestampMs(now));
        // The records are due in this round and in the next ones.
        let dues: Vec<_> = (0..300).map(|n| now + 1 + n % 7 * HOUR / 2 + n).collect();
        let first = world.hold_many(&dues);
        expected.extend(first..first + 300);
        for _ in 0..60 {
            let large = "x".repeat(1_500);
            world.produce(&[(Vec::new(), large.as_str())]).unwrap();
        }
        let partition = Arc::clone(&world.partition);
        let emptier = std::thread::spawn(move || {
            let passes = (0..4).map(|_| {
                partition
                    .retain_or_copy_forward(TimestampMs(now), None)
                    .unwrap()
            });
            passes.map(|retained| retained.segments).sum::<usize>()
        });
        for step in 0..20 {
            world.tick(now + step * 1_000_000 / 20);
            let id = first + step * 13 + 5;
            if cancel(&world, &[id], world.now().0).await == [Outcome::Done] {
                expected.remove(&id);
            }
        }
        emptied += emptier.join().unwrap();
        // Fired records must be read before retention deletes them.
        for fired in world.consume().into_iter().filter(|f| f.id >= 0) {
            assert_eq!(*read.entry(fired.id).or_insert(fired.offset), fired.offset);
        }
    }
    world.tick(T0 + 40 * HOUR);
    for fired in world.consume().into_iter().filter(|f| f.id >= 0) {
        assert_eq!(*read.entry(fired.id).or_insert(fired.offset), fired.offset);
    }
    assert!(read.keys().eq(&expected));
    assert!(emptied > 30, "{emptied}");
}

#[tokio::test]
async fn a_schedule_key_is_copied_with_its_record() {
    let mut world = world();
    let keyed = || {
        vec![
            ("chronos-deliver-at", (T0 + 400 * DAY).to_string()),
            ("chronos-schedule-key", "k".to_owned()),
        ]
    };
    world.produce(&[(keyed(), "old")]).unwrap();
    few_among_many(&world);
    world.tick(T0);
    assert!(retain(&world, T0 + HOUR).pinned.is_empty());
    // The index of keys is new, so it can only have the key from the copy.
    let manifest = PathBuf::from("/data/t-0/timers/manifest");
    let disk = world.disk.kill();
    if disk.exists(&manifest) {
        disk.remove_file(&manifest).unwrap();
    }
    let mut world = open(disk, T0 + HOUR);
    world.produce(&[(keyed(), "new")]).unwrap();
    assert_eq!(world.pending(), 11);
    world.tick(T0 + 401 * DAY);
    let values: Vec<_> = world.consume().into_iter().map(|f| f.value).collect();
    assert_eq!(values, ["new"]);
}

#[tokio::test]
async fn a_full_disk_while_copying_changes_nothing() {
    let mut world = world();
    let ids = few_among_many(&world);
    world.tick(T0);
    // There is space for the checkpoint and the new segment, but not always for the copies.
    let used = world.disk.used_bytes();
    let mut refused = 0;
    for room in (0..6_000).step_by(100) {
        let disk = world.disk.kill();
        disk.set_capacity(Some(used + room));
        let mut full = open(disk.clone(), T0);
        full.clock.set(TimestampMs(T0 + HOUR));
        let retained = full
            .partition
            .retain_or_copy_forward(TimestampMs(T0 + HOUR), None);
        refused += usize::from(retained.map_or(true, |r| !r.pinned.is_empty()));
        disk.set_capacity(None);
        let again = full
            .partition
            .retain_or_copy_forward(TimestampMs(T0 + HOUR), None);
        if let Ok(retained) = again {
            assert!(retained.pinned.is_empty(), "room {room}: {retained:?}");
        }
        full.tick(T0 + 3_700 * DAY);
        assert_eq!(full.fired_ids(), ids, "room {room}");
    }
    assert!(refused > 3, "{refused}");
}

/// The process is killed at each change of the disk while segments are emptied. Each record must fire once.
#[tokio::test]
async fn killed_at_any_change_of_the_disk_while_copying() {
    let mut whole = world();
    let ids = few_among_many(&whole);
    whole.tick(T0);
    let done = whole.partition.held().checkpoint_timers(1, TimestampMs(T0));
    done.unwrap();
    let base = whole.disk.synced_copy();
    let run = |world: &mut World| {
        for round in 1..4 {
            let now = TimestampMs(T0 + round * HOUR);
            world.clock.set(now);
            let _ = world.partition.retain_or_copy_forward(now, None);
            let large = "z".repeat(1_500);
            for _ in 0..12 {
                let _ = world.produce(&[(Vec::new(), large.as_str())]);
            }
            if round == 2 {
                let _ = world.partition.held().checkpoint_timers(1, now);
            }
        }
    };
    let mut world = open(base.kill(), T0);
    let before = world.disk.counters().changes;
    run(&mut world);
    let changes = world.disk.counters().changes - before;
    assert!(changes > 60, "{changes}");
    for stop in 0..changes {
        let disk = base.kill();
        let mut world = open(disk.clone(), T0);
        disk.stop_after(stop);
        run(&mut world);
        for power_loss in [false, true] {
            let left = if power_loss {
                disk.crash(stop)
            } else {
                disk.kill()
            };
            let mut world = open(left, T0 + 5 * HOUR);
            assert_eq!(
                world.pending(),
                ids.len(),
                "stopped after {stop}, power loss {power_loss}"
            );
            retain(&world, T0 + 5 * HOUR);
            world.tick(T0 + 3_700 * DAY);
            let fired = world.delivered_ids();
            assert_eq!(fired, ids, "stopped after {stop}, power loss {power_loss}");
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..12usize).prop_map(Step::Read),
        6 => (1..60i64).prop_map(|hours| Step::Hold(hours * hours * HOUR)),
        2 => any::<usize>().prop_map(Step::Cancel),
        2 => (any::<usize>(), 1..2_000i64).prop_map(|(n, hours)| Step::Move(n, hours * HOUR)),
        4 => (1..40i64).prop_map(|hours| Step::Tick(hours * HOUR)),
        5 => Just(Step::Retain),
        2 => Just(Step::CheckpointTimers),
        2 => Just(Step::Kill),
        1 => Just(Step::LoseTimers),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    /// Compares the held records with a model, through copies, restarts and lost timer files.
    #[test]
    fn held_records_match_a_model(steps in proptest::collection::vec(step(), 1..80)) {
        check(steps)?;
    }
}

#[tokio::test]
async fn a_cancelled_record_leaves_an_idle_log_that_is_full_of_held_ones() {
    let mut world = world();
    let ids: Vec<_> = (0..50).map(|n| world.hold(T0 + 3_650 * DAY + n)).collect();
    world.tick(T0 + HOUR);
    assert_eq!(cancel(&world, &ids[..1], T0 + HOUR).await, [Outcome::Done]);
    let end = world.partition.offsets().log_end;
    for day in 1..=44 {
        retain(&world, T0 + day * DAY);
    }
    assert!(world.partition.log().first_kept() >= end);
    let now = T0 + 44 * DAY;
    let world = world.restarted(now);
    assert_eq!(world.pending(), 49);
    assert_eq!(cancel(&world, &ids[1..], now).await, [Outcome::Done; 49]);
}
