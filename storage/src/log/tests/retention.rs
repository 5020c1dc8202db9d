//! Tests of retention and DeleteRecords, also with crashes during them.

use super::*;
use crate::log::{ReadError, RetentionRules};

pub(super) const KEEP_ALL: RetentionRules = RetentionRules {
    retention_ms: None,
    retention_bytes: None,
    file_delete_delay_ms: 0,
};

/// Returns a log with twelve records that have the timestamps 1 to 12, in several segments.
fn filled(disk: &CrashDisk) -> Arc<Log> {
    let log = try_open(disk, small_segments()).unwrap().0;
    for i in 1..=12 {
        append(&log, plain(i, &["0123456789".repeat(20).as_str()]));
    }
    assert!(log.sync_round(0));
    log
}

fn names(disk: &CrashDisk, folder: &str) -> Vec<String> {
    let names = disk.list(&dir().join(folder)).unwrap();
    names.into_iter().map(|(name, _)| name).collect()
}

#[expect(clippy::unnecessary_wraps, reason = "as retention asks it")]
pub(super) fn none() -> std::io::Result<Option<Offset>> {
    Ok(None)
}

/// A topic was deleted and created again. The folder belongs to the new topic.
#[test]
fn nothing_is_deleted_from_a_log_that_is_closed() {
    let disk = empty_disk();
    let log = filled(&disk);
    log.abandon();
    let before = disk.files();
    log.delete_records(Offset(5)).unwrap_err();
    assert_eq!(disk.files(), before);
}

/// The record with the largest timestamp of a segment is deleted. The index of the segment still has that timestamp.
#[test]
fn the_largest_timestamp_is_that_of_a_record_that_is_left() {
    let log = open(&empty_disk());
    for timestamp in [9, 3, 5, 4] {
        append(&log, plain(timestamp, &["a"]));
    }
    for (start, expected) in [(0, Some(0)), (1, Some(2)), (3, Some(3)), (4, None)] {
        log.delete_records(Offset(start)).unwrap();
        let found = log.max_timestamp().unwrap();
        let found = found.map(|batch| batch.header.base_offset);
        assert_eq!(found, expected, "from {start}");
    }
}

#[test]
fn old_segments_are_removed_and_the_log_starts_after_them() {
    let disk = empty_disk();
    let log = filled(&disk);
    let all = names(&disk, "segments").len();
    assert!(all > 3, "{all} segments");
    let rules = RetentionRules {
        retention_ms: Some(994),
        file_delete_delay_ms: 50,
        ..KEEP_ALL
    };
    // At 1000, records with a timestamp up to 5 are older than 994 ms.
    let done = log.retain(&rules, 1000, &none).unwrap();
    assert!(done.segments > 0 && done.pinned_bytes() == 0, "{done:?}");
    let start = log.offsets().log_start.0;
    assert!((1..=5).contains(&start), "{start}");
    let expected: Vec<i64> = (start..12).collect();
    let offsets = |log: &Log| -> Vec<i64> {
        visible_records(log, start)
            .iter()
            .map(|(o, _)| *o)
            .collect()
    };
    assert_eq!(offsets(&log), expected);
    assert!(matches!(
        log.read(Offset(start - 1), 100, ReadUpTo::Visible, true),
        Err(ReadError::OutOfRange { .. })
    ));
    let deleted = |disk: &CrashDisk| {
        names(disk, "segments")
            .iter()
            .filter(|n| n.ends_with(".deleted"))
            .count()
    };
    assert_eq!(
        deleted(&disk),
        done.segments,
        "on the disk until the delay is over"
    );
    log.reap(1049);
    assert_eq!(deleted(&disk), done.segments);
    log.reap(1050);
    assert_eq!(names(&disk, "segments").len(), all - done.segments);
    let (contents, report) = contents_of(&disk, small_segments());
    assert_eq!(
        (contents.ends[0], report.checkpoint_discarded),
        (start, false)
    );
}

