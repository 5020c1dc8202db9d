//! A store with RocksDB for many small entries that are added in sorted runs, looked up often, and expire.
//!
//! An entry has an owner, a name of 16 bytes and a value of 16 bytes. A run is written as one table file, which RocksDB ingests, together with marks
//! that say how far the run goes. So there is no write-ahead log, and after a crash the store has the whole run or nothing of it. If two runs have
//! the same name, the later one counts. RocksDB removes entries that [`Rule`] allows to remove when it merges files, and within a day in any case.
//!
//! RocksDB opens without the runs that a shortened manifest lacks. So each run has its number in a mark, and the file `runs` gets that number afterwards.
//!
//! The block cache limits the memory. Index and filter blocks use it, too. Other reads use the page cache.

mod options;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use rocksdb::{
    BoundColumnFamily, Cache, DBWithThreadMode, IngestExternalFileOptions, IteratorMode,
    MultiThreaded, Options, ReadOptions, SstFileWriter, WriteBatch, WriteOptions, properties,
};
use serde::{Deserialize, Serialize};

use self::options::{READAHEAD_BYTES, options};
use super::{KvError, back_pressure, merging::Merging};
use crate::{checkpoint, disk::RealDisk, sealed};

type Db = DBWithThreadMode<MultiThreaded>;

const COLUMN: &str = "default";
/// The file that keeps a damaged store from being opened again. An open reads only a few blocks, and would not notice.
const DAMAGED: &str = "damaged";
/// The name of the mark and of the file that have the number of the last run.
const RUNS: &str = "runs";
const CACHE_BYTES: usize = 14 << 20;
/// Bytes of an entry in a large file, with its part of the index and filter.
const ENTRY_BYTES: u64 = 43;
/// The prefix of marks. It is owner 0, who has no entries.
const MARKS: [u8; OWNER_LEN] = [0; OWNER_LEN];
const OWNER_LEN: usize = 4;
const KEY_LEN: usize = OWNER_LEN + NAME_LEN;
const NAME_LEN: usize = 16;
/// Bytes of a value.
pub const VALUE_LEN: usize = 16;

/// The owner of entries. The number is never 0, and never used again for another owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner(pub u32);

/// The name of an entry, by which it is found.
pub type Name = u128;
/// The value of an entry.
pub type Value = [u8; VALUE_LEN];

/// Returns whether an entry can be removed.
pub type Rule = Arc<dyn Fn(Owner, &Value) -> bool + Send + Sync>;

/// The store.
pub struct Runs {
    db: Db,
    path: PathBuf,
    options: Options,
    last_run: AtomicU64,
    cache: Cache,
    merging: Arc<Merging>,
    is_damaged: AtomicBool,
}

impl fmt::Debug for Runs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runs")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// The content of the file [`RUNS`].
#[derive(Debug, Serialize, Deserialize)]
struct Count {
    runs: u64,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Estimated number of entries.
    pub entries: u64,
    /// Bytes of its table files.
    pub bytes: u64,
    /// Number of table files.
    pub files: u64,
    /// Bytes of the block cache in use.
    pub cache_bytes: u64,
    /// Bytes of files that have to be merged.
    pub pending_compaction_bytes: u64,
}

