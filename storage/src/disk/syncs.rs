//! Counts the syncs of this process, so that a node can notice that its disk hangs. A node for tests skips them.

use std::{
    io,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

static BEGUN: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);
static ARE_SKIPPED: AtomicBool = AtomicBool::new(false);

/// Lets all further syncs do nothing. The data then survives the process, but not the machine.
pub fn skip_all() {
    ARE_SKIPPED.store(true, Relaxed);
}

/// Returns whether syncs do nothing.
pub(crate) fn are_skipped() -> bool {
    ARE_SKIPPED.load(Relaxed)
}

/// Runs a sync, and counts it.
pub(super) fn counted(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    if are_skipped() {
        return Ok(());
    }
    BEGUN.fetch_add(1, Relaxed);
    let result = sync();
    ENDED.fetch_add(1, Relaxed);
    result
}

/// Returns the number of syncs that have ended, if another one is under way. While the disk hangs, it stays the same.
pub fn ended_while_waiting() -> Option<u64> {
    let ended = ENDED.load(Relaxed);
    (BEGUN.load(Relaxed) > ended).then_some(ended)
}
