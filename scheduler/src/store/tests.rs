//! Tests single cases of the store. `model` compares it with a sorted list.

mod model;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use common::units::TimestampMs;
use proptest::prelude::*;
use storage::disk::{Disk, crash::CrashDisk};

use super::{
    options::{AHEAD_MAX, MEMTABLE_MAX},
    *,
};

const NOW: i64 = 1_800_000_000_000;

fn options(disk: &CrashDisk) -> StoreOptions {
    StoreOptions {
        dir: PathBuf::from("/data/timers"),
        disk: Arc::new(disk.clone()),
        memtable_max: 8,
        moved_max: 4,
        ahead_max: 3,
        small_runs_max: 3,
    }
}

fn store(disk: &CrashDisk) -> TimerStore {
    TimerStore::create(options(disk)).unwrap()
}

fn key(due: i64, id: i64) -> TimerKey {
    TimerKey {
        due: DueTime(NOW + due),
        id: ScheduleId(id),
    }
}

fn entry(due: i64, id: i64) -> TimerEntry {
    let place = HoldPlace {
        hold: Offset(id - id % 3),
        index: 7,
        moved: id % 5 == 0,
        bytes: u32::try_from(id % 11).unwrap(),
    };
    TimerEntry {
        key: key(due, id),
        place,
    }
}

fn next_due(store: &mut TimerStore) -> Option<DueTime> {
    store
        .first_due(DueTime(i64::MAX))
        .unwrap()
        .map(|entry| entry.key.due)
}

fn ids(entries: &[TimerEntry]) -> Vec<i64> {
    entries.iter().map(|e| e.key.id.0).collect()
}

#[test]
fn equal_due_times_fire_in_produced_order_from_memory_and_from_disk() {
    let mut store = store(&CrashDisk::new());
    for id in [3, 1, 4] {
        store.insert(entry(10, id));
    }
    store.flush(TimestampMs(NOW)).unwrap();
    for id in [2, 0] {
        store.insert(entry(10, id));
    }
    assert_eq!(
        ids(&store.pop_due(TimestampMs(NOW + 9), 9).unwrap()),
        Vec::<i64>::new()
    );
    let due = store.pop_due(TimestampMs(NOW + 10), 9).unwrap();
    assert_eq!(ids(&due), [0, 1, 2, 3, 4]);
}

/// Simulates many records that are due at the same full hour, with the default sizes and restarts in between.
/// `CHRONOS_EQUAL_TIMERS` sets their number.
#[test]
fn a_burst_fires_each_record_once_in_produced_order() {
    let burst = std::env::var("CHRONOS_EQUAL_TIMERS");
    let burst: i64 = burst.map_or(200_000, |count| count.parse().unwrap());
    let disk = CrashDisk::new();
    let usual = || StoreOptions::new(PathBuf::from("/data/timers"), Arc::new(disk.clone()));
    let mut store = TimerStore::create(usual()).unwrap();
    for id in 0..burst {
        let place = HoldPlace {
            hold: Offset(id),
            index: 0,
            moved: false,
            bytes: 1,
        };
        let key = key(10, id);
        store.insert(TimerEntry { key, place });
        if store.is_full() {
            store.flush(TimestampMs(NOW)).unwrap();
        }
    }
    assert!(store.pop_due(TimestampMs(NOW + 9), 1).unwrap().is_empty());
    let marks = Marks {
        replay_from: Offset(burst),
        settled_to: Offset(burst),
    };
    let mut next = 0;
    for until in [burst / 2, burst] {
        while next < until {
            let due = store.pop_due(TimestampMs(NOW + 10), 2_000).unwrap();
            assert!(!due.is_empty(), "{next} of {burst}");
            let expected: Vec<i64> = (next..).take(due.len()).collect();
            assert_eq!(ids(&due), expected);
            assert!(store.in_memory() < MEMTABLE_MAX + AHEAD_MAX);
            next += i64::try_from(due.len()).unwrap();
        }
        let written = store.capture(TimestampMs(NOW + 10), marks).unwrap().write();
        store.written(written.unwrap());
        (store, _) = TimerStore::open(usual(), Offset(burst)).unwrap().unwrap();
    }
    assert_eq!((next, store.len()), (burst, 0));
    assert_eq!(next_due(&mut store), None);
}

