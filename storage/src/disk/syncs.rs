//! Counts the syncs of this process, so that a node can notice that its disk hangs.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static BEGUN: AtomicU64 = AtomicU64::new(0);
static ENDED: AtomicU64 = AtomicU64::new(0);

/// Runs a sync, and counts it.
pub(super) fn counted<T>(sync: impl FnOnce() -> T) -> T {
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
