//! Timer files: any bytes in manifest and runs. Each change names a file and what it then holds: some of its bytes replaced, or all;
//! with the checksums put right, so that what is behind them is reached. What opens gives timers in order, none before its time.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use common::units::{DueTime, Offset, ScheduleId, TimestampMs};
use scheduler::{
    HoldPlace, Marks, StoreOptions, TimerEntry, TimerKey, TimerStore,
    store::{seal_block, seal_manifest},
};
use storage::disk::{Disk, crash::CrashDisk};

use crate::log::disk_of;

const NOW: i64 = 1_800_000_000_000;
const BLOCK: usize = 4096;

static FILES: LazyLock<BTreeMap<PathBuf, Vec<u8>>> = LazyLock::new(|| {
    let disk = empty();
    let mut store = TimerStore::create(options(&disk)).unwrap();
    for id in 0..100 {
        store.insert(entry(id, NOW + 1 + id % 7 * 3_600_000 + id));
        if id == 60 {
            store.flush(TimestampMs(NOW)).unwrap();
            for id in 0..8 {
                let settled = entry(id, NOW + 1 + id % 7 * 3_600_000 + id);
                store.settle(settled.key).unwrap();
            }
        }
    }
    let marks = Marks {
        replay_from: Offset(100),
        settled_to: Offset(100),
    };
    store
        .capture(TimestampMs(NOW), marks)
        .unwrap()
        .write()
        .unwrap();
    disk.files()
});

fn empty() -> CrashDisk {
    let disk = CrashDisk::new();
    disk.create_dir_all(Path::new("/data/timers")).unwrap();
    disk
}

fn options(disk: &CrashDisk) -> StoreOptions {
    let mut options = StoreOptions::new("/data/timers".into(), Arc::new(disk.clone()));
    (options.memtable_max, options.ahead_max) = (24, 8);
    options.small_runs_max = 2;
    options.moved_max = 4;
    options
}

fn entry(id: i64, due: i64) -> TimerEntry {
    TimerEntry {
        key: TimerKey {
            due: DueTime(due),
            id: ScheduleId(id),
        },
        place: HoldPlace {
            hold: Offset(id - id % 5),
            index: 1,
            moved: id % 9 == 0,
            bytes: 100,
        },
    }
}

/// Tries some bytes.
pub fn run(data: &[u8]) {
    let mut files = FILES.clone();
    let names: Vec<_> = files.keys().cloned().collect();
    let mut data = data;
    while let [which, how, high, low, len, rest @ ..] = data {
        let (bytes, rest) = rest.split_at(usize::from(*len).min(rest.len()));
        data = rest;
        let path = &names[usize::from(*which) % names.len()];
        let file = files.get_mut(path).unwrap();
        if how.is_multiple_of(8) {
            *file = bytes.to_vec();
        } else {
            let at = usize::from(u16::from_be_bytes([*high, *low])) % (file.len() + 1);
            let end = (at + bytes.len()).min(file.len());
            file[at..end].copy_from_slice(&bytes[..end - at]);
        }
        if how & 0x80 == 0 {
            seal(path, file);
        }
    }
    let disk = disk_of(&files);
    let Ok(Some((mut store, _))) = TimerStore::open(options(&disk), Offset(1_000)) else {
        return;
    };
    let all = TimerKey {
        due: DueTime(i64::MIN),
        id: ScheduleId(i64::MIN),
    };
    let _ = store.scan(all, DueTime(i64::MAX), 1_000);
    let _ = store.get(entry(7, NOW + 8).key);
    let _ = store.join_runs();
    for (id, now) in (1_000..).zip([NOW, NOW + 3_600_000, NOW + 86_400_000]) {
        let Ok(due) = store.pop_due(TimestampMs(now), 1_000) else {
            return;
        };
        assert!(due.iter().all(|entry| entry.key.due.0 <= now), "early");
        store.insert(entry(id, now + 5));
        if store.flush(TimestampMs(now)).is_err() || store.next_due().is_err() {
            return;
        }
    }
}

fn seal(path: &Path, file: &mut [u8]) {
    if path.extension() == Some("runs".as_ref()) {
        let (blocks, _) = file.as_chunks_mut::<BLOCK>();
        for block in blocks {
            seal_block(block);
        }
    } else {
        seal_manifest(file);
    }
}