#[test]
fn a_hold_that_is_copied_forward_counts_once() {
    let disk = CrashDisk::new();
    for on_disk in [false, true] {
        let mut store = store(&disk);
        let old = entry(10, 1);
        store.insert(old);
        store.insert(entry(10, 40));
        if on_disk {
            store.flush(TimestampMs(NOW)).unwrap();
        }
        let to = HoldPlace {
            hold: Offset(99),
            index: 4,
            moved: true,
            bytes: 5,
        };
        store.relocate(old, to);
        let copied = TimerEntry { place: to, ..old };
        assert_eq!((store.len(), store.bytes()), (2, 5 + 40 % 11));
        assert_eq!(store.moved_to(ScheduleId(1)).unwrap(), Some(old.key.due));
        assert_eq!(store.get(old.key).unwrap(), Some(to));
        let seen = store.snapshot();
        store.none_below(&seen, Offset(20));
        assert_eq!(
            store.oldest_hold(),
            Some(Offset(if on_disk { 20 } else { 39 }))
        );
        let due = store.pop_due(TimestampMs(NOW + 10), 9).unwrap();
        assert_eq!(due, [copied, entry(10, 40)]);
        assert_eq!((store.len(), store.bytes()), (0, 0));
        assert_eq!(store.moved_to(ScheduleId(1)).unwrap(), None);
    }
}

#[test]
fn the_due_times_of_moved_records_leave_the_memory_and_their_files_do_not_pile_up() {
    let disk = CrashDisk::new();
    let moved = |due, id| {
        let mut entry = entry(due + id * 7 % 200, id);
        entry.place.moved = true;
        entry
    };
    let mut store = store(&disk);
    for round in 0..10 {
        for id in 0..200 {
            if round > 0 {
                store.remove(moved(round - 1, id));
            }
            store.insert(moved(round, id));
            if store.is_full() {
                store.flush(TimestampMs(NOW)).unwrap();
            }
            assert!(store.moved.len() <= 12 && store.moved_runs.len() <= 101);
        }
        let checkpoint = store.capture(TimestampMs(NOW), Marks::default()).unwrap();
        checkpoint.write().unwrap();
        (store, _) = (TimerStore::open(options(&disk), Offset(0)).unwrap()).unwrap();
        for id in 0..200 {
            let due = store.moved_to(ScheduleId(id)).unwrap();
            assert_eq!(due, Some(moved(round, id).key.due));
        }
    }
    store.pop_due(TimestampMs(NOW + 1_000), 200).unwrap();
    let checkpoint = store.capture(TimestampMs(NOW), Marks::default()).unwrap();
    checkpoint.write().unwrap();
    let files = disk.list(Path::new("/data/timers")).unwrap();
    assert!(files.iter().all(|(name, _)| !name.contains("-0h-")));
}

/// Checks that timers which are read ahead do not hide earlier ones that are inserted later.
#[test]
fn a_record_due_before_what_was_read_ahead_fires_first() {
    let mut store = store(&CrashDisk::new());
    for id in 0..20 {
        store.insert(entry(1_000 + id, id));
    }
    store.flush(TimestampMs(NOW)).unwrap();
    assert_eq!(next_due(&mut store), Some(DueTime(NOW + 1_000)));
    store.insert(entry(5, 100));
    store.flush(TimestampMs(NOW)).unwrap();
    store.insert(entry(4, 101));
    let due = store.pop_due(TimestampMs(NOW + 1_001), 9).unwrap();
    assert_eq!(ids(&due), [101, 100, 0, 1]);
}

/// Checks that due times over ten years need few files, and that files of the past are deleted.
#[test]
fn files_are_few_and_deleted_after_their_time() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    let days = |n: i64| n * 86_400_000;
    for id in 0..3_650 {
        store.insert(entry(days(id), id));
    }
    let marks = Marks::default();
    let written = store.capture(TimestampMs(NOW), marks).unwrap().write();
    store.written(written.unwrap());
    let count = || disk.list(Path::new("/data/timers")).unwrap().len();
    assert!((100..200).contains(&count()), "{}", count());
    let before = count();
    let due = store
        .pop_due(TimestampMs(NOW + days(1_825)), 9_999)
        .unwrap();
    assert_eq!(due.len(), 1_826);
    let written = store
        .capture(TimestampMs(NOW + days(1_825)), marks)
        .unwrap()
        .write();
    store.written(written.unwrap());
    assert!(count() < before * 2 / 3, "{} of {before}", count());
    assert_eq!(store.len(), 1_824);
    // The store knows a lower limit for each run, not the exact offset.
    let oldest = store.oldest_hold().unwrap();
    assert!(
        (Offset(1_700)..=Offset(1_824)).contains(&oldest),
        "{oldest}"
    );
}

