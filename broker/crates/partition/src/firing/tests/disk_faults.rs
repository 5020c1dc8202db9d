//! Tests of kills, damaged files and a full disk.

use super::*;

/// The process is killed at each change of the disk, during holds, fires, cancels and checkpoints. Acked records must not be lost, and no
/// record may fire twice.
#[tokio::test]
async fn killed_at_any_change_of_the_disk() {
    let run = |world: &mut World| -> Vec<i64> {
        let mut acked = Vec::new();
        for round in 0..12 {
            let dues: Vec<i64> = (0..10).map(|i| T0 + round * 10 + i % 4 * 8 + 1).collect();
            let records: Vec<_> = dues
                .iter()
                .map(|due| (vec![("chronos-deliver-at", due.to_string())], "v"))
                .collect();
            if let Ok(appended) = world.produce(&records) {
                let held = dues.iter().zip(appended.base_offset.0..);
                acked.extend(
                    held.filter(|(due, _)| **due > world.now().0)
                        .map(|(_, id)| id),
                );
            }
            world.clock.set(TimestampMs(T0 + round * 10));
            world.fire.watch(&world.partition);
            world.fire_loop.turn();
            if round % 3 == 2 {
                let _ = world.partition.held().checkpoint_timers(1, world.now());
            }
        }
        acked
    };
    let mut whole = World::new();
    run(&mut whole);
    let changes = whole.disk.counters().changes;
    assert!(changes > 40, "{changes}");
    for stop in 1..changes {
        let disk = new_disk();
        disk.stop_after(stop);
        let mut acked = Vec::new();
        if let Some(mut world) = World::open(disk.clone(), T0, &[]) {
            acked = run(&mut world);
        }
        let mut world = World::open(disk.kill(), T0 + HOUR, &[]).unwrap();
        world.tick(T0 + HOUR);
        let fired = world.consume();
        let mut ids: Vec<_> = fired.iter().map(|f| f.id).collect();
        ids.sort_unstable();
        let mut once = ids.clone();
        once.dedup();
        assert_eq!(ids, once, "doubled, stopped after {stop}");
        let lost: Vec<_> = acked.iter().filter(|id| !ids.contains(id)).collect();
        assert!(lost.is_empty(), "lost {lost:?}, stopped after {stop}");
        assert_eq!(world.pending(), 0, "stopped after {stop}");
    }
}

/// Timer files are derived from the log. Each of them may be missing, empty, cut off or damaged, at the start or while it is read.
#[tokio::test]
async fn torn_timer_files_of_every_kind() {
    let mut world = World::new();
    let dues: Vec<i64> = (0..400).map(|i| T0 + 1_000 + i * 60_000).collect();
    world.hold_many(&dues);
    world.tick(T0);
    world
        .partition
        .held()
        .checkpoint_timers(1, TimestampMs(T0))
        .unwrap();
    let whole = world.disk.kill();
    let timers = whole
        .files()
        .into_keys()
        .filter(|p| p.to_string_lossy().contains("timers/"));
    let timers: Vec<_> = timers.collect();
    assert!(timers.len() > 5, "{timers:?}");
    for path in timers {
        let bytes = whole.bytes(&path).unwrap();
        let half = bytes[..bytes.len() / 2].to_vec();
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 3] ^= 4;
        let zeros = vec![0; bytes.len()];
        for damaged in [
            None,
            Some(Vec::new()),
            Some(half),
            Some(flipped),
            Some(zeros),
        ] {
            for while_open in [false, true] {
                let disk = whole.kill();
                let before = while_open.then(|| World::open(disk.clone(), T0, &[]).unwrap());
                match &damaged {
                    None if while_open => continue,
                    None => disk.remove_file(&path).unwrap(),
                    Some(bytes) => disk.set_bytes(&path, bytes).unwrap(),
                }
                let mut world = before.unwrap_or_else(|| World::open(disk, T0, &[]).unwrap());
                assert_eq!(world.pending(), 400);
                world.tick(T0 + 2 * DAY);
                assert_eq!(world.fired_ids(), (0..400).collect::<Vec<_>>(), "{path:?}");
            }
        }
    }
}

/// If the disk is full when records become due, they are neither lost nor repeated. They fire as soon as there is space.
#[tokio::test(start_paused = true)]
async fn a_full_disk_while_firing() {
    let mut world = World::new();
    world.hold_many(&(0..100).map(|i| T0 + 10 + i).collect::<Vec<_>>());
    world.disk.set_capacity(Some(world.disk.used_bytes()));
    world.tick(T0 + 500);
    assert!(world.consume().is_empty());
    assert_eq!(world.pending(), 100);
    world.disk.set_capacity(None);
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    world.tick(T0 + 500);
    assert_eq!(world.fired_ids(), (0..100).collect::<Vec<_>>());
}

