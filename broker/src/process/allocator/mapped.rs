//! Gets large blocks from the kernel.
//!
//! mimalloc maps each such block at a new address, and keeps the page of its table that has described this address. So each request that
//! announced 100 MiB would cost 4 KiB for good. The kernel uses its addresses again.
#![expect(unsafe_code, reason = "the module calls mmap and munmap")]

use std::ptr::null_mut;

/// Larger blocks are mapped.
pub(super) const ABOVE_KIB: u16 = 8 << 10;
/// The smallest page size. A mapping begins at a page.
const ALIGNMENT_MAX: usize = 4096;

/// Returns whether a block with this layout is mapped.
pub(super) fn is_for(size: usize, align: usize) -> bool {
    size > usize::from(ABOVE_KIB) << 10 && align <= ALIGNMENT_MAX
}

/// Returns a block of zeros; null if the kernel refuses.
pub(super) fn alloc_zeroed(size: usize) -> *mut u8 {
    let (access, kind) = (
        libc::PROT_READ | libc::PROT_WRITE,
        libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
    );
    // SAFETY: a new mapping without a fixed address changes no memory that is in use.
    let block = unsafe { libc::mmap(null_mut(), size, access, kind, -1, 0) };
    if block == libc::MAP_FAILED {
        return null_mut();
    }
    block.cast()
}

/// Frees a block.
///
/// # Safety
/// [`alloc_zeroed`] has returned the block for this size, and nothing uses it afterwards.
pub(super) unsafe fn dealloc(block: *mut u8, size: usize) {
    // SAFETY: the caller guarantees that this is a whole mapping which is not used any more.
    unsafe { libc::munmap(block.cast(), size) };
}