#[test]
fn the_last_segment_is_removed_too_if_all_its_records_are_old() {
    let disk = empty_disk();
    let log = filled(&disk);
    let rules = RetentionRules {
        retention_ms: Some(0),
        ..KEEP_ALL
    };
    log.retain(&rules, 1000, &none).unwrap();
    assert_eq!(ends(&log), [12, 12, 12, 12]);
    assert_eq!(names(&disk, "segments").len(), 1);
    assert_eq!(append(&log, plain(2000, &["next"])), 12);
    assert!(log.sync_round(0));
    log.retain(&rules, 1000, &none).unwrap();
    assert_eq!(visible_records(&log, 12).len(), 1, "not old enough");
    let (contents, _) = contents_of(&disk, small_segments());
    assert_eq!(contents.ends, [12, 13, 13, 13]);
    let indexes = names(&disk, "index");
    let of_segments = indexes.iter().filter(|name| name.contains(".index"));
    assert_eq!(of_segments.count(), 1, "{indexes:?}");
}

#[test]
fn segments_beyond_the_size_limit_are_removed() {
    let disk = empty_disk();
    let log = filled(&disk);
    let size = log.size_bytes();
    let rules = RetentionRules {
        retention_bytes: Some(size / 2),
        ..KEEP_ALL
    };
    log.retain(&rules, 0, &none).unwrap();
    assert!(
        (size / 2..size).contains(&log.size_bytes()),
        "{} of {size}",
        log.size_bytes()
    );
    assert!(log.offsets().log_start.0 > 0);
}

#[test]
fn a_held_record_keeps_its_segment_but_not_the_log_start() {
    let disk = empty_disk();
    let log = try_open(&disk, small_segments()).unwrap().0;
    append(&log, plain(1, &["first"]));
    append(&log, held(header(2, 2), &["b", "held"], &[1], None));
    for i in 3..=12 {
        append(&log, plain(i, &["0123456789".repeat(20).as_str()]));
    }
    assert!(log.sync_round(0));
    let rules = RetentionRules {
        retention_ms: Some(0),
        ..KEEP_ALL
    };
    let pinned = log.retain(&rules, 1000, &|| Ok(Some(Offset(1)))).unwrap();
    assert_eq!(pinned.segments, 0);
    assert!(pinned.pinned_bytes() > 0);
    let end = log.offsets().log_end;
    assert_eq!(log.offsets().log_start, end, "not visible to consumers");
    let hold = log.batch_at(Offset(1)).unwrap().unwrap();
    assert!(hold.header.is_hidden());
    let (contents, _) = contents_of(&disk, small_segments());
    assert_eq!(
        (contents.ends[0], contents.special.as_slice()),
        (end.0, &[1][..])
    );
    // After the record was fired, the segment can be removed, and the next start does not need it.
    let done = log.retain(&rules, 1000, &none).unwrap();
    assert!(done.segments > 0);
    assert_eq!(
        try_open(&disk.synced_copy(), small_segments())
            .unwrap()
            .0
            .offsets()
            .log_start,
        end
    );
}

#[test]
fn records_are_deleted_up_to_an_offset() {
    let disk = empty_disk();
    let log = filled(&disk);
    assert!(matches!(
        log.delete_records(Offset(13)),
        Err(ReadError::OutOfRange { .. })
    ));
    assert_eq!(log.delete_records(Offset(7)).unwrap(), Offset(7));
    assert_eq!(
        log.delete_records(Offset(3)).unwrap(),
        Offset(7),
        "it never goes back"
    );
    assert_eq!(visible_records(&log, 7).first().unwrap().0, 7);
    log.retain(&KEEP_ALL, 0, &none).unwrap();
    assert!(!names(&disk, "segments").contains(&"00000000000000000000.log".to_owned()));
    assert_eq!(contents_of(&disk, small_segments()).0.ends[0], 7);
    assert_eq!(log.delete_records(Offset(12)).unwrap(), Offset(12));
    assert_eq!(ends(&log), [12, 12, 12, 12]);
}

