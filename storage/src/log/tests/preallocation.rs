//! Tests of preallocated blocks, which are freed again, and of zeros behind the last unit, which recovery removes without a warning.

use super::*;
use crate::log::{SEGMENT_HEADER_LEN, segment::preallocation::ZEROED_BYTES};

/// Returns settings with segments that are large enough for preallocation.
fn config(flush_policy: FlushPolicy) -> LogConfig {
    LogConfig {
        segment_bytes: 3 << 20,
        flush_policy,
        ..LogConfig::default()
    }
}

/// Appends units of 30 KB until the active segment has more than `bytes`.
fn fill(log: &Log, bytes: u64) {
    let value = "v".repeat(30_000);
    while log.size_bytes() < bytes {
        append(log, plain(1, &[&value]));
    }
}

fn len(disk: &CrashDisk, first: i64) -> u64 {
    disk.bytes(&segment_path(first)).unwrap().len() as u64
}

/// Returns the end of the last unit of the first segment.
fn end(log: &Log) -> u64 {
    log.size_bytes() + SEGMENT_HEADER_LEN as u64
}

#[test]
fn a_log_that_was_killed_ends_where_its_last_unit_does() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Os)).unwrap();
    fill(&log, 1 << 20);
    fill(&log, (1 << 20) + 100_000);
    let (frames, end) = (all_frames(&log), end(&log));
    assert_eq!(len(&disk, 0), end.next_multiple_of(ZEROED_BYTES));
    assert!(len(&disk, 0) > end);

    let disk = disk.kill();
    let (log, report) = try_open(&disk, config(FlushPolicy::Os)).unwrap();
    assert_eq!((report.cut_bytes, len(&disk, 0)), (0, end));
    assert_eq!(all_frames(&log), frames);
    let kept = disk.list(&dir().join("meta")).unwrap();
    assert!(kept.iter().all(|(name, _)| !name.starts_with("cut")));
    append(&log, plain(1, &["next"]));
    drop(log);
    let (log, _) = try_open(&disk.kill(), config(FlushPolicy::Os)).unwrap();
    assert_eq!(all_frames(&log).len(), frames.len() + 1);
}

#[test]
fn closed_segments_and_closed_logs_have_none() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Os)).unwrap();
    fill(&log, 4 << 20);
    let second = log.segments.read()[1].first_offset.0;
    let first_end = log.segments.read()[0].index.read().size;
    assert_eq!(len(&disk, 0), first_end);
    assert!(len(&disk, second) < 2 << 20);
    log.close(NOW_MS).unwrap();
    let last_end = log.segments.read()[1].index.read().size;
    assert_eq!(len(&disk, second), last_end);
}

/// Each sync would write them to the disk.
#[test]
fn no_zeros_are_written_if_each_append_is_synced() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Ack)).unwrap();
    fill(&log, 2 << 20);
    assert_eq!(len(&disk, 0), end(&log));
}

/// A part of a unit before zeros is a torn tail, like one at the end of the file. More zeros than an append writes are a torn tail, too.
#[test]
fn other_bytes_behind_the_last_unit_are_cut_and_reported() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Os)).unwrap();
    fill(&log, (1 << 20) + 50_000);
    let frames = all_frames(&log).len();
    let end = usize::try_from(end(&log)).unwrap();
    let bytes = disk.bytes(&segment_path(0)).unwrap();
    let mut torn = bytes.clone();
    torn[end - 100..].fill(0);
    let mut long = bytes.clone();
    long.resize(bytes.len() + 1, 0);
    for (bytes, frames_left) in [(torn, frames - 1), (long, frames)] {
        let disk = disk.synced_copy();
        disk.set_bytes(&segment_path(0), &bytes).unwrap();
        let (log, report) = try_open(&disk, config(FlushPolicy::Os)).unwrap();
        assert!(report.cut_bytes > 0);
        assert_eq!(all_frames(&log).len(), frames_left);
    }
}

/// Returns the bytes of preallocated blocks.
fn preallocated(disk: &CrashDisk) -> u64 {
    let files = disk.files().into_values();
    disk.used_bytes() - files.map(|bytes| bytes.len() as u64).sum::<u64>()
}

/// Otherwise they would stay allocated until the next append, which may never come.
#[test]
fn preallocated_blocks_are_free_after_a_kill_and_a_start() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Ack)).unwrap();
    fill(&log, (1 << 20) + 100_000);
    log.checkpoint(NOW_MS).unwrap();
    for left in [disk.kill(), disk.crash(0)] {
        assert!(preallocated(&left) > 1 << 19, "{}", preallocated(&left));
        let (again, _) = try_open(&left, config(FlushPolicy::Ack)).unwrap();
        assert_eq!((preallocated(&left), end(&again)), (0, end(&log)));
    }
}

#[test]
fn no_blocks_are_preallocated_on_a_disk_with_little_free_space() {
    let disk = empty_disk();
    // The reserve is 1/32 of it: 1 MiB.
    disk.set_capacity(Some(32 << 20));
    let (log, _) = try_open(&disk, config(FlushPolicy::Ack)).unwrap();
    fill(&log, (1 << 20) + 100_000);
    assert!(preallocated(&disk) > 1 << 19);
    log.free_preallocated().unwrap();
    assert_eq!(preallocated(&disk), 0);
    // Another program uses so much that less than four times the reserve is free.
    let other = Path::new("/data/other");
    disk.set_bytes(other, &vec![0; 27 << 20]).unwrap();
    fill(&log, 2 << 20);
    assert_eq!(preallocated(&disk), 0);
    disk.set_bytes(other, &[]).unwrap();
    fill(&log, (2 << 20) + 500_000);
    assert!(preallocated(&disk) > 0, "it tries again");
}

/// The free space of a file system does not show a quota. If ext4 runs out of blocks, it keeps those that it allocated.
#[test]
fn blocks_of_a_failed_preallocation_are_freed() {
    let disk = empty_disk();
    let (log, _) = try_open(&disk, config(FlushPolicy::Ack)).unwrap();
    fill(&log, (1 << 20) - 40_000);
    disk.set_quota(Some(disk.used_bytes() + 200_000));
    fill(&log, (1 << 20) + 40_000);
    assert_eq!(preallocated(&disk), 0);
}
