//! Tests the count of the records that a consumer has left. `model.rs` also checks it after random steps.

use super::{
    hidden_transactions::{end, write},
    *,
};
use crate::control::MarkerKind;

fn left(log: &Log, offset: i64) -> u64 {
    log.records_left(&[Offset(offset)], &mut 1_000)[0]
}

/// Returns a log of 100 records, each behind nine held ones.
fn reminders(disk: &CrashDisk) -> Arc<Log> {
    let log = try_open(disk, at_once()).unwrap().0;
    let all: Vec<i32> = (0..9).collect();
    for _ in 0..100 {
        append(&log, held(header(9, 7), &["later"; 9], &all, None));
        append(&log, fire(7, &["due"]));
    }
    log
}

#[test]
fn held_records_markers_and_deleted_records_are_not_left() {
    let log = try_open(&empty_disk(), at_once()).unwrap().0;
    append(&log, plain(7, &["a", "b", "c"]));
    write(&log, 0, &[0]);
    end(&log, MarkerKind::Commit);
    append(&log, cancel(3));
    append(&log, fire(7, &["d"]));
    let counts: Vec<_> = (0..10).map(|offset| left(&log, offset)).collect();
    assert_eq!(counts, [5, 4, 3, 2, 2, 1, 1, 1, 0, 0]);
    log.delete_records(Offset(2)).unwrap();
    assert_eq!(left(&log, 0), 3);
}

#[test]
fn records_that_are_not_committed_are_not_left() {
    let config = LogConfig {
        flush_policy: FlushPolicy::Ack,
        ..at_once()
    };
    let log = try_open(&empty_disk(), config).unwrap().0;
    append(&log, cancel(0));
    append(&log, plain(7, &["a"]));
    assert!(log.sync_round(0));
    append(&log, plain(7, &["b", "c"]));
    assert_eq!(left(&log, 0), 1);
}

#[test]
fn without_reads_a_count_is_too_high_by_less_than_an_interval() {
    let log = reminders(&empty_disk());
    let offsets: Vec<_> = (0..100).map(|read| Offset(read * 10)).collect();
    let exact: Vec<u64> = (1..=100).rev().collect();
    assert_eq!(log.records_left(&offsets, &mut 10_000), exact);
    let mut reads = 5;
    let limited = log.records_left(&offsets, &mut reads);
    assert_eq!(reads, 0);
    assert_ne!(limited, exact);
    for (limited, exact) in limited.into_iter().zip(exact) {
        assert!((exact..exact + 20).contains(&limited), "{limited}, {exact}");
    }
}

#[test]
fn without_the_file_of_counts_old_records_are_estimated_and_new_ones_counted() {
    let disk = empty_disk();
    reminders(&disk).close(NOW_MS).unwrap();
    assert_eq!(left(&open(&disk.synced_copy()), 0), 100);
    let counts = dir().join("index/00000000000000000000.counts");
    disk.lose(&counts).unwrap();
    let (log, report) = try_open(&disk, at_once()).unwrap();
    assert_eq!(report.scanned_bytes, 0);
    assert!((100..500).contains(&left(&log, 0)), "{}", left(&log, 0));
    append(&log, held(header(2, 7), &["h", "i"], &[0, 1], None));
    append(&log, plain(7, &["a", "b"]));
    assert_eq!(left(&log, 1_000), 2);
}

#[test]
fn a_segment_with_a_record_at_each_offset_needs_no_file_and_no_reads() {
    let disk = empty_disk();
    let log = open(&disk);
    for _ in 0..200 {
        append(&log, plain(7, &["a", "b"]));
    }
    log.close(NOW_MS).unwrap();
    assert!(!disk.exists(&dir().join("index/00000000000000000000.counts")));
    let mut reads = 1;
    assert_eq!(open(&disk).records_left(&[Offset(77)], &mut reads), [323]);
    assert_eq!(reads, 1);
}