/// Inserts timers slowly, so that each memtable adds a small run to many spans. Joins must keep the number of runs low
/// and lose no timer, also after a restart.
#[test]
fn small_runs_are_joined() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    let mut due = BTreeSet::new();
    for id in 0..2_000 {
        let entry = entry(id % 40 * 86_400_000 + id, id);
        store.insert(entry);
        due.insert(entry.key);
        if id % 7 == 3 {
            let gone = due.pop_first().unwrap();
            store.settle(gone).unwrap();
        }
        if id % 40 == 39 {
            store.flush(TimestampMs(NOW)).unwrap();
            while store.join_runs().unwrap() {}
        }
    }
    // 2,000 small runs were written. At most two per file are left.
    assert!(store.runs.len() <= 80, "{}", store.runs.len());
    let marks = Marks::default();
    let checkpoint = store.capture(TimestampMs(NOW), marks).unwrap();
    checkpoint.write().unwrap();
    let again = TimerStore::open(options(&disk), Offset(0)).unwrap();
    let (again, _) = again.unwrap();
    for mut store in [store, again] {
        let found = store.pop_due(TimestampMs(i64::MAX), 9_999).unwrap();
        assert!(found.iter().map(|entry| entry.key).eq(due.iter().copied()));
    }
}

#[test]
fn medium_runs_are_joined_once() {
    const TIMERS_PER_RUN: i64 = 5_000;
    let mut store = store(&CrashDisk::new());
    let timer = |id| entry(id % 1_000, id);
    for first in (0..4).map(|run| run * TIMERS_PER_RUN) {
        (first..first + TIMERS_PER_RUN).for_each(|id| store.insert(timer(id)));
        store.remove(timer(first / 2));
        store.flush(TimestampMs(NOW)).unwrap();
        while store.join_runs().unwrap() {}
    }
    assert_eq!(store.runs.len(), 2);
    let held = (0..4 * TIMERS_PER_RUN).filter(|id| ![0, 2_500, 5_000, 7_500].contains(id));
    let mut expected: Vec<_> = held.map(timer).collect();
    expected.sort_by_key(|entry| entry.key);
    assert_eq!(
        store.pop_due(TimestampMs(i64::MAX), usize::MAX).unwrap(),
        expected
    );
}

/// Checks that a store which is ahead of its log is not opened, because the log decides.
#[test]
fn a_checkpoint_that_is_ahead_of_the_log_is_refused() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    store.insert(entry(1, 1));
    let marks = Marks {
        replay_from: Offset(5),
        settled_to: Offset(9),
    };
    store
        .capture(TimestampMs(NOW), marks)
        .unwrap()
        .write()
        .unwrap();
    assert!(
        TimerStore::open(options(&disk), Offset(8))
            .unwrap()
            .is_none()
    );
    let (mut store, found) = TimerStore::open(options(&disk), Offset(9))
        .unwrap()
        .unwrap();
    assert_eq!(found, marks);
    assert_eq!(ids(&store.pop_due(TimestampMs(NOW + 1), 9).unwrap()), [1]);
}

/// Changes single bytes of all files. The store must report the damage or return correct timers.
#[test]
fn damage_is_noticed() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    for id in 0..300 {
        store.insert(entry(id * 60_000, id));
    }
    store
        .capture(TimestampMs(NOW), Marks::default())
        .unwrap()
        .write()
        .unwrap();
    let whole = ids(&store.pop_due(TimestampMs(i64::MAX), 999).unwrap());
    for (path, bytes) in disk.files() {
        for at in (0..bytes.len()).step_by(41) {
            let damaged = disk.kill();
            let mut bytes = bytes.clone();
            bytes[at] ^= 0x10;
            damaged.set_bytes(&path, &bytes).unwrap();
            let Some((mut store, _)) = TimerStore::open(options(&damaged), Offset(0)).unwrap()
            else {
                continue;
            };
            match store.pop_due(TimestampMs(i64::MAX), 999) {
                Err(StoreError::Damaged) => {}
                Ok(got) => {
                    let got = ids(&got);
                    assert!(whole.starts_with(&got), "{path:?} at {at}: {got:?}");
                    // Timers before the damage are returned first. The next call reports the damage.
                    let next = store.pop_due(TimestampMs(i64::MAX), 999);
                    let is_reported = matches!(next, Err(StoreError::Damaged));
                    assert!(
                        got.len() == whole.len() || is_reported,
                        "{path:?} at {at}: {next:?}"
                    );
                }
                Err(error) => panic!("{error}"),
            }
        }
    }
}

