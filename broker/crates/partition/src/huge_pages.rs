//! Lets only the filter of message ids use huge pages.

/// Turns off huge pages. mimalloc asks for them and would get 2 MB for each of its arenas, but an idle node needs only
/// 3 MB in all.
pub fn disable_huge_pages() {
    // An error means that this kernel has no huge pages.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Runs `make`, which must allocate and fill a large structure, with huge pages. With small pages, each random access
/// would often also miss the cache for page tables. Other threads that allocate at the same time may get huge pages,
/// too.
pub(crate) fn with_huge_pages<T>(make: impl FnOnce() -> T) -> T {
    let _ = rustix::thread::disable_transparent_huge_pages(false);
    let made = make();
    disable_huge_pages();
    made
}
