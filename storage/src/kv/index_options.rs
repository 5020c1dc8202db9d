//! The options of RocksDB for an index: a store with millions of keys, which is often asked for keys that it does not have.

use std::path::Path;

use common::process_limits;
use rocksdb::{BlockBasedOptions, DataBlockIndexType, Options};

use crate::disk::DiskSpace;

/// The limits of the memory for unflushed writes. With a larger buffer, merges write each key less often.
const BUFFER_BYTES_MIN: u64 = 4 << 20;
const BUFFER_BYTES_MAX: u64 = 16 << 20;
/// Within these limits, a buffer has the size of the disk divided by this. The write-ahead log, the spare file and a merge grow with the buffer, and
/// must not use up the [reserve](DiskSpace::reserve) of a small disk.
const DISK_BYTES_PER_BUFFER_BYTE: u64 = 1024;
/// The share of a buffer that its Bloom filter takes. With the filter, the lookup of a new key skips the buffer.
const BUFFER_FILTER_RATIO: f64 = 0.03;
/// The number of flushed buffers that are merged into the first level at once. That level has about their size.
const BUFFERS_PER_MERGE: u8 = 8;
/// The growth from each level to the next.
const LEVEL_GROWTH: f64 = 8.0;
/// A lookup that finds its key reads and verifies one block.
const BLOCK_BYTES: usize = 2 << 10;
/// The size of Bloom filters. With 10 bits, a lookup reads 1 % of the files that lack its key.
pub(super) const BITS_PER_KEY: f64 = 10.0;
/// The limits of the open files.
const OPEN_FILES_MIN: i32 = 64;
const OPEN_FILES_MAX: i32 = 1 << 16;

/// The sizes of an index that depend on its disk.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexOptions {
    buffer_bytes: u64,
}

impl IndexOptions {
    /// Returns the options for the disk of a folder. If its size is not known, they are those for a small disk.
    pub(super) fn for_folder(folder: &Path) -> Self {
        let disk = rustix::fs::statvfs(folder).map(DiskSpace::from);
        Self::for_disk(disk.map_or(0, |disk| disk.total))
    }

    fn for_disk(disk_bytes: u64) -> Self {
        let buffer_bytes = disk_bytes / DISK_BYTES_PER_BUFFER_BYTE;
        Self {
            buffer_bytes: buffer_bytes.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX),
        }
    }

    /// Returns the space that the next start needs: it may have to flush two buffers.
    pub(super) fn spare_bytes(self) -> u64 {
        self.buffer_bytes * 5 / 2
    }

    pub(super) fn apply_to(self, options: &mut Options) {
        let mut blocks = BlockBasedOptions::default();
        // The page cache has the blocks, and keys come in no order.
        blocks.disable_cache();
        blocks.set_bloom_filter(BITS_PER_KEY, false);
        blocks.set_block_size(BLOCK_BYTES);
        blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
        options.set_block_based_table_factory(&blocks);
        options.set_write_buffer_size(usize::try_from(self.buffer_bytes).unwrap_or(usize::MAX));
        options.set_memtable_prefix_bloom_ratio(BUFFER_FILTER_RATIO);
        options.set_memtable_whole_key_filtering(true);
        options.set_level_zero_file_num_compaction_trigger(BUFFERS_PER_MERGE.into());
        let first_level_bytes = self.buffer_bytes * u64::from(BUFFERS_PER_MERGE);
        options.set_max_bytes_for_level_base(first_level_bytes);
        options.set_max_bytes_for_level_multiplier(LEVEL_GROWTH);
        // Larger levels have larger files, so that few descriptors suffice.
        options.set_target_file_size_base(first_level_bytes / 2);
        options.set_target_file_size_multiplier(2);
        options.set_max_open_files(open_files());
    }
}

/// Returns a sixteenth of the process's open files. A lookup in a table that is not open reads its whole filter and index.
fn open_files() -> i32 {
    i32::try_from(process_limits::open_files() / 16)
        .unwrap_or(i32::MAX)
        .clamp(OPEN_FILES_MIN, OPEN_FILES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_with_a_large_reserve_gets_a_larger_spare_file() {
        for total in (20..44).map(|bits| 1 << bits) {
            let spare_bytes = IndexOptions::for_disk(total).spare_bytes();
            let reserve = DiskSpace { total, free: 0 }.reserve();
            assert!(
                spare_bytes == 10 << 20 || spare_bytes <= reserve / 6,
                "{total}"
            );
        }
        assert_eq!(IndexOptions::for_disk(16 << 30).spare_bytes(), 40 << 20);
    }
}