/// Lets each read fail once. The timers must still be returned completely and in order.
#[test]
fn a_read_that_fails_loses_nothing() {
    let disk = CrashDisk::new();
    let mut written = store(&disk);
    for id in 0..300 {
        written.insert(entry(id * 60_000, id));
    }
    let checkpoint = written.capture(TimestampMs(NOW), Marks::default()).unwrap();
    checkpoint.write().unwrap();
    let open = |disk: &CrashDisk| {
        TimerStore::open(options(disk), Offset(0))
            .unwrap()
            .unwrap()
            .0
    };
    let reads = {
        let disk = disk.kill();
        let mut store = open(&disk);
        let before = disk.counters().reads;
        assert_eq!(
            store.pop_due(TimestampMs(i64::MAX), 999).unwrap().len(),
            300
        );
        disk.counters().reads - before
    };
    assert!(reads > 1, "{reads}");
    for nth in 1..=reads {
        let disk = disk.kill();
        let mut store = open(&disk);
        disk.fail_read(nth);
        let mut got = Vec::new();
        let mut failed = 0;
        while got.len() < 300 && failed < 3 {
            // `next_due` may fail, too, but must not lose timers.
            let _ = store.next_due();
            match store.pop_due(TimestampMs(i64::MAX), 7) {
                Ok(due) => got.extend(ids(&due)),
                Err(_) => failed += 1,
            }
        }
        assert_eq!(got, (0..300).collect::<Vec<_>>(), "read {nth} failed");
    }
}

#[test]
fn timers_of_ended_schedules_are_counted_apart_also_after_a_checkpoint() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    let bookkeeping = |id| entry(crate::BOOKKEEPING.start.0, id);
    for entry in [entry(10, 1), bookkeeping(2), bookkeeping(3), bookkeeping(4)] {
        store.insert(entry);
    }
    store.remove(bookkeeping(3));
    let checkpoint = store.capture(TimestampMs(NOW), Marks::default());
    checkpoint.unwrap().write().unwrap();
    let opened = TimerStore::open(options(&disk), Offset(9));
    let (mut store, _) = opened.unwrap().unwrap();
    assert_eq!((store.len(), store.bookkeeping()), (3, (2, 6)));
    let counts = store
        .snapshot()
        .histogram_without_bookkeeping(&[DueTime(NOW)]);
    assert_eq!(counts.unwrap(), [0, 1]);
}

#[test]
fn a_lookup_reads_one_block_however_many_runs_overlap() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    let timer = |id| entry(id * 7 % 1_000, id);
    for run in 0..10 {
        for id in (run..10_000).step_by(10) {
            store.insert(timer(id));
        }
        store.flush(TimestampMs(NOW)).unwrap();
    }
    let before = disk.counters().reads;
    for wanted in (0..10_000).map(timer) {
        assert_eq!(store.get(wanted.key).unwrap(), Some(wanted.place));
    }
    assert!(disk.counters().reads - before < 11_000);
}

#[test]
fn removed_timers_are_skipped_in_steps_and_only_once() {
    let disk = CrashDisk::new();
    let mut store = store(&disk);
    for id in 0..=10_000 {
        store.insert(entry(100 + id, id));
    }
    store.flush(TimestampMs(NOW)).unwrap();
    for id in 0..10_000 {
        store.remove(entry(100 + id, id));
    }
    store.flush(TimestampMs(NOW)).unwrap();
    let before = disk.counters().reads;
    let next = store.next_due().unwrap().unwrap();
    assert!((NOW + 100..NOW + 10_100).contains(&next.0));
    store.insert(entry(1, 20_001));
    store.insert(entry(20_000, 20_002));
    assert_eq!(
        ids(&store.pop_due(TimestampMs(NOW + 1), 9).unwrap()),
        [20_001]
    );
    assert!(disk.counters().reads - before < 10);

    assert_eq!(store.pop_due(TimestampMs(NOW + 9_900), 9).unwrap(), []);
    store.insert(entry(50, 20_003));
    store.flush(TimestampMs(NOW)).unwrap();
    let before = disk.counters().reads;
    assert_eq!(
        ids(&store.pop_due(TimestampMs(NOW + 20_000), 9).unwrap()),
        [20_003, 10_000, 20_002]
    );
    assert!(disk.counters().reads - before < 30);
}