/// A record whose HOLD is damaged stays held, and keeps its segment, while others fire. It can be cancelled. If the disk returns its bytes
/// again, the next start delivers it.
#[tokio::test]
async fn a_record_that_cannot_be_read_stays_pending() {
    let disk = new_disk();
    let mut world = World::open(disk, T0, &SMALL_SEGMENTS).unwrap();
    let at = ("chronos-deliver-at", (T0 + 10).to_string());
    let held = world.produce(&[(vec![at], "to be damaged")]);
    let id = held.unwrap().base_offset.0;
    let other = world.hold(T0 + 10);
    for _ in 0..40 {
        let large = "x".repeat(1_500);
        world.produce(&[(Vec::new(), large.as_str())]).unwrap();
    }
    let find = |bytes: &[u8]| bytes.windows(13).position(|w| w == b"to be damaged");
    let mut files = world.disk.files().into_iter();
    let (path, whole) = files.find(|(_, bytes)| find(bytes).is_some()).unwrap();
    let mut damaged = whole.clone();
    damaged[find(&whole).unwrap()] ^= 1;
    world.disk.set_bytes(&path, &damaged).unwrap();

    world.tick(T0 + 10);
    assert_eq!(world.delivered_ids(), [other]);
    let before = world.disk.counters().reads;
    world.tick(T0 + 20);
    assert_eq!(world.disk.counters().reads, before, "it is tried again");
    let now = TimestampMs(T0 + HOUR);
    world.tick(now.0);
    for _ in 0..2 {
        let retained = world.partition.retain_or_copy_forward(now, None).unwrap();
        assert!(!retained.pinned.is_empty());
    }
    assert_eq!(world.disk.bytes(&path), Some(damaged));
    let is_listed = |world: &World| {
        let listed = world
            .partition
            .held()
            .list(TimerKey::FIRST, DueTime(i64::MAX), 9)
            .unwrap();
        listed.iter().map(|e| e.key.id.0).eq([id]) && world.pending() == 1
    };
    assert!(is_listed(&world));
    assert_eq!(world.partition.held().backlog(now, 9).unwrap().due, 1);
    let read = world.partition.held().get(ScheduleId(id));
    assert!(read.unwrap_err().is_damage());

    let repaired = world.disk.kill();
    repaired.set_bytes(&path, &whole).unwrap();
    let mut repaired = World::open(repaired, now.0, &SMALL_SEGMENTS).unwrap();
    assert!(is_listed(&repaired));
    repaired.tick(now.0);
    assert_eq!(repaired.delivered_ids().last(), Some(&id));
    assert_eq!(repaired.pending(), 0);

    // After a reschedule, the fire loop tries the record again.
    let asked = ChangeRequest {
        change: Change::Now(DueTime(now.0)),
        expected: None,
        request_id: b"",
    };
    let moved = world.partition.reschedule(ScheduleId(id), asked, now).await;
    assert_eq!(moved.unwrap(), Outcome::Done);
    world.tick(now.0);
    assert!(is_listed(&world));
    let cancelled = world.partition.cancel(&[ScheduleId(id)], b"", now).await;
    assert_eq!(cancelled.unwrap(), [Outcome::Done]);
    assert_eq!(world.pending(), 0);
    let retained = world.partition.retain_or_copy_forward(now, None).unwrap();
    assert!(retained.pinned.is_empty());
    assert_eq!(world.disk.bytes(&path), None);
}

/// A fire reads a single entry of a HOLD, which no checksum of its own covers.
#[test]
fn a_damaged_entry_of_a_hold_is_not_delivered() {
    let due = T0 + 10;
    // The due time is the second field of the entry's 40 bytes.
    let find = |bytes: &[u8]| Some(bytes.windows(8).position(|w| w == due.to_be_bytes())? - 8);
    for byte in 0..40 {
        let mut world = World::new();
        world.hold(due);
        let mut files = world.disk.files().into_iter();
        let is_segment = |path: &std::path::Path| path.extension().is_some_and(|e| e == "log");
        let (path, mut bytes) = files.find(|(path, _)| is_segment(path)).unwrap();
        let entry = find(&bytes).unwrap();
        bytes[entry + byte] ^= 1;
        world.disk.set_bytes(&path, &bytes).unwrap();
        world.tick(due);
        assert_eq!(world.pending(), 1, "byte {byte}");
    }
}
