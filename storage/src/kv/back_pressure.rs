//! Lets writes wait for a slow flush outside RocksDB, and for a limited time.
//!
//! By default, RocksDB stops a writer while flushes or merges are too far behind. If the flush then fails on a full disk, the writer waits for the
//! recovery, and the recovery waits for the writer (RocksDB 11.8: `DBImpl::DelayWrite` and `DBImpl::FlushMemTable`). So no store has a limit at which
//! RocksDB stops writes, and [`write()`] limits the unflushed buffers instead.
//!
//! RocksDB still slows writes down while merges are behind, with a sleep that ends by itself. The write option `no_slowdown` would refuse those
//! writes, too, and each refusal would lengthen the delay of the next attempt (`WriteController::GetDelay`).

#[cfg(test)]
mod tests;

use std::time::Duration;

use common::blocking;
use rocksdb::{DBWithThreadMode, Options, ThreadMode, WriteBatch, WriteOptions, properties};

/// A write waits while so many full buffers are not flushed.
const FULL_BUFFERS_MAX: u64 = 2;
const PAUSE: Duration = Duration::from_millis(10);
/// The longest wait of a write, as a number of pauses: one minute.
const PAUSES_MAX: usize = 6_000;

/// Removes the limits at which RocksDB stops writes.
pub(super) fn never_stop_writes(options: &mut Options) {
    options.set_max_write_buffer_number(i32::MAX);
    options.set_level_zero_stop_writes_trigger(i32::MAX);
    options.set_hard_pending_compaction_bytes_limit(0);
}

/// Writes a batch when the store has a free buffer. Fails as soon as the flush has failed.
pub(super) fn write<T: ThreadMode>(
    db: &DBWithThreadMode<T>,
    batch: WriteBatch,
    options: &WriteOptions,
) -> Result<(), rocksdb::Error> {
    if full_buffers(db)? >= FULL_BUFFERS_MAX {
        blocking::run_in_place(|| wait_for_flush(db, options, PAUSES_MAX))?;
    }
    db.write_opt(batch, options)
}

/// Waits until the store has a free buffer. The end of the time is no error: a slow disk must not fail a store, and one batch a minute takes little
/// memory.
fn wait_for_flush<T: ThreadMode>(
    db: &DBWithThreadMode<T>,
    options: &WriteOptions,
    pauses: usize,
) -> Result<(), rocksdb::Error> {
    for _ in 0..pauses {
        if full_buffers(db)? < FULL_BUFFERS_MAX {
            return Ok(());
        }
        // Only a write returns the error of a failed flush. In a store that syncs each write, an unsynced one would look like damage after a power loss.
        db.write_opt(WriteBatch::default(), options)?;
        pause(PAUSE);
    }
    tracing::warn!(store = %db.path().display(), "a write has waited a minute for a flush, and continues without it; check the disk");
    Ok(())
}

fn full_buffers<T: ThreadMode>(db: &DBWithThreadMode<T>) -> Result<u64, rocksdb::Error> {
    let buffers = db.property_int_value(properties::NUM_IMMUTABLE_MEM_TABLE)?;
    Ok(buffers.unwrap_or(0))
}

/// Blocks the thread between two looks at a store.
#[expect(
    clippy::disallowed_methods,
    reason = "RocksDB signals neither a flush nor its recovery, and writers may block"
)]
pub(super) fn pause(time: Duration) {
    std::thread::sleep(time);
}
