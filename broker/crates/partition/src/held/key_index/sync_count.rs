//! Finds out whether the index of schedule keys has lost writes that it had synced.
//!
//! A checkpoint of timers relies on such writes, and RocksDB takes damage at the end of a file for a torn write. So the syncs are numbered twice: in the
//! index, and afterwards in the file `schedule-keys.initialised` of the data folder. The index has the entry 0 and that of its last sync, which has
//! removed the one before. Any other set of entries shows that a file is lost.

use std::{
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::{
    checkpoint,
    disk::RealDisk,
    kv::{Kv, KvError, Writes},
    sealed,
};

use super::failed_at;

const FILE: &str = "schedule-keys.initialised";
/// The number of an index that must be built again.
const SPOILED: u64 = u64::MAX;

/// The content of the file. Releases before 0.3.0 look only at whether it exists.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    syncs: u64,
}

/// The number of the last sync of an index.
#[derive(Debug)]
pub(super) struct SyncCount {
    file: PathBuf,
    /// Locked during a sync. It is 0 if the file has no number.
    last: Mutex<u64>,
    has_writes: AtomicBool,
}

impl SyncCount {
    /// Reads the file of a data folder.
    pub(super) fn read(folder: &Path) -> Self {
        let file = folder.join(FILE);
        let bytes = std::fs::read(&file).unwrap_or_default();
        Self {
            file,
            last: Mutex::new(sealed::unseal(&bytes).map_or(0, |stored: Stored| stored.syncs)),
            has_writes: AtomicBool::new(false),
        }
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
        let last = *self.last.lock();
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
        if std::mem::replace(&mut *self.last.lock(), own) != own || own == 0 {
            self.note_write();
        }
        Ok(())
    }

    /// Begins the count of an index that has none.
    pub(super) fn begin(&self, store: &Kv) -> Result<(), KvError> {
        let mut last = self.last.lock();
        let mut writes = Writes::default();
        writes.put(&entry(0), &[]);
        writes.put(&entry(1), &[]);
        store.write(writes)?;
        *last = 1;
        self.store(1)
    }

    /// Notes a write that the next sync must count.
    pub(super) fn note_write(&self) {
        self.has_writes.store(true, SeqCst);
    }

    /// Makes all writes durable, and counts that.
    pub(super) fn sync(&self, store: &Kv) -> Result<(), KvError> {
        let mut last = self.last.lock();
        if *last == SPOILED || !self.has_writes.swap(false, SeqCst) {
            return Ok(());
        }
        let mut writes = Writes::default();
        if *last == 0 {
            // It is written only once, so that it is lost with the oldest file.
            writes.put(&entry(0), &[]);
        } else {
            writes.delete(&entry(*last));
        }
        writes.put(&entry(*last + 1), &[]);
        let written = store.write_lazily(writes).map(|()| *last += 1);
        let synced = written.and_then(|()| store.sync());
        let counted = synced.and_then(|()| self.store(*last));
        counted.inspect_err(|_| self.note_write())
    }

    /// Makes the next start build the index again.
    pub(super) fn spoil(&self) -> Result<(), KvError> {
        let mut last = self.last.lock();
        if *last != SPOILED {
            self.store(SPOILED)?;
            *last = SPOILED;
        }
        Ok(())
    }

    fn store(&self, syncs: u64) -> Result<(), KvError> {
        let stored = sealed::seal(&Stored { syncs })
            .and_then(|bytes| checkpoint::replace(&RealDisk, &self.file, &bytes));
        stored.map_err(failed_at(&self.file))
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
