//! Preallocates blocks and writes zeros behind the end of the active segment.
//!
//! *On the disk*: with preallocated blocks the file system does not have to find blocks for each append, which is a seventh of the CPU of a
//! large write on ext4, and an append cannot fail for a full disk. Small segments get none, so that thousands of idle partitions cost
//! nothing. If the disk has little free space, no segment gets any, since others need the blocks. They are freed when the segment or the log
//! is closed, when the disk runs low ([`Log::free_preallocated`]), and at a start after a crash.
//!
//! *In the page cache*: an append that goes beyond the file's size writes zeros behind itself, up to the next multiple of [`ZEROED_BYTES`].
//! The kernel makes large pages for a large write, and several small ones for each small write, which cost more than the bytes. If a segment
//! was not closed, recovery removes the zeros ([`is_zero_padding`]). If each append is synced, no zeros are written, since each sync would
//! write them to the disk.
//!
//! [`Log::free_preallocated`]: crate::log::Log::free_preallocated

use std::io::{self, IoSlice};

use super::open::Segment;
use crate::disk::DiskFile;

/// Smaller segments get no preallocated blocks. Larger ones get as many as they have, so that at most half of a file is unused.
const BYTES_MIN: u64 = 1 << 20;
const STEP_MAX: u64 = 64 << 20;
/// Preallocation leaves this many times the disk's reserve free.
const RESERVES_LEFT: u64 = 4;
/// If a preallocation fails, the segment tries again after this many bytes.
const TRY_AGAIN_AFTER: u64 = 1 << 20;
/// Zeros end at multiples of this. Microseconds of an append by its size, without zeros and with each multiple:
///
/// ```text
///        none   64 KiB   128 KiB   256 KiB   1 MiB
///  4 KB   4.3      2.6       2.6       2.8     3.9
/// 16 KB   9.7      5.1       5.1       5.1     6.5
/// 64 KB  21       15        14        15      17
/// ```
pub(crate) const ZEROED_BYTES: u64 = 128 << 10;
/// Zeros are written from here, in pieces.
static ZEROS: [u8; 16 << 10] = [0; 16 << 10];

/// The preallocated space after the last unit of the active segment.
#[derive(Debug, Default)]
pub(crate) struct Preallocation {
    /// End of the preallocated blocks; 0 if there are none.
    allocated_to: u64,
    /// End of the zeros; 0 if there are none.
    zeroed_to: u64,
    /// No blocks are preallocated before the segment has this size.
    try_again_at: u64,
}

impl Preallocation {
    /// Adds zeros to the write of an append that ends at `end`, if that is beyond the file's size. They only use preallocated blocks.
    pub(crate) fn add_zeros(&mut self, slices: &mut Vec<IoSlice<'_>>, end: u64) {
        let upto = end.next_multiple_of(ZEROED_BYTES);
        if end <= self.zeroed_to || upto > self.allocated_to {
            return;
        }
        let mut left = usize::try_from(upto - end).unwrap_or(0);
        while left > 0 {
            let piece = ZEROS.get(..left).unwrap_or(&ZEROS);
            slices.push(IoSlice::new(piece));
            left -= piece.len();
        }
        self.zeroed_to = upto;
    }

    /// Preallocates blocks of the active segment if its next `len` bytes have none and the disk has enough free space.
    pub(crate) fn extend(&mut self, active: &Segment, len: u64, segment_bytes: u64) {
        let size = active.index.read().size;
        if size < BYTES_MIN || size + len <= self.allocated_to || size < self.try_again_at {
            return;
        }
        let upto = (size + size.min(STEP_MAX))
            .min(segment_bytes)
            .max(size + len);
        let file = &active.file;
        let space = file.disk_space();
        if space.is_none_or(|space| space.keeps(RESERVES_LEFT, upto - size)) {
            self.allocated_to = upto;
            if file.allocate(size, upto - size).is_ok() {
                return;
            }
            // The file system may have allocated the last free blocks before it failed. If the disk is full, the append itself reports it.
            let _ = self.release(active).is_err();
        }
        self.try_again_at = size + TRY_AGAIN_AFTER;
    }

    /// Ends the segment's file where its last unit ends.
    pub(crate) fn release(&mut self, active: &Segment) -> io::Result<()> {
        let size = active.index.read().size;
        if self.zeroed_to > size || self.allocated_to > size {
            active.file.set_len(size)?;
        }
        *self = Self::default();
        Ok(())
    }
}

/// Frees the blocks that a killed node had preallocated for the segment. Otherwise they stay allocated until the next append, which may never
/// come.
pub(crate) fn free_after_crash(active: &Segment) {
    let size = active.index.read().size;
    if size >= BYTES_MIN
        && let Err(cause) = active.file.set_len(size)
    {
        tracing::warn!(segment = %active.path.display(), %cause, "preallocated blocks behind the end of the segment could not be freed; they are when it is closed");
    }
}

/// Whether a segment file of `len` bytes has nothing behind `end` but the zeros that an append writes behind itself.
pub fn is_zero_padding(file: &dyn DiskFile, end: u64, len: u64) -> io::Result<bool> {
    if end == len || len != end.next_multiple_of(ZEROED_BYTES) {
        return Ok(false);
    }
    let bytes = file.read_vec(usize::try_from(len - end).unwrap_or(0), end)?;
    Ok(bytes.iter().all(|byte| *byte == 0))
}
