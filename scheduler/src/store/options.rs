//! Defines where a store has its files, and how many timers it keeps in memory.

use std::{path::PathBuf, sync::Arc};

use storage::disk::Disk;

/// The size of the memtable: half a megabyte, which is written in a few milliseconds.
pub(super) const MEMTABLE_MAX: usize = 12 * 1024;
/// The due times of moved records in memory: 2 MB. With a lower number, a lookup would search more runs.
const MOVED_MAX: usize = 48 * 1024;
/// The number of timers that are read ahead: one block. All partitions of a topic tend to read the next block at the
/// same time, and a tick waits for all of them.
pub(super) const AHEAD_MAX: usize = 128;
/// The number of small runs in a file that are joined. With a lower number, timers would be written more often.
const SMALL_RUNS_MAX: usize = 16;

/// The folder of a store, and its sizes.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The folder of the timer files. It is created with the first run.
    pub dir: PathBuf,
    /// The disk of the folder.
    pub disk: Arc<dyn Disk>,
    /// The number of timers in memory at which they are written as runs.
    pub memtable_max: usize,
    /// The number of moved records at which their due times are written as a run.
    pub moved_max: usize,
    /// The number of timers that are read ahead.
    pub ahead_max: usize,
    /// The number of small runs in a file at which they are joined.
    pub small_runs_max: usize,
}

impl StoreOptions {
    /// Returns options with the default sizes.
    pub fn new(dir: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self {
            dir,
            disk,
            memtable_max: MEMTABLE_MAX,
            moved_max: MOVED_MAX,
            ahead_max: AHEAD_MAX,
            small_runs_max: SMALL_RUNS_MAX,
        }
    }
}
