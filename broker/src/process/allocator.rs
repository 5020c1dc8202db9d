//! Sets up mimalloc as the allocator.

mod mapped;

use std::{
    alloc::{GlobalAlloc, Layout},
    ffi::{c_int, c_long, c_void},
};

use mimalloc::MiMalloc;

#[expect(
    unsafe_code,
    reason = "the mimalloc crate does not export these functions"
)]
// SAFETY: these declarations equal those in `mimalloc.h` of the library that the crate links.
unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut c_void;
    safe fn mi_zalloc(size: usize) -> *mut c_void;
    fn mi_realloc(block: *mut c_void, size: usize) -> *mut c_void;
    safe fn mi_option_set_default(option: c_int, value: c_long);
}

/// `mi_option_arena_reserve` in `mimalloc.h`.
const OPTION_ARENA_KIB: c_int = 23;
/// `mi_option_arena_max_object_size` in `mimalloc.h`.
const OPTION_ARENA_BLOCK_MAX_KIB: c_int = 45;

/// Makes arenas small, and keeps large blocks out of them. mimalloc never unmaps an arena, and `ulimit -d` counts
/// its unused part, too. With the defaults, a request of 100 MiB ends a node that uses half of that limit.
extern "C" fn limit_arenas() {
    mi_option_set_default(OPTION_ARENA_KIB, 64 << 10);
    mi_option_set_default(OPTION_ARENA_BLOCK_MAX_KIB, mapped::ABOVE_KIB.into());
}

/// The constructors of RocksDB allocate before `main`, and would get an arena of 1 GiB.
#[expect(unsafe_code, reason = "the section decides when the function runs")]
#[used]
// SAFETY: the function only writes two numbers, so it needs nothing that is initialized later.
#[unsafe(link_section = ".preinit_array")]
static BEFORE_CONSTRUCTORS: extern "C" fn() = limit_arenas;

/// `malloc` aligns each block for all types that fit into it, up to this alignment.
const MALLOC_ALIGNMENT: usize = 16;

/// Allocates with mimalloc. Its crate passes an alignment with each call. That takes twice as long, and wastes memory
/// for sizes that are no multiple of the alignment.
#[derive(Debug)]
pub struct Allocator;

fn needs_no_alignment(size: usize, align: usize) -> bool {
    align <= MALLOC_ALIGNMENT && size >= align
}

#[expect(unsafe_code, reason = "the trait is unsafe")]
// SAFETY: the layout of a block says whether it is mapped. All other blocks come from mimalloc, so each of its functions can free them. The
// functions without an alignment are only called if every block of that size has the right one.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if mapped::is_for(layout.size(), layout.align()) {
            return mapped::alloc_zeroed(layout.size());
        }
        if needs_no_alignment(layout.size(), layout.align()) {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: the caller guarantees what this function requires.
        unsafe { MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if mapped::is_for(layout.size(), layout.align()) {
            return mapped::alloc_zeroed(layout.size());
        }
        if needs_no_alignment(layout.size(), layout.align()) {
            return mi_zalloc(layout.size()).cast();
        }
        // SAFETY: the caller guarantees what this function requires.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees what this function requires.
        unsafe {
            if mapped::is_for(layout.size(), layout.align()) {
                return mapped::dealloc(block, layout.size());
            }
            MiMalloc.dealloc(block, layout);
        }
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees what this function requires.
        unsafe {
            if mapped::is_for(layout.size().max(size), layout.align()) {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(block, layout.size().min(size));
                    self.dealloc(block, layout);
                }
                return moved;
            }
            if needs_no_alignment(size, layout.align()) {
                return mi_realloc(block.cast(), size).cast();
            }
            MiMalloc.realloc(block, layout, size)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "the trait is unsafe")]
    fn a_block_keeps_its_bytes_while_it_becomes_large_and_small() {
        let mut layout = Layout::from_size_align(100, 8).unwrap();
        // SAFETY: each call gets the block and the layout of the one before, and all bytes that are used lie within the block.
        unsafe {
            let mut block = Allocator.alloc(layout);
            block.add(99).write(7);
            for size in [9 << 20, 20 << 20, (8 << 20) + 1, 8 << 20, 100] {
                block = Allocator.realloc(block, layout, size);
                layout = Layout::from_size_align(size, 8).unwrap();
                assert_eq!(block.add(99).read(), 7);
                block.add(size - 1).write(7);
            }
            Allocator.dealloc(block, layout);
        }
    }
}
