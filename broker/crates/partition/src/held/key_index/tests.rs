use std::{fs, path::Path};

use common::units::NodeId;
use storage::data_dir::DataDir;
use uuid::Uuid;

use super::*;

const PARTITION: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(1),
    index: 0,
};

fn put(index: &KeyIndex, key: &[u8], id: i64) {
    let new = NewKey {
        key: Bytes::copy_from_slice(key),
        id: ScheduleId(id),
        due: DueTime(1),
        repeats: false,
        frame: Offset(0),
    };
    index.put(PARTITION, [&new]).unwrap();
}

fn id_of(index: &KeyIndex, key: u8) -> Option<ScheduleId> {
    index.get(PARTITION, &[key]).unwrap().map(|keyed| keyed.id)
}

#[test]
fn the_removal_of_a_partition_spares_its_neighbors() {
    let dir = tempfile::tempdir().unwrap();
    let keys = KeyIndex::open(dir.path().join("keys")).unwrap();
    let partitions = [0, 1, 2].map(|index| PartitionKey { index, ..PARTITION });
    let new = NewKey {
        key: Bytes::from_static(&[0xff; 3]),
        id: ScheduleId(7),
        due: DueTime(1),
        repeats: false,
        frame: Offset(0),
    };
    for partition in partitions {
        keys.put(partition, [&new]).unwrap();
    }
    keys.remove_partition(partitions[1]).unwrap();
    let has_key = partitions.map(|p| keys.get(p, &new.key).unwrap().is_some());
    let has_last_id = partitions.map(|p| keys.is_ahead(p, Offset(0)).unwrap());
    assert_eq!([has_key, has_last_id], [[true, false, true]; 2]);
}

#[test]
fn an_older_record_does_not_hide_that_the_index_is_ahead() {
    let dir = tempfile::tempdir().unwrap();
    let index = KeyIndex::open(dir.path().join("keys")).unwrap();
    for (key, id) in [(b"k", 9), (b"j", 3)] {
        put(&index, key, id);
    }
    assert!(index.is_ahead(PARTITION, Offset(5)).unwrap());
    index.end_at(PARTITION, Offset(5)).unwrap();
    assert!(!index.is_ahead(PARTITION, Offset(5)).unwrap());
}

#[test]
fn a_failed_write_is_reported_only_while_the_index_refuses_writes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    let index = KeyIndex::open(path.clone()).unwrap();
    put(&index, b"k", 1);
    index.has_failed_write.store(true, Ordering::Relaxed);
    assert!(index.write_error().is_none());
    // The next flush fails, because a device cannot be synced.
    for number in 0..50 {
        std::os::unix::fs::symlink("/dev/null", path.join(format!("{number:06}.sst"))).unwrap();
    }
    let key = Bytes::from(vec![0; 64 << 10]);
    let refused = (0..10_000).find_map(|_| index.remove_all(PARTITION, [&key].into_iter()).err());
    let reported = index.write_error().unwrap();
    assert_eq!(reported.to_string(), refused.unwrap().to_string());
    assert!(!reported.is_disk_full());
}

#[test]
fn the_timers_are_removed_once_if_the_index_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = DataDir::open(dir.path(), NodeId(1)).unwrap();
    let timers = data_dir.partition_dir("t", 0).join("timers");
    let are_kept = || {
        fs::create_dir_all(&timers).unwrap();
        drop(KeyIndex::open_in(&data_dir).unwrap());
        timers.exists()
    };
    assert!(are_kept());
    put(&KeyIndex::open_in(&data_dir).unwrap(), b"k", 1);
    assert!(are_kept());
    fs::remove_dir_all(data_dir.path().join("index")).unwrap();
    assert!(!are_kept());
    assert!(are_kept());
}

/// A power loss may take any page of the unsynced writes. The timers' checkpoint is older than these, so their keys are read from the log
/// again.
#[test]
fn the_index_opens_after_a_power_loss_destroyed_a_page() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys");
    let index = KeyIndex::open(path.clone()).unwrap();
    for id in 0..200u8 {
        put(&index, &[id], id.into());
    }
    drop(index);
    let mut logs: Vec<_> = fs::read_dir(&path)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|file| file.extension().is_some_and(|extension| extension == "log"))
        .collect();
    logs.sort();
    let log = logs.pop().unwrap();
    let mut bytes = fs::read(&log).unwrap();
    let page = 8 << 10..12 << 10;
    assert!(bytes.len() > page.end + 1000, "{}", bytes.len());
    bytes[page].fill(0);
    fs::write(&log, &bytes).unwrap();
    let index = KeyIndex::open(path).unwrap();
    assert_eq!(id_of(&index, 7), Some(ScheduleId(7)));
    assert_eq!(id_of(&index, 199), None);
}

