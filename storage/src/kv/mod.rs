//! A small key-value store with RocksDB, for cluster metadata and for indexes that are too large for memory.
//!
//! Writes are synced, except lazy ones. Each value has a CRC32C, so that a read fails if RocksDB's own checks miss damage. A store whose folder was
//! emptied is not opened, because an empty store would look like a new one, and its data would be lost without an error. [`runs`] is for large
//! indexes whose entries expire.

mod back_pressure;
mod index_options;
mod merging;
pub mod runs;
mod write_log;

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use rocksdb::{
    DB, DBRecoveryMode, DEFAULT_COLUMN_FAMILY_NAME, Direction, IteratorMode, Options, WriteBatch,
    WriteOptions, properties,
};
use thiserror::Error;

use self::{index_options::IndexOptions, write_log::Durability};
use crate::disk::{Disk, OpenMode, RealDisk};

/// Memory for writes that are not in a table file yet. Little is enough, since metadata is small and changes rarely.
const WRITE_BUFFER_BYTES: usize = 256 << 10;
/// The open files of a store that is not an index.
const OPEN_FILES: i32 = 64;
/// The most keys of one lookup. Each value that is found keeps its block in memory.
const KEYS_PER_LOOKUP: usize = 128;
/// A file that shows that the store was created. It is beside the store's folder, so that an emptied folder is noticed.
const MARKER: &str = "kv.initialised";
/// Space that is reserved for the next start, which writes the records of the write-ahead log to a table file. Without it, a node that was killed on
/// a full disk could not start.
const SPARE_BYTES: u64 = 4 << 20;
/// If the disk has less space, it is reserved in pieces of this size.
const SPARE_PIECE: usize = 64 << 10;
const NO_SPACE: &str = "No space left on device";
/// RocksDB continues after a full disk if it has so much space. It looks for that every five seconds, and a write waits for twelve such looks.
const RESUME_BYTES: u64 = 2 * WRITE_BUFFER_BYTES as u64;
const RESUME_PAUSE: Duration = Duration::from_millis(100);
const RESUME_ATTEMPTS: usize = 600;

/// An error of the store.
#[derive(Debug, Error)]
pub enum KvError {
    /// An error of RocksDB, whose message names the file.
    #[error("key-value store {path}: {source}")]
    Store {
        /// The folder.
        path: PathBuf,
        /// The cause.
        source: rocksdb::Error,
    },
    /// The checksum of a value is wrong.
    #[error("key-value store {path}: the value of key {key} is damaged")]
    Damaged {
        /// The folder.
        path: PathBuf,
        /// The key, in hex.
        key: String,
    },
    /// A record of the write-ahead log is damaged, and good records follow it.
    #[error(
        "key-value store {log}: the record at byte {at} is damaged, and good ones follow it; nothing was changed"
    )]
    DamagedLog {
        /// The log's file.
        log: PathBuf,
        /// The position of the record in it.
        at: usize,
    },
    /// The store was created before, but its folder is missing or empty.
    #[error(
        "key-value store {0} is missing or empty, though it was initialised; restore it, nothing was changed"
    )]
    Lost(PathBuf),
    /// The file system refused.
    #[error("{path}: {source}")]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
}

impl KvError {
    /// Returns whether stored bytes have a wrong checksum, cannot be read, or are gone.
    pub fn is_damage(&self) -> bool {
        // RocksDB passes on only the text of an error of the system.
        const CAUSES: [&str; 4] = [
            "Input/output error",
            "Structure needs cleaning",
            "Bad message",
            "No such file or directory",
        ];
        match self {
            Self::Store { source, .. } => {
                source.kind() == rocksdb::ErrorKind::Corruption
                    || CAUSES.iter().any(|cause| source.as_ref().contains(cause))
            }
            Self::Damaged { .. } | Self::DamagedLog { .. } | Self::Lost(_) => true,
            Self::Io { .. } => false,
        }
    }

    /// Returns whether the disk was full. A store recovers from that by itself, unless it could not begin a new log. Then, and after any other error of a flush or of its log, it refuses all writes
    /// until it is opened again.
    pub fn is_disk_full(&self) -> bool {
        self.to_string().contains(NO_SPACE)
    }

    /// Returns whether the process lacks space, open files or a permission. The stored bytes may well be intact.
    pub fn lacks_resources(&self) -> bool {
        const CAUSES: [&str; 4] = [
            NO_SPACE,
            "Disk quota exceeded",
            "Too many open files",
            "Permission denied",
        ];
        let text = self.to_string();
        CAUSES.iter().any(|cause| text.contains(cause))
    }
}

/// An open store.
#[derive(Debug)]
pub struct Kv {
    db: DB,
    path: PathBuf,
    spare_bytes: u64,
}

/// A key and its value.
pub type Entry = (Vec<u8>, Vec<u8>);

/// Writes that are applied together or not at all.
#[derive(Default)]
pub struct Writes(WriteBatch);

impl std::fmt::Debug for Writes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writes")
            .field("len", &self.0.len())
            .finish()
    }
}

