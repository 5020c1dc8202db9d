//! Many held records at once: bursts, large cancel requests, many schedule keys, and a topic that is deleted meanwhile.

use std::{
    path::Path,
    sync::{
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use parking_lot::Mutex;

use super::*;
use crate::testing::*;

/// Holds records with these due times and value sizes, in batches of 200.
fn hold_sized(world: &World, records: &[(i64, usize)]) {
    for batch in records.chunks(200) {
        let batch: Vec<_> = batch
            .iter()
            .map(|(due, size)| (due, "x".repeat(*size)))
            .collect();
        let batch: Vec<_> = batch
            .iter()
            .map(|(due, value)| {
                (
                    vec![("chronos-deliver-at", due.to_string())],
                    value.as_str(),
                )
            })
            .collect();
        world.produce(&batch).unwrap();
    }
}

/// A small record must not overtake a large one that does not fit the FIRE frame any more.
#[tokio::test]
async fn records_of_different_sizes_fire_in_produced_order() {
    let few = [200_000, 100_000, 10_000, 50_000, 100, 5_000].map(|size| (T0 + 5, size));
    let mut size = 17;
    let mut next_size = || {
        size = size * 7_919 % 1_901;
        size + 100
    };
    let burst: Vec<_> = (0..5_000).map(|_| (T0 + 5, next_size())).collect();
    let outage: Vec<_> = (0..3_000).map(|i| (T0 + 5 + i / 2, next_size())).collect();
    for records in [&few[..], &burst, &outage] {
        let world = World::new();
        hold_sized(&world, records);
        let mut world = world.restarted(T0 + HOUR);
        world.tick(T0 + HOUR);
        let fired = world.fired_ids();
        assert!(fired.is_sorted(), "{} records", records.len());
        assert_eq!(fired.len(), records.len());
    }
}

/// Producers wait for a cancel, so it must not read the timer files once for each record.
#[tokio::test]
async fn many_records_are_cancelled_with_few_reads() {
    let mut world = World::new();
    for _ in 0..10 {
        world.hold_many(&[T0 + HOUR; 1_000]);
    }
    world.tick(T0);
    let ids: Vec<_> = (0..10_000).map(ScheduleId).collect();
    let before = world.disk.counters().reads;
    let outcomes = world.partition.cancel(&ids, b"", world.now()).await;
    let reads = world.disk.counters().reads - before;
    assert!(reads < 2_000, "{reads} reads");
    assert!(outcomes.unwrap().iter().all(|o| *o == Outcome::Done));
    assert_eq!(world.pending(), 0);
}

/// The records are in memory, in timer files or uncommitted, and one was rescheduled. A request that is sent twice in parallel counts once.
#[tokio::test]
async fn a_large_request_is_answered_as_a_whole() {
    let mut world = World::new();
    world.hold_many(&[T0 + HOUR; 1_500]);
    world.tick(T0);
    world.hold_many(&[T0 + 2 * HOUR; 1_500]);
    let asked = ChangeRequest {
        change: Change::MoveTo(DueTime(T0 + DAY)),
        expected: None,
        request_id: b"",
    };
    let moved = world
        .partition
        .reschedule(ScheduleId(7), asked, world.now())
        .await;
    assert_eq!(moved.unwrap(), Outcome::Done);
    // The last ids were never held.
    let ids: Vec<_> = (0..3_100)
        .filter(|id| id % 5 != 0)
        .map(ScheduleId)
        .collect();
    let expected = |outcomes: &[Outcome]| {
        let expected = |id: &ScheduleId| match id.0 {
            ..3_000 => Outcome::Done,
            _ => Outcome::NotFound,
        };
        assert!(ids.iter().map(expected).eq(outcomes.iter().copied()));
    };
    let now = world.now();
    let cancel = || world.partition.cancel(&ids, b"r", now);
    let (first, second) = tokio::join!(cancel(), cancel());
    expected(&first.unwrap());
    expected(&second.unwrap());
    assert_eq!(world.pending(), 600);
    let again = world.partition.cancel(&ids[1..], b"r", now).await;
    assert!(again.unwrap_err().to_string().contains("another request"));
    let mut world = world.restarted(T0);
    let again = world.partition.cancel(&ids, b"r", now).await;
    expected(&again.unwrap());
    world.tick(T0 + 2 * DAY);
    let left: Vec<_> = (0..3_000).step_by(5).collect();
    assert_eq!(world.fired_ids(), left);
}

fn keyed(key: i64, due: Option<i64>) -> Vec<(&'static str, String)> {
    let mut headers = vec![("chronos-schedule-key", format!("key-{key}"))];
    headers.extend(due.map(|due| ("chronos-deliver-at", due.to_string())));
    headers
}

/// Each record of a large batch replaces the held record of its schedule key, also after a restart.
#[tokio::test]
async fn a_batch_of_many_schedule_keys_replaces_each() {
    let mut world = World::new();
    let send = |world: &World, keys: std::ops::Range<i64>, due: i64| {
        let batch: Vec<_> = keys.map(|key| (keyed(key, Some(due)), "v")).collect();
        world.produce(&batch).unwrap().base_offset.0
    };
    send(&world, 0..2_000, T0 + HOUR);
    send(&world, 0..1_000, T0 + HOUR);
    assert_eq!(world.pending(), 2_000);
    world.tick(T0);
    let mut world = world.restarted(T0);
    send(&world, 0..1_500, T0 + HOUR);
    world.tick(T0);
    let last = send(&world, 500..2_000, T0 + 2 * HOUR);
    assert_eq!(world.pending(), 2_000);
    world.tick(T0 + DAY);
    let expected = (3_000..3_500).chain(last..last + 1_500);
    assert_eq!(world.fired_ids(), expected.collect::<Vec<_>>());
}

/// A power loss may take the log's end, but not the schedule keys of its records.
#[tokio::test]
async fn a_lost_record_does_not_hide_the_older_one_with_its_schedule_key() {
    let mut world = World::new();
    let hold = |world: &World, key: i64, value: &str| {
        world
            .produce(&[(keyed(key, Some(T0 + HOUR)), value)])
            .unwrap();
    };
    hold(&world, 7, "old");
    world.tick(T0);
    let now = TimestampMs(T0);
    assert!(world.partition.held().checkpoint_timers(1, now).unwrap());
    let (disk, keys) = (world.disk.kill(), Arc::clone(&world.keys));
    hold(&world, 7, "lost");
    hold(&world, 8, "lost");
    drop(world);
    let mut world = World::open_with(disk, T0, &[], keys).unwrap();
    assert_eq!(world.pending(), 1);
    hold(&world, 7, "new");
    assert_eq!(world.pending(), 1);
    world.tick(T0 + HOUR);
    let values: Vec<_> = world
        .consume()
        .into_iter()
        .map(|fired| fired.value)
        .collect();
    assert_eq!(values, ["new"]);
}

/// Without the sweep, cancelled reminders that each have their own key would fill the disk.
#[tokio::test]
async fn schedule_keys_without_held_records_are_removed() {
    let mut world = World::new();
    let batch: Vec<_> = (0..400)
        .map(|key| (keyed(key, Some(T0 + HOUR)), "v"))
        .collect();
    world.produce(&batch).unwrap();
    world.tick(T0);
    let cancelled: Vec<_> = (0..300).map(ScheduleId).collect();
    let outcomes = world.partition.cancel(&cancelled, b"", world.now()).await;
    assert_eq!(outcomes.unwrap().len(), 300);
    // A record without a delay replaces the held one.
    world.produce(&[(keyed(300, None), "plain")]).unwrap();
    let left = |world: &World| -> Vec<_> {
        let keys = world.key_index.list(world.partition.key, None, 1_000);
        let mut ids: Vec<_> = keys.unwrap().iter().map(|(_, id)| id.0).collect();
        ids.sort_unstable();
        ids
    };
    assert_eq!(left(&world).len(), 400);
    for _ in 0..20 {
        world.partition.held().sweep_keys().unwrap();
        world.produce(&[(Vec::new(), "plain")]).unwrap();
    }
    assert_eq!(left(&world), (301..400).collect::<Vec<_>>());
    // The sweep keeps the key of a record that is not committed yet.
    world
        .produce(&[(keyed(301, Some(T0 + HOUR)), "new")])
        .unwrap();
    world.partition.held().sweep_keys().unwrap();
    assert_eq!(left(&world).len(), 99);
    assert_eq!(world.pending(), 99);
}

/// A checkpoint waits at each of its syncs in turn while its topic is deleted and created again.
#[test]
fn a_checkpoint_is_not_written_into_the_next_topics_folder() {
    for slow in 1.. {
        let mut world = World::new();
        world.hold_many(&[T0 + HOUR; 100]);
        world.tick(T0);
        let (sender, receiver) = mpsc::channel();
        let (go_on, goes_on) = mpsc::channel::<()>();
        let (syncs, goes_on, reached) = (AtomicU32::new(0), Mutex::new(goes_on), sender.clone());
        world.disk.before_sync(move || {
            if syncs.fetch_add(1, Ordering::Relaxed) + 1 == slow {
                reached.send(true).unwrap();
                // The sender is dropped when the checkpoint may go on.
                let _ = goes_on.lock().recv();
            }
        });
        let partition = Arc::clone(&world.partition);
        let writes = thread::spawn(move || {
            let written = partition.held().checkpoint_timers(1, TimestampMs(T0));
            // The receiver may be gone after a slow sync.
            let _ = sender.send(false);
            written
        });
        if !receiver.recv().unwrap() {
            writes.join().unwrap().unwrap();
            assert!(slow > 2, "{slow}");
            return;
        }
        let (partition, disk) = (Arc::clone(&world.partition), world.disk.clone());
        let folder = Path::new("/data/t-0");
        let (closed, is_closed) = mpsc::channel();
        let closes = thread::spawn(move || {
            partition.close();
            disk.rename(folder, Path::new("/data/gone")).unwrap();
            disk.create_dir_all(folder).unwrap();
            closed.send(()).unwrap();
        });
        // Closing may wait for the checkpoint, which must go on first then.
        let _ = is_closed.recv_timeout(Duration::from_millis(50));
        drop(go_on);
        let _ = writes.join().unwrap();
        closes.join().unwrap();
        assert!(!world.disk.exists(&folder.join("timers")), "sync {slow}");
    }
}