/// Entries and marks that are added together.
#[derive(Debug, Default)]
pub struct Run {
    /// Entries by owner, in any order. If two have the same name, the last one counts.
    pub entries: BTreeMap<Owner, Vec<(Name, Value)>>,
    /// Marks that are set together with the entries.
    pub marks: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Runs {
    /// Opens or creates the store in `path`.
    pub fn open(path: &Path, rule: Rule) -> Result<Self, KvError> {
        let cache = Cache::new_hyper_clock_cache(CACHE_BYTES, 0);
        let merging = Arc::new(Merging::new());
        let options = options(&cache, rule, Arc::clone(&merging));
        let failed = |source| KvError::Io {
            path: path.to_path_buf(),
            source,
        };
        if path.join(DAMAGED).exists() {
            return Err(failed(io::Error::other("an earlier run has found damage")));
        }
        std::fs::create_dir_all(path).map_err(failed)?;
        let _ = std::fs::remove_file(super::spare(path));
        let columns = [(COLUMN, options.clone())];
        let db =
            Db::open_cf_with_opts(&options, path, columns).map_err(|source| KvError::Store {
                path: path.to_path_buf(),
                source,
            })?;
        let store = Self {
            db,
            path: path.to_path_buf(),
            options,
            last_run: AtomicU64::new(0),
            cache,
            merging,
            is_damaged: AtomicBool::new(false),
        };
        let mark = store.mark(RUNS.as_bytes())?.unwrap_or_default();
        let last_run = mark.first_chunk().map_or(0, |n| u64::from_be_bytes(*n));
        let file = std::fs::read(path.join(RUNS)).unwrap_or_default();
        if sealed::unseal(&file).is_some_and(|count: Count| count.runs > last_run) {
            let why = format!("it has lost what followed its run {last_run}");
            return Err(failed(io::Error::other(why)));
        }
        store.last_run.store(last_run, Ordering::Relaxed);
        super::keep_room(path, super::SPARE_BYTES);
        Ok(store)
    }

    /// Returns whether a call has met damage. The store then does not open again.
    pub fn is_damaged(&self) -> bool {
        self.is_damaged.load(Ordering::Relaxed)
    }

    /// Returns the values of these names, in the same order. The lookup is faster if the names are sorted.
    pub fn get_many(&self, owner: Owner, names: &[Name]) -> Result<Vec<Option<Value>>, KvError> {
        let Some(column) = self.column() else {
            return Ok(vec![None; names.len()]);
        };
        let keys: Vec<_> = names.iter().map(|name| key(owner, *name)).collect();
        let found = self
            .db
            .batched_multi_get_cf(&column, &keys, keys.is_sorted());
        found
            .into_iter()
            .map(|value| {
                let value = value.map_err(|source| self.store(source))?;
                Ok(value.and_then(|value| Value::try_from(&value[..]).ok()))
            })
            .collect()
    }

    /// Adds a run. It is durable when this returns.
    pub fn take_in(&self, mut run: Run) -> Result<(), KvError> {
        for entries in run.entries.values_mut() {
            // The sort is stable, so entries with the same name stay in order.
            entries.sort_by_key(|(name, _)| *name);
        }
        let runs = self.last_run.fetch_add(1, Ordering::Relaxed) + 1;
        run.marks.insert(RUNS.into(), runs.to_be_bytes().into());
        let file = self.path.join(format!("run-{runs}.incoming"));
        let written = self.write_file(&file, &run);
        // A file that cannot be written says nothing about those of the store.
        let is_of_file = written.is_err() && self.path.exists();
        let done = written.and_then(|()| {
            fetch(&file);
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            self.db.ingest_external_file_opts(&options, vec![&file])
        });
        if done.is_err() {
            // If the file cannot be removed, nothing reads it, and a later run with this number replaces it.
            let _ = std::fs::remove_file(&file);
        }
        done.map_err(|source| {
            if is_of_file {
                KvError::Store { path: file, source }
            } else {
                self.store(source)
            }
        })?;
        let counted = sealed::seal(&Count { runs })
            .and_then(|bytes| checkpoint::replace(&RealDisk, &self.path.join(RUNS), &bytes));
        if let Err(error) = counted {
            tracing::warn!(store = %self.path.display(), %error, "the number of a run cannot be stored; the next run tries again");
        }
        self.merging
            .came(self.number(&properties::num_files_at_level(0)));
        Ok(())
    }

    fn write_file(&self, file: &Path, run: &Run) -> Result<(), rocksdb::Error> {
        let mut writer = SstFileWriter::create(&self.options);
        writer.open(file)?;
        for (name, value) in &run.marks {
            writer.put(mark_key(name), value)?;
        }
        for (owner, entries) in &run.entries {
            let mut entries = entries.iter().peekable();
            while let Some((name, value)) = entries.next() {
                if entries.peek().is_none_or(|(next, _)| next != name) {
                    writer.put(key(*owner, *name), value)?;
                }
            }
        }
        writer.finish()
    }

    /// Sets marks without a run. A crash can undo this.
    pub fn mark_lazily(&self, marks: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<(), KvError> {
        let mut writes = WriteBatch::default();
        for (name, value) in marks {
            writes.put(mark_key(name), value);
        }
        self.write(writes)
    }

    fn write(&self, writes: WriteBatch) -> Result<(), KvError> {
        back_pressure::write(&self.db, writes, &WriteOptions::default())
            .map_err(|source| self.store(source))
    }

    /// Returns the value of a mark.
    pub fn mark(&self, name: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.db
            .get(mark_key(name))
            .map_err(|source| self.store(source))
    }

    /// Returns all marks whose name has this beginning. The returned names lack it.
    pub fn marks(&self, beginning: &[u8]) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, KvError> {
        let prefix = mark_key(beginning);
        let mut found = BTreeMap::new();
        let from = IteratorMode::From(&prefix, rocksdb::Direction::Forward);
        for item in self.db.iterator(from) {
            let (key, value) = item.map_err(|source| self.store(source))?;
            let Some(name) = key.strip_prefix(prefix.as_slice()) else {
                break;
            };
            found.insert(name.to_vec(), value.into_vec());
        }
        Ok(found)
    }

    /// Removes the entries of an owner, and these marks. A power loss undoes that until [`Self::sync`].
    pub fn remove_owner(&self, owner: Owner, marks: &[Vec<u8>]) -> Result<(), KvError> {
        let (from, to) = (
            owner.0.to_be_bytes(),
            owner.0.saturating_add(1).to_be_bytes(),
        );
        let mut writes = WriteBatch::default();
        for name in marks {
            writes.delete(mark_key(name));
        }
        self.write(writes)?;
        // Removes files that only have entries of this owner at once. The next merge removes its entries from other files.
        self.db
            .delete_file_in_range(from, to)
            .map_err(|source| self.store(source))?;
        let mut writes = WriteBatch::default();
        writes.delete_range(from, to);
        self.write(writes)
    }

    /// Makes earlier removals durable.
    pub fn sync(&self) -> Result<(), KvError> {
        self.db.flush_wal(true).map_err(|source| self.store(source))
    }

    /// Calls `each` with all entries of one moment, by owner and name, until it returns false.
    pub fn for_each(
        &self,
        each: &mut dyn FnMut(Owner, Name, &Value) -> bool,
    ) -> Result<(), KvError> {
        self.for_each_from(Owner(1), 0, each)
    }

    /// Works like [`Self::for_each`], but begins at this entry.
    pub fn for_each_from(
        &self,
        owner: Owner,
        name: Name,
        each: &mut dyn FnMut(Owner, Name, &Value) -> bool,
    ) -> Result<(), KvError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_readahead_size(READAHEAD_BYTES);
        options.set_iterate_lower_bound(key(owner, name));
        for item in self.db.iterator_opt(IteratorMode::Start, options) {
            let (key, value) = item.map_err(|source| self.store(source))?;
            let owner = key.first_chunk::<OWNER_LEN>();
            let name = key.get(OWNER_LEN..).and_then(<[u8]>::first_chunk);
            if let (Some(owner), Some(name), Ok(value)) = (owner, name, Value::try_from(&*value))
                && !each(
                    Owner(u32::from_be_bytes(*owner)),
                    Name::from_be_bytes(*name),
                    &value,
                )
            {
                break;
            }
        }
        Ok(())
    }

    /// Estimates the number and the bytes of an owner's entries.
    pub fn size_of(&self, owner: Owner) -> (u64, u64) {
        let (from, to) = (
            owner.0.to_be_bytes(),
            owner.0.saturating_add(1).to_be_bytes(),
        );
        let range = rocksdb::Range::new(&from, &to);
        let bytes = self.db.get_approximate_sizes(&[range]);
        let bytes = bytes.first().copied().unwrap_or(0);
        let all = self.usage();
        let entries = u128::from(all.entries) * u128::from(bytes) / u128::from(all.bytes.max(1));
        (u64::try_from(entries).unwrap_or(u64::MAX), bytes)
    }

    /// Merges all files, which removes all entries that can be removed. For tests and for maintenance.
    pub fn compact(&self) {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    /// Returns the size of the store.
    pub fn usage(&self) -> Usage {
        let files = self.db.live_files().unwrap_or_default();
        let entries = files.iter().map(|file| match file.num_entries {
            // RocksDB does not know the number of entries of most files that existed when it was opened.
            0 => file.size as u64 / ENTRY_BYTES,
            entries => entries.saturating_sub(file.num_deletions),
        });
        Usage {
            entries: entries.sum(),
            bytes: self.number(properties::LIVE_SST_FILES_SIZE),
            files: files.len() as u64,
            cache_bytes: self.cache.get_usage() as u64,
            pending_compaction_bytes: self.number(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
        }
    }

    fn number(&self, property: &properties::PropName) -> u64 {
        let value = self.db.property_int_value(property);
        value.ok().flatten().unwrap_or(0)
    }

    fn column(&self) -> Option<Arc<BoundColumnFamily<'_>>> {
        self.db.cf_handle(COLUMN)
    }

    fn store(&self, source: rocksdb::Error) -> KvError {
        let path = self.path.clone();
        let error = KvError::Store { path, source };
        let stays_closed = || File::create(self.path.join(DAMAGED)).is_ok() || !self.path.exists();
        if error.is_damage() && !self.is_damaged() && stays_closed() {
            tracing::error!(%error, "an index is damaged");
            self.is_damaged.store(true, Ordering::Relaxed);
        }
        error
    }
}

/// Makes the kernel read a file into the page cache. RocksDB's writer removes what it wrote from there, and lookups of new ids, which search the last
/// runs first, would all wait for the disk.
fn fetch(file: &Path) {
    // If this fails, lookups are only slower.
    let _ = File::open(file)
        .map(|file| rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::WillNeed));
}

fn key(owner: Owner, name: Name) -> [u8; KEY_LEN] {
    let mut key = [0; KEY_LEN];
    let (of, named) = key.split_at_mut(OWNER_LEN);
    of.copy_from_slice(&owner.0.to_be_bytes());
    named.copy_from_slice(&name.to_be_bytes());
    key
}

fn mark_key(name: &[u8]) -> Vec<u8> {
    [&MARKS[..], name].concat()
}