impl Writes {
    /// Sets a key.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        let mut sealed = crc32c::crc32c(value).to_be_bytes().to_vec();
        sealed.extend_from_slice(value);
        self.0.put(key, sealed);
    }

    /// Removes a key.
    pub fn delete(&mut self, key: &[u8]) {
        self.0.delete(key);
    }

    /// Removes the keys from `from` up to `to`, without `to`.
    pub fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.0.delete_range(from, to);
    }

    /// Returns the size of the writes.
    pub fn bytes(&self) -> usize {
        self.0.size_in_bytes()
    }
}

impl Kv {
    /// Whether a store was ever created in `path`, even if it does not exist any more.
    pub fn was_made(path: &Path) -> bool {
        path.join("CURRENT").exists() || path.with_file_name(MARKER).exists()
    }

    /// Removes a store that is not open, so that a new one can be created.
    pub fn destroy(path: &Path) -> std::io::Result<()> {
        if path.exists() {
            std::fs::remove_dir_all(path)?;
        }
        let marker = path.with_file_name(MARKER);
        if marker.exists() {
            std::fs::remove_file(marker)?;
        }
        Ok(())
    }

    /// Opens the store in `path`, or creates it if there never was one.
    pub fn open(path: &Path) -> Result<Self, KvError> {
        Self::open_with(path, Durability::EachWrite)
    }

    /// Opens or creates an index: a large store that is written with [`Kv::write_lazily`]. After a power loss it opens without the records that were not synced.
    pub fn open_lazy(path: &Path) -> Result<Self, KvError> {
        Self::open_with(path, Durability::Lazy)
    }

    fn open_with(path: &Path, durability: Durability) -> Result<Self, KvError> {
        let io = |source| KvError::Io {
            path: path.to_path_buf(),
            source,
        };
        let marker = path.with_file_name(MARKER);
        let is_there = path.join("CURRENT").exists();
        if marker.exists() && !is_there {
            return Err(KvError::Lost(path.to_path_buf()));
        }
        write_log::cut_torn_end(path, durability)?;
        let mut options = Options::default();
        options.create_if_missing(!is_there);
        options.set_paranoid_checks(true);
        back_pressure::never_stop_writes(&mut options);
        // Torn records were removed before, so a record that RocksDB finds broken is damaged.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
        let spare_bytes = match durability {
            Durability::EachWrite => {
                options.set_write_buffer_size(WRITE_BUFFER_BYTES);
                options.set_max_open_files(OPEN_FILES);
                SPARE_BYTES
            }
            Durability::Lazy => {
                let index = IndexOptions::for_folder(path);
                index.apply_to(&mut options);
                index.spare_bytes()
            }
        };
        // With the default of 64 shards, each keeps one file open. Two files of a shard would read their filters again for each lookup.
        options.set_table_cache_num_shard_bits(0);
        options.set_keep_log_file_num(2);
        // The default would take all spare space of a full disk.
        options.set_manifest_preallocation_size(0);
        options.set_max_background_jobs(1);
        let _ = std::fs::remove_file(spare(path));
        let families = [(DEFAULT_COLUMN_FAMILY_NAME, options.clone())];
        let db =
            DB::open_cf_with_opts(&options, path, families).map_err(|source| KvError::Store {
                path: path.to_path_buf(),
                source,
            })?;
        if !marker.exists() {
            crate::checkpoint::replace(&RealDisk, &marker, b"1\n").map_err(io)?;
        }
        Ok(Self {
            db,
            path: path.to_path_buf(),
            spare_bytes,
        })
    }

    /// Reserves space for the next start, which frees it. Called after this start has written its own files.
    pub fn keep_room(&self) {
        keep_room(&self.path, self.spare_bytes);
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        match self.db.get(key).map_err(|e| self.store(e))? {
            None => Ok(None),
            Some(sealed) => self.unseal(key, &sealed).map(Some),
        }
    }