/// Damages each file of an index whose keys were synced, and starts again.
#[test]
fn an_index_has_all_synced_keys_or_the_timers_are_built_again() {
    let damages: [&dyn Fn(&Path); 4] = [
        &|file| fs::remove_file(file).unwrap(),
        &|file| fs::write(file, &fs::read(file).unwrap()[..bytes(file) / 2]).unwrap(),
        &|file| {
            edit(file, |all| {
                all.rchunks_mut(600).next().unwrap_or_default().fill(0);
            });
        },
        &|file| edit(file, |all| all.iter_mut().take(1).for_each(flip)),
    ];
    let mut rebuilt = 0;
    'files: for number in 0.. {
        for damage in damages {
            let dir = tempfile::tempdir().unwrap();
            let data_dir = DataDir::open(dir.path(), NodeId(1)).unwrap();
            // Each start moves the keys before it into a table file.
            for ids in [0..70u8, 70..140, 140..200] {
                let index = KeyIndex::open_in(&data_dir).unwrap();
                ids.for_each(|id| put(&index, &[id], id.into()));
                index.sync().unwrap();
            }
            let timers = data_dir.partition_dir("t", 0).join("timers");
            fs::create_dir_all(&timers).unwrap();
            let files = fs::read_dir(data_dir.path().join("index/keys")).unwrap();
            let mut files: Vec<_> = files.map(|entry| entry.unwrap().path()).collect();
            files.push(data_dir.path().join("schedule-keys.initialised"));
            files.sort();
            let Some(file) = files.get(number) else {
                break 'files;
            };
            damage(file);
            let mut index = KeyIndex::open_in(&data_dir).unwrap();
            let has_all = |index: &KeyIndex| {
                index
                    .list(PARTITION, None, 500)
                    .map(|keys| keys.len() == 200)
            };
            if has_all(&index).is_err() {
                drop(index);
                index = KeyIndex::open_in(&data_dir).unwrap();
            }
            assert!(
                has_all(&index).unwrap() || !timers.exists(),
                "{}",
                file.display()
            );
            rebuilt += usize::from(!timers.exists());
        }
    }
    assert!(rebuilt > 10, "{rebuilt}");
}

/// RocksDB forgets the table files that a shortened manifest lacks, and still reads the later writes. Some of these files have no sync.
#[test]
fn an_index_whose_manifest_ends_early_has_all_keys_or_is_built_again() {
    const KEYS_PER_START: u16 = 1_100;
    for (starts, sixteenths) in [1, 2]
        .into_iter()
        .flat_map(|n| (1..16).map(move |i| (n, i)))
    {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = DataDir::open(dir.path(), NodeId(1)).unwrap();
        for start in 0..starts {
            let index = KeyIndex::open_in(&data_dir).unwrap();
            for id in start * KEYS_PER_START..(start + 1) * KEYS_PER_START {
                put(&index, &id.to_be_bytes().repeat(4_000), id.into());
            }
            index.sync().unwrap();
        }
        let timers = data_dir.partition_dir("t", 0).join("timers");
        fs::create_dir_all(&timers).unwrap();
        let folder = data_dir.path().join("index/keys");
        let manifest = folder.join(fs::read_to_string(folder.join("CURRENT")).unwrap().trim());
        let all = fs::read(&manifest).unwrap();
        fs::write(&manifest, &all[..all.len() * sixteenths / 16]).unwrap();
        let index = KeyIndex::open_in(&data_dir).unwrap();
        let keys = index.list(PARTITION, None, usize::MAX).unwrap().len();
        assert!(
            keys == usize::from(starts * KEYS_PER_START) || !timers.exists(),
            "{starts} starts, {sixteenths} sixteenths"
        );
    }
}

fn flip(byte: &mut u8) {
    *byte ^= 1;
}

fn bytes(file: &Path) -> usize {
    fs::read(file).unwrap().len()
}

fn edit(file: &Path, change: impl FnOnce(&mut [u8])) {
    let mut all = fs::read(file).unwrap();
    change(&mut all);
    fs::write(file, all).unwrap();
}
