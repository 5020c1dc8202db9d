//! Opens the index of schedule keys, and lets it be built again if it is lost or damaged.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
};

use parking_lot::Mutex;
use storage::{
    data_dir::DataDir,
    kv::{Kv, KvError},
};
use tracing::warn;
use uuid::Uuid;

use super::{KeyIndex, sync_count::SyncCount};

impl KeyIndex {
    /// Opens the index in a folder. If there is none, it is created with the first key.
    pub fn open(path: PathBuf) -> Result<Self, KvError> {
        let store = Kv::was_made(&path).then(|| open_store(&path)).transpose()?;
        Ok(Self {
            store: Mutex::new(store),
            path,
            syncs: None,
            run: Uuid::new_v4().as_u64_pair().1,
            left_by_sweep: AtomicU64::new(0),
            is_damaged: AtomicBool::new(false),
            has_failed_write: AtomicBool::new(false),
        })
    }

    /// Opens the index of a data folder. If it is lost or damaged, the timers of all partitions are removed with it: both are then built again
    /// from the logs.
    pub fn open_in(data_dir: &DataDir) -> Result<Self, KvError> {
        let (path, syncs) = (
            data_dir.path().join("index/keys"),
            SyncCount::read(data_dir.path()),
        );
        let mut index = Self::open(path.clone());
        let fault = match &index {
            Ok(index) => syncs.verify(index.existing().as_deref()).err(),
            // The timers would be lost for nothing.
            Err(error) if error.lacks_resources() => return index,
            Err(error) => Some(error.to_string()),
        };
        if let Some(why) = fault {
            warn!(
                why,
                "the index of schedule keys is built again from the logs, which can take long"
            );
            drop(index);
            // Until the new index has its count, each start does all of this again.
            syncs.spoil()?;
            let partitions = data_dir.partitions_dir();
            remove_timers(&partitions).map_err(io_error_for(&partitions))?;
            Kv::destroy(&path).map_err(io_error_for(&path))?;
            syncs.begin(&*open_store(&path)?)?;
            index = Self::open(path);
        }
        let index = index?;
        if let Some(store) = index.existing() {
            syncs.resume(&store)?;
        }
        Ok(Self {
            syncs: Some(syncs),
            ..index
        })
    }

    /// Returns whether release 0.3.0 or a later one has used the index of a folder. Opening the index can change the result.
    pub fn has_counted_syncs(data_dir: &DataDir) -> bool {
        SyncCount::read(data_dir.path()).is_stored()
    }
}

pub(super) fn io_error_for(path: &Path) -> impl FnOnce(io::Error) -> KvError {
    let path = path.to_owned();
    |source| KvError::Io { path, source }
}

/// Removes the timer files of all partitions durably.
fn remove_timers(partitions: &Path) -> io::Result<()> {
    for partition in std::fs::read_dir(partitions)? {
        let partition = partition?.path();
        let timers = partition.join("timers");
        if timers.exists() {
            std::fs::remove_dir_all(timers)?;
            std::fs::File::open(partition)?.sync_all()?;
        }
    }
    Ok(())
}

pub(super) fn open_store(path: &Path) -> Result<Arc<Kv>, KvError> {
    if !Kv::was_made(path) {
        std::fs::create_dir_all(path).map_err(io_error_for(path))?;
    }
    let store = Kv::open_lazy(path)?;
    store.keep_room();
    Ok(Arc::new(store))
}