    /// Returns the values of keys that are in ascending order.
    pub fn get_sorted(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        let family = self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME);
        let family = family.ok_or_else(|| KvError::Lost(self.path.clone()))?;
        let mut values = Vec::with_capacity(keys.len());
        for keys in keys.chunks(KEYS_PER_LOOKUP) {
            for (key, sealed) in keys
                .iter()
                .zip(self.db.batched_multi_get_cf(&family, keys, true))
            {
                let sealed = sealed.map_err(|e| self.store(e))?;
                values.push(sealed.map(|sealed| self.unseal(key, &sealed)).transpose()?);
            }
        }
        Ok(values)
    }

    /// Applies all writes, or none. They are durable when this returns. After a full disk, RocksDB refuses all writes until it has noticed the free
    /// space, so this waits for up to a minute if the disk has space again.
    pub fn write(&self, writes: &Writes) -> Result<(), KvError> {
        let mut options = WriteOptions::default();
        options.set_sync(!crate::disk::syncs::are_skipped());
        let attempt = || self.apply(WriteBatch::from_data(writes.0.data()), &options);
        let has_space = || {
            rustix::fs::statvfs(&self.path)
                .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= RESUME_BYTES)
        };
        let mut result = attempt();
        if result.as_ref().is_err_and(KvError::is_disk_full) && has_space() {
            tracing::warn!(store = %self.path.display(), "a write waits until the store has recovered from a full disk");
            for _ in 0..RESUME_ATTEMPTS {
                back_pressure::pause(RESUME_PAUSE);
                result = attempt();
                if !result.as_ref().is_err_and(KvError::is_disk_full) {
                    break;
                }
            }
        }
        result
    }

    /// Applies all writes, or none. They are durable after the next [`Kv::sync`]. After a crash, they and all later ones can be lost. Keys in ascending
    /// order cost least. After a full disk, this fails until RocksDB has noticed the free space.
    pub fn write_lazily(&self, writes: Writes) -> Result<(), KvError> {
        let mut options = WriteOptions::default();
        options.set_memtable_insert_hint_per_batch(true);
        self.apply(writes.0, &options)
    }

    fn apply(&self, batch: WriteBatch, options: &WriteOptions) -> Result<(), KvError> {
        back_pressure::write(&self.db, batch, options).map_err(|e| self.store(e))
    }

    /// Makes all earlier writes durable.
    pub fn sync(&self) -> Result<(), KvError> {
        self.db.flush_wal(true).map_err(|e| self.store(e))
    }

    /// Returns the keys and values from `from` up to `to`, without `to`, in order.
    pub fn scan(&self, from: &[u8], to: &[u8]) -> Result<Vec<Entry>, KvError> {
        self.scan_some(from, to, usize::MAX)
    }

    /// Returns the first `max` keys and values from `from` up to `to`, without `to`, in order.
    pub fn scan_some(&self, from: &[u8], to: &[u8], max: usize) -> Result<Vec<Entry>, KvError> {
        let mut found = Vec::new();
        let entries = self
            .db
            .iterator(IteratorMode::From(from, Direction::Forward));
        for item in entries.take(max) {
            let (key, sealed) = item.map_err(|e| self.store(e))?;
            if key.as_ref() >= to {
                break;
            }
            let value = self.unseal(&key, &sealed)?;
            found.push((key.into_vec(), value));
        }
        Ok(found)
    }

    /// Merges all files, so that deleted entries leave the disk. Blocks on the disk.
    pub fn compact(&self) {
        self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
    }

    /// Returns the size of the files with entries.
    pub fn bytes(&self) -> u64 {
        let bytes = self.db.property_int_value(properties::TOTAL_SST_FILES_SIZE);
        bytes.ok().flatten().unwrap_or(0)
    }

    /// Estimates the number of keys.
    pub fn count(&self) -> u64 {
        let keys = self.db.property_int_value(properties::ESTIMATE_NUM_KEYS);
        keys.ok().flatten().unwrap_or(0)
    }

    fn unseal(&self, key: &[u8], sealed: &[u8]) -> Result<Vec<u8>, KvError> {
        let damaged = || KvError::Damaged {
            path: self.path.clone(),
            key: hex(key),
        };
        let (crc, value) = sealed.split_first_chunk::<4>().ok_or_else(damaged)?;
        if u32::from_be_bytes(*crc) == crc32c::crc32c(value) {
            Ok(value.to_vec())
        } else {
            Err(damaged())
        }
    }

    fn store(&self, source: rocksdb::Error) -> KvError {
        KvError::Store {
            path: self.path.clone(),
            source,
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut hex, byte| {
        // Writing to a String cannot fail.
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// Fills the spare file of a store. If the disk is nearly full, reserves what is left.
fn keep_room(store: &Path, bytes: u64) {
    let kept = RealDisk
        .open(&spare(store), OpenMode::Create)
        .and_then(|file| {
            file.allocate(0, bytes).or_else(|_| {
                // Some file systems allocate nothing if the space is too small.
                let mut pieces = (0..bytes).step_by(SPARE_PIECE);
                pieces.try_for_each(|at| file.allocate(at, SPARE_PIECE as u64))
            })
        });
    if let Err(error) = kept {
        tracing::warn!(store = %store.display(), %error, "less room than wanted could be kept for the next start");
    }
}

/// Returns the file that reserves space for the next start of a store.
pub fn spare(store: &Path) -> PathBuf {
    store.with_extension("spare")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_there_after_opening_again() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kv");
        let kv = Kv::open(&path).unwrap();
        let mut writes = Writes::default();
        for key in [b"a1", b"a2", b"b1"] {
            writes.put(key, key);
        }
        kv.write(&writes).unwrap();
        drop(kv);
        let kv = Kv::open(&path).unwrap();
        assert_eq!(kv.get(b"a1").unwrap(), Some(b"a1".to_vec()));
        assert_eq!(kv.get(b"zz").unwrap(), None);
        assert_eq!(kv.scan(b"a", b"b").unwrap().len(), 2);
    }

    #[test]
    fn an_emptied_store_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kv");
        drop(Kv::open(&path).unwrap());
        std::fs::remove_dir_all(&path).unwrap();
        assert!(matches!(Kv::open(&path), Err(KvError::Lost(_))));
        assert!(!path.exists(), "nothing was changed");
    }
}
