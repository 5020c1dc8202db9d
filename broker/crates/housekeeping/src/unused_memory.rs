//! Lets mimalloc return unused memory to the system.
//!
//! mimalloc keeps freed memory in the thread that freed it, and returns it to the system after a second. It does both
//! only while the program allocates. An idle node allocates nothing, so it would keep the memory of its last busy
//! second: with a million held records, this was a third of its memory.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

// The crate links the library.
use mimalloc as _;
use partition::background::pace;

/// The shortest time between two collections of a thread. If a thread needs the returned memory again, it pays a page
/// fault for each 4 KB.
const COLLECTION_INTERVAL: Duration = Duration::from_millis(250);

#[expect(
    unsafe_code,
    reason = "the mimalloc crate does not export this function"
)]
// SAFETY: the declaration equals that in `mimalloc.h` of the library that the crate links.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

thread_local! {
    static LAST_COLLECTION: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Returns the unused memory of this thread to the system. It must be called by each thread of a runtime when the
/// thread has nothing to do, because each has its own memory. Only a forced collection includes pages that are or were
/// full.
pub fn return_unused_memory() {
    if LAST_COLLECTION
        .get()
        .is_none_or(|at| at.elapsed() >= COLLECTION_INTERVAL)
    {
        LAST_COLLECTION.set(Some(pace::now()));
        mi_collect(true);
    }
}