/// Stops at each change of the disk, by a kill and by a power loss. The log starts at the returned offset or behind it, records below do not come
/// back, records above are not lost, and the next pass leaves no unused file.
#[test]
fn a_crash_during_retention_brings_no_records_back_and_loses_none() {
    let rules = RetentionRules {
        retention_ms: Some(994),
        file_delete_delay_ms: 5,
        ..KEEP_ALL
    };
    let mut stopped_inside = 0;
    for n in 0..120 {
        let disk = empty_disk();
        let log = filled(&disk);
        let before = log.offsets().log_start;
        disk.stop_after(n);
        let kept = log
            .retain(&rules, 1000, &none)
            .map(|_| log.offsets().log_start);
        let deleted = kept
            .is_ok()
            .then(|| log.delete_records(Offset(9)))
            .and_then(Result::ok);
        if deleted.is_some() {
            break;
        }
        stopped_inside += 1;
        let acked = deleted.or(kept.ok()).unwrap_or(before);
        for (how, left) in [
            ("kill", disk.kill()),
            ("power loss", disk.crash(0)),
            ("torn", disk.crash(n + 1)),
        ] {
            let what = format!("{how} after {n} changes");
            let again = try_open(&left, small_segments()).unwrap().0;
            let start = again.offsets().log_start;
            assert!(
                start >= acked,
                "{what}: starts at {start}, {acked} was returned"
            );
            assert_eq!(again.offsets().log_end, Offset(12), "{what}");
            let visible = visible_records(&again, start.0);
            assert_eq!(i64::try_from(visible.len()), Ok(12 - start.0), "{what}");
            again.retain(&rules, 1000, &none).unwrap();
            again.reap(2000);
            again.checkpoint(NOW_MS).unwrap();
            let first = format!(
                "{:020}",
                again
                    .segments_from(Offset(0))
                    .first()
                    .unwrap()
                    .first_offset
                    .0
            );
            for name in [names(&left, "segments"), names(&left, "index")].concat() {
                assert!(
                    name == "manifest.json" || (name >= first && !name.ends_with(".deleted")),
                    "{what}: {name} is left over"
                );
            }
        }
    }
    assert!(stopped_inside > 20, "{stopped_inside}");
}

/// The append that reaches the limit is committed by a sync, earlier ones at once.
#[test]
fn a_sync_after_so_many_messages() {
    let config = LogConfig {
        flush_messages: 3,
        ..at_once()
    };
    let log = try_open(&empty_disk(), config).unwrap().0;
    append(&log, plain(1, &["a", "b"]));
    assert_eq!(log.offsets().high_watermark, Offset(2));
    append(&log, plain(1, &["c"]));
    append(&log, plain(1, &["d"]));
    assert_eq!(
        log.offsets().high_watermark,
        Offset(2),
        "later appends wait for it"
    );
    assert!(log.sync_round(0));
    assert_eq!(log.offsets().high_watermark, Offset(4));
    append(&log, plain(1, &["e"]));
    assert_eq!(log.offsets().high_watermark, Offset(5));
}

/// The first segments are missing, but neither retention nor DeleteRecords removed them.
#[test]
fn missing_first_segments_are_damage() {
    let disk = empty_disk();
    let config = LogConfig {
        segment_bytes: 200,
        ..LogConfig::default()
    };
    let (log, _) = try_open(&disk, config).unwrap();
    for _ in 0..6 {
        append(&log, plain(1, &["a", "b", "c"]));
    }
    log.close(NOW_MS).unwrap();
    let segments = disk.list(&dir().join("segments")).unwrap();
    assert!(segments.len() > 2);
    disk.lose(&segment_path(0)).unwrap();
    let failed = try_open(&disk, config).unwrap_err().to_string();
    assert!(failed.contains("are missing"), "{failed}");
    assert!(failed.contains("from 0 on"), "{failed}");
}

/// The way in which records are deleted.
#[derive(Clone, Copy, Debug)]
enum By {
    Time,
    /// DeleteRecords up to the high watermark.
    Request,
    /// DeleteRecords up to the delivered record.
    Offset,
}

