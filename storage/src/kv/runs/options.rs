//! The RocksDB options for runs.

use std::sync::Arc;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, CompactionDecision, DBCompactionStyle, Options,
    UniversalCompactOptions, UniversalCompactionStopStyle,
};

use super::{MARKS, OWNER_LEN, Owner, Rule, Value};
use crate::kv::{back_pressure, index_options::BITS_PER_KEY, merging::Merging};

const BLOCK_BYTES: usize = 4 << 10;
/// The largest size of merged files. The removal of an owner can delete whole files.
const FILE_BYTES: u64 = 256 << 20;
/// Bytes that are read ahead from a file during a merge.
pub(super) const READAHEAD_BYTES: usize = 128 << 10;
/// Files are merged if there are more than this, because a lookup has to search each file that its filter does not exclude.
const FILES: i32 = 32;
/// At least so many files of similar size are merged into one. A file may be up to four times as large as the next one.
const MERGE_WIDTH: i32 = 8;
const SIZE_RATIO: i32 = 300;
/// A file that was not merged for so long is rewritten without its expired entries.
const LOOK_THROUGH_SECONDS: u64 = 24 * 3_600;

pub(super) fn options(cache: &Cache, rule: Rule, merging: Arc<Merging>) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_format_version(6);
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_metadata_block_size(BLOCK_BYTES);
    blocks.set_bloom_filter(BITS_PER_KEY, false);
    blocks.set_partition_filters(true);
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_top_level_index_and_filter(true);
    let mut universal = UniversalCompactOptions::default();
    universal.set_min_merge_width(MERGE_WIDTH);
    universal.set_size_ratio(SIZE_RATIO);
    // The other stop style compares with the total size of the merged files. It would add one larger file after the other, until nearly all are
    // merged.
    universal.set_stop_style(UniversalCompactionStopStyle::Similar);
    // Entries are hardly ever replaced, so it would free no space to merge all files.
    universal.set_max_size_amplification_percent(i32::MAX);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_paranoid_checks(true);
    options.set_block_based_table_factory(&blocks);
    options.set_compaction_style(DBCompactionStyle::Universal);
    options.set_universal_compaction_options(&universal);
    options.set_level_zero_file_num_compaction_trigger(FILES);
    // An unmerged run makes lookups a little slower. A run that is not added stays in memory, which is worse.
    options.set_level_zero_slowdown_writes_trigger(i32::MAX);
    back_pressure::never_stop_writes(&mut options);
    // A merge reads two dozen files or more, and reads ahead in each.
    options.set_compaction_readahead_size(READAHEAD_BYTES);
    options.set_target_file_size_base(FILE_BYTES);
    options.set_periodic_compaction_seconds(LOOK_THROUGH_SECONDS);
    options.set_write_buffer_size(1 << 20);
    options.set_max_open_files(256);
    options.set_keep_log_file_num(2);
    // The default would take all spare space of a full disk.
    options.set_manifest_preallocation_size(0);
    options.set_max_background_jobs(2);
    options.set_compaction_filter("too-old", move |_level: u32, key: &[u8], value: &[u8]| {
        merging.merged();
        let owner = key.first_chunk::<OWNER_LEN>();
        let goes = match (owner, Value::try_from(value)) {
            (Some(owner), Ok(value)) if *owner != MARKS => {
                rule(Owner(u32::from_be_bytes(*owner)), &value)
            }
            _ => false,
        };
        if goes {
            CompactionDecision::Remove
        } else {
            CompactionDecision::Keep
        }
    });
    options
}
