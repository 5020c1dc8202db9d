use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use rustix::fs::{CWD, Mode, mkfifoat};
use tempfile::TempDir;

use super::*;
use crate::kv::{Kv, KvError, Writes, runs::Runs};

const VALUE_BYTES: usize = 64 << 10;

/// A store whose flush waits at a FIFO. All stores of a process share one thread for flushes, so their later flushes wait, too.
struct HeldFlush {
    kv: Kv,
    /// `None` after the release.
    fifo: parking_lot::Mutex<Option<PathBuf>>,
    _dir: TempDir,
}

impl HeldFlush {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kv");
        let fifo = dir.path().join("fifo");
        let kv = Kv::open(&path).unwrap();
        mkfifoat(CWD, &fifo, Mode::RWXU).unwrap();
        link_tables(&path, &fifo);
        while full_buffers(&kv.db).unwrap() == 0 {
            kv.write(&writes(0)).unwrap();
        }
        Self {
            kv,
            fifo: Some(fifo).into(),
            _dir: dir,
        }
    }

    /// Lets the flush continue. It fails for good, because a FIFO cannot be synced.
    fn release(&self) {
        if let Some(fifo) = self.fifo.lock().take() {
            io::copy(&mut File::open(fifo).unwrap(), &mut io::sink()).unwrap();
        }
    }
}

impl Drop for HeldFlush {
    fn drop(&mut self) {
        self.release();
    }
}

/// Makes a store write its next table files to `target`.
fn link_tables(store: &Path, target: &Path) {
    for number in 0..50 {
        let table = store.join(format!("{number:06}.sst"));
        std::os::unix::fs::symlink(target, table).unwrap();
    }
}

fn writes(key: u32) -> Writes {
    let mut writes = Writes::default();
    writes.put(&key.to_be_bytes(), &vec![0; VALUE_BYTES]);
    writes
}

/// Waits until a store has begun its third buffer. Each buffer has its own write-ahead log.
fn wait_for_two_full_buffers(store: &Path) {
    let logs = || {
        let files = fs::read_dir(store).unwrap().map(|f| f.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|e| e == "log"))
    };
    while logs().count() <= 2 {
        pause(PAUSE);
    }
}

/// Calls `write` for each of `keys`. The first flush fails on a full disk after two buffers are full. Then the disk has space again, because
/// RocksDB removes all unknown table files after a failed flush.
fn write_across_failed_flush(store: &Path, keys: u32, write: impl Fn(u32) + Send) {
    link_tables(store, Path::new("/dev/full"));
    let held = HeldFlush::new();
    thread::scope(|scope| {
        scope.spawn(move || (0..keys).for_each(write));
        wait_for_two_full_buffers(store);
        held.release();
    });
}

/// Repeats a write that does not wait for the recovery itself.
fn repeat_while_full(write: impl Fn() -> Result<(), KvError>) {
    while let Err(error) = write() {
        assert!(error.is_disk_full(), "{error}");
        pause(PAUSE);
    }
}

/// Checks the log of a closed store.
fn assert_recovered(store: &Path) {
    let log = fs::read_to_string(store.join("LOG")).unwrap();
    assert!(log.contains("No space left on device"), "{log}");
    assert!(log.contains("Successfully resumed DB"), "{log}");
}

fn assert_has_keys(kv: &Kv, keys: u32) {
    assert!((0..keys).all(|key| kv.get(&key.to_be_bytes()).unwrap().is_some()));
}

#[test]
fn a_write_waits_for_the_recovery_from_a_failed_flush() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv");
    let keys = 20;
    let kv = Kv::open(&path).unwrap();
    write_across_failed_flush(&path, keys, |key| kv.write(&writes(key)).unwrap());
    drop(kv);
    assert_recovered(&path);
    assert_has_keys(&Kv::open(&path).unwrap(), keys);
}

#[test]
fn a_lazy_store_recovers_from_a_failed_flush() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("kv");
    let keys = 200;
    let kv = Kv::open_lazy(&path).unwrap();
    write_across_failed_flush(&path, keys, |key| {
        repeat_while_full(|| kv.write_lazily(writes(key)));
    });
    kv.sync().unwrap();
    drop(kv);
    assert_recovered(&path);
    assert_has_keys(&Kv::open_lazy(&path).unwrap(), keys);
}

#[test]
fn a_store_of_runs_recovers_from_a_failed_flush() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("runs");
    let keys = 60;
    let open = || Runs::open(&path, Arc::new(|_, _| false)).unwrap();
    let runs = open();
    write_across_failed_flush(&path, keys, |key| {
        let marks = BTreeMap::from([(key.to_be_bytes().into(), vec![0; VALUE_BYTES])]);
        repeat_while_full(|| runs.mark_lazily(&marks));
    });
    drop(runs);
    assert_recovered(&path);
    assert_eq!(open().marks(b"").unwrap().len(), keys as usize);
}

#[test]
fn a_waiting_write_gets_the_error_of_the_flush() {
    let held = HeldFlush::new();
    let kv = &held.kv;
    thread::scope(|scope| {
        let writer = scope.spawn(|| (0..100).find_map(|key| kv.write(&writes(key)).err()));
        wait_for_two_full_buffers(&kv.path);
        held.release();
        let error = writer.join().unwrap().unwrap();
        assert!(error.to_string().contains(".sst"), "{error}");
    });
    assert_eq!(full_buffers(&kv.db).unwrap(), FULL_BUFFERS_MAX);
}

#[test]
fn a_flush_that_hangs_neither_fails_nor_stops_writes() {
    let held = HeldFlush::new();
    let db = &held.kv.db;
    while full_buffers(db).unwrap() <= 2 * FULL_BUFFERS_MAX {
        wait_for_flush(db, &WriteOptions::default(), 2).unwrap();
        db.write(writes(0).0).unwrap();
    }
}
