//! Finds out whether the index of schedule keys has lost writes that it had synced.
//!
//! A checkpoint of timers relies on such writes, and RocksDB takes damage at the end of a file for a torn write. So each sync gets a number, in the
//! index, and afterwards in the file `schedule-keys.initialised` of the data folder. Writes between syncs get numbers, too, so that each table file has one.
//! The index has the entry 0 and that of its last number, which has removed the one before. Any other set of entries shows that a file is lost.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{
    checkpoint,
    disk::RealDisk,
    kv::{Kv, KvError, Writes},
    sealed,
};

use super::open::io_error_for;

const FILE: &str = "schedule-keys.initialised";
/// The number of an index that must be built again.
const SPOILED: u64 = u64::MAX;
/// A write gets a number after this many bytes. A table file has several times as many.
const NUMBER_EVERY_BYTES: usize = 64 << 10;

/// The content of the file. Releases before 0.3.0 look only at whether it exists.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    syncs: u64,
}

/// The number of the last sync of an index.
#[derive(Debug)]
pub(super) struct SyncCount {
    file: PathBuf,
    /// The number in the file, or 0. Locked during a sync.
    stored: Mutex<u64>,
    /// The last number in the index, or 0.
    last: Mutex<u64>,
    unnumbered_bytes: AtomicUsize,
    has_writes: AtomicBool,
}

impl SyncCount {
    /// Reads the file of a data folder.
    pub(super) fn read(folder: &Path) -> Self {
        let file = folder.join(FILE);
        let bytes = std::fs::read(&file).unwrap_or_default();
        Self {
            file,
            stored: Mutex::new(sealed::unseal(&bytes).map_or(0, |stored: Stored| stored.syncs)),
            last: Mutex::new(0),
            unnumbered_bytes: AtomicUsize::new(0),
            has_writes: AtomicBool::new(false),
        }
    }

    /// Returns whether the file has a number.
    pub(super) fn is_stored(&self) -> bool {
        *self.stored.lock() > 0
    }

    /// Returns why the index must be built again.
    pub(super) fn verify(&self, store: Option<&Kv>) -> Result<(), String> {
        let Some(store) = store else {
            return if self.file.exists() {
                Err("it is missing".to_owned())
            } else {
                Ok(())
            };
        };
        let last = *self.stored.lock();
        match numbers(store).map_err(|error| error.to_string())?[..] {
            _ if last == SPOILED => Err("an earlier run has found damage".to_owned()),
            [] if last == 0 => Ok(()),
            [0, own] if own >= last => Ok(()),
            _ => Err(format!("it has lost writes up to its sync {last}")),
        }
    }

    /// Continues the count of a verified index. If the file lags behind, the next sync writes it: a start must work on a full disk.
    pub(super) fn resume(&self, store: &Kv) -> Result<(), KvError> {
        let own = numbers(store)?.pop().unwrap_or(0);
        *self.last.lock() = own;
        if *self.stored.lock() != own || own == 0 {
            self.has_writes.store(true, SeqCst);
        }
        Ok(())
    }

    /// Begins the count of an index that has none.
    pub(super) fn begin(&self, store: &Kv) -> Result<(), KvError> {
        let mut stored = self.stored.lock();
        let number = self.write_numbered(store, Writes::default())?;
        store.sync()?;
        self.store(&mut stored, number)
    }

    /// Writes to the index. The next sync counts that.
    pub(super) fn write(&self, store: &Kv, writes: Writes) -> Result<(), KvError> {
        let bytes = self.unnumbered_bytes.fetch_add(writes.bytes(), SeqCst) + writes.bytes();
        let written = if bytes < NUMBER_EVERY_BYTES {
            store.write_lazily(writes)
        } else {
            self.write_numbered(store, writes).map(drop)
        };
        self.has_writes.store(true, SeqCst);
        written
    }

    /// Writes to the index together with the next number, and returns that.
    fn write_numbered(&self, store: &Kv, mut writes: Writes) -> Result<u64, KvError> {
        let mut last = self.last.lock();
        if *last == 0 {
            // It is written only once, so that it is lost with the oldest file.
            writes.put(&entry(0), &[]);
        } else {
            writes.delete(&entry(*last));
        }
        writes.put(&entry(*last + 1), &[]);
        self.unnumbered_bytes.store(0, SeqCst);
        store.write_lazily(writes)?;
        *last += 1;
        Ok(*last)
    }

    /// Makes all writes durable, and counts that.
    pub(super) fn sync(&self, store: &Kv) -> Result<(), KvError> {
        let mut stored = self.stored.lock();
        if *stored == SPOILED || !self.has_writes.swap(false, SeqCst) {
            return Ok(());
        }
        let number = self.write_numbered(store, Writes::default());
        let counted = number.and_then(|number| {
            store.sync()?;
            self.store(&mut stored, number)
        });
        counted.inspect_err(|_| self.has_writes.store(true, SeqCst))
    }

    /// Makes the next start build the index again.
    pub(super) fn spoil(&self) -> Result<(), KvError> {
        let mut stored = self.stored.lock();
        if *stored == SPOILED {
            return Ok(());
        }
        self.store(&mut stored, SPOILED)
    }

    fn store(&self, stored: &mut u64, syncs: u64) -> Result<(), KvError> {
        let written = sealed::seal(&Stored { syncs })
            .and_then(|bytes| checkpoint::replace(&RealDisk, &self.file, &bytes));
        written.map_err(io_error_for(&self.file))?;
        *stored = syncs;
        Ok(())
    }
}

/// Returns the name of a number's entry. No topic has the id 0.
fn entry(number: u64) -> Vec<u8> {
    [&[0; 16][..], &number.to_be_bytes()].concat()
}

fn numbers(store: &Kv) -> Result<Vec<u64>, KvError> {
    let entries = store.scan(&entry(0), &entry(u64::MAX))?.into_iter();
    let numbers = entries.filter_map(|(name, _)| Some(u64::from_be_bytes(*name.last_chunk()?)));
    Ok(numbers.collect())
}
