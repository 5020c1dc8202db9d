//! Tests of units that are withheld from readers.

use std::time::Duration;

use super::*;
use crate::log::{Noted, Origin, Shown};

fn ack() -> LogConfig {
    LogConfig::default()
}

/// Appends a withheld FIRE frame with one record. Returns its end.
pub(super) fn withhold(log: &Log, value: &str) -> Offset {
    let [frame] = <[Frame; 1]>::try_from(fire(7, &[value]).frames).unwrap();
    let noted = Noted {
        copied: &[],
        shown_in: Some(Duration::from_hours(1)),
        oldest: None,
    };
    match log
        .append_produced(
            Unit {
                frames: vec![frame],
            },
            noted,
            EPOCH,
            NOW_MS,
            Origin::CLIENT,
        )
        .unwrap()
    {
        Appended::New { next_offset, .. } => next_offset,
        appended @ Appended::Duplicate { .. } => panic!("{appended:?}"),
    }
}

fn show(log: &Log, end: Offset) -> Shown {
    log.show(end, Duration::ZERO)
}

fn high_watermark(log: &Log) -> i64 {
    let offsets = log.offsets();
    assert_eq!(offsets.high_watermark, offsets.visible_end);
    offsets.high_watermark.0
}

#[test]
fn a_withheld_unit_and_units_behind_it_are_not_readable() {
    let log = try_open(&empty_disk(), ack()).unwrap().0;
    log.append(plain(7, &["a"]), EPOCH, NOW_MS).unwrap();
    let end = withhold(&log, "later");
    log.append(plain(7, &["b"]), EPOCH, NOW_MS).unwrap();
    assert_eq!(log.offsets().durable, Offset(0));
    assert!(log.sync_round(0));
    assert_eq!(high_watermark(&log), 1);
    assert_eq!(
        log.offsets().durable,
        Offset(3),
        "requests that only need durable units do not wait"
    );
    assert_eq!(show(&log, end), Shown::Now);
    assert_eq!(high_watermark(&log), 3);
}

#[test]
fn a_unit_that_is_shown_before_its_sync_is_readable_after_it() {
    let log = try_open(&empty_disk(), ack()).unwrap().0;
    let end = withhold(&log, "later");
    assert_eq!(show(&log, end), Shown::Later);
    assert_eq!(high_watermark(&log), 0);
    assert!(log.sync_round(0));
    assert_eq!(high_watermark(&log), 1);
}

#[test]
fn each_unit_is_withheld_until_it_is_shown() {
    let log = try_open(&empty_disk(), ack()).unwrap().0;
    let ends = [
        withhold(&log, "a"),
        withhold(&log, "b"),
        withhold(&log, "c"),
    ];
    assert!(log.sync_round(0));
    assert_eq!(
        show(&log, ends[1]),
        Shown::Later,
        "a unit before it is still withheld"
    );
    assert_eq!(high_watermark(&log), 0);
    assert_eq!(show(&log, ends[0]), Shown::Now);
    assert_eq!(high_watermark(&log), 2);
    assert_eq!(show(&log, ends[2]), Shown::Now);
    assert_eq!(high_watermark(&log), 3);
}

/// The caller can show units of other logs in the meantime.
#[test]
fn show_does_not_wait_for_an_append_that_the_disk_delays() {
    let log = try_open(&empty_disk(), ack()).unwrap().0;
    let end = withhold(&log, "later");
    assert!(log.sync_round(0));
    let appends = log.writer();
    assert_eq!(show(&log, end), Shown::Busy);
    drop(appends);
    assert_eq!(show(&log, end), Shown::Now);
}

/// If appends do not wait for a sync, units behind a withheld one are readable as soon as it is shown.
#[test]
fn a_log_without_syncs_continues_behind_a_withheld_unit() {
    let log = try_open(&empty_disk(), at_once()).unwrap().0;
    let end = withhold(&log, "later");
    log.append(plain(7, &["b"]), EPOCH, NOW_MS).unwrap();
    assert_eq!(high_watermark(&log), 0);
    assert!(log.sync_round(0));
    assert_eq!(show(&log, end), Shown::Now);
    assert_eq!(high_watermark(&log), 2);
    log.append(plain(7, &["c"]), EPOCH, NOW_MS).unwrap();
    assert_eq!(high_watermark(&log), 3);
}

/// After a crash, no task would show the unit.
#[test]
fn a_log_that_is_opened_again_withholds_nothing() {
    let disk = empty_disk();
    let log = try_open(&disk, ack()).unwrap().0;
    withhold(&log, "later");
    assert!(log.sync_round(0));
    let again = try_open(&disk.crash(0), ack()).unwrap().0;
    assert_eq!(high_watermark(&again), 1);
}

/// A held record is acked when it is durable, so a backup needs it.
#[test]
fn a_cut_has_the_durable_units_behind_a_withheld_one() {
    let log = try_open(&empty_disk(), ack()).unwrap().0;
    withhold(&log, "later");
    log.append(plain(7, &["synced"]), EPOCH, NOW_MS).unwrap();
    assert!(log.sync_round(0));
    log.append(plain(7, &["unsynced"]), EPOCH, NOW_MS).unwrap();
    let read = log.cut(EPOCH).read(Offset(0), None, 1 << 20).unwrap();
    assert_eq!((high_watermark(&log), read.end), (0, Offset(2)));
}