/// The position of a consumer that has read everything is before the held records that follow. After these are deleted, the consumer still
/// gets the next delivered record.
#[test]
fn a_consumer_that_has_read_everything_stays_in_range() {
    for by in [By::Time, By::Request, By::Offset] {
        let disk = empty_disk();
        let log = open(&disk);
        append(&log, plain(1, &["first"]));
        let at = log.offsets().visible_end;
        append(
            &log,
            held(header(2, 1), &["reminder", "other"], &[0, 1], None),
        );
        append(&log, cancel(2));
        match by {
            By::Time => {
                let rules = RetentionRules {
                    retention_ms: Some(0),
                    ..KEEP_ALL
                };
                let gone = log.retain(&rules, NOW_MS + 1, &none).unwrap();
                assert_eq!(gone.segments, 1);
            }
            By::Request => {
                let end = log.offsets().high_watermark;
                assert_eq!(log.delete_records(end).unwrap(), at);
                assert_eq!(log.retain(&KEEP_ALL, 0, &none).unwrap().segments, 1);
            }
            By::Offset => {}
        }
        let delivered = append(&log, fire(2, &["reminder"]));
        if let By::Offset = by {
            assert_eq!(log.delete_records(Offset(delivered)).unwrap(), at);
        }
        assert!(log.sync());
        let expected = [(delivered, "reminder".to_owned())];
        assert_eq!(visible_records(&log, at.0), expected, "{by:?}");
        for left in [disk.synced_copy(), without_checkpoint(&disk)] {
            let again = open(&left);
            assert_eq!(ends(&again), ends(&log), "{by:?}");
            assert_eq!(visible_records(&again, at.0), expected, "{by:?}");
        }
        log.close(NOW_MS).unwrap();
        assert_eq!(visible_records(&open(&disk), at.0), expected, "{by:?}");
    }
}

/// Many held records may follow the last deleted visible record. It may be in an earlier segment, or there may be none.
#[test]
fn the_log_starts_behind_the_last_record_that_was_deleted() {
    let disk = empty_disk();
    let log = try_open(&disk, small_segments()).unwrap().0;
    for i in 0..30 {
        append(
            &log,
            held(
                header(1, 1),
                &["0123456789".repeat(10).as_str()],
                &[0],
                None,
            ),
        );
        if i % 10 == 9 {
            append(&log, plain(1, &["seen", "seen, too"]));
        }
    }
    assert!(log.sync() && log.segments.read().len() > 5);
    // Visible are 10 and 11, 22 and 23, 34 and 35.
    let starts = [
        (5, 0),
        (10, 0),
        (11, 11),
        (12, 12),
        (20, 12),
        (22, 12),
        (24, 24),
        (34, 24),
        (36, 36),
    ];
    for (before, start) in starts {
        assert_eq!(
            log.start_without(Offset(before)).unwrap(),
            Offset(start),
            "{before}"
        );
        assert_eq!(log.delete_records(Offset(before)).unwrap(), Offset(start));
        assert_eq!(ends(&open(&disk.synced_copy()))[0], start);
    }
}

/// Cancelled and replaced records take disk space, too.
#[test]
fn the_size_limit_counts_hidden_frames_that_no_held_record_keeps() {
    let disk = empty_disk();
    let log = try_open(&disk, small_segments()).unwrap().0;
    let value = "0123456789".repeat(10);
    let mut pending = Offset(0);
    for i in 0..100 {
        pending = Offset(append(&log, held(header(1, 1), &[&value], &[0], None)));
        if i < 99 {
            append(&log, cancel(pending.0));
        }
        if i % 20 == 0 {
            append(&log, plain(1, &["seen"]));
        }
    }
    assert!(log.sync());
    let rules = RetentionRules {
        retention_bytes: Some(3_000),
        ..KEEP_ALL
    };
    log.retain(&rules, 0, &|| Ok(Some(pending))).unwrap();
    assert!(
        (5_000..8_000).contains(&log.size_bytes()),
        "{}",
        log.size_bytes()
    );
    // Held records keep their segments, which do not count.
    let size = log.size_bytes();
    let first = log.first_kept();
    log.retain(&rules, 0, &|| Ok(Some(first))).unwrap();
    assert_eq!(log.size_bytes(), size);
}
